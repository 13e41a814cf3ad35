"""What a caller may read, and how much one read takes (P56, P42)."""

import asyncio

import pytest

from paxoskv.internal.memory_budget import SMALL_BYTES
from paxoskv.kv import operations as ops, permissions
from paxoskv.kv.key_records import DEADLINE
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.state.range_queries import PAGE_KEYS_MAX, Query, Shape
from paxoskv.net import protocol
from paxoskv.node.client_port.batched_requests import Bundles
from paxoskv.node.client_port.reads import ReadRequests
from paxoskv.node.reads import ls_and_history, view as views
from paxoskv.node.reads.executor import Reading
from paxoskv.node.reads.ls_and_history import Listing, Readable
from paxoskv.node.reads.view import View
from paxoskv.node.request_types import Caller, Refusal, Waiter
from tests.node.access.harness import RightsHarness
from tests.node.lab import Answers
from tests.node.live import BUDGET_BYTES, LiveNode, idle
from tests.virtual_time import on_virtual_time

pytestmark = pytest.mark.core

KEY = b"jobs/name/.lock/1"


def listing(view):
    return Listing(view, b"jobs/", b"jobs0")


def past_page(view):
    yield from view.prepare(b"jobs/", b"jobs0", 1)
    return view.page(Query(b"jobs/", b"jobs0", revision=1))


READS = {
    "a past record": lambda view: view.record_at(KEY, 1),
    "a past page": past_page,
    "changes": lambda view: listing(view).changes(KEY, 0, 9),
    "versions": lambda view: listing(view).versions(KEY, 0, 9),
}


@pytest.mark.parametrize("read", READS.values(), ids=READS)
def test_a_permission_that_is_taken_while_the_history_is_indexed_ends_the_read(read, monkeypatch):
    node = RightsHarness()
    for _ in range(2):
        node.lock("ana", KEY)
    node.enforce()
    source, is_slow = node.harness.service.api.reader.source, iter([True])
    index = type(source.machine).prepare_past
    monkeypatch.setattr(type(source.machine), "prepare_past", lambda *given: index(*given) or next(is_slow, False))
    steps = read(View(source, Caller("", "ana")))
    next(steps)
    node.govern(*((permissions.TAKE, "ana", role) for role in ("team", "readers")))
    with pytest.raises(Refusal, match="no role of the user ana"):
        list(steps)


@on_virtual_time
async def test_each_method_of_a_view_checks_the_permission_by_itself():
    node = LiveNode()
    await node.put(b"a/k", b"b/k", lease=(lease := await node.grant()))
    await node.enforce()
    view = node.view("ana")
    for read in (
        lambda: view.page(Query(b"a/", b"b0")),
        lambda: next(view.select(Query(b"a/", b"b0"))),
        lambda: next(view.prepare(b"a/", b"b0", 1)),
        lambda: next(view.all_hold([ops.compare(ops.VERSION, ops.EQUAL, key, 1) for key in (b"a/", b"b")])),
        lambda: view.leases(0, 1),
        lambda: view.origin(lease),
        lambda: view.some_leased(lease, 1),
        lambda: list(view.leased(lease)),
        lambda: list(view.lease_ids(0)),
        lambda: Listing(view, b"", b"").record(b"b/k"),
        lambda: list(Listing(view, b"", b"").changes(b"b/k", 0, 1)),
    ):
        with pytest.raises(Refusal, match="no role of the user ana"):
            read()
    with pytest.raises(Refusal, match=f"the user ana may not use the lease {lease}"):
        view.own_lease(lease, b"", 0, 0)
    assert not node.machine.store.history.holds


@pytest.mark.parametrize("forbidden", range(3))
@on_virtual_time
async def test_a_list_of_leases_is_denied_wherever_the_lease_with_a_forbidden_key_is(forbidden):
    node = LiveNode()
    for at in range(3):
        await node.put(b"b/k" if at == forbidden else b"a/%d" % at, lease=await node.grant())
    await node.enforce()
    with pytest.raises(Refusal, match="no role of the user ana"):
        list(node.view("ana").lease_ids(0))


@on_virtual_time
async def test_the_keys_of_a_lease_are_shown_only_while_its_owner_may_still_write_them(monkeypatch):
    monkeypatch.setattr(views, "PAGE_KEYS_MAX", 2)
    node = LiveNode()
    await node.enforce()
    await node.put(b"a/1", b"a/2", b"a/3", lease=(lease := await node.grant(user="ana")))
    assert node.view("ana").own_lease(lease, b"a/1", 1, 99)[1:] == ([b"a/2"], True)
    steps = node.view("ana").leased(lease)
    next(steps)
    await node.govern((permissions.TAKE, "ana", "team"))
    for read in (lambda: list(steps), lambda: node.view("ana").own_lease(lease, b"", 9, 99)):
        with pytest.raises(Refusal):
            read()


