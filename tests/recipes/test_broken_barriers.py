"""Barriers whose parties fail or are restarted."""

from __future__ import annotations

import asyncio

import pytest

from paxoskv import Barrier, connect
from paxoskv.errors import BadRequest, BrokenBarrier, NoAnswer
from paxoskv.net import protocol
from tests.client.fake import apply_and_drop, drop, hold, refuse
from tests.support import eventually

PATIENCE_S = 60.0
TTL_S = 10.0


async def finish():
    await asyncio.sleep(1)


async def fail():
    raise KeyError


async def party(kv, work=finish, parties=3, **options):
    """Take part in a round. Return None, or the class of the error."""
    try:
        async with Barrier(kv, "name", parties, **{"ttl_s": 600} | options):
            await work()
    except Exception as error:  # noqa: BLE001 - the test compares it
        return type(error)
    return None


async def ends(*parties):
    return await asyncio.wait_for(asyncio.gather(*parties), 10 * PATIENCE_S)


async def test_the_others_learn_that_a_party_has_raised_and_the_next_round_works(node, kv, other, caplog):
    assert await ends(party(kv), party(other), party(kv, fail)) == [BrokenBarrier, BrokenBarrier, KeyError]
    assert await ends(party(kv), party(other), party(kv)) == [None] * 3
    assert node.store.machine.leases == node.store.machine.keys == 0
    assert not caplog.records


async def test_parties_that_repeat_a_round_at_once_agree_on_every_round(kv, other):
    async def rounds(client, fails_in):
        return [await party(client, fail if number in fails_in else finish) is None for number in range(6)]

    expected = [True, False, False, True, False, True]
    assert await ends(rounds(kv, {1}), rounds(other, {2, 4}), rounds(kv, {4})) == [expected] * 3


async def test_a_dead_party_breaks_the_round_also_for_itself_if_it_wakes_up(node, frozen, other):
    stopped, clock = frozen
    dead = Barrier(stopped, "name", 2, ttl_s=TTL_S)
    alive = Barrier(other, "name", 2, ttl_s=600)
    await ends(dead.__aenter__(), alive.__aenter__())
    node.store.pass_time(TTL_S + 0.001)
    with pytest.raises(BrokenBarrier, match="the barrier 'name' is broken: 1 of 2 parties did not finish"):
        await alive.__aexit__(None, None, None)
    clock.now_s += TTL_S + 0.001
    with pytest.raises(BrokenBarrier, match="has ended without this party"):
        await dead.__aexit__(None, None, None)


async def test_a_cancelled_party_breaks_the_round(kv):
    async def cancel():
        asyncio.current_task().cancel()
        await finish()

    cancelled = asyncio.create_task(party(kv, cancel, 2))
    assert await ends(party(kv, finish, 2)) == [BrokenBarrier]
    assert cancelled.cancelled()


async def test_a_party_whose_key_was_deleted_does_not_count_as_finished(kv):
    async def lose_key():
        first = min((await kv.range("name/")).entries, key=lambda entry: entry.created)
        await kv.delete(first.key)

    assert await ends(party(kv, lose_key, 2), party(kv, finish, 2)) == [BrokenBarrier] * 2


@pytest.mark.parametrize("wrong", [drop, apply_and_drop, refuse(protocol.OUTCOME_UNKNOWN)])
@pytest.mark.parametrize(("work", "expected"), [(finish, [None, None]), (fail, [BrokenBarrier, KeyError])])
async def test_a_party_counts_once_however_often_it_repeats_its_write(node, kv, other, wrong, work, expected):
    async def lose_answers():
        node.plan["release"].append(wrong)
        node.always["release"] = hold
        asyncio.get_running_loop().call_later(8, node.always.clear)  # after the client's timeout

    async def later():
        await asyncio.sleep(PATIENCE_S)
        await work()

    assert await ends(party(kv, lose_answers, 2), party(other, later, 2)) == expected


async def test_a_party_that_has_finished_counts_although_it_stops_waiting(kv):
    slow = party(kv, lambda: asyncio.sleep(PATIENCE_S), 2)
    assert await ends(party(kv, finish, 2, timeout_s=5), slow) == [TimeoutError, None]


async def test_a_finished_party_learns_its_own_result_after_later_rounds(node, kv, other):
    late = asyncio.create_task(party(kv, finish, 2))
    async with Barrier(other, "name", 2):
        await asyncio.sleep(5)
        (connection,) = (one for one in node.connections if one.watches)
        node.greeting = b""  # It cannot connect again for a while.
        connection.transport.abort()
    assert await ends(party(other, fail, 2), party(other, finish, 2)) == [KeyError, BrokenBarrier]
    assert not late.done()
    node.greeting = None
    assert await ends(late) == [None]


async def test_a_round_survives_an_outage_while_its_parties_leave(node, kv):
    async def stop():
        await asyncio.sleep(0.5)
        await node.stop()

    parties = asyncio.gather(party(kv, stop, 2, ttl_s=TTL_S), party(kv, finish, 2, ttl_s=TTL_S))
    await asyncio.sleep(2 * TTL_S)
    await node.start()
    assert await ends(parties) == [[None, None]]


async def test_leaving_in_an_outage_ends_at_the_timeout(node, kv):
    assert await ends(party(kv, node.stop, 1, timeout_s=1)) == [NoAnswer]


async def test_a_party_that_need_not_finish_counts_as_finished_and_the_others_warn(kv, caplog):
    assert await ends(party(kv, finish, 2), party(kv, fail, 2, all_must_finish=False)) == [None, KeyError]
    assert caplog.text.count("some parties cannot report a failure") == 1


