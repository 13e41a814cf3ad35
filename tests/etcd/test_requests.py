"""Every field of a range, a delete, a compare and a compaction, on each of the ways that serve it."""

import asyncio
from itertools import product
from operator import eq, gt, lt, ne
from unittest.mock import Mock

import pytest

from paxoskv.etcd import messages as m, put_delete_compact, ranges
from paxoskv.etcd.call_context import Context
from paxoskv.etcd.methods import COMPACT, DELETE_RANGE, GRANT, PUT, RANGE, TXN
from paxoskv.grpc.protobuf import decode
from paxoskv.kv import permissions
from paxoskv.kv.history.recent_changes import Compacted
from paxoskv.net import protocol
from paxoskv.node.reads import view
from tests.etcd.direct import Call, delete, get, nested, put, ready
from tests.node.live import BUDGET_BYTES, idle
from tests.virtual_time import on_virtual_time

DENIED = "PERMISSION_DENIED permission denied"
A, B, C = m.KeyValue(b"a", 2, 5, 2, b"2", -7), m.KeyValue(b"b", 3, 3, 1, b"3"), m.KeyValue(b"c", 4, 4, 1, b"1")


async def filled():
    """Return a node with the keys A, B and C."""
    node = await ready()
    await node(GRANT, 600, -7)
    for one in (m.KeyValue(b"a", value=b"old"), B, C, A):
        await node(PUT, one.key, one.value, one.lease)
    return node


@on_virtual_time
async def test_each_option_of_a_range_applies_alone_and_in_transactions():
    node, old = await filled(), m.KeyValue(b"a", 2, 2, 1, b"old")
    for end, options, found, total in (
        (b"", {"keys_only": True}, [m.KeyValue(b"a", 2, 5, 2, b"", -7)], 1),
        (b"", {"count_only": True}, [], 1),
        (b"", {"limit": 1}, [A], 1),
        (b"", {"revision": 2}, [old], 1),
        (b"", {"max_mod_revision": 4}, [], 1),
        (b"c", {"revision": -1}, [A, B], 2),
        (b"d", {"revision": 3, "count_only": True}, [], 2),
        (b"d", {"revision": 3, "sort_order": m.SortOrder.DESCEND}, [B, old], 2),
        (b"d", {"sort_target": m.SortTarget.VERSION, "sort_order": m.SortOrder.ASCEND}, [B, C, A], 3),
        (b"d", {"min_mod_revision": 4}, [A, C], 3),
        (b"d", {"max_mod_revision": 4}, [B, C], 3),
        (b"d", {"min_create_revision": 3}, [B, C], 3),
        (b"d", {"max_create_revision": 3}, [A, B], 3),
        (b"d", {"min_create_revision": -1}, [A, B, C], 3),
        (b"d", {"max_mod_revision": -1}, [], 3),
    ):
        read = get(b"a", end, **options)
        within = [(await node(TXN, [], branch)).responses[0].response_range for branch in ([read], [read, put(b"z")])]
        for response in (await node(RANGE, b"a", end, **options), *within):
            assert (list(response.kvs), response.count, response.more) == (found, total, False), options
    for wrong in ({"sort_order": -1}, {"sort_order": 3}, {"sort_target": -1}, {"sort_target": 5}):
        assert await node(RANGE, b"a", **wrong) == "INVALID_ARGUMENT invalid sort option"


@pytest.mark.parametrize("then", [[], [put(b"z")]], ids=["reads", "writes"])
@on_virtual_time
async def test_each_target_of_a_compare_is_compared_in_each_relation(then):
    node = await filled()
    await node(PUT, b"b", b"m", (await node(GRANT, 600, 9)).ID)
    fields = {"version": 2, "create_revision": 3, "mod_revision": 6, "value": b"m", "lease": 9}
    for (target, (field, actual)), (result, holds) in product(enumerate(fields.items()), enumerate((eq, gt, lt, ne))):
        negative = [] if field == "lease" else [-1]  # lease ids are compared as unsigned
        for operand in (b"l", b"m", b"n") if field == "value" else (actual - 1, actual, actual + 1, *negative):
            compare = m.Compare(result, target, b"b", **{field: operand})
            assert (await node(TXN, [compare], then)).succeeded == holds(actual, operand), compare
    assert (await node(TXN, [m.Compare(target=m.CompareTarget.LEASE, key=b"a", lease=-7)], then)).succeeded
    assert not (await node(TXN, [m.Compare(key=b"b", range_end=b"d", version=2)], then)).succeeded
    for wrong in ({"target": 5}, {"target": -1}, {"result": 4}, {"result": -1}):
        assert "unknown target or result" in await node(TXN, [m.Compare(key=b"a", **wrong)], then)