def test_an_interval_is_covered_only_by_one_readable_interval_that_has_all_of_it():
    readable = Readable([(b"b", b"d"), (b"f", b"")])
    for start, end, parts in (
        (b"a", b"b", []),
        (b"d", b"f", []),
        (b"b", b"d", [(b"b", b"d")]),
        (b"c", b"g", [(b"c", b"d"), (b"f", b"g")]),
        (b"a", b"c", [(b"b", b"c")]),
        (b"g", b"", [(b"g", b"")]),
        (b"", b"", [(b"b", b"d"), (b"f", b"")]),
    ):
        assert (list(readable.within(start, end)), readable.covers(start, end)) == (parts, parts == [(start, end)])


@on_virtual_time
async def test_a_view_counts_the_work_of_each_read():
    async def cost(read):
        view = node.view()
        if hasattr(steps := read(view), "send"):
            list(steps)
        view.release()
        return view.looked_at

    node = LiveNode()
    await node.put(*(b"k%d" % number for number in range(10)), lease=(lease := await node.grant()))
    await node.put(b"large", value=bytes(100 * views.KEY_BYTES))
    ten, filtered = Query(b"k", b"l"), Query(b"k", b"l", limit=1, modified=(10, 0))
    assert [node.view().keys_of(one) for one in (ten, Query(b"k", b"l", limit=3), filtered)] == [10, 3, 10]
    for least, read in (
        (10, lambda view: view.page(ten)),
        (100, lambda view: view.page(Query(b"large", b""))),
        (PAGE_KEYS_MAX, lambda view: view.page(filtered)),
        (10, lambda view: view.select(ten)),
        (10, lambda view: view.select(filtered)),
        (2 * PAGE_KEYS_MAX, lambda view: view.select(Query(b"k", b"l", modified=(10, 0), scan_max=3))),
        (10, lambda view: view.all_hold([(ops.VERSION, ops.EQUAL, b"k", b"l", 1)])),
        (views.PAST_KEYS, lambda view: view.record_at(b"k1", 11)),
        (10, lambda view: view.own_lease(lease, b"", 99, 999)),
        (PAGE_KEYS_MAX, lambda view: view.leases(0, 1)),
        (10 + ls_and_history.SEEK_KEYS, lambda view: Listing(view, b"k", b"l").folder(b"k", b"", 0)),
        (10, lambda view: Listing(view, b"k", b"l").sized_folder(b"k", b"", 0)),
        (PAGE_KEYS_MAX, lambda view: Listing(view, b"k", b"l").versions(b"k1", 0, 1)),
    ):
        assert await cost(read) >= least


@pytest.mark.parametrize("kind", [protocol.LS, protocol.SIZES])
@pytest.mark.parametrize(("limit", "bytes_max", "lengths"), [(2, 99, [2, 2, 1]), (0, 7, [3, 2]), (0, 1, [1] * 5)])
@on_virtual_time
async def test_the_pages_of_a_folder_are_bounded_and_have_each_child_once(monkeypatch, kind, limit, bytes_max, lengths):
    """H4."""
    for bound in ("PAGE_BYTES_MAX", "SMALL_BYTES"):
        monkeypatch.setattr(ls_and_history, bound, bytes_max)
    node, pages, start = LiveNode(), [], b""
    await node.put(b"a/1", b"a/2", b"bb", b"c/1", b"dd", b"ee")
    while start is not None:
        *_, found, start = await node.ask(kind, protocol.STALE, b"", start, limit)
        pages.append([name for name, *_ in found])
    assert (list(map(len, pages)), b" ".join(map(b" ".join, pages))) == (lengths, b"a/ bb c/ dd ee")


@pytest.mark.parametrize(("bound", "size", "count"), [("PAGE_KEYS_MAX", 16, 2), ("PAGE_BYTES_MAX", 35, 3)])
@on_virtual_time
async def test_a_page_of_versions_is_bounded_whatever_is_asked_for(monkeypatch, bound, size, count):
    monkeypatch.setattr(ls_and_history, bound, size)
    node = LiveNode()
    await node.put(*[b"k"] * 5, value=bytes(10))
    *_, rows, more, _ = await node.ask(protocol.HISTORY, protocol.STALE, b"k", 0, 99)
    assert ([row[0] for row in rows], more) == ([5, 4, 3][:count], True)


@on_virtual_time
async def test_a_page_at_a_forgotten_revision_names_that_revision_for_the_next_one():
    node = LiveNode(KvLimits(history_events_max=4))
    revision = await node.put(b"a/1", b"a/2")
    await node.put(*[b"other"] * 20)
    assert node.machine.compacted_revision > revision
    assert (await node.ask(protocol.RANGE, protocol.STALE, b"a/", b"a0", 1, 0, revision))[:3:2] == (protocol.OK, 2)


