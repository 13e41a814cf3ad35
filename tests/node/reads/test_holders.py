"""`locks`, `unlock`, `lock --who`, and the notices of lost keys, against a real node."""

from __future__ import annotations

import asyncio
import json
import os
import socket
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest

import paxoskv
from paxoskv import Barrier, Election, Lock, PeriodicJob, RWLock, Semaphore
from paxoskv.cli.app import run
from paxoskv.cli.locks import lock_job_exclusion
from paxoskv.recipes.lock_listing import lines_below, lines_of
from tests.nodes import config_in, running
from tests.support import eventually

pytestmark = pytest.mark.core

PATIENCE_S = 60.0
TTL_S = 600.0


@pytest.fixture
def config(tmp_path, ports):
    return replace(config_in(tmp_path, ports), ballast_bytes=0, watches_max=5)


@pytest.fixture
async def kv(config):
    async with running(config), paxoskv.connect(config.listen_client, timeout_s=PATIENCE_S) as kv:
        yield kv


@pytest.fixture
def say(config, capfd):
    async def say(*words):
        capfd.readouterr()
        code = await asyncio.to_thread(run, ["--endpoints", config.listen_client, "--timeout", "60", *words])
        return code, capfd.readouterr().out

    return say


async def has_keys(kv, prefix, count):
    return (await kv.count(prefix)).key_count == count


async def test_every_kind_of_holder_is_shown_with_its_process(kv, say):
    async with (
        Lock(kv, "name", value="red\x1b[31m", ttl_s=TTL_S),
        Semaphore(kv, "name of a semaphore", 2, ttl_s=TTL_S),
        RWLock(kv, "name of a rwlock", ttl_s=TTL_S).read(),
        Election(kv, "name", value="v" * 500, ttl_s=TTL_S),
        Barrier(kv, "name", 1, ttl_s=TTL_S),
        Lock(kv, "other", ttl_s=TTL_S),
    ):
        shown = json.loads((await say("lock", "--who", "-o", "json", "name"))[1])["contenders"]
        assert [one["kind"] for one in shown] == ["lock", "election", "barrier"]
        assert {(one["host"], one["pid"], one["holds"]) for one in shown} == {(socket.gethostname(), os.getpid(), True)}
        assert shown[1]["value"] == "v" * 500
        _, text = await say("locks", "na")
        assert (text.count(f"process {os.getpid()}"), "other" in text, "red\\x1b[31m" in text) == (5, False, True)


async def test_unlock_asks_and_frees_only_the_holder(kv, say):
    first, second = Lock(kv, "name", ttl_s=TTL_S), Lock(kv, "name", ttl_s=TTL_S)
    await first.acquire()
    waiting = asyncio.create_task(second.acquire())
    await eventually(lambda: has_keys(kv, "name/", 2), PATIENCE_S)
    assert [(await say("unlock", *words))[0] for words in (["name"], ["--yes", "--token", "99", "name"])] == [2, 1]
    _, waiter = (await lines_of(kv, b"name"))[0].parties
    assert (await say("unlock", "--yes", "--token", str(waiter.token), "name"))[0] == 1
    assert first.is_held
    assert (await say("unlock", "--yes", "name"))[0] == 0
    await asyncio.wait_for(asyncio.gather(first.lost.wait(), waiting), PATIENCE_S)
    assert second.is_held


async def test_unlock_frees_a_claim_only_by_its_token_and_leaves_its_lease_alone(kv, say):
    queue = paxoskv.Queue(kv, "mail", ttl_s=TTL_S)
    await kv.txn(then=[await queue.putting("hangs", "works")])
    hanging, working = queue.claim(), queue.claim()
    for claim in hanging, working:
        await claim.__aenter__()
    first, _ = json.loads((await say("locks", "-o", "json"))[1])["locks"][0]["holders"]
    await kv.put("of the same lease", "", lease=(await kv.get(first["key"])).entry.lease)
    code, text = await say("unlock", "mail", "--yes", "-o", "json")
    assert (code, json.loads(text)["code"]) == (1, "token_needed")
    async with Lock(kv, "mail", ttl_s=TTL_S) as lock:
        assert (await say("unlock", "mail", "--token", str(first["token"]), "--yes"))[0] == 0
        await asyncio.wait_for(hanging.lost.wait(), PATIENCE_S)
        assert lock.is_held
    assert (await kv.get("of the same lease")).entry
    async with queue.claim() as item:
        assert (item.value, item.attempts) == (b"hangs", 2)
    await working.__aexit__(None, None, None)
    with pytest.raises(paxoskv.LeaseLost):
        await hanging.__aexit__(None, None, None)


