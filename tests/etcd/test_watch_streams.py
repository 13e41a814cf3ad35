"""A call of Watch over time: its progress, and a client that is slow to read (P29, H5)."""

import asyncio
from unittest.mock import Mock

import pytest

from paxoskv.etcd import messages as m, methods, watch, watch_send_queue
from paxoskv.etcd.watch_event_encoding import SLICE_BYTES
from paxoskv.internal.memory_budget import STALLED_CHECKS
from paxoskv.kv import operations as ops
from paxoskv.kv.permissions import BOUND_BYTES_MAX
from paxoskv.net import protocol
from tests.etcd.direct import Call, create, ready
from tests.node.live import BUDGET_BYTES, idle
from tests.virtual_time import NOW, on_virtual_time

PROGRESS = m.WatchRequest(progress_request=m.Empty())
LARGE = bytes(3 * SLICE_BYTES)


def cancel(watch_id):
    return m.WatchRequest(cancel_request=m.WatchCancelRequest(watch_id))


def told(responses):
    """Return the watch and the revision of each event."""
    return sorted((one.watch_id, event.kv.mod_revision) for one in responses for event in one.events)


@on_virtual_time
async def test_each_watch_gets_the_events_of_its_own_keys_filters_and_start():
    node, no_put, no_delete = await ready(), *m.FilterType
    await node.put(b"k")
    call = await node.watch(b"", b"\0")
    filters = ([no_delete], [no_put, no_put], [no_put, no_delete], [7])
    await call.request(*(create(b"k", filters=one) for one in filters), create(b"k", start_revision=4), None)
    await node.put(b"k", b"k2")
    await node.write(ops.delete(b"k"))
    responses = await call.news()
    assert told(responses) == [(0, 3), (0, 4), (0, 5), (1, 3), (2, 5), (4, 3), (4, 5), (5, 5)]
    assert not any(event.prev_kv for one in responses for event in one.events)
    assert call.is_open, "the watches go on after the last request"


@on_virtual_time
async def test_ids_are_free_again_after_a_cancel_but_are_not_handed_out_twice():
    node = await ready()
    call = await node.watch(b"k")
    requests = create(b"k"), cancel(1), cancel(1), cancel(9), create(b"k"), create(b"k", watch_id=1), cancel(0)
    answers = [(one.watch_id, one.canceled) for one in await call.request(*requests)]
    assert answers == [(1, False), (1, True), (2, False), (1, False), (0, True)]
    await node.put(b"k")
    assert (told(await call.news()), len(node.service.watches)) == ([(1, 2), (2, 2)], 2)


@on_virtual_time
async def test_a_watch_beyond_a_limit_is_refused_and_counted_alone():
    node = await ready(watches_max=2)
    await node.enforce((b"a", b"", 1))
    node.log_in("ana")
    call = await node.watch(b"k" * (BOUND_BYTES_MAX - 1))
    requests = create(b"k" * BOUND_BYTES_MAX), create(b"0"), create(b"k"), create(b"k")
    too_long, denied, _, too_many = (one.cancel_reason for one in await call.request(*requests))
    assert ("a bound of a watch" in too_long, "PermissionDenied" in denied, "at most 2" in too_many) == (True,) * 3
    statuses = {protocol.OK: 2, protocol.BAD_REQUEST: 1, protocol.DENIED: 1, protocol.TOO_MANY_WATCHES: 1}
    assert (node.counted(), call.is_open) == ({(protocol.WATCH, one): count for one, count in statuses.items()}, True)


@on_virtual_time
async def test_a_distrusted_node_begins_no_watch():
    """P49."""
    node = await ready()
    node.lab.engine.distrust("the state is wrong")
    call = node.dispatch(methods.WATCH)
    await call.request(create(b"k"))
    await asyncio.sleep(10)
    assert (call.outcome, call.responses) == ("UNAVAILABLE request timed out", [])


# Progress


@on_virtual_time
async def test_progress_comes_after_a_quiet_period_and_only_to_a_watch_that_has_begun(monkeypatch):
    async def progress_after(seconds):
        await asyncio.sleep(seconds)
        node.service.watches.on_timer()
        return [one.watch_id for one in await call.news() if not one.events]

    monkeypatch.setattr(watch, "monotonic", lambda: NOW.now_s)
    node = await ready()
    call = await node.watch(b"quiet", progress_notify=True)
    others = (b"small", b"", 0), (b"large", b"", 0), (b"quiet", b"", 9)
    await call.request(*(create(*one, progress_notify=True) for one in others))
    assert await progress_after(watch.PROGRESS_S - 2.5) == []
    await node.put(b"small")
    await node.put(b"large", value=LARGE)
    assert [await progress_after(3) for _ in range(3)] == [[0], [1, 2], [0]]


