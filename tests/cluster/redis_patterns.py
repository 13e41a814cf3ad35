"""The code of "Coming from Redis", and the recipes that it recommends. This module is a replica, and Celery's app.

A replica runs every pattern again and again, each in its own thread. It appends a line to the file `events` for each
run that has ended as the page promises: the pattern, the process, the times of its work, and a detail.
"""

import os
import sys
import threading
import time
import traceback
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import NamedTuple

from celery import Celery, signals

import paxoskv
from tests.manual import blocks

STEP_LIMIT_S = 2.0


@dataclass(frozen=True)
class Options:
    batch_size: int = 100


class Event(NamedTuple):
    pattern: str
    pid: int
    began_s: float
    ended_s: float
    detail: str


def events(directory, pattern):
    lines = (directory / "events").read_text().split("\n")[:-1]
    rows = (line.split(" ", 4) for line in lines if line.startswith(f"{pattern} "))
    found = (Event(name, int(pid), float(began), float(ended), detail) for name, pid, began, ended, detail in rows)
    return sorted(found, key=lambda event: event.began_s)


def note(pattern, detail="", times=None):
    began_s, ended_s = times or [time.monotonic()] * 2
    with open("events", "ab", buffering=0) as file:
        file.write(f"{pattern} {os.getpid()} {began_s} {ended_s} {detail}\n".encode())


def pasted(names, is_replica):
    """Run the page's blocks in one namespace. Celery's worker needs only the tasks."""
    shorter = {
        "0 6 * * *": "* * * * * *",
        "7501": os.environ["HTTP_PORT"],
    }
    for block in blocks("docs/redis.md"):
        text = block.text
        for long, short in shorter.items():
            text = text.replace(long, short)
        if is_replica or "@app.task" in text:
            exec(text, names)
    return names


def report(due):
    note("report", due)


def deliver(**_):
    """Move the written messages to the worker, which would otherwise read a file that is still empty."""
    for path in Path("outbox").iterdir():
        with suppress(FileNotFoundError):  # Another replica has moved it.
            if path.stat().st_size:
                path.rename(Path("inbox", path.name))


def make_app(is_replica):
    options = {"data_folder_in": "inbox", "data_folder_out": "outbox", "polling_interval": 0.1}
    app = Celery(broker="filesystem://", broker_transport_options=options, worker_enable_remote_control=False)
    signals.after_task_publish.connect(deliver)
    names = {
        "__name__": __name__,
        "paxoskv": paxoskv,
        "kv": paxoskv.sync.connect(timeout_s=60),
        "app": app,
        "member_id": b"%d" % os.getpid(),
        "write_export": lambda _: note("export", "ran"),
        "report": app.task(name="report")(report),
    }
    app.task = partial(app.task, name="export")
    return app, pasted(names, is_replica)


def timed(pattern, call):
    """Run a pattern whose work takes a moment."""
    times = []

    def work():
        times.append(time.monotonic())
        time.sleep(0.2)
        times.append(time.monotonic())

    call(work)
    if times:
        note(pattern, times=times)


def unless_busy(kv, work):
    lock = paxoskv.sync.Lock(kv, "clean-up")
    if lock.acquire(blocking=False):
        with lock:
            work()


def holding(recipe, kv, name, work, **options):
    with recipe(kv, name, **options):
        work()


def poll_for_ever(kv):
    election = paxoskv.sync.Election(kv, "poller")

    def poll():
        while not election.lost.wait(0.1):
            note("poll")

    election.lead(poll)


def hang(kv):
    """Run work that ends only when another replica has begun it too."""

    def work():
        note("index-begun")
        while events(Path(), "index-begun")[-1].pid == os.getpid():
            time.sleep(0.1)

    try:
        holding(paxoskv.sync.Lock, kv, "index", work, max_hold_s=0.5)
    except paxoskv.LeaseLost as error:
        note("index", error)


def progress(kv):
    times = []

    with paxoskv.sync.Lock(kv, "import", max_hold_s=STEP_LIMIT_S) as lock:
        times.append(time.monotonic())
        while time.monotonic() < times[0] + 1.2 * STEP_LIMIT_S:
            time.sleep(0.1)
            lock.extend()
        times.append(time.monotonic())
    note("import", times=times)


def repeat(run):
    while True:
        try:
            run()
        except Exception:  # noqa: BLE001 - a failed run notes nothing, and the test misses its line
            traceback.print_exc()
        time.sleep(0.2)


def main():
    _, page = make_app(is_replica=True)
    signals.before_task_publish.connect(lambda **_: note("export", "sent"), sender="export", weak=False)
    kv = page["kv"]
    options = paxoskv.sync.Settings(kv, "options/", Options)
    runs = [
        partial(timed, "clean-up", partial(unless_busy, kv)),
        partial(timed, "edit", partial(holding, paxoskv.sync.Lock, kv, "datasets/7", timeout_s=30)),
        partial(timed, "migrate", partial(holding, paxoskv.sync.Lock, kv, "migration")),
        partial(timed, "query", partial(holding, paxoskv.sync.Semaphore, kv, "queries/red", limit=2, max_hold_s=900)),
        partial(timed, "tooz", partial(page["resize"], 7)),
        partial(hang, kv),
        partial(progress, kv),
        partial(poll_for_ever, kv),
        partial(page["request_export"], "ana"),
        lambda: note("options", options.current.batch_size),
    ]
    for run in runs:
        threading.Thread(target=repeat, args=[run], daemon=True).start()
    sys.stdin.read()


if __name__ == "__main__":
    if sys.argv[1:] == ["worker"]:
        make_app(is_replica=False)[0].worker_main(["worker", "--pool=solo", "--without-mingle", "--without-gossip"])
    else:
        main()