async def test_a_party_that_need_not_finish_learns_of_no_failure(kv):
    assert await ends(party(kv, finish, 2, all_must_finish=False), party(kv, fail, 2)) == [None, KeyError]


async def test_a_party_without_a_block_shares_a_round_with_blocks_and_learns_of_no_failure(node, kv):
    async def enter_and_leave():
        barrier = Barrier(kv, "name", 3, ttl_s=600)
        await barrier.enter()
        await barrier.leave()

    assert await ends(enter_and_leave(), party(kv), party(kv)) == [None] * 3
    assert await ends(enter_and_leave(), party(kv), party(kv, fail)) == [None, BrokenBarrier, KeyError]
    assert node.store.machine.leases == node.store.machine.keys == 0


async def test_leave_inside_a_block_keeps_its_own_timeout(kv):
    slow = asyncio.create_task(party(kv, lambda: asyncio.sleep(PATIENCE_S), 2))
    barrier = await Barrier(kv, "name", 2).__aenter__()
    with pytest.raises(TimeoutError, match="have not left after 5 s"):
        await barrier.leave(5)
    assert await ends(slow) == [None]


async def test_tasks_that_share_one_object_learn_of_a_failure(kv):
    barrier = Barrier(kv, "name", 2, ttl_s=600, all_must_finish=True)

    async def take_part(work):
        async with barrier:
            await work()

    errors = await asyncio.gather(take_part(finish), take_part(fail), return_exceptions=True)
    assert [type(error) for error in errors] == [BrokenBarrier, KeyError]


async def test_a_restarted_party_counts_once(node, frozen, other, caplog):
    dead = asyncio.create_task(party(frozen[0], party="a"))
    await asyncio.sleep(1)
    (connection,) = (one for one in node.connections if one.watches)
    connection.watches.clear()
    early = asyncio.gather(party(other, party="a"), party(other, party="b"))
    await asyncio.sleep(PATIENCE_S)
    assert not await other.get("name/.barrier/round")
    assert await ends(early, party(other, party="c")) == [[None, None], None]
    assert caplog.text.count("another party with the name 'a' was waiting") == 1
    dead.cancel()
    await asyncio.wait([dead])


async def test_a_restarted_party_without_a_name_counts_once(node, frozen, other):
    dead = asyncio.create_task(party(frozen[0], ttl_s=TTL_S))
    await asyncio.sleep(1)
    (connection,) = (one for one in node.connections if one.watches)
    connection.watches.clear()
    early = asyncio.gather(party(other), party(other))
    await asyncio.sleep(PATIENCE_S)
    assert not await other.get("name/.barrier/round")
    node.store.pass_time(TTL_S + 0.001)
    assert await ends(early, party(other)) == [[None, None], None]
    dead.cancel()
    await asyncio.wait([dead])


async def test_the_last_party_needs_no_time_for_the_others_to_show_that_they_are_alive(kv, other):
    early = asyncio.gather(party(kv), party(kv))
    await asyncio.sleep(1)
    last = Barrier(other, "name", 3)
    await last.enter(timeout_s=0)
    assert await ends(early, last.leave()) == [[None, None], None]


async def test_the_wait_for_a_dead_party_ends_with_the_timeout(node, frozen, other):
    dead = asyncio.create_task(party(frozen[0], finish, 2))
    await asyncio.sleep(1)
    (connection,) = (one for one in node.connections if one.watches)
    connection.watches.clear()
    assert await ends(party(other, finish, 2, timeout_s=5)) == [TimeoutError]
    assert (await other.count("name/")).key_count == 1
    dead.cancel()
    await asyncio.wait([dead])


async def test_two_live_parties_with_one_name_take_part_in_different_rounds(node, kv):
    twins = [asyncio.create_task(party(kv, finish, 2, party="a")) for _ in range(2)]
    await asyncio.sleep(1)
    twins.append(asyncio.create_task(party(kv, finish, 2, party="a")))
    await asyncio.sleep(PATIENCE_S)
    for done in range(3):
        await eventually(lambda done=done: sum(twin.done() for twin in twins) == done, PATIENCE_S)
        assert await ends(party(kv, finish, 2, party="b")) == [None]
    assert await ends(*twins) == [None] * 3
    assert node.store.machine.leases == node.store.machine.keys == 0


async def test_a_namesake_does_not_displace_a_party_that_is_in_its_block(kv):
    first = asyncio.create_task(party(kv, lambda: asyncio.sleep(10), 1, party="a"))
    await asyncio.sleep(1)
    assert await ends(first, party(kv, finish, 1, party="a")) == [None, None]


async def test_misuse_of_the_options_is_told(node, kv):
    for name in ("", "x" * 301):
        with pytest.raises(BadRequest, match="must have 1 to 300 bytes"):
            Barrier(kv, "name", 2, party=name)
    with pytest.raises(TypeError, match="name of the party must be str or bytes"):
        Barrier(kv, "name", 2, party=1)
    barrier = Barrier(kv, "name", 1, all_must_finish=True)
    for call in (barrier.enter, barrier.leave):
        with pytest.raises(RuntimeError, match="use a `with` block"):
            await call()
    assert node.store.machine.leases == 0


async def test_a_round_is_counted_through_a_view(node, caplog):
    async with connect(node.endpoint) as kv:
        view = kv.scoped("app/")
        assert await ends(party(view, finish, 2), party(view, fail, 2)) == [BrokenBarrier, KeyError]
        assert await ends(party(view, finish, 2), party(view, finish, 2)) == [None, None]
        assert node.store.machine.leases == node.store.machine.keys == 0
    assert not caplog.records
