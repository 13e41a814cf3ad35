"""`lock --time-limit` with a plain lock."""

import asyncio
import json
import os
import signal
import sys

import pytest

import paxoskv
from paxoskv.cli.common import failures
from tests.cli.conftest import PATIENCE_S, ending, line

SLOW_TO_STOP = """
import os, signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM, signal.SIGUSR1, signal.SIGINT])
print(os.getpid(), os.environ["PAXOSKV_LOCK_KEY"], flush=True)
signal.sigwait([signal.SIGTERM])
print("stopping", flush=True)
while signal.sigwait([signal.SIGUSR1, signal.SIGINT]) == signal.SIGINT:
    print("interrupted", flush=True)
"""


async def stopping_command(spawn):
    """Return `paxoskv lock`, the ID of its command, which has got SIGTERM and ends at SIGUSR1, and the lock's key."""
    locked = await spawn("lock", "--ttl", "60", "--time-limit", "2", "name", sys.executable, "-Sc", SLOW_TO_STOP)
    pid, key = (await line(locked)).split()
    assert await line(locked) == b"stopping\n"
    return locked, int(pid), key.decode()


async def test_a_command_and_its_children_are_stopped_at_the_limit(spawn, shell):
    locked = await spawn("-o", "json", "lock", "--time-limit", "0.3", "name", "sh", "-c", "sleep 600 & sleep 600")
    code, out, err = await ending(locked)  # a child that survived would keep the pipes open
    assert (code, json.loads(out)["code"]) == (124, "time_limit")
    assert err == "paxoskv: 'sh' has reached its time limit of 0.3 s: raise --time-limit if it needs longer\n"
    assert (await shell("range", "name/", "--count")).out == b"0\n"


async def test_a_command_within_the_limit_keeps_its_exit_code(spawn):
    assert await ending(await spawn("lock", "--time-limit", "1h", "name", "sh", "-c", "exit 7")) == (7, b"", "")


async def test_the_lock_is_held_until_the_stopped_command_has_ended(spawn, shell):
    locked, pid, key = await stopping_command(spawn)
    locked.send_signal(signal.SIGINT)
    assert await line(locked) == b"interrupted\n"
    assert (await shell("get", key)).code == failures.DONE
    os.kill(pid, signal.SIGUSR1)
    assert (await ending(locked))[0] == 124, "although the command has exited with 0"
    assert (await shell("range", "name/", "--count")).out == b"0\n"


async def test_the_wait_for_the_lock_does_not_count(spawn, shell):
    async with paxoskv.connect(shell.endpoints, timeout_s=PATIENCE_S) as kv:
        async with paxoskv.Lock(kv, "name", ttl_s=60), asyncio.timeout(PATIENCE_S):
            locked = await spawn("lock", "--time-limit", "2", "name", "sleep", "0.1")
            while (await kv.count("name/")).keys < 2:  # noqa: ASYNC110 - it waits for another process
                await asyncio.sleep(0.05)
            await asyncio.sleep(2.1)
        assert (await ending(locked))[0] == 0


async def test_a_lock_that_is_lost_while_the_command_stops_is_reported_as_lost(spawn, shell):
    locked, pid, key = await stopping_command(spawn)
    assert (await shell("delete", key)).code == failures.DONE
    os.kill(pid, signal.SIGUSR1)
    assert (await ending(locked))[0] == failures.OUTCOME_UNKNOWN


@pytest.mark.parametrize("limit", ["0", "-1", "nan", "soon"])
async def test_a_bad_limit_is_refused_by_name(shell, limit):
    outcome = await shell("lock", "--time-limit", limit, "name", "true")
    assert outcome.code == failures.USAGE
    assert "--time-limit" in outcome.err
