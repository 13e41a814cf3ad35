"""Watches: ordered, complete, nothing twice, whole revisions, resumable, and harmless when nobody reads (P28, P29)."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from paxoskv.internal.memory_budget import SMALL_BYTES
from paxoskv.kv import commands, operations
from paxoskv.kv.key_records import LEASE, VALUE, Record, has_expired, unpack
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.snapshots import snapshot
from paxoskv.kv.state_machine import Machine
from paxoskv.net import protocol
from paxoskv.net.protocol import ProtocolError
from paxoskv.node.watches import groups, scheduling
from paxoskv.node.watches.scheduling import PROGRESS_S, SYNC_PROGRESS_S
from paxoskv.paxos.lease import LeaseTerms
from tests.node.lab import TIMING, do
from tests.node.watching import LIMITS, Watcher, WatchHarness, one_key

pytestmark = pytest.mark.core

OK = protocol.OK


# The nine guarantees


def test_a_watch_is_told_what_comes_after_its_answer() -> None:
    harness, watcher = WatchHarness(), Watcher()
    harness.put(b"a")
    watch = harness.watch(watcher)
    assert watcher.got[watch] == (OK, harness.lab.engine.ballot, 1, harness.machine.applied_slot)
    harness.put(b"a", b"w")
    harness.delete(b"a")
    assert watcher.told[watch] == [(2, b"a", (b"w", 1, 2, 2, 0), None), (3, b"a", None, None)]
    assert watcher.last[watch] == 3


def test_watches_of_the_same_keys_share_their_frames_and_others_do_not() -> None:
    """A connection is told once for all that it watches; who began elsewhere in the history is told apart."""
    harness, watcher, other = WatchHarness(), Watcher(), Watcher()
    harness.put(b"a")
    same = [harness.watch(watcher) for _ in range(3)]
    future = harness.watch(watcher, from_revision=4)
    alone, elsewhere = harness.watch(watcher, *one_key(b"a")), harness.watch(other)
    watcher.frames = other.frames = 0
    harness.put(b"a", b"w")
    assert (watcher.frames, other.frames) == (2, 1)
    assert all(len(watcher.told[watch]) == 1 for watch in (*same, alone))
    assert len(other.told[elsewhere]) == 1
    assert future not in watcher.told
    harness.ask(watcher, protocol.CANCEL, same[0])
    harness.put(b"b")
    harness.put(b"b")
    assert [len(watcher.told[watch]) for watch in (*same, future, alone)] == [1, 3, 3, 1, 1]


@pytest.mark.parametrize("options", range(8))
def test_filters_and_previous_records(options: int) -> None:
    harness, watcher = WatchHarness(), Watcher()
    watch = harness.watch(watcher, b"a", b"c", options=options)
    for key in (b"a", b"b", b"c", b"a"):
        harness.put(key)
    harness.delete(b"a")
    harness.operate(
        operations.txn([], [operations.put(b"b", b"w"), operations.delete(b"c"), operations.put(b"d", b"")])
    )
    assert watcher.told.get(watch, []) == harness.expected(b"a", b"c", options=options)


@pytest.mark.parametrize(
    ("start", "end"),
    [
        one_key(b"b"),
        (b"b", b"c"),
        (b"", b""),
        (b"b", b""),
        (b"", b"b"),
        (b"a", b"bb"),
        (b"\xff", b""),
        (b"b\xff", b"c"),
    ],
    ids=str,
)
def test_an_interval_of_any_kind_has_its_keys_and_no_others(start: bytes, end: bytes) -> None:
    harness, watcher = WatchHarness(), Watcher()
    watch = harness.watch(watcher, start, end)
    for key in (b"a", b"b", b"b\0", b"bb", b"b\xff", b"b\xff\xff", b"c", b"\xff", b"\xff\xff"):
        harness.put(key)
    assert harness.expected(start, end), "a test that tells nothing shows nothing"
    assert watcher.told.get(watch, []) == harness.expected(start, end)


def test_a_watch_from_the_past_is_told_all_since_and_goes_on() -> None:
    harness, watcher = WatchHarness(), Watcher()
    for number in range(10):
        harness.put(b"k%d" % (number % 3))
    watch = harness.watch(watcher, from_revision=4)
    harness.put(b"k1")
    assert watcher.told[watch] == harness.expected(first=4)
    assert watcher.last[watch] == 11


def test_a_watch_from_the_future_is_told_nothing_before() -> None:
    """P29 (etcd #20221); so a resumed watch does not travel in time when its new node is behind (#15271)."""
    harness, watcher = WatchHarness(), Watcher()
    watch = harness.watch(watcher, from_revision=3)
    harness.put(b"a")
    harness.put(b"a")
    assert watcher.told.get(watch) is None
    harness.put(b"a")
    harness.put(b"a")
    assert watcher.told[watch] == harness.expected(first=3)


def test_a_watch_from_a_future_revision_starts_exactly_there() -> None:
    harness, watcher = WatchHarness(), Watcher()
    harness.lab.disk.is_quick = False
    watch, other = harness.watch(watcher, from_revision=2), harness.watch(watcher)
    harness.operate(operations.txn([], [operations.put(b"a", b"1")]))
    harness.put(b"b")
    harness.put(b"c")
    assert watcher.told[watch] == harness.expected(first=2)
    assert watcher.told[other] == harness.expected()


def test_a_revision_is_told_whole_even_if_it_is_larger_than_a_frame(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(groups, "PAGE_BYTES_MAX", 200)
    harness, watcher = WatchHarness(), Watcher()
    everything, few = harness.watch(watcher), harness.watch(watcher, b"k00", b"k02")
    harness.operate(operations.txn([], [operations.put(b"k%02d" % number, b"v") for number in range(20)]))
    harness.put(b"z")
    assert watcher.told[everything] == harness.expected()
    assert watcher.told[few] == harness.expected(b"k00", b"k02")
    assert not watcher.is_half_told(few), "its end was told though nothing more of it was for this watch"
    assert watcher.last[few] >= 1


def test_a_watch_that_falls_behind_within_a_revision_is_told_its_end(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its part was the end of one page; the rest, in which there is nothing for it, did not reach it."""
    monkeypatch.setattr(groups, "PAGE_BYTES_MAX", 170)
    harness, watcher = WatchHarness(), Watcher()
    watch = harness.watch(watcher, *one_key(b"k"))
    watcher.is_writable = False
    harness.put(b"k", b"v" * 60)
    harness.operate(operations.txn([], [operations.put(key, b"") for key in (b"k", b"y", b"z")]))
    watcher.make_room()
    watcher.frames_left = 2
    harness.lab.settle()
    assert (watcher.last[watch], watcher.is_half_told(watch)) == (1, True)
    watcher.make_room()
    harness.lab.settle()
    assert (watcher.last[watch], watcher.is_half_told(watch)) == (2, False)
    assert watcher.told[watch] == harness.expected(*one_key(b"k"))


@pytest.mark.parametrize(("interval", "read_max"), [(one_key(b"quiet"), 0), ((b"", b""), 2 * 60)], ids=["none", "all"])
def test_a_large_revision_is_read_once_and_only_for_those_who_watch_it(
    interval: tuple[bytes, bytes], read_max: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P42: it is told in many stretches; each costs what it tells, not what the revision has."""
    monkeypatch.setattr(groups, "PAGE_BYTES_MAX", 200)
    harness, watcher = WatchHarness(), Watcher()
    for number in range(60):
        harness.put(b"k%02d" % number)
    watch = harness.watch(watcher, *interval)
    harness.submit(commands.put(*harness.header(), b"quiet", b""))
    harness.submit(commands.write(*harness.header(), operations.delete_range(b"k", b"l")))
    read: list[bytes] = []

    def count(packed: bytes) -> Record:
        read.append(packed)
        return unpack(packed)

    monkeypatch.setattr("paxoskv.kv.history.recent_changes.unpack", count)
    harness.lab.settle()
    assert watcher.told[watch] == harness.expected(*interval, first=61)
    assert len(read) <= read_max + 1


def test_a_compacted_revision_is_refused_with_what_is_left() -> None:
    harness, watcher = WatchHarness(), Watcher()
    for _ in range(9):
        harness.put(b"a")
    harness.compact(5)
    watch = harness.watch(watcher, from_revision=5)
    status, message, retry_after_ms, compacted_revision = watcher.got[watch]
    assert (status, retry_after_ms, compacted_revision) == (protocol.COMPACTED, 0, 5)
    assert "reads go back to 5" in message
    watch = harness.watch(watcher, from_revision=6)
    harness.lab.settle()
    assert watcher.told[watch] == harness.expected(first=6)
    assert len(harness.service.watches) == 1


def test_deletions_by_expiry_and_by_revocation_are_told() -> None:
    """P29 (etcd #18089): nothing that happens to a key is hidden from who watches it."""
    harness, watcher = WatchHarness(), Watcher()
    watch = harness.watch(watcher)
    leases = [harness.write(commands.grant(*harness.header(), 1_000))[3] for _ in "12"]
    for lease in leases:
        harness.operate(operations.put(b"k%d" % lease, b"v", lease))
    harness.write(commands.revoke(*harness.header(), leases[0]))
    assert watcher.told[watch][-1][:3] == (3, b"k1", None)
    harness.lab.let_pass(1.5)
    for _ in range(3):
        harness.service.on_timer()
        harness.lab.settle()
    assert watcher.told[watch][-1][:3] == (4, b"k2", None)


@pytest.mark.parametrize(("options", "value"), [(0, b""), (protocol.PREVIOUS, b"last")])
def test_an_expiry_is_marked_and_has_the_last_value_only_on_request(options: int, value: bytes) -> None:
    harness, watcher = WatchHarness(), Watcher()
    harness.lab.mesh.handshake.supported.add(operations.EXPIRING)
    harness.write(commands.put_expiring(*harness.header(), b"k", b"last", 1_000))
    watch = harness.watch(watcher, options=options)
    harness.lab.let_pass(1.5)
    for _ in range(3):
        harness.service.on_timer()
        harness.lab.settle()
    [(_, key, record, previous)] = watcher.told[watch]
    assert (key, record, previous[VALUE], has_expired(previous[LEASE])) == (b"k", None, value, True)


@pytest.mark.parametrize("is_deleted", [False, True])
async def test_an_event_with_a_large_previous_value_waits_for_memory(is_deleted: bool) -> None:
    harness, modest, asking = WatchHarness(), Watcher(), Watcher()
    harness.put(b"k", bytes(2 * SMALL_BYTES))
    harness.watch(modest)
    harness.watch(asking, options=protocol.PREVIOUS)
    harness.service.backlog.has_room = lambda _: False
    harness.operate(operations.delete(b"k") if is_deleted else operations.put(b"k", b"small"))
    assert (modest.frames, asking.frames) == (1, 0)


# The end of a watch


def test_after_the_answer_to_a_cancel_nothing_comes() -> None:
    harness, watcher = WatchHarness(), Watcher()
    watch = harness.watch(watcher)
    assert watcher.got[harness.ask(watcher, protocol.CANCEL, watch)] == (OK, 1)
    harness.put(b"a")
    assert watcher.told == {}
    assert watcher.got[harness.ask(watcher, protocol.CANCEL, watch)] == (OK, 0)
    stranger = Watcher()
    assert stranger.got[harness.ask(stranger, protocol.CANCEL, 99)] == (OK, 0)
    assert len(harness.service.watches) == 0


def test_a_connection_that_is_gone_leaves_nothing() -> None:
    harness, watcher = WatchHarness(), Watcher()
    harness.watch(watcher)
    harness.watch(watcher, from_revision=1)
    harness.watch(watcher, *one_key(b"a"))
    watcher.is_writable = False
    harness.put(b"a")
    harness.service.watches.forget(watcher)
    watcher.make_room()
    harness.put(b"a")
    assert watcher.frames == 0
    assert (len(harness.service.watches), harness.service.watches.behind) == (0, 0)


# Those who do not read


def test_a_slow_connection_costs_nothing_but_its_place_and_misses_nothing() -> None:
    """P33: what it has not read is not kept for it; it is read from the history when there is room."""
    harness, slow, quick = WatchHarness(), Watcher(), Watcher()
    watches = [harness.watch(watcher, b"a", b"b") for watcher in (slow, quick)]
    slow.is_writable = False
    for number in range(50):
        harness.put(b"a%d" % number)
    assert slow.frames == 0
    assert quick.told[watches[1]] == harness.expected()
    assert harness.service.watches.behind == 1
    assert len(slow.held) == 1, "one request for room, however much there is to tell"
    slow.make_room()
    harness.lab.settle()
    assert slow.told[watches[0]] == harness.expected()
    assert harness.service.watches.behind == 0


def test_only_watches_with_events_fall_behind_on_a_slow_connection() -> None:
    harness, slow = WatchHarness(), Watcher()
    harness.watch(slow, *one_key(b"quiet"))
    harness.watch(slow, *one_key(b"loud"))
    slow.is_writable = False
    harness.put(b"loud")
    assert harness.service.watches.behind == 1


def test_a_watch_that_the_history_has_overtaken_ends_and_says_so() -> None:
    """P29 (etcd #17529): dropped with an error, not skipped."""
    harness, slow = WatchHarness(KvLimits(history_events_max=32)), Watcher()
    watch, future = harness.watch(slow), harness.watch(slow, from_revision=500)
    slow.is_writable = False
    for _ in range(100):
        harness.put(b"a")
    slow.make_room()
    harness.lab.settle()
    status, message, _, compacted_revision = slow.ended[watch]
    assert (status, compacted_revision) == (protocol.COMPACTED, harness.machine.compacted_revision)
    assert "too far behind" in message
    assert slow.told.get(watch) is None
    assert len(harness.service.watches) == 1
    assert future not in slow.ended


def test_a_current_watch_gets_all_events_of_a_slot_that_exceeds_the_history() -> None:
    """P29: nobody could have been told before it ended."""
    harness, watcher = WatchHarness(KvLimits(history_events_max=16)), Watcher()
    watch = harness.watch(watcher)
    harness.lab.disk.is_quick = False
    numbers = list(range(1_000, 1_100))
    for number in numbers:
        put = commands.put(*harness.header(), b"a", b"v")
        do(harness.service.requests.parse((protocol.WRITE, number, put), harness.writer_answers))
    harness.lab.disk.is_quick = True
    harness.lab.settle()
    assert watcher.ended == {}
    assert len(watcher.told[watch]) == 100


# How far a connection has been told


def test_progress_marks_come_with_time_and_never_before_the_events() -> None:
    """P29 (etcd #15220)."""
    harness, watcher, slow, stranger = WatchHarness(), Watcher(), Watcher(), Watcher()
    harness.watch(watcher, *one_key(b"quiet"))
    harness.watch(slow)
    slow.is_writable = False
    for _ in range(5):
        harness.put(b"loud")
    harness.service.on_timer()
    assert watcher.marks in ([], [5])
    harness.lab.now_s += PROGRESS_S
    harness.service.on_timer()
    assert watcher.marks[-1] == 5
    assert slow.marks == stranger.marks == []
    slow.is_writable = True
    harness.service.on_timer()
    harness.lab.now_s += PROGRESS_S
    harness.service.on_timer()
    assert slow.marks == [], "it is behind still"


def test_progress_marks_come_before_the_last_one_is_compacted() -> None:
    """Who watches a quiet key can resume, however fast the history turns over (etcd #20262)."""
    harness, watcher = WatchHarness(KvLimits(history_events_max=640)), Watcher()
    harness.watch(watcher, *one_key(b"quiet"))
    for _ in range(3_000):
        harness.put(b"loud")
        assert (watcher.marks or [0])[-1] >= harness.machine.compacted_revision
    assert len(watcher.marks) < 40


@pytest.mark.parametrize(("value_bytes", "most"), [(1, 80), (5_000, 800)])
def test_progress_marks_are_in_the_history_of_a_snapshot(
    monkeypatch: pytest.MonkeyPatch, value_bytes: int, most: int
) -> None:
    """Who watches a quiet key can resume also when all nodes have started again."""
    for module in (snapshot, scheduling):
        monkeypatch.setattr(module, "EVENT_BYTES_MAX", 100_000)
        monkeypatch.setattr(module, "EVENTS_MAX", 400)
    harness, watcher = WatchHarness(), Watcher()
    harness.watch(watcher, *one_key(b"quiet"))
    for number in range(2_000):
        harness.put(b"loud", bytes(value_bytes))
        if number % 50 == 0:
            machine = Machine(KvLimits())
            loading = machine.loading()
            for piece in harness.machine.snapshot():
                loading.take(piece)
            machine.loaded(loading)
            assert (watcher.marks or [0])[-1] >= machine.compacted_revision
    assert len(watcher.marks) < most


def test_a_sync_is_answered_after_everything_before_it_was_told(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(groups, "PAGE_REVISIONS_MAX", 1)
    harness, watcher = WatchHarness(), Watcher()
    watch = harness.watch(watcher)
    watcher.is_writable = False
    for _ in range(5):
        harness.put(b"b")
    sync = harness.ask(watcher, protocol.SYNC, protocol.STALE)
    harness.lab.settle()
    assert sync not in watcher.got
    watcher.make_room()
    while sync not in watcher.got:
        harness.lab.end_turn()
    assert watcher.got[sync][2] == watcher.last[watch] == 5
    harness.put(b"b")
    sync = harness.ask(watcher, protocol.SYNC, protocol.LINEARIZABLE)
    harness.lab.settle()
    assert watcher.got[sync][2] == watcher.last[watch] == 6
    alone = Watcher()
    sync = harness.ask(alone, protocol.SYNC, protocol.LINEARIZABLE)
    harness.lab.settle()
    assert alone.got[sync][:1] == (OK,)


def test_a_client_that_waits_for_a_sync_gets_progress_marks(monkeypatch: pytest.MonkeyPatch) -> None:
    """P29: a node that is busy with what others have changed must not be taken for a dead one, and left."""
    monkeypatch.setattr(groups, "PAGE_REVISIONS_MAX", 1)
    harness, watcher = WatchHarness(), Watcher()
    for _ in range(6):
        harness.put(b"loud")
    harness.watch(watcher, *one_key(b"quiet"), from_revision=2)
    harness.watch(watcher, from_revision=50)
    sync = harness.ask(watcher, protocol.SYNC, protocol.STALE)
    while sync not in watcher.got:
        harness.lab.now_s += SYNC_PROGRESS_S
        harness.service.watches.on_timer()
        harness.lab.end_turn()
    assert watcher.marks[:5] == [1, 2, 3, 4, 5]
    assert max(watcher.marks) <= 6


def test_a_sync_under_a_lease_is_confirmed_by_others() -> None:
    """P24: its answer may wait for the connection, longer than any lease; without leases it is refused as any read."""
    harness, watcher = WatchHarness(lease=LeaseTerms(0.3, 0.0), nodes=3), Watcher()
    harness.lab.now_s += TIMING.heartbeat_s
    harness.lab.engine.on_timer()
    harness.lab.settle()
    assert harness.lab.engine.has_lease()
    sync = harness.ask(watcher, protocol.SYNC, protocol.LEASE_READ)
    assert sync not in watcher.got
    harness.lab.end_turn()
    harness.lab.settle()
    assert watcher.got[sync][0] == OK
    elsewhere = Watcher()
    refused = WatchHarness().ask(elsewhere, protocol.SYNC, protocol.LEASE_READ)
    assert elsewhere.got[refused][0] == protocol.BAD_REQUEST


# Limits and nonsense (H-ids)


def test_the_keys_of_all_watches_are_bounded_in_size() -> None:
    harness, watcher = WatchHarness(), Watcher()
    harness.service.watches._spare_bytes = 25
    numbers = [harness.watch(watcher, bytes(10), b"") for _ in range(3)]
    harness.service.watches.cancel(watcher, numbers[0])
    numbers.append(harness.watch(watcher, bytes(10), b""))
    assert [watcher.got[number][0] for number in numbers] == [OK, OK, protocol.TOO_MANY_WATCHES, OK]


def test_watches_beyond_the_limits_are_refused() -> None:
    harness = WatchHarness(watches_max=7, watches_per_connection_max=5)
    first, second = Watcher(), Watcher()
    numbers = [harness.watch(first) for _ in range(6)]
    assert [first.got[number][0] for number in numbers] == [OK] * 5 + [protocol.TOO_MANY_WATCHES]
    numbers = [harness.watch(second) for _ in range(3)]
    assert [second.got[number][0] for number in numbers] == [OK] * 2 + [protocol.TOO_MANY_WATCHES]
    harness.service.watches.forget(first)
    assert second.got[harness.watch(second)][0] == OK


@pytest.mark.parametrize(
    ("fields", "status"),
    [
        ((b"k" * 34, b"", 0, 0), protocol.TOO_LARGE),
        ((b"", b"k" * 34, 0, 0), protocol.TOO_LARGE),
        ((b"", b"", 0, 8), protocol.BAD_REQUEST),
        ((b"b", b"a", 0, 0), protocol.BAD_REQUEST),
        ((b"b", b"b", 0, 0), protocol.BAD_REQUEST),
    ],
    ids=str,
)
def test_an_invalid_watch_gets_a_final_error(fields: tuple[Any, ...], status: int) -> None:
    harness, watcher = WatchHarness(), Watcher()
    told, message, retry_after_ms = watcher.got[harness.ask(watcher, protocol.WATCH, *fields)]
    assert (told, retry_after_ms) == (status, 0)
    assert message
    assert len(harness.service.watches) == 0


@pytest.mark.parametrize(
    ("kind", "fields"),
    [
        (protocol.WATCH, ()),
        (protocol.WATCH, (b"", b"", 0)),
        (protocol.WATCH, (b"", b"", 0, 0, 0)),
        (protocol.WATCH, ("", b"", 0, 0)),
        (protocol.WATCH, (b"", None, 0, 0)),
        (protocol.WATCH, (b"", b"", -1, 0)),
        (protocol.WATCH, (b"", b"", 1 << 63, 0)),
        (protocol.WATCH, (b"", b"", 0, True)),
        (protocol.CANCEL, ()),
        (protocol.CANCEL, (b"",)),
        (protocol.SYNC, ()),
        (protocol.SYNC, (0, -1)),
        (protocol.SYNC, (0, 0, 0)),
    ],
    ids=str,
)
def test_a_request_of_another_shape_is_a_fault_of_the_connection(kind: int, fields: tuple[Any, ...]) -> None:
    harness, watcher = WatchHarness(), Watcher()
    with pytest.raises(ProtocolError):
        harness.ask(watcher, kind, *fields)
    assert len(harness.service.watches) == 0


def test_the_number_of_a_watch_is_taken_as_long_as_it_stands() -> None:
    harness, watcher = WatchHarness(), Watcher()
    watch = harness.watch(watcher)
    with pytest.raises(ProtocolError, match="is already in use"):
        do(harness.service.requests.parse((protocol.WATCH, watch, b"", b"", 0, 0), watcher))


# Everything at once

Asked = dict[tuple[int, int], tuple[bytes, bytes, int, int]]
"""(watcher, watch) -> start, end, first revision, options."""

ACTS = {"put": 9, "delete": 3, "txn": 3, "range": 1, "watch": 4, "cancel": 1, "block": 3, "free": 3, "turn": 9}


@pytest.mark.parametrize("seed", range(30))
def test_every_watch_gets_exactly_its_events_under_random_operations(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Random writes, watches, cancels and connections that do not read, with pages and a history that are tiny."""
    rng = Random(seed)
    monkeypatch.setattr(groups, "PAGE_BYTES_MAX", rng.choice([60, 300, 5_000]))
    monkeypatch.setattr(groups, "PAGE_REVISIONS_MAX", rng.choice([1, 3, 100]))
    history = rng.choice([16, 64, 100_000])
    harness = WatchHarness(KvLimits(key_bytes_max=LIMITS.key_bytes_max, history_events_max=history))
    audiences = [Watcher() for _ in range(4)]
    asked: Asked = {}
    for _ in range(300):
        _act(rng, harness, audiences, asked)
    for watcher in audiences:
        watcher.make_room()
    harness.lab.settle()
    assert harness.service.watches.behind == 0
    told = 0
    for (index, watch), (start, end, first, options) in asked.items():
        watcher, expected = audiences[index], harness.expected(start, end, first, options)
        got = watcher.told.get(watch, [])
        if watch in watcher.ended:
            assert watcher.ended[watch][0] == protocol.COMPACTED
            assert history < 100_000
            assert got == expected[: len(got)]
        else:
            assert got == expected
            assert not watcher.is_half_told(watch)
        told += len(got)
    assert told


def _act(rng: Random, harness: WatchHarness, audiences: list[Watcher], asked: Asked) -> None:
    index = rng.randrange(len(audiences))
    watcher = audiences[index]
    match rng.choices(list(ACTS), list(ACTS.values()))[0]:
        case "put":
            write = harness.write if rng.random() < 0.5 else harness.submit
            write(commands.put(*harness.header(), _key(rng), b"v" * rng.randrange(40)))
        case "delete":
            harness.delete(_key(rng))
        case "txn":
            keys = [_key(rng) for _ in range(rng.randrange(1, 9))]
            harness.operate(operations.txn([], [operations.put(key, b"t") for key in keys]))
        case "range":
            harness.operate(operations.delete_range(b"a", b"b"))
        case "watch":
            start, end = sorted((_key(rng), _key(rng)))
            kind = rng.randrange(4)
            interval = [(start, end + b"\0"), one_key(start), (b"", b""), (b"a", b"b")][kind]
            present = harness.machine.revision
            first = rng.choice([0, present + 1, present + 9, max(1, present - rng.randrange(40))])
            options = rng.choice([0, 0, 1, 2, 4, 5])
            watch = harness.watch(watcher, *interval, first, options)
            if watcher.got[watch][0] == OK:
                asked[index, watch] = (*interval, first or present + 1, options)
        case "cancel":
            mine = [watch for owner, watch in asked if owner == index and watch not in watcher.ended]
            if mine:
                watch = rng.choice(mine)
                harness.ask(watcher, protocol.CANCEL, watch)
                del asked[index, watch]
        case "block":
            watcher.frames_left = rng.randrange(4)
            watcher.is_writable = watcher.frames_left > 0
        case "free":
            watcher.make_room()
        case "turn":
            harness.lab.end_turn()


def _key(rng: Random) -> bytes:
    return rng.choice([b"a", b"b"]) + b"%d" % rng.randrange(6)