@on_virtual_time
async def test_a_forgotten_revision_is_not_replaced_by_one_at_which_keys_were_overdue():
    """They have expired without an event, so they would be missing (P29)."""
    node = LiveNode(KvLimits(history_events_max=4))
    revision = await node.put(b"a/1")
    await node.put(*[b"other"] * 20)
    node.machine.store.take_cutoffs([(node.machine.revision, DEADLINE + 1)])
    assert (await node.ask(protocol.GET, protocol.STALE, b"a/1", revision))[0] == protocol.COMPACTED


@on_virtual_time
async def test_a_long_list_takes_its_memory_before_it_collects_keys_unless_it_is_denied():
    """H5."""

    async def select(user, query):
        with Reading(node.api.reader, Caller("", user), Answers()) as reading:
            return await reading.select(query, 1_000_000)

    node = LiveNode()
    await node.enforce()
    with await node.backlog.reserve(BUDGET_BYTES):
        queries = Query(b"", b""), Query(b"", b"", limit=9_000), Query(b"", b"", shape=Shape.COUNT)
        reads = [asyncio.create_task(select("root", query)) for query in queries]
        await idle()
        assert [read.done() for read in reads] == [False, False, True]
        assert list(node.backlog._waiting.values()) == [32 * 1_000_000, 32 * 20_000]
        with pytest.raises(Refusal, match="no role of the user ana"):
            await select("ana", queries[0])
    await asyncio.gather(*reads)


@on_virtual_time
async def test_a_read_in_several_steps_does_not_rely_on_a_read_lease(monkeypatch):
    """P24."""
    node, modes = LiveNode(), []
    monkeypatch.setattr(type(node.lab.engine.replica), "grants_leases", True)
    node.api.reader.scan = lambda caller, mode, *rest: modes.append(mode)
    for kind, *fields in ((protocol.LS, b"", b"", 0), (protocol.SIZES, b"", b"", 0), (protocol.HISTORY, b"k", 0, 0)):
        await node.ask(kind, protocol.LEASE_READ, *fields)
    assert modes == [protocol.LINEARIZABLE] * 3


@on_virtual_time
async def test_names_and_bounds_that_no_key_can_have_are_refused_in_every_read():
    """H4."""
    node = LiveNode(KvLimits(key_bytes_max=8))
    for extra, status in ((b"", protocol.OK), (b"x", protocol.TOO_LARGE)):
        key, bound = bytes(8) + extra, bytes(9) + extra
        for kind, *fields in (
            (protocol.GET, protocol.STALE, key),
            (protocol.RANGE, protocol.STALE, bound, b"", 0, 0),
            (protocol.RANGE, protocol.STALE, b"", bound, 0, 0),
            *((kind, protocol.STALE, key, b"", 0) for kind in (protocol.LS, protocol.SIZES)),
            *((kind, protocol.STALE, b"", bound, 0) for kind in (protocol.LS, protocol.SIZES)),
            (protocol.HISTORY, protocol.STALE, key, 0, 0),
            (protocol.HOLDERS, key, b"", 0),
            (protocol.HOLDERS, b"", key, 0),
        ):
            assert (await node.ask(kind, *fields))[0] == status, (kind, fields)


@on_virtual_time
async def test_every_read_of_the_client_port_waits_for_a_quorum_unless_it_is_stale():
    """P23."""
    node = LiveNode()
    await node.put(b"k")
    node.lose_quorum()
    for kind, *fields in (
        (protocol.GET, b"k", 1),
        (protocol.RANGE, b"", b"", 0, 0),
        (protocol.RANGE, b"", b"", 0, 0, 1),
        (protocol.LS, b"", b"", 0),
        (protocol.SIZES, b"", b"", 0),
        (protocol.HISTORY, b"k", 0, 0),
        (protocol.LEASE, 1),
        (protocol.LEASES, 0, 0),
    ):
        answers = [await node.ask(kind, mode, *fields) for mode in (protocol.LINEARIZABLE, protocol.STALE)]
        assert (answers[0], answers[1][0]) == (None, protocol.OK), kind
    assert await node.ask(protocol.HOLDERS, b"", b"", 0) is None
    assert await node.ask(protocol.FOLLOW_KEYS, bytes(8), bytes(8)) is None


@on_virtual_time
async def test_large_values_in_a_bundle_of_gets_wait_for_memory_one_by_one():
    """H5."""
    node, client = LiveNode(), Answers()
    await node.put(b"large", value=bytes(2 * SMALL_BYTES))
    client.waiter = lambda kind, number: Waiter(client, number)
    client.answer_all = lambda kind, answers: [client.answer(*one) for one in answers]
    gets = [(protocol.GET, number, protocol.LINEARIZABLE, key) for number, key in ((1, b"large"), (2, b"small"))]
    with await node.backlog.reserve(BUDGET_BYTES):
        Bundles(node.api, ReadRequests(node.api)).parse_gets(gets, client)()
        await idle()
        assert client.statuses == {2: protocol.OK}
    await idle()
    assert client.statuses == {1: protocol.OK, 2: protocol.OK}
