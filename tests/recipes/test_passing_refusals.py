"""Every long-lived object works again after every refusal that can pass."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass
from functools import partial

import pytest

import paxoskv
from paxoskv import Cache, Settings, errors, sync
from paxoskv.compat.redis import AsyncLock
from paxoskv.kv import replies
from paxoskv.net import protocol
from paxoskv.recipes.base.retry import REFUSALS, cancel_all
from tests.client.fake import COMMANDS, KINDS, hold, raw, refuse, reply
from tests.client.mishaps import Door, found_again
from tests.support import eventually
from tests.virtual_time import in_thread

PATIENCE_S = 30.0
TTL_S = 3.0

EVERY_REQUEST = [*COMMANDS.values(), *KINDS.values()]
ANSWERS = {
    "role": dict.fromkeys(["get", "range", "watch", "put", "txn", "acquire", "keep_alive"], refuse(protocol.DENIED)),
    "watches": {"watch": refuse(protocol.TOO_MANY_WATCHES)},
    "leases": dict.fromkeys(["grant", "acquire"], reply(replies.TOO_MANY_LEASES)),
    "quota": dict.fromkeys(["put", "txn", "acquire"], raw(protocol.DISK_FULL, "full", 0, protocol.OVER_QUOTA)),
    "overload": dict.fromkeys(EVERY_REQUEST, refuse(protocol.OVERLOADED, 500)),
    "disk": dict.fromkeys(EVERY_REQUEST, refuse(protocol.DISK_FULL, 500)),
}
HANDSHAKES = {"password": errors.LoginFailed, "certificate": errors.CertificateRefused}
OF_WATCHES = {"watches": errors.Overloaded, "role": errors.PermissionDenied, **HANDSHAKES}


@dataclass
class Config:
    rate: int = 1


@pytest.fixture
def refusing(node, monkeypatch):
    """Lets the node make one kind of refusal during a block."""
    door = Door([node], monkeypatch)

    @contextmanager
    def block(refusal):
        if refusal in HANDSHAKES:
            door.shut(HANDSHAKES[refusal])
        else:
            node.always |= ANSWERS[refusal]
            node.cut()
        yield
        node.always.clear()
        door.open()

    return block


@asynccontextmanager
async def running(work):
    task = asyncio.create_task(work)
    try:
        yield
        assert not task.done(), task
    finally:
        await cancel_all(task)


# Each of the following keeps one object in use, and calls `tick` whenever that has done its work.


async def repeat(use, tick, raised=errors.PaxoskvError):
    """raised: the errors that may reach the object's caller, who then calls the same object again."""
    while True:
        with suppress(raised):
            if await use():
                tick()
        await asyncio.sleep(1)


async def cache(kv, tick):
    async def use():
        revision = (await kv.put("a/rate", "2")).revision
        return (await copy.refreshed())["a/rate"].modified == revision

    async with Cache(kv, "a/") as copy:
        await repeat(use, tick)


async def settings(kv, tick):
    async def use():
        return await config.update(rate=config.current.rate + 1) == config.current and not config.error

    async with Settings(kv, "a/", Config) as config:
        await repeat(use, tick)


async def registration(kv, tick):
    async with paxoskv.Registration(kv, "name", "me", ttl_s=TTL_S) as listed:
        await repeat(partial(listed.members, kv, "name"), tick)


async def scheduler(kv, tick):
    jobs = paxoskv.Scheduler(kv)
    jobs.job("name", 2, ttl_s=TTL_S)(partial(work, tick))
    await jobs.run_forever()


async def periodic_job(kv, tick):
    await paxoskv.PeriodicJob(kv, "name", 2, ttl_s=TTL_S).run_forever(partial(work, tick))


async def work(tick):
    await asyncio.sleep(1)
    tick()


async def leader(kv, tick):
    election = paxoskv.Election(kv, "name", ttl_s=TTL_S)
    await repeat(partial(election.lead, partial(repeat, election.leader, tick)), tick, REFUSALS)