async def test_unlock_says_how_many_holders_it_has_freed_before_a_failure(kv, say, monkeypatch):
    for _ in range(2):
        await RWLock(kv, "name", ttl_s=TTL_S).read().acquire()
    with monkeypatch.context() as patch:
        patch.setattr(paxoskv.Client, "txn", AsyncMock(side_effect=[True, paxoskv.Unavailable("not applied: why")]))
        code, text = await say("unlock", "--yes", "name", "-o", "json")
    assert code == 3
    assert "freed 1 of 2 holders, and then failed: why" in text


async def test_many_held_locks_take_no_watch_and_are_listed_in_pages(kv, monkeypatch):
    monkeypatch.setattr("paxoskv.node.reads.lock_holder_lookup.PAGE_BYTES_MAX", 4000)
    locks = [Lock(kv, f"device/{number:02}", ttl_s=TTL_S) for number in range(40)]
    await asyncio.gather(*(lock.acquire() for lock in locks))
    await eventually(lambda: len(kv._state.follower._followed) == 40, PATIENCE_S)
    for scanned in (0, 100):
        monkeypatch.setattr("paxoskv.node.reads.lock_holder_lookup.SCANNED_KEYS_MAX", scanned)
        assert [line.name async for line in lines_below(kv, b"")] == [b"device/%02d" % at for at in range(40)]
    assert not len(kv._state.channel.streams)
    await kv.delete(locks[7].key)
    await asyncio.wait_for(locks[7].lost.wait(), PATIENCE_S)
    assert sum(lock.is_lost for lock in locks) == 1


async def test_a_late_request_on_another_connection_does_not_take_the_holders_notice(kv, config):
    lock = Lock(kv, "name", ttl_s=TTL_S)
    await lock.acquire()
    await eventually(lambda: kv._state.follower._connection, PATIENCE_S)
    async with paxoskv.connect(config.listen_client, timeout_s=PATIENCE_S) as abandoned:
        await abandoned._state.follower._ask([(await lock.holder()).lease])
    await kv.delete(lock.key)
    await asyncio.wait_for(lock.lost.wait(), PATIENCE_S)


async def test_the_holder_of_a_long_line_is_its_oldest_key(kv, monkeypatch):
    monkeypatch.setattr("paxoskv.node.reads.lock_holder_lookup.PARTIES_MAX", 3)
    for key in "zyxwv":
        await kv.put(f"name/.lock/{key}", "")
    [line] = [line async for line in lines_below(kv, b"")]
    assert (line.parties[0].key, line.holding, line.waiting) == (b"name/.lock/z", 1, 4)
    assert len((await lines_of(kv, b"name"))[0].parties) == 5


@pytest.mark.parametrize("is_job_first", [True, False])
async def test_a_command_waits_for_the_other_kind_and_lets_a_program_nest_them(kv, is_job_first):
    kinds = [lambda **more: PeriodicJob(kv, "name", 60, **more), lambda **more: Lock(kv, "name", **more)]
    outer, inner = kinds if is_job_first else kinds[::-1]
    held, command = outer(ttl_s=TTL_S), inner(ttl_s=TTL_S, value=lock_job_exclusion.owner("name"))
    await held.acquire()
    with pytest.raises(TimeoutError):
        await lock_job_exclusion.acquire(command, 0)
    waiting = asyncio.create_task(lock_job_exclusion.acquire(command, None))
    await eventually(lambda: has_keys(kv, "name/", 2), PATIENCE_S)
    nested = inner(ttl_s=TTL_S)
    await nested.acquire(PATIENCE_S)
    await nested.release()
    assert not waiting.done()
    await held.release()
    await asyncio.wait_for(waiting, PATIENCE_S)


async def test_a_nested_command_passes_one_that_waits_for_the_enclosing_command(kv, monkeypatch):
    enclosing = Lock(kv, "name", ttl_s=TTL_S, value=lock_job_exclusion.owner("name"))
    await lock_job_exclusion.acquire(enclosing, None)
    other = PeriodicJob(kv, "name", 60, ttl_s=TTL_S, value=lock_job_exclusion.owner("name"))
    waiting = asyncio.create_task(lock_job_exclusion.acquire(other, None))
    await eventually(lambda: kv._state.channel.streams, PATIENCE_S)
    monkeypatch.setenv("PAXOSKV_LOCK_KEY", enclosing.key.decode())
    for variable, value in {**lock_job_exclusion.variables(), "PAXOSKV_LOCK_KEY": "between/.lock/1"}.items():
        monkeypatch.setenv(variable, value)  # a command with another name runs between the two
    nested = PeriodicJob(kv, "name", 60, ttl_s=TTL_S, value=lock_job_exclusion.owner("name"))
    await lock_job_exclusion.acquire(nested, PATIENCE_S)
    assert not waiting.done()
    await nested.release()
    await enclosing.release()
    await asyncio.wait_for(waiting, PATIENCE_S)
