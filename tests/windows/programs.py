"""The programs that the tour runs on Windows: python -m tests.windows.programs FUNCTION ARGUMENT..."""

import asyncio
import os
import subprocess
import sys
import threading
import time
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import paxoskv
from paxoskv.compat import redis

LARGE = bytes(range(256)) * 4000
"""It takes many reads and writes of a socket, and has every byte that Windows changes in text."""

connect = partial(paxoskv.connect, timeout_s=60)
connect_blocking = partial(paxoskv.sync.connect, timeout_s=60)


@dataclass(frozen=True)
class Config:
    workers: int = 4


def say(word):
    print(word, flush=True)  # noqa: T201 - the test reads it


def use_blocking_client():
    with connect_blocking() as kv, kv.watch("blocking/large") as changes:
        kv.put("blocking/large", LARGE)
        assert kv.get("blocking/large").value == next(iter(changes)).value == LARGE
        with redis.Lock(kv, "blocking/redis", timeout=60) as lock:
            assert lock.owned()
            assert not redis.Lock(kv, "blocking/redis").acquire(blocking=False)
        with paxoskv.sync.Election(kv, "blocking/election", value="ana") as election:
            assert election.leader().value == b"ana"
        ran = threading.Event()
        jobs = paxoskv.sync.Scheduler(kv)
        jobs.job("blocking/job", period_s=1)(ran.set)
        with jobs:
            assert ran.wait(60)


async def use_asyncio_client():
    async with connect() as kv, kv.watch("asyncio/large") as changes:
        await kv.put("asyncio/large", LARGE)
        assert (await kv.get("asyncio/large")).value == (await anext(aiter(changes))).value == LARGE
        await asyncio.gather(*(kv.incr("asyncio/count") for _ in range(500)))
        assert (await kv.get("asyncio/count")).value == b"500"
        async with redis.AsyncLock(kv, "asyncio/redis", timeout=60) as lock:
            assert await lock.owned()


async def use_asyncio_recipes():
    """The manual shows most recipes with the blocking client."""
    async with connect() as client:
        kv = client.scoped("recipes/")
        for held in (paxoskv.Lock(kv, "l"), paxoskv.RWLock(kv, "rw").read(), paxoskv.Semaphore(kv, "s", limit=2)):
            async with held:
                await kv.guarded(held.guard).incr("held")
        async with paxoskv.Barrier(kv, "b", parties=1), paxoskv.Cache(kv, "held") as cache:
            assert cache["held"].value == b"3"
        async with paxoskv.Registration(kv, "web", "here"), paxoskv.Settings(kv, "config/", Config) as settings:
            assert [one.value for one in await paxoskv.Registration.members(kv, "web")] == [b"here"]
            assert settings.current == Config()
        async with paxoskv.Partitioner(kv, "p", ["a", "b"]) as parts:
            while len(await parts.share()) < 2:
                await parts.changed()
        await paxoskv.Queue(kv, "q").put("item")
        async with paxoskv.Queue(kv, "q").claim() as item:
            assert item.value == b"item"
        assert await paxoskv.Counter(kv, "c").add(2) == 2
        assert await paxoskv.RateLimiter(kv, "r", limit=1, period_s=3600).hit("ana")
        assert await paxoskv.PeriodicJob(kv, "j", period_s=3600).run(partial(kv.put, "ran", ""))


def print_when_a_job_is_due():
    with connect_blocking() as kv:
        job = paxoskv.sync.PeriodicJob(kv, "zoned", cron="30 3 * * *", timezone="Asia/Kathmandu")
        assert job.run(lambda: say(job.due.isoformat()))


def log_in_with_a_wrong_password():
    try:
        with connect_blocking(user="ana", password="wrong") as kv:
            kv.get("key")
    except paxoskv.LoginFailed:
        say("refused")


def back_up(file):
    with connect_blocking() as kv:
        kv.backup(file)
        kv.backup(file, overwrite=True)


def count_until_stopped():
    with (
        connect_blocking() as kv,
        paxoskv.sync.Lock(kv, "failover", ttl_s=60) as lock,
        kv.watch("failover-count") as changes,
    ):
        kv.incr("failover-count")
        count = 0
        for change in changes:
            count += 1
            assert int(change.value) == count
            if kv.get("failover-stop").value is not None:
                break
            kv.guarded(lock.guard).incr("failover-count")
        say(count)


async def count_until_stopped_with_asyncio():
    async with connect() as kv, paxoskv.Lock(kv, "failover", ttl_s=60) as lock, kv.watch("failover-count") as changes:
        await kv.incr("failover-count")
        count = 0
        async for change in changes:
            count += 1
            assert int(change.value) == count
            if (await kv.get("failover-stop")).value is not None:
                break
            await kv.guarded(lock.guard).incr("failover-count")
        say(count)


def wait_for_a_lock():
    with connect_blocking() as kv:
        try:
            paxoskv.sync.Lock(kv, "busy", ttl_s=600).acquire()
        except KeyboardInterrupt:
            kv.get("key")
            say("interrupted")


def wait_for_a_lock_with_asyncio():
    async def wait():
        async with connect() as kv:
            await paxoskv.Lock(kv, "busy", ttl_s=600).acquire()

    try:
        asyncio.run(wait())
    except KeyboardInterrupt:
        say("interrupted")


def check_loop_and_clock():
    from paxoskv.client_process.hooks import GuestLoop
    from paxoskv.internal.systems import boot_s

    assert issubclass(GuestLoop, asyncio.ProactorEventLoop)
    assert time.perf_counter() <= boot_s() <= time.perf_counter()


def lock_a_draft_twice():
    from paxoskv.internal.draft_names import reserved

    with reserved(Path("draft")), suppress(FileExistsError), reserved(Path("draft")):
        raise AssertionError("two writers have the same draft")


def start_a_shell_without_input():
    subprocess.run([sys.executable, "-m", "paxoskv", "shell"], stdin=subprocess.DEVNULL, timeout=60, check=True)


def leave_a_pipe_early(key):
    """Only a pipe that was created here reports the errors of Windows."""
    command = [sys.executable, "-m", "paxoskv", "get", key, "--raw", "--timeout=60"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        process.stdout.read(1)
    say(process.returncode)


def print_wine_prefix():
    say(os.environ["WINEPREFIX"])


def import_all_names():
    import paxoskv.testing

    for module in (paxoskv, paxoskv.sync, paxoskv.testing, redis):
        for name in module.__all__:
            getattr(module, name)


def serve():
    async def enter(client):
        async with client:
            pass

    def report(start, *arguments):
        try:
            start(*arguments)
        except paxoskv.ConfigError as error:
            say(error)

    replica = {
        "me": "127.0.0.1:7401",
        "members": "127.0.0.1:7401",
        "require_node": False,
    }
    for options in ({}, replica):
        blocking = paxoskv.sync.serve("data", **options)  # An application does this when it is imported.
        report(blocking.open)
        report(blocking.get, "key")
        report(asyncio.run, enter(paxoskv.serve("data", **options)))


if __name__ == "__main__":
    if asyncio.iscoroutine(result := globals()[sys.argv[1]](*sys.argv[2:])):
        asyncio.run(result)
