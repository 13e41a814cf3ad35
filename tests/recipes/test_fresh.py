"""Caches, registrations and counters."""

from __future__ import annotations

import asyncio
from contextlib import aclosing

import pytest

from paxoskv import aio
from paxoskv.aio import Cache, Counter, Registration
from paxoskv.errors import Compacted, NotANumber, PermissionDenied, Unavailable
from paxoskv.kv import replies
from paxoskv.net import protocol
from tests.client.fake import Action, FakeNode, hold, refuse, reply
from tests.support import Clock, eventually

PATIENCE_S = 30.0
TURNS_UNTIL_ENTERED = 20
"""More than it takes from a write in the store until a registration that waited for it is entered."""


def shown(cache: Cache) -> dict[bytes, bytes]:
    """Return what a cache shows."""
    return {key: entry.value for key, entry in cache.items()}


async def test_a_cache_shows_what_was_there_and_what_comes(kv: aio.Client, other: aio.Client) -> None:
    await other.put_many({"a/1": "x", "a/2": "x", "b": "x"})
    async with Cache(kv, "a/") as cache:
        assert shown(cache) == {b"a/1": b"x", b"a/2": b"x"}
        await other.put("a/3", "y")
        await other.delete("a/1")
        assert shown(await cache.refreshed()) == {b"a/2": b"x", b"a/3": b"y"}
        assert (len(cache), b"a/1" in cache, cache["a/3"].value) == (2, False, b"y")
        with pytest.raises(KeyError):
            _ = cache[b"a/1"]
    with pytest.raises(RuntimeError, match="closed"):
        _ = cache[b"a/2"]
    with pytest.raises(RuntimeError, match="not entered"):
        len(Cache(kv, "a/"))


async def test_a_cache_may_begin_empty_during_an_outage(node: FakeNode, other: aio.Client) -> None:
    await other.put("a/1", "x")
    node.always["range"] = refuse(protocol.UNAVAILABLE)
    async with aio.connect(node.endpoint, timeout_s=0.5) as kv:
        with pytest.raises(Unavailable):
            await Cache(kv, "a/").__aenter__()
        async with Cache(kv, "a/", begin_empty=True) as cache:
            assert (shown(cache), cache.revision) == ({}, 0)
            changes = cache.changes()
            change = asyncio.ensure_future(anext(changes))
            await asyncio.sleep(0)
            del node.always["range"]
            assert shown(await asyncio.wait_for(cache.refreshed(), PATIENCE_S)) == {b"a/1": b"x"}
            await eventually(lambda: sum(len(each.watches) for each in node.connections) == 2, PATIENCE_S)
            await other.put("a/2", "y")
            assert (await asyncio.wait_for(change, PATIENCE_S)).key == b"a/2", "what it shows first is no change"
            await changes.aclose()


async def test_the_changes_of_a_cache_that_began_empty_omit_the_initial_load(node: FakeNode, other: aio.Client) -> None:
    await other.put("a/0", "there before")
    node.always["range"] = refuse(protocol.UNAVAILABLE)
    async with aio.connect(node.endpoint, timeout_s=0.5) as kv, Cache(kv, "a/", begin_empty=True) as cache:
        changes = cache.changes()
        del node.always["range"]
        await asyncio.wait_for(cache.refreshed(), PATIENCE_S)
        await other.put("a/1", "x")
        await asyncio.wait_for(cache.refreshed(), PATIENCE_S)
        assert (await asyncio.wait_for(anext(changes), PATIENCE_S)).key == b"a/1"
        await changes.aclose()


async def test_refreshed_means_every_write_that_was_finished(kv: aio.Client, other: aio.Client) -> None:
    """Also where the write concerns other keys, so that no event ever comes."""
    async with Cache(kv, "a/") as cache:
        for _ in range(10):
            revision = (await other.put("elsewhere", "v")).revision
            await asyncio.wait_for(cache.refreshed(), PATIENCE_S)
            assert cache.revision >= revision


async def test_a_cache_never_shows_half_a_revision(kv: aio.Client, other: aio.Client) -> None:
    async with Cache(kv, "a/") as cache:
        for number in range(50):
            await other.put_many({"a/1": f"{number}", "a/2": f"{number}"})
            values = set(shown(cache).values())
            assert len(values) <= 1
        await cache.refreshed()
        assert set(shown(cache).values()) == {b"49"}