@on_virtual_time
async def test_requests_for_progress_that_wait_together_are_answered_up_to_the_last_one():
    node = await ready()
    call = await node.watch(b"k")
    sync, waiting = node.api.sync_watches, []
    node.api.sync_watches = lambda *request: waiting.append(request)
    await call.request(PROGRESS)
    await node.put(b"other")
    assert (await call.request(PROGRESS, PROGRESS), len(waiting)) == ([], 1)
    node.api.sync_watches = sync
    sync(*waiting[0])
    assert [(one.watch_id, one.header.revision) for one in await call.news()] == [(-1, 1), (-1, 2)]
    assert len(await call.request(PROGRESS)) == 1


@pytest.mark.parametrize("has_event", [False, True])
@on_virtual_time
async def test_late_progress_is_not_below_an_event_or_the_start_of_a_watch(has_event):
    """A client resumes all its watches after that revision."""
    node = await ready()
    call = await node.watch(b"k")
    sync, waiting = node.api.sync_watches, []
    node.api.sync_watches = lambda *request: waiting.append(request)
    await call.request(PROGRESS)
    await node.put(b"k" if has_event else b"other")
    await call.request(*[] if has_event else [create(b"k")])
    node.api.sync_watches = sync
    sync(*waiting[0])
    assert [(one.watch_id, one.header.revision) for one in await call.news()] == [(-1, 2)]


# Slow clients


@pytest.mark.parametrize("value", [b"v", LARGE], ids=["small", "large"])
@on_virtual_time
async def test_events_wait_in_the_history_until_their_client_reads_again(value):
    node = await ready()
    call = await node.watch(b"k")
    call.is_writable = False
    for _ in range(5):
        await node.put(b"k", value=value)
        await idle()
    assert (await call.news(), node.service.watches.behind, len(call._held)) == ([], 1, 1)
    assert node.backlog.used_bytes < 2 * len(value)
    call.make_room()
    assert [event.kv.mod_revision for one in await call.news() for event in one.events] == [2, 3, 4, 5, 6]
    assert node.backlog.used_bytes == 0


@on_virtual_time
async def test_a_large_event_waits_for_memory_and_then_counts_once_until_its_last_watcher_leaves():
    node = await ready()
    calls = [await node.watch(b"k") for _ in range(3)]
    with await node.backlog.reserve(BUDGET_BYTES):
        await node.put(b"k", value=LARGE)
        assert await calls[0].news() == []
    assert [told(await call.news()) for call in calls] == [[(0, 2)]] * 3
    for call in calls:
        call.is_writable = False
    await node.put(b"k", value=LARGE)
    for call in calls:
        await idle()
        assert len(LARGE) < node.backlog.used_bytes < 1.1 * len(LARGE)
        call.disconnect()
    await idle()
    assert node.backlog.used_bytes == 0


@on_virtual_time
async def test_watches_of_one_large_revision_share_it_only_with_the_same_options(monkeypatch):
    monkeypatch.setattr("paxoskv.node.watches.groups.PAGE_EVENTS_MAX", 2)
    node, keys = await ready(), [b"a", b"b", b"c", b"d", b"e"]
    await node.put(*keys)
    call = await node.watch(b"a", b"z")
    await call.request(create(b"a", b"z", prev_kv=True), create(b"a", b"d"), create(b"b", b"z"))
    await node.write(ops.delete_range(b"a", b"z"))
    responses = sorted(await call.news(), key=lambda one: one.watch_id)
    assert [[event.kv.key for event in one.events] for one in responses] == [keys, keys, keys[:3], keys[1:]]
    assert [bool(one.events[-1].prev_kv) for one in responses] == [False, True, False, False]
    assert (node.backlog.used_bytes, node.etcd._backend.encodings._revisions) == (0, {})


