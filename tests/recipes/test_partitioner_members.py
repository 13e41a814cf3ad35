"""Members of a partitioner that hang, are restarted or have no parts: `max_hold_s`, `member` and the example."""

from __future__ import annotations

import asyncio
import inspect
import textwrap

import pytest

from paxoskv import Partitioner, connect, sync
from paxoskv.errors import BadRequest, LeaseLost, PermissionDenied, Unavailable
from paxoskv.net import protocol
from tests.client.fake import apply_and_drop, hold, refuse
from tests.manual import read
from tests.virtual_time import in_thread

PATIENCE_S = 60.0
TTL_S = 10.0
LIMIT_S = 4.0
FEEDS = list("abcdef")


def member(kv, **options):
    return Partitioner(kv, "feeds", FEEDS, **options)


async def test_a_member_that_hangs_loses_its_parts_is_told_and_joins_again(node, kv, other, caplog):
    async with member(kv, max_hold_s=LIMIT_S) as hung, member(other) as healthy:
        for count in (1, 2):
            await healthy.share()
            guard = hung.guard((await hung.share())[0])
            await asyncio.sleep(LIMIT_S + 0.1)
            assert await healthy.share() == FEEDS
            assert hung.is_lost
            assert await hung.changed()
            assert not (await kv.txn(compare=[guard])).succeeded
            with pytest.raises(LeaseLost, match="longer than max_hold_s=4"):
                hung.extend()
            assert caplog.text.count("the partitioner 'feeds' was lost: it was held for longer") == count
            assert await hung.share() == []
            assert not hung.is_lost
    assert node.store.machine.leases == node.store.machine.keys == 0


async def test_a_member_that_hangs_before_its_first_share_is_no_longer_counted(kv):
    async with member(kv, max_hold_s=LIMIT_S), member(kv) as healthy:
        await asyncio.sleep(LIMIT_S + 0.1)
        assert await healthy.share() == FEEDS


async def test_the_limit_does_not_protect_a_member_while_one_of_its_tasks_waits_in_changed(kv):
    assert "`max_hold_s` does not protect a worker while one" in read("docs/recipes.md")
    async with member(kv, max_hold_s=LIMIT_S) as feeds:
        await feeds.share()
        waiting = asyncio.create_task(feeds.changed(5 * LIMIT_S))
        await asyncio.sleep(4 * LIMIT_S)  # The work hangs.
        assert not feeds.is_lost
        assert not await waiting


async def test_each_sign_of_progress_begins_the_count_again(kv):
    async with member(kv, max_hold_s=LIMIT_S) as feeds:
        await feeds.share()
        for step in [feeds.extend, feeds.share, lambda: feeds.changed(0)] * 3:
            await asyncio.sleep(LIMIT_S - 1)
            assert not feeds.is_lost
            if inspect.isawaitable(call := step()):
                await call


async def test_time_inside_share_and_changed_does_not_count(node, kv):
    async with member(kv, max_hold_s=LIMIT_S, ttl_s=600) as feeds:
        node.always["range"] = refuse(protocol.UNAVAILABLE)
        asyncio.get_running_loop().call_later(2 * LIMIT_S, node.always.clear)
        assert await feeds.share() == FEEDS
        assert await asyncio.gather(feeds.changed(PATIENCE_S), feeds.changed(1)) == [False, False]
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(feeds.changed(), PATIENCE_S)
        assert (feeds.is_lost, len(node.received("acquire"))) == (False, 1)
        await asyncio.sleep(LIMIT_S + 0.1)
        assert feeds.is_lost


@pytest.mark.parametrize("ttl_s", [LIMIT_S / 2, 600])
async def test_a_lease_whose_revocation_is_under_way_is_not_taken_up_again(node, kv, ttl_s):
    """With the short TTL, the lease already counts as lost when the limit passes."""
    async with member(kv, max_hold_s=LIMIT_S, ttl_s=ttl_s) as feeds:
        await feeds.share()
        node.always["revoke"] = node.always["keep_alive"] = hold
        await asyncio.sleep(LIMIT_S + 0.1)
        del node.always["keep_alive"]
        assert await feeds.share() == [], "the old lease still has the parts"
        node.always.clear()
        node.release()
        assert await feeds.share() == FEEDS


async def test_overlapping_calls_join_again_only_once(node, kv):
    async with member(kv, max_hold_s=LIMIT_S) as feeds:
        await asyncio.sleep(LIMIT_S + 0.1)
        assert await asyncio.gather(feeds.share(), feeds.share()) == [FEEDS, FEEDS]
    assert node.store.machine.leases == 0


async def test_a_restarted_member_counts_once_and_joins_when_its_predecessor_has_expired(node, frozen, other, caplog):
    async with member(other, ttl_s=600) as healthy, member(frozen[0], member="host/1", ttl_s=TTL_S) as dead:
        await dead.share()
        restarted = member(other, member="host/1", ttl_s=600)
        joining = asyncio.create_task(restarted.__aenter__())
        await asyncio.sleep(PATIENCE_S)
        assert (len(await healthy.share()), joining.done()) == (3, False)
        node.store.pass_time(TTL_S + 0.001)
        await asyncio.wait_for(joining, PATIENCE_S)
        assert sorted(await restarted.share() + await healthy.share()) == FEEDS
        await restarted.__aexit__(None, None, None)
    assert caplog.text.count("another member has the name 'host/1'. This one waits") == 1