async def test_a_loop_over_a_cache_may_wait_while_it_changes(kv: aio.Client) -> None:
    await kv.put_many({"a/1": "x", "a/2": "y"})
    async with Cache(kv, "a/") as cache:
        seen = []
        for key, entry in cache.items():
            await kv.delete_range("a/")
            assert not await cache.refreshed()
            seen.append((key, entry.value))
        assert seen == [(b"a/1", b"x"), (b"a/2", b"y")]


async def test_changes_come_when_they_are_shown(kv: aio.Client, other: aio.Client) -> None:
    async with Cache(kv, "a/") as cache:
        changes = cache.changes()
        first = asyncio.ensure_future(anext(changes))
        await asyncio.sleep(0)
        await other.put("a/1", "x")
        event = await asyncio.wait_for(first, PATIENCE_S)
        assert cache[event.key].value == event.value == b"x"


async def test_changes_start_at_the_call_and_include_previous_values(kv: aio.Client, other: aio.Client) -> None:
    """Not from the first step on: whatever happens between the two was in neither the cache nor the changes."""
    await other.put("web/1", "10.0.0.7:80")
    async with Cache(kv, "web/") as cache:
        changes = cache.changes()
        await other.delete("web/1")
        await other.put("web/2", "10.0.0.8:80")
        await cache.refreshed()
        gone, come = [await asyncio.wait_for(anext(changes), PATIENCE_S) for _ in range(2)]
        assert gone.is_delete
        assert gone.previous is not None
        assert gone.previous.value == b"10.0.0.7:80"
        assert (come.value, come.previous) == (b"10.0.0.8:80", None)
        await changes.aclose()


@pytest.mark.parametrize("is_read_first", [False, True])
async def test_changes_outlive_a_compaction_of_other_keys(node, kv, other, is_read_first):
    async with Cache(kv, "a/") as cache:
        await eventually(lambda: any(one.watches for one in node.connections), PATIENCE_S)
        changes = cache.changes()
        await other.compact((await other.put("b", "x")).revision)
        if is_read_first:
            first = asyncio.ensure_future(anext(changes))
            await eventually(lambda: len(node.received("watch")) == 2, PATIENCE_S)
        await other.put("a/1", "x")
        await cache.refreshed()
        assert (await asyncio.wait_for(first if is_read_first else anext(changes), PATIENCE_S)).key == b"a/1"
        await changes.aclose()


async def test_changes_do_not_skip_a_change_that_was_compacted(kv, other):
    async with Cache(kv, "a/") as cache:
        changes = cache.changes()
        written = await other.put("a/1", "x")
        await cache.refreshed()
        await other.compact(written.revision)
        with pytest.raises(Compacted):
            await anext(changes)


async def test_a_cache_that_was_left_behind_begins_anew(node: FakeNode, kv: aio.Client, other: aio.Client) -> None:
    await other.put("a/old", "x")
    async with Cache(kv, "a/") as cache:
        await eventually(lambda: any(one.watches for one in node.connections), PATIENCE_S)
        connection = next(one for one in node.connections if one.watches)
        (number,) = connection.watches
        connection.watches.clear()
        await other.delete("a/old")
        await other.put("a/new", "y")
        node.plan["range"].append(refuse(protocol.UNAVAILABLE))
        connection.send(number, protocol.COMPACTED, "too slow", 0, 5)
        await eventually(lambda: shown(cache) == {b"a/new": b"y"}, PATIENCE_S)


async def test_a_cache_that_cannot_go_on_says_so(kv: aio.Client, monkeypatch: pytest.MonkeyPatch) -> None:
    """P38: never show for ever what was true once."""
    async with Cache(kv, "a/") as cache:
        monkeypatch.setattr(cache._mirror, "_apply", lambda batch: 1 / 0)
        await kv.put("a/1", "x")
        with pytest.raises(ZeroDivisionError):
            await asyncio.wait_for(cache.refreshed(), PATIENCE_S)
        with pytest.raises(ZeroDivisionError):
            len(cache)