@on_virtual_time
async def test_large_responses_take_turns_and_count_at_their_real_size_until_their_last_fragment(monkeypatch):
    async def send_parts(call, parts):
        call.send(b"".join(parts))
        call.is_writable = False

    monkeypatch.setattr(Call, "send_parts", send_parts)
    monkeypatch.setattr(watch_send_queue, "FRAGMENT_BYTES_MAX", 2 * len(LARGE) + 999)
    monkeypatch.setattr("paxoskv.node.watches.groups.MEASURED_EVENTS_MAX", 0)  # half of the budget is reserved
    node = await ready()
    await node.put(b"a", b"b", b"c", b"d", b"e", value=LARGE)
    node.etcd._backend.encodings.turns = asyncio.Semaphore(1)
    calls = [await node.watch(b"a", b"z", prev_kv=True, fragment=True) for _ in range(2)]
    await node.write(ops.delete_range(b"a", b"z"))
    for count in range(1, 7):
        await idle()
        assert sum(len(call.responses) for call in calls) == count
        assert 5 * len(LARGE) < node.backlog.used_bytes < 5.1 * len(LARGE)
        next(call for call in calls if not call.is_writable).make_room()
    for call in calls:
        assert [(len(one.events), one.fragment) for one in await call.news()] == [(2, True), (2, True), (1, False)]
    assert node.backlog.used_bytes == 0


@pytest.mark.parametrize(
    ("is_reading", "wanted", "outcome"),
    [(False, "", None), (False, "memory", "left"), (False, "turn", "left"), (True, "memory", "OK")],
)
@on_virtual_time
async def test_a_watcher_is_disconnected_only_if_it_has_stopped_and_others_wait(
    monkeypatch, is_reading, wanted, outcome
):
    async def send_parts(call, parts):
        call.is_writable, sent = False, []
        for part in parts:
            sent.append(part)
            await asyncio.sleep((STALLED_CHECKS - 1) * watch_send_queue.CHECK_S if is_reading else 100)
        call.finish(b"".join(sent))

    monkeypatch.setattr(Call, "send_parts", send_parts)
    node = await ready()
    node.etcd._backend.encodings.turns = asyncio.Semaphore(1 if wanted == "turn" else 2)
    call = await node.watch(b"k")
    await node.put(b"k", value=LARGE)
    await idle()
    if wanted == "memory":
        node.backlog._waiting[int] = 0  # it is never woken
    await asyncio.sleep((STALLED_CHECKS - 1) * watch_send_queue.CHECK_S)
    assert call.outcome is None
    await asyncio.sleep(4 * STALLED_CHECKS * watch_send_queue.CHECK_S)
    assert call.outcome == outcome
    assert (node.backlog.used_bytes == 0) == (outcome is not None)


@pytest.mark.parametrize(("buffered_bytes", "outcome"), [(1, None), (0, "left")])
@on_virtual_time
async def test_a_watcher_stays_while_its_full_socket_drains(monkeypatch, buffered_bytes, outcome):
    monkeypatch.setattr(watch_send_queue, "unacknowledged_bytes", Mock(side_effect=range(999, 0, -1)))
    node = await ready()
    call = await node.watch(b"k")
    call.is_writable = False
    call.transport = Mock(is_closing=lambda: False, get_write_buffer_size=lambda: buffered_bytes)
    await node.put(b"k", value=LARGE)
    await idle()
    with await node.backlog.reserve(BUDGET_BYTES):
        node.backlog.hold(BUDGET_BYTES, lambda: None)
        await asyncio.sleep(3 * STALLED_CHECKS * watch_send_queue.CHECK_S)
    assert call.outcome == outcome


@on_virtual_time
async def test_slow_watchers_of_a_huge_revision_take_no_turn_from_ordinary_events(monkeypatch):
    monkeypatch.setattr("paxoskv.internal.memory_budget.ORDINARY_BYTES", 2 * len(LARGE))
    node = await ready()
    node.etcd._backend.encodings.turns = asyncio.Semaphore(1)
    slow, other = [await node.watch(key) for key in (b"a", b"k")]
    slow.send_parts = lambda _: asyncio.sleep(100)
    await node.put(b"a", value=3 * LARGE)
    await idle()
    await node.put(b"k", value=LARGE)
    assert told(await other.news()) == [(0, 3)]


@on_virtual_time
async def test_a_watch_waits_for_memory_only_until_it_is_closed():
    node = await ready()
    call = await node.watch(b"k")
    with await node.backlog.reserve(BUDGET_BYTES):
        await node.put(b"k", value=LARGE)
        for waiting in (1, 0):
            await idle()
            node.backlog.check()
            assert node.backlog.waiting == waiting
            call.disconnect()
