"""One table of endings for all who run a job: the asyncio client, the blocking client and the command line."""

from __future__ import annotations

import asyncio
import sys
from contextlib import suppress

import pytest

import paxoskv
from paxoskv.kv.recipe_keys.jobs import parse_record
from tests.cli.conftest import PATIENCE_S, ending

LIMIT = "TimeoutError: the run has reached its time limit of 0.5 s"
ENDINGS = {
    # The work: the failure that a client records, and the exit code of the command.
    "pass": ("", 0),
    "raise SystemExit": ("", 0),
    "raise SystemExit(0)": ("", 0),
    "raise SystemExit(3)": ("exit code 3", 3),
    "raise SystemExit('no such row')": ("no such row", 1),
    "raise KeyError": ("KeyError", 1),
    "raise GeneratorExit": ("GeneratorExit", 1),
    "import asyncio; raise asyncio.CancelledError": ("CancelledError", 1),
    "wait_until_told()": (LIMIT, 124),
}
COMMAND = """
import signal, sys
def wait_until_told():
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    signal.pause()
"""


async def run_with_asyncio(kv, source, limit_s):
    job = paxoskv.PeriodicJob(kv, "name", cron="@yearly", time_limit_s=limit_s)
    loop = asyncio.get_running_loop()
    names = {"wait_until_told": lambda: asyncio.run_coroutine_threadsafe(job.lost.wait(), loop).result()}
    await job.run(lambda: exec(source, names), in_thread=True)


def run_blocking(endpoints, source, limit_s):
    with paxoskv.sync.connect(endpoints, timeout_s=PATIENCE_S) as kv:
        job = paxoskv.sync.PeriodicJob(kv, "name", cron="@yearly", time_limit_s=limit_s)
        with suppress(BaseException):
            return job.run(lambda: exec(source, {"wait_until_told": lambda: job.lost.wait()}))
        return False


@pytest.mark.parametrize("source", ENDINGS)
@pytest.mark.parametrize("caller", ["asyncio", "blocking", "command"])
async def test_every_ending_is_recorded_and_passed_on(shell, spawn, caller, source):
    failure, code = ENDINGS[source]
    limit_s = 0.5 if failure == LIMIT else 1000.0
    async with paxoskv.connect(shell.endpoints, timeout_s=PATIENCE_S) as kv:
        if caller == "command":
            options = "--cron", "@yearly", "--time-limit", str(limit_s)
            command = await spawn("lock", *options, "name", sys.executable, "-ISc", COMMAND + source)
            assert (await ending(command))[0] == code
            failure = "exit code 1" if code == 1 else failure
        elif caller == "blocking":
            assert await asyncio.to_thread(run_blocking, shell.endpoints, source, limit_s) == (source == "pass")
        else:
            has_returned = False
            with suppress(BaseException):
                await run_with_asyncio(kv, source, limit_s)
                has_returned = True
            assert has_returned == (source == "pass")
        job = paxoskv.PeriodicJob(kv, "name", cron="@yearly")
        run = await job.last_run()
        record = parse_record((await kv.get("name/.job.done/job")).value)
        assert (run.error, await job.is_done(job.period), record.attempt) == (failure, not failure, None)
        assert (record.last_failure, record.last_success) == ((run, None) if failure else (None, run))


async def test_a_schedule_waits_for_a_store_that_is_down_and_limits_its_attempts(shell, spawn):
    async with paxoskv.connect(shell.endpoints, timeout_s=PATIENCE_S) as kv:
        await paxoskv.PeriodicJob(kv, "name", cron="@yearly").reset()
    for node in shell.nodes:
        await node.stop()
    options = "--timeout", "1", "--cron", "@yearly", "--forever", "--max-attempts", "1"
    command = await spawn("lock", *options, "name", "false")
    async with asyncio.timeout(PATIENCE_S):
        await command.stderr.readuntil(b"cannot run until")
        for node in shell.nodes:
            await node.start()
        await command.stderr.readuntil(b"has no attempt left in this period: exit code 1")
    command.terminate()
    assert (await ending(command))[0] == 130