@on_virtual_time
async def test_a_transaction_that_only_reads_answers_its_branch_without_the_log():
    node = await filled()
    slot = node.machine.applied_slot
    for version, expected in ((2, [[A]]), (9, [[B], [C]])):
        response = await node(TXN, [m.Compare(key=b"a", version=version)], [get(b"a")], [get(b"b"), get(b"c", b"d")])
        assert [one.response_range.kvs for one in response.responses] == expected
        assert {one.response_range.header.revision for one in response.responses} == {response.header.revision} == {5}
    assert node.machine.applied_slot == slot


@on_virtual_time
async def test_writes_return_previous_records_only_on_request_and_move_the_headers_after_them():
    node = await filled()
    first = await node(TXN, [m.Compare(key=b"a")], [], [get(b"a"), put(b"a", prev_kv=True), put(b"b"), get(b"z")])
    results = [one.response_range or one.response_put for one in first.responses]
    assert ([one.header.revision for one in results], results[1].prev_kv, results[2].prev_kv) == ([5, 6, 6, 6], A, None)
    for revision, steps in ((6, [delete(b"z")]), (7, [delete(b"b")]), (8, [put(b"b")])):
        response = await node(TXN, [], [get(b"c"), nested([m.Compare(key=b"a")], [], steps), get(b"c")])
        before, inner, after = (one.response_range or one.response_txn for one in response.responses)
        assert (before.header.revision, after.header.revision) == (max(6, revision - 1), revision)
        assert (inner.succeeded, len(inner.responses), response.header.revision) == (False, 1, revision)
    plain, returning = await node(DELETE_RANGE, b"a", b"c"), await node(DELETE_RANGE, b"c", prev_kv=True)
    assert (plain.deleted, plain.prev_kvs, returning.deleted, returning.prev_kvs) == (2, (), 1, [C])
    assert await node(PUT, b"absent", ignore_lease=True) == "INVALID_ARGUMENT key not found"


@on_virtual_time
async def test_a_key_may_be_put_right_beside_a_delete_and_in_the_other_branch():
    node = await ready()
    for branches in (
        ([put(b"a"), delete(b"b", b"c"), put(b"c")], []),
        ([put(b"a")], [delete(b"a")]),
        ([delete(b"a", b"c"), delete(b"b")], []),
        ([nested([], [put(b"a")], [put(b"a")])], []),
    ):
        assert (await node(TXN, [], *branches)).succeeded
    both = m.RequestOp(m.RangeRequest(b"a"), m.PutRequest(b"a"))
    assert await node(TXN, [], [both, put(b"b")]) == "INVALID_ARGUMENT key not found"
    assert "too many operations" in await node(TXN, [m.Compare(key=b"a")] * 129)
    assert "too many operations" in await node(TXN, [], [], [get(b"a")] * 129)


@on_virtual_time
async def test_a_denied_read_tells_nothing_about_the_history_and_covers_both_branches():
    """P56."""
    node = await filled()
    await node(COMPACT, 4)
    await node.enforce()
    node.log_in("ana")
    for revision in (2, 99):
        assert await node(RANGE, b"b", revision=revision) == DENIED
        assert await node(TXN, [], [put(b"a/k"), get(b"b", revision=revision)]) == DENIED
        assert await node(COMPACT, revision) == DENIED
    assert await node(TXN, [], [get(b"a/k")], [get(b"b")]) == DENIED


@on_virtual_time
async def test_an_ended_lease_is_blamed_only_if_nothing_else_is_wrong():
    node = await ready()
    foreign = await node.grant()
    await node.enforce((b"a/", b"a0", permissions.READ | permissions.WRITE))
    node.log_in("ana")
    assert await node(PUT, b"a/k", lease=foreign) == await node(TXN, [], [put(b"a/k", lease=foreign)]) == DENIED
    missing = put(b"a/absent", b"", ignore_value=True)
    assert await node(TXN, [], [missing], [put(b"a/k", lease=77)]) == "INVALID_ARGUMENT key not found"
    assert await node(TXN, [], [put(b"b", lease=77)]) == DENIED
    assert await node(TXN, [], [put(b"a/k", lease=77, prev_kv=True)]) == "NOT_FOUND requested lease not found"


@on_virtual_time
async def test_a_compaction_has_to_be_newer_than_the_last_one_and_not_in_the_future():
    node = await filled()
    for revision, expected in ((-1, "compacted"), (0, "OK"), (1, "OK"), (3, "OK"), (3, "compacted"), (5, "OK")):
        assert (await node.begin(COMPACT, revision)).outcome.endswith(expected), revision
    assert await node.keys(revision=5) == [b"a", b"b", b"c"]
    assert "compacted" in await node(RANGE, b"a", revision=4)