async def test_a_service_is_listed_while_its_block_runs(kv: aio.Client, other: aio.Client) -> None:
    async with Registration(kv, "web", "10.0.0.7:80") as one, Registration(kv, "web", "10.0.0.8:80"):
        found = await Registration.members(other, "web")
        assert sorted(entry.value for entry in found) == [b"10.0.0.7:80", b"10.0.0.8:80"]
        assert one.key in {entry.key for entry in found}
    assert await Registration.members(other, "web") == []
    assert [lease async for lease in other.leases()] == []


async def test_a_service_that_is_cancelled_while_it_is_being_listed_is_not_listed(
    node: FakeNode, kv: aio.Client
) -> None:
    """In every turn of the loop between the store's write and the beginning of the block."""

    async def serve() -> None:
        async with Registration(kv, "web", "me"):
            await asyncio.Event().wait()

    written = asyncio.Event()
    node.store.on_applied.append(lambda: written.set() if node.store.machine.keys else written.clear())
    for turns in range(TURNS_UNTIL_ENTERED):
        serving = asyncio.ensure_future(serve())
        await asyncio.wait_for(written.wait(), PATIENCE_S)
        for _ in range(turns):
            await asyncio.sleep(0)
        serving.cancel()
        await asyncio.wait([serving])
        assert node.store.machine.leases == 0, f"cancelled {turns} turns after the write"


@pytest.mark.parametrize("wrong", [refuse(protocol.UNAVAILABLE), reply(replies.TOO_MANY_LEASES)])
async def test_a_service_that_lost_its_lease_is_listed_again(
    node: FakeNode, frozen: tuple[aio.Client, Clock], other: aio.Client, wrong: Action
) -> None:
    """As soon as there is a node to ask, and room for a lease."""
    stopped, clock = frozen
    async with Registration(stopped, "web", "me", ttl_s=10.0) as registration:
        node.store.pass_time(10.001)
        assert await Registration.members(other, "web") == []
        clock.now_s += 10.001
        node.plan["grant"].append(wrong)
        stopped._state.keeper._look()

        async def is_listed() -> bool:
            return [entry.key for entry in await Registration.members(other, "web")] == [registration.key]

        await eventually(is_listed, PATIENCE_S)


async def test_a_service_that_cannot_be_listed_says_why(node: FakeNode) -> None:
    node.always["acquire"] = refuse(protocol.UNAVAILABLE)
    async with aio.connect(node.endpoint, timeout_s=1) as kv:
        with pytest.raises(Unavailable):
            await Registration(kv, "web", "me").__aenter__()
        assert len(asyncio.all_tasks()) == 2, "the test and the navigator"


async def test_counters_count(kv: aio.Client, other: aio.Client) -> None:
    counter = Counter(kv, "hits")
    assert await counter.value() == 0
    await asyncio.gather(*(Counter(one, "hits").add(2) for one in [kv, other] * 10))
    assert await counter.add(-1) == 39
    assert await counter.value() == 39
    await counter.set(-5)
    assert await counter.add() == -4
    await kv.put("hits", "many")
    with pytest.raises(NotANumber):
        await counter.value()


async def test_a_cache_lists_its_entries_in_order_of_creation_and_begins_anew_when_entered_again(kv):
    cache = Cache(kv, "a/")
    with pytest.raises(RuntimeError, match="not entered"):
        cache.changes()
    for key in ("a/2", "a/1"):
        await kv.put(key, key)
    async with cache:
        assert ([entry.value for entry in cache.values()], cache.get("a/3", 7)) == ([b"a/2", b"a/1"], 7)
        with pytest.raises(RuntimeError, match="once at a time"):
            await cache.__aenter__()
    await kv.delete("a/2")
    async with cache:
        assert (list(cache), cache._mirror.first_revision) == ([b"a/1"], 3)


async def test_a_cache_begins_empty_only_in_an_outage_and_is_not_fresh_until_it_has_loaded(node, kv):
    cache = Cache(kv.with_timeout(0.5), begin_empty=True)
    node.always["range"] = refuse(protocol.DENIED)
    with pytest.raises(PermissionDenied):
        await cache.__aenter__()
    node.always["range"] = refuse(protocol.UNAVAILABLE)
    async with cache:
        refreshing = asyncio.create_task(cache.refreshed())
        assert not (await asyncio.wait([refreshing], timeout=1))[0], "although the cluster is at revision 0 too"
        node.always.clear()
        assert not await asyncio.wait_for(refreshing, PATIENCE_S)


