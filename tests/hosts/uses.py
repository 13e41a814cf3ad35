"""What an application does in a view, a job and an item. This file replaces `shop/jobs.py` of the manual's project."""

import asyncio
import concurrent.futures
import json
import multiprocessing
import os
import socket
import subprocess
import threading
import time
import traceback
from contextlib import closing
from functools import cache
from pathlib import Path

import paxoskv

kv = paxoskv.sync.connect(timeout_s=60)
jobs = paxoskv.sync.Scheduler(kv, stop_timeout_s=90)
items = paxoskv.sync.Queue(kv, "items", ttl_s=60)
kept = paxoskv.sync.Lock(kv, "kept", ttl_s=600)


@cache
def shared(create):
    """Return an object that the view creates, and that the job finds."""
    return create()


def call():
    assert kv.incr("calls").value == int(kv.get("calls").value)


def lock():
    with paxoskv.sync.Lock(kv, "lock", ttl_s=60) as held:
        kv.guarded(held.guard).put("guarded", "x")
        assert not shared(concurrent.futures.ThreadPoolExecutor).submit(held.acquire, blocking=False).result()


def command():
    assert subprocess.run(["sh", "-c", "exit 3"], check=False).returncode == 3


def thread_pool():
    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        assert list(pool.map(abs, [-1, -2])) == [1, 2]


def process_pool():
    with concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as pool:
        assert pool.submit(os.getppid).result(60) == os.getpid()


def connection():
    near, far = shared(socket.socketpair)
    threading.Timer(0.02, far.send, [b"x"]).start()
    assert near.recv(1) == b"x"


def event_loop():
    with closing(asyncio.new_event_loop()) as loop:  # `asyncio.run` would replace uWSGI's handler of SIGINT.
        assert loop.run_until_complete(asyncio.sleep(0, "x")) == "x"


USES = [call, lock, command, thread_pool, connection, event_loop]
if not os.environ.get("WITHOUT_PROCESS_POOLS"):
    USES.append(process_pool)


def try_all(place):
    """Write the error of each use, or an empty text, into the file `place`."""
    errors = {}
    for use in USES:
        try:
            use()
            errors[use.__name__] = ""
        except Exception:  # noqa: BLE001 - the test shows it
            errors[use.__name__] = traceback.format_exc()
    Path("next").write_text(json.dumps(errors))
    Path("next").rename(place)


def view():
    kept.acquire()
    try_all("view")


@jobs.job("job", cron="@yearly", ttl_s=60, max_attempts=1)
def work():
    try_all("job")
    while not (jobs._aio._timetable.stopping.is_set() or threading._SHUTTING_DOWN):
        time.sleep(0.05)
    time.sleep(0.3)  # A host that does not wait for the job gets this time to show it.
    try_all("stopping job")


def on_item(item):
    kv.put("begun", str(os.getpid()))
    Path("item").touch()
    while not (all(worker.stopping.is_set() for worker in items._aio._workers.copy()) or threading._SHUTTING_DOWN):
        time.sleep(0.05)
    time.sleep(0.3)
    item.then.append(paxoskv.ops.incr("ended"))


def start():
    jobs.start()
    items.start(on_item, stop_timeout_s=90)


def script():
    """Act as a program whose main thread ends while the job and the item run."""
    start()
    view()
    while not (Path("job").exists() and Path("item").exists()):
        time.sleep(0.05)