@on_virtual_time
async def test_a_read_that_loses_its_revision_is_repeated_unless_its_client_named_it(monkeypatch):
    node = await filled()
    monkeypatch.setattr(view, "select", Mock(side_effect=Compacted(3, 4)))
    monkeypatch.setattr(view, "PAGE_KEYS_MAX", 0)
    again = "UNAVAILABLE paxoskv: the history was compacted during the read: try again"
    assert await node(RANGE, b"a", b"z") == await node(TXN, [m.Compare(key=b"a", range_end=b"z")]) == again
    assert (await node(RANGE, b"a", b"z", revision=3)).startswith("OUT_OF_RANGE")


@on_virtual_time
async def test_a_delete_whose_records_are_lost_says_that_it_was_applied(monkeypatch):
    """P25: with any other error, its client would think that the keys are still there."""
    node = await ready()
    await node.put(b"a", b"b", b"c", value=bytes(900_000))
    monkeypatch.setattr(view, "select", Mock(side_effect=Compacted(3, 4)))
    assert (await node(DELETE_RANGE, b"a", b"z", True)).startswith("UNKNOWN paxoskv: the keys were deleted, but")
    assert (node.machine.keys, node.backlog.used_bytes) == (0, 0)


@pytest.mark.parametrize("is_txn", [False, True])
@on_virtual_time
async def test_a_large_delete_waits_for_memory_before_it_deletes_and_returns_its_own_records(is_txn):
    node, value = await ready(), bytes(900_000)
    await node.put(b"a", b"b", b"c", b"d", value=value)
    in_txn = TXN, [m.Compare(key=b"a")], [delete(b"d", prev_kv=True)], [delete(b"x"), delete(b"a", b"d", True)]
    with await node.backlog.reserve(BUDGET_BYTES):
        call = await node.begin(*in_txn if is_txn else (DELETE_RANGE, b"a", b"d", True))
        assert node.machine.keys == 4
    [response] = await call.news()
    deleted = response.responses[1].response_delete_range if is_txn else response
    assert [(one.key, one.value == value) for one in deleted.prev_kvs] == [(b"a", True), (b"b", True), (b"c", True)]
    assert (deleted.deleted, deleted.header.revision, node.machine.keys) == (3, 6, 1)


@on_virtual_time
async def test_a_follower_catches_up_with_a_delete_before_it_reads_the_records():
    node = await filled()
    regain, context = node.lose_quorum(), Context(node.etcd._backend, await node.watch(b"k"), 0)
    with ranges.Scan(context) as scan:
        reading = asyncio.create_task(
            put_delete_compact.read_deleted(scan, 7, [m.DeleteRangeRequest(b"b", prev_kv=True)])
        )
        await idle()
        await node(PUT, b"b", b"newest")
        await node(DELETE_RANGE, b"b")
        regain()
        [parts] = await reading
    assert [one.value for one in decode(m.DeleteRangeResponse, b"".join(parts)).prev_kvs] == [b"newest"]


def test_a_delete_returns_exactly_the_keys_that_earlier_ones_have_left():
    def keys_in(*intervals):
        return [key for start, end in intervals for key in (b"a", b"b", b"c") if start <= key < (end or b"z")]

    intervals = [(start, end) for start, end in product((b"a", b"b", b"c"), (b"b", b"c", b"")) if start < (end or b"z")]
    for bounds, *earlier in product(intervals, repeat=3):
        left = [key for key in keys_in(bounds) if key not in keys_in(*earlier)]
        assert keys_in(*put_delete_compact._without(bounds, earlier)) == left


@on_virtual_time
async def test_a_response_in_parts_holds_no_turn_and_no_revision_while_it_is_sent(monkeypatch):
    """H5."""

    async def send_parts(call, parts):
        held.append((node.api.reader.small_turns._value, list(node.machine.store.history.holds)))
        call.send(b"".join(parts))

    node, held = await filled(), []
    node.counted()
    monkeypatch.setattr(ranges, "_JOINED_BYTES_MAX", 1)
    monkeypatch.setattr(Call, "send_parts", send_parts)
    assert (await node(RANGE, b"a", b"z")).kvs == [A, B, C]
    assert (held, node.counted()) == ([(4, [])], {(protocol.RANGE, protocol.OK): 1})


@on_virtual_time
async def test_a_write_that_has_read_the_past_keeps_no_turn_while_it_waits_for_the_log():
    node = await filled()
    node.lab.disk.is_quick = False
    for _ in range(5):
        await node.begin(TXN, [], [get(b"a", revision=2), put(b"z")])
    assert await node.keys(serializable=True) == [b"a", b"b", b"c"]


@on_virtual_time
async def test_a_permission_that_ends_while_a_value_waits_for_memory_ends_the_read():
    """P56."""
    node = await ready()
    await node.put(b"a/k", value=bytes(100_000))
    await node.enforce()
    node.log_in("ana")
    with await node.backlog.reserve(BUDGET_BYTES):
        calls = [await node.begin(RANGE, b"a/k", end) for end in (b"", b"a0")]
        await node.govern((permissions.TAKE, "ana", "team"))
    await idle()
    assert [call.outcome for call in calls] == [DENIED] * 2