async def partitioner(kv, tick):
    async def use():
        return await member.share() == ["a", "b"] and not await member.changed(1)

    async with paxoskv.Partitioner(kv, "name", ["a", "b"], ttl_s=TTL_S) as member:
        await repeat(use, tick)


async def rate_limiter(kv, tick):
    await repeat(paxoskv.RateLimiter(kv, "name", 5, 1).hit, tick)


async def take_turns(create, tick):
    """Use two objects, so that one waits for the other."""

    async def use(held):
        async with held:
            return await asyncio.sleep(2, True)

    async with running(repeat(partial(use, create(ttl_s=TTL_S)), list)):
        await repeat(partial(use, create(ttl_s=TTL_S)), tick)


async def lock(kv, tick):
    await take_turns(partial(paxoskv.Lock, kv, "name"), tick)


async def rwlock(kv, tick):
    shared = paxoskv.RWLock(kv, "name", ttl_s=TTL_S)
    sides = [shared.read(), shared.write()]
    await take_turns(lambda ttl_s: sides.pop(), tick)


async def redis_lock(kv, tick):
    await take_turns(lambda ttl_s: AsyncLock(kv, "name", timeout=2 * ttl_s, sleep=0.5), tick)


async def lease(kv, tick):
    async def use():
        async with kv.lease(TTL_S) as held:
            await asyncio.sleep(TTL_S + 1)
            return await kv.put("k", "v", lease=held)

    await repeat(use, tick)


async def semaphore(kv, tick):
    await take_turns(partial(paxoskv.Semaphore, kv, "name", 1), tick)


async def barrier(kv, tick):
    await take_turns(partial(paxoskv.Barrier, kv, "name", 2), tick)


IN_BACKGROUND = [cache, settings, registration, scheduler, periodic_job, leader]
CALLED = [partitioner, rate_limiter, lock, rwlock, redis_lock, lease, semaphore, barrier]


@pytest.mark.parametrize("refusal", [*ANSWERS, *HANDSHAKES])
@pytest.mark.parametrize("program", [*IN_BACKGROUND, *CALLED])
async def test_an_object_works_again_after_a_short_and_a_long_refusal(node, kv, refusing, program, refusal):
    async def age_leases():
        node.store.pass_time(1)

    has_worked = asyncio.Event()
    if refusal == "watches":  # Only a new watch ends with this refusal.
        node.always |= ANSWERS[refusal]
    async with running(repeat(age_leases, list)), running(program(kv, has_worked.set)):
        for refused_s in (1.2, 15):
            await asyncio.sleep(2.5)
            with refusing(refusal):
                await asyncio.sleep(refused_s)
            for _ in range(3):  # Work that was under way proves nothing.
                has_worked.clear()
                await asyncio.wait_for(has_worked.wait(), PATIENCE_S)


@pytest.mark.parametrize(("refusal", "error"), OF_WATCHES.items())
async def test_a_refused_cache_raises_and_settings_stay_and_both_load_once(node, kv, refusing, refusal, error, caplog):
    await kv.put("a/rate", "2")
    node.always["watch"] = hold
    async with Cache(kv, "a/") as copy, Settings(kv, "a/", Config) as config:
        changing = asyncio.create_task(config.changed())
        await kv.put("a/rate", "3")
        node.payloads.clear()
        with refusing(refusal):
            for _ in range(600):
                await asyncio.sleep(0.1)
                with pytest.raises(error):
                    copy.get("a/rate")
                assert (config.current, type(config.error)) == (Config(2), error)
            for either in (copy, config):
                with pytest.raises(error):
                    await either.refreshed()
        assert len(node.received("watch")) < 2 * 60
        await asyncio.sleep(2.1)
        assert (copy["a/rate"].value, changing.result(), config.error) == (b"3", Config(3), None)
        assert len(node.received("range")) == 2
    assert len(caplog.messages) == 1