async def test_another_thread_never_reads_half_a_revision(kv):
    class Interrupted(dict):
        def __setitem__(self, key, entry):
            super().__setitem__(key, entry)
            seen.append([cache.get(name) and cache[name].value for name in "abc"])

    await kv.put_many(dict.fromkeys("abc", "old"))
    async with Cache(kv) as cache:
        seen, cache._mirror._entries = [], Interrupted(cache._mirror._entries)
        await kv.txn(then=[aio.ops.put("a", "new"), aio.ops.put("b", "new"), aio.ops.delete("c")])
        await cache.refreshed()
    assert seen == [[b"new", b"new", None]] * 2


async def test_a_change_is_yielded_only_when_the_cache_shows_it(node, kv):
    node.plan["watch"].append(hold)
    async with Cache(kv) as cache, aclosing(cache.changes()) as changes:
        await eventually(lambda: node.held, PATIENCE_S)
        await kv.put("a", "x")
        change = asyncio.ensure_future(anext(changes))
        assert not (await asyncio.wait([change], timeout=0.1))[0]
        node.release()
        assert (await change).key in cache


@pytest.mark.parametrize("has_yielded", [False, True])
async def test_changes_that_the_cache_itself_has_missed_are_not_skipped(node, kv, has_yielded):
    async with Cache(kv, "a/") as cache, aclosing(cache.changes()) as changes:
        if has_yielded:
            await kv.put("a/0", "x")
            await anext(changes)
        node.told_revision = (await cache.refreshed()).revision
        await kv.put("a/1", "x")
        await kv.compact((await kv.put("b", "x")).revision)
        node.told_revision = None
        node.feed()
        with pytest.raises(Compacted):
            await asyncio.wait_for(anext(changes), PATIENCE_S)
        assert "a/1" in cache


async def test_closing_a_cache_wakes_its_waiters_and_ends_its_watch(node, kv):
    async with Cache(kv) as cache:
        waiting = asyncio.create_task(cache._mirror.reach(99))
        await asyncio.sleep(0.1)
    with pytest.raises(RuntimeError, match="closed"):
        await asyncio.wait_for(waiting, PATIENCE_S)
    await eventually(lambda: not any(one.watches for one in node.connections), PATIENCE_S)


async def test_a_registration_is_entered_once_and_raises_a_bug_at_its_end(kv, monkeypatch):
    registration = await Registration(kv, "web", "me").__aenter__()
    await kv.put("website", "of another name")
    assert len(await Registration.members(kv, "web")) == 1
    with pytest.raises(RuntimeError, match="only be entered once"):
        await registration.__aenter__()
    monkeypatch.setattr("paxoskv.recipes.base.leased_key.LeasedKey.put", lambda *_: 1 / 0)
    await kv.delete(registration.key)
    await asyncio.sleep(1)
    with pytest.raises(ZeroDivisionError):
        await registration.__aexit__(None, None, None)


async def test_the_members_of_a_service_are_the_keys_directly_below_its_name(kv):
    await kv.put_many({"web/.lock": "by hand", "web/1": "", "web/eu/1": "nested"})
    await aio.Queue(kv, "web/admin").put("item")
    async with aio.Lock(kv, "web"), Registration(kv, "web/admin", "admin"), Registration(kv, "web/", "slash"):
        assert [entry.value for entry in await Registration.members(kv, "web")] == [b"by hand", b"slash", b""]
        assert [entry.value for entry in await Registration.members(kv, "web/admin")] == [b"admin"]


@pytest.mark.parametrize(("value", "count"), [("", 0), ("10.0.0.7:80", 1)])
async def test_an_instance_of_a_client_of_etcd_is_a_member_but_its_lock_is_not(kv, value, count):
    async with aio.Lock(kv, "other", ttl_s=600) as lock:
        lease = (await kv.get(lock.key)).entry.lease  # Its number is as large as those of etcd.
        await kv.put(f"web/{lease:x}", value, lease=lease)
        assert len(await Registration.members(kv, "web")) == count


async def test_an_instance_whose_id_happens_to_be_the_number_of_its_lease_is_a_member(kv):
    async with kv.lease(600) as lease:
        await kv.put(f"web/{lease.id}", "", lease=lease)
        assert [entry.key for entry in await Registration.members(kv, "web")] == [b"web/1"]