async def test_a_namesake_takes_over_from_a_hung_member_which_then_waits_in_its_turn(node, kv, other):
    async with member(kv, member="a", max_hold_s=LIMIT_S) as hung:
        await hung.share()
        async with member(other, member="a") as standby:
            assert await standby.share() == FEEDS
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(hung.share(), PATIENCE_S)
            assert hung.is_lost
            with pytest.raises(LeaseLost, match="has not joined again"):
                hung.extend()
            sharing = asyncio.create_task(hung.share())
        assert await asyncio.wait_for(sharing, PATIENCE_S) == FEEDS
    assert node.store.machine.leases == node.store.machine.keys == 0


async def test_a_member_does_not_take_the_key_of_a_namesake_for_its_own(node, kv, other):
    node.always["follow"] = hold
    async with member(kv, member="a") as first:
        await first.share()
        await other.delete_range("feeds/.partitioner/members/")
        async with member(other, member="a") as second:
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(first.share(), 1)
            assert await second.share() == FEEDS


async def test_the_wait_for_a_name_outlasts_an_outage_and_leaves_nothing_if_cancelled(node, kv, other):
    async with member(kv, member="a", ttl_s=600):
        waiter = member(other, member="a", ttl_s=TTL_S)
        patient, cancelled = (asyncio.create_task(one.__aenter__()) for one in (waiter, member(other, member="a")))
        await asyncio.sleep(1)
        await node.stop()
        with pytest.raises(Unavailable):
            await member(kv, member="b").__aenter__()
        await asyncio.sleep(TTL_S)
        await node.start()
        await asyncio.sleep(TTL_S)
        cancelled.cancel()
        await asyncio.wait([cancelled])
    await asyncio.wait_for(patient, PATIENCE_S)
    assert await waiter.share() == FEEDS
    assert node.store.machine.leases == 1


async def test_a_member_does_not_warn_of_its_own_earlier_key(node, kv, caplog):
    async with member(kv, member="a", max_hold_s=LIMIT_S) as feeds:
        node.always["revoke"] = hold
        await asyncio.sleep(LIMIT_S + 0.1)
        sharing = asyncio.create_task(feeds.share())
        await asyncio.sleep(2)
        node.always.clear()
        node.release()
        assert await asyncio.wait_for(sharing, PATIENCE_S) == FEEDS
    assert "another member" not in caplog.text


@pytest.mark.parametrize("name", ["a", "\u00e4/.lock/ %", b"\xff" * 300], ids=["plain", "text", "longest"])
async def test_a_name_is_taken_through_a_lost_answer_and_from_a_detached_key(node, name):
    node.plan["acquire"].append(apply_and_drop)
    async with connect(node.endpoint) as kv, member(kv, member=name) as feeds:
        (entry,) = (await kv.range("feeds/")).entries
        await kv.put(entry.key, "by hand")
        assert await feeds.share() == FEEDS
    assert node.store.machine.leases == node.store.machine.keys == 0


@in_thread
def test_a_blocking_member_that_could_not_join_again_is_told_of_a_change(node):
    with sync.connect(node.endpoint) as kv, sync.Partitioner(kv, "feeds", FEEDS) as feeds:
        node.always["acquire"] = refuse(protocol.DENIED)
        kv.delete_range("feeds/", with_locks=True)
        with pytest.raises(PermissionDenied):
            feeds.share()
        assert feeds.changed()


async def test_the_example_waits_while_it_has_no_parts(node, kv):
    loop = textwrap.indent(textwrap.dedent(inspect.getdoc(Partitioner).split("\n\n")[1]), "    ")
    names = {"Partitioner": Partitioner}
    exec("async def example(kv):\n" + loop.replace("...", "return feed"), names)
    async with kv.lease(600) as lease:
        for part in ("news", "blogs", "papers"):
            await kv.put(f"feeds/.partitioner/parts/{part}", "", lease=lease)
        for number in range(3):  # older members, so the example's is the spare one
            await kv.put(f"feeds/.partitioner/members/{number}", "", lease=(await kv.grant(600)).lease)
        spare = asyncio.create_task(names["example"](kv))
        for _ in range(2000):  # No time would pass beside a loop that never waits.
            await asyncio.sleep(0)
        assert len(node.received("range")) < 10
        await kv.delete("feeds/.partitioner/members/0")
    assert await asyncio.wait_for(spare, PATIENCE_S)


async def test_misuse_of_the_options_is_told(kv):
    with pytest.raises(BadRequest, match="max_hold_s is 0"):
        member(kv, max_hold_s=0)
    with pytest.raises(BadRequest, match="must have 1 to 300 bytes"):
        member(kv, member="")
    with pytest.raises(RuntimeError, match="not entered"):
        member(kv).extend()


async def test_a_name_works_through_a_view(node, caplog):
    async with connect(node.endpoint) as kv, member(kv.scoped("app/"), member="a") as first:
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(member(kv.scoped("app/"), member="a").__aenter__(), 1)
        assert await first.share() == FEEDS
    assert caplog.text.count("another member has the name 'a'") == 1


@pytest.mark.parametrize("timeout_s", [None, PATIENCE_S])
async def test_changed_raises_if_the_cluster_is_down_when_it_is_called(node, kv, timeout_s):
    """A worker of an earlier release may end on this error. With True, it would go on to wait in `share`."""
    async with member(kv) as feeds:
        await feeds.share()
        await node.stop()
        with pytest.raises(Unavailable):
            await feeds.changed(timeout_s)
        await node.start()


async def test_overlapping_calls_of_share_all_raise_unavailable_when_the_client_is_closed(node, kv):
    async with member(kv) as feeds:
        await node.stop()
        calls = asyncio.gather(feeds.share(), feeds.share(), return_exceptions=True)
        await asyncio.sleep(1)
        await kv.close()
        assert [type(error) for error in await calls] == [Unavailable, Unavailable]