@pytest.mark.parametrize("refusal", ["role", "certificate"])  # A refused password cancels the work at once.
@pytest.mark.parametrize(("refused_s", "runs"), [(2, 1), (30, 2)])
async def test_a_refusal_at_the_end_of_a_run_repeats_it_only_after_the_ttl(
    node, kv, refusing, refusal, refused_s, runs
):
    job, ended = paxoskv.PeriodicJob(kv, "name", cron="@yearly", ttl_s=10), []
    await job.reset()
    async with running(job.run_forever(partial(work, partial(ended.append, True)))):
        await asyncio.sleep(0.5)
        with refusing(refusal):
            await asyncio.sleep(refused_s)
        await asyncio.sleep(2)
        node.store.pass_time(30)
        await asyncio.sleep(30)
    assert (len(ended), await job.is_done(job.period)) == (runs, True)


@pytest.mark.parametrize("fails", [False, True])
async def test_a_refused_record_delays_neither_a_stop_nor_the_warning_after_a_failure(kv, refusing, fails, caplog):
    async def run():
        await asyncio.sleep(1)
        if fails:
            await kv.get("k")

    await paxoskv.PeriodicJob(kv, "name", cron="@yearly").reset()
    jobs = paxoskv.Scheduler(kv, stop_timeout_s=2)
    jobs.job("name", cron="@yearly", ttl_s=120)(run)
    async with jobs:
        await asyncio.sleep(0.5)
        with refusing("role"):
            await asyncio.sleep(5)
            assert ("cannot run until" in caplog.text, await jobs.stop()) == (fails, True)


async def test_a_cache_returns_in_a_store_that_was_never_written(node, kv):
    node.plan["watch"].append(refuse(protocol.TOO_MANY_WATCHES))
    async with Cache(kv) as copy:
        await asyncio.sleep(0.3)
        assert not copy


async def test_a_cache_that_returns_skips_the_changes_that_it_has_loaded(node, kv):
    node.plan["watch"].append(refuse(protocol.TOO_MANY_WATCHES))
    async with Cache(kv) as copy:
        node.plan["range"].append(hold)
        await eventually(lambda: node.held)
        node.told_revision = (await kv.put("k", "old")).revision
        await kv.put("k", "new")
        node.release()
        await asyncio.sleep(0.1)
        assert copy["k"].value == b"new"


async def test_a_refusal_that_turns_into_an_outage_passes_too(kv, refusing):
    async with Cache(kv) as copy:
        for refusal in ("role", "disk"):
            with refusing(refusal):
                await asyncio.sleep(30)
        await kv.put("k", "v")
        await asyncio.sleep(3)
        assert "k" in copy


async def test_a_cluster_that_goes_back_during_a_refusal_ends_a_cache_but_not_settings(node, kv, refusing):
    await kv.put("a/rate", "2")
    async with Cache(kv, "a/") as copy, Settings(kv, "a/", Config) as config:
        with refusing("password"):
            await asyncio.sleep(1)
            found_again(node)
        await asyncio.sleep(10)
        with pytest.raises(errors.AnotherCluster):
            len(copy)
        assert (config.current, config.error) == (Config(), None)


async def test_opening_refused_settings_again_keeps_their_values(kv, refusing):
    await kv.put("a/rate", "2")
    async with Settings(kv, "a/", Config) as config:
        with refusing("role"):
            await asyncio.sleep(1)
            with pytest.raises(RuntimeError, match="once at a time"):
                await config.open()
            assert config.current == Config(2)


async def test_closing_the_client_ends_a_wait_for_settings_that_are_refused(kv, refusing):
    async with Settings(kv, "a/", Config) as config:
        with refusing("role"):
            await asyncio.sleep(10)
            await kv.close()
            with pytest.raises(RuntimeError, match="closed"):
                await config.changed(timeout_s=3)


@in_thread
def test_the_blocking_forms_return_too(node):
    node.always |= ANSWERS["watches"]
    with sync.connect(node.endpoint) as kv, sync.Cache(kv, "a/") as copy, sync.Settings(kv, "a/", Config) as config:
        assert (config.update(rate=2), config.current) == (Config(2), Config())
        with pytest.raises(errors.Overloaded):
            copy.get("a/rate")
        node.always.clear()
        assert config.changed(timeout_s=PATIENCE_S) == Config(2)
        with pytest.raises(TimeoutError):
            config.changed(timeout_s=3)
        assert copy["a/rate"].value == b"2"
