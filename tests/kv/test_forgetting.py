"""When the history forgets, and what it still knows afterward: which keys did not change (P29, P33)."""

from dataclasses import replace
from random import Random

import msgpack
import pytest

from paxoskv.kv import commands, operations as ops
from paxoskv.kv.history import deleted_ranges, recent_changes, revision_segments, watch_skippable_revisions
from paxoskv.kv.history.deleted_ranges import Deletions, Span, spans_of
from paxoskv.kv.history.recent_changes import RETENTION_MS, Compacted, unpack_event
from paxoskv.kv.history.watch_skippable_revisions import GapSearch
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.snapshots import snapshot
from paxoskv.kv.snapshots.snapshot import BadSnapshot
from paxoskv.kv.state.range_queries import Query
from paxoskv.kv.state_machine import Machine
from paxoskv.verification.simulator.reference.model import Model
from paxoskv.verification.simulator.reference.model_history import EVERYTHING, Interval
from tests.kv.driver import Driver, record_at, restored
from tests.kv.logs import LIMITS, key, random_log
from tests.support import seeds

NO_WATCH = 1 << 60
LONG_SESSIONS = KvLimits(session_idle_ms=10 * RETENTION_MS)


def searched(machine, start, end):
    gap = GapSearch(machine, start, end)
    while not gap.is_done:
        gap.step()
    return gap


def whole_gap(machine, start, end):
    gap = searched(machine, start, end)
    return gap.after, gap.last


def put_many(kv, keys, value=b"v"):
    for at in range(0, len(keys), 100):
        kv.do(ops.txn([], [ops.put(one, value) for one in keys[at : at + 100]]))


def trim(kv, needed=NO_WATCH):
    for _ in range(200):
        kv.machine.free_memory(needed)
    return kv.machine.store.history.dropped_revision


# Keys that did not change


@pytest.mark.parametrize("seed", seeds(12))
def test_the_gaps_between_changes_agree_with_the_model(seed, monkeypatch):
    """Through deletes, expiry, large revisions, compactions and restarts. The reads of the past agree as well."""
    monkeypatch.setattr(watch_skippable_revisions, "STEP_KEYS_MAX", 2)
    monkeypatch.setattr(snapshot, "EVENTS_MAX", 5)
    monkeypatch.setattr(revision_segments, "BULK_KEYS_MAX", 1 if seed % 2 else 1000)
    limits, random = replace(LIMITS, history_events_max=16 << seed % 3), Random(seed)
    machine, model = Machine(limits), Model(limits)
    for slot, value in enumerate(random_log(seed), 1):
        machine.apply(slot, value), model.apply(slot, value)
        machine.free_memory(NO_WATCH)
        if random.random() < 0.05:
            machine = restored(machine.snapshot(), limits)
        one, oldest = key(random), machine.store.history.dropped_revision
        for keys in (EVERYTHING, Interval(one, one + b"\0"), Interval(*sorted((one, key(random) + b"\0")))):
            changes = [revision for revision in range(1, model.revision + 1) if model.past.events_of(revision, keys)]
            after = max([revision for revision in changes if revision <= oldest], default=0)
            last = min([revision - 1 for revision in changes if revision > oldest], default=model.revision)
            gap = searched(machine, *keys)
            assert (gap.after, gap.last) == (after, last), f"slot {slot}, {keys}"
            expected = [(name, record, None) for name, record, _ in model.past.events_of(after, keys)] if after else []
            assert list(map(unpack_event, gap.events)) == expected
        past = random.randint(max(1, machine.compacted_revision), max(1, model.revision))
        if model.revision:
            assert machine.query(Query(b"", b"", revision=past)).records == model.past.range_in(past)
            assert [revision for revision, _ in machine.store.history.changes_of(one, past + 1)] == [
                revision
                for revision in range(past, machine.compacted_revision, -1)
                if model.past.events_of(revision, Interval(one, one + b"\0"))
            ]
    assert oldest


@pytest.mark.parametrize("seed", seeds(20))
def test_the_record_of_deletions_is_bounded_and_omits_none(seed, monkeypatch):
    monkeypatch.setattr(deleted_ranges, "SPANS_MAX", 8)
    monkeypatch.setattr(deleted_ranges, "KEY_BYTES_MAX", 3)
    random, record, deleted = Random(seed), Deletions(), {}
    for revision in range(1, 30):
        keys = sorted({bytes(random.choices(b"\0\1a\xff", k=random.randint(1, 5))) for _ in range(revision % 9)})
        record = record.with_spans(spans_of(keys, revision))
        deleted |= dict.fromkeys(keys, revision)
        assert len(record.spans) <= 8
        for one, last in deleted.items():
            assert max(span.revision for span in record.within(one, one + b"\0")) >= last
        assert all(deleted[span.first] >= span.revision for span in record.spans if span.is_exact)


def test_many_deletions_around_a_prefix_do_not_cast_doubt_on_it():
    random, record = Random(1), Deletions()
    prefixes = [b"/a/", b"/registry/events/", b"/registry/pods/ns1/", b"/registry/pods/ns3/", b"/z"]
    for revision in range(1, 11):
        keys = [random.choice(prefixes) + random.randbytes(8).hex().encode() for _ in range(3000)]
        record = record.with_spans([Span(one, one, revision) for one in keys])
    assert len(record.spans) <= deleted_ranges.SPANS_MAX
    for quiet in (b"/b", b"/registry/leases", b"/registry/pods/ns2", b"/registry/secrets"):
        assert record.within(quiet + b"/", quiet + b"0") == []


def test_a_key_that_exists_is_not_in_doubt_among_deleted_neighbours(monkeypatch):
    monkeypatch.setattr(deleted_ranges, "SPANS_MAX", 2)
    kv = Driver(KvLimits(history_events_max=16))
    kv.put(b"job/5", b"v")
    for number in range(10, 99):
        kv.put(b"job/%d" % number, b"v")
        kv.delete(b"job/%d" % number)
    assert whole_gap(kv.machine, b"job/5", b"job/5\0") == (1, kv.machine.revision)
    in_doubt = searched(kv.machine, b"job/6", b"job/6\0")
    assert (in_doubt.after > 1, in_doubt.events) == (True, [])


def test_a_state_of_the_previous_release_leaves_all_before_its_events_in_doubt(monkeypatch):
    monkeypatch.setattr(snapshot, "EVENTS_MAX", 2)
    kv = Driver()
    for name in (b"quiet", b"a", b"b", b"c", b"d"):
        kv.put(name, b"v")
    head, *rest = kv.machine.snapshot()
    kind, form, fields = msgpack.unpackb(head)
    assert whole_gap(restored([head, *rest]), b"quiet", b"quiet\0") == (1, 5)
    del fields["forgotten"]
    machine = restored([msgpack.packb((kind, form, fields)), *rest])
    assert whole_gap(machine, b"quiet", b"quiet\0") == whole_gap(machine, b"x", b"y") == (3, 5)
    assert machine.store.history.client_compaction == 3
    with pytest.raises(BadSnapshot):
        restored([msgpack.packb((kind, form, fields | {"forgotten": (0, (0, [(b"a", "b", 1)]))})), *rest])


def test_a_compaction_by_a_client_outlasts_a_restart(monkeypatch):
    monkeypatch.setattr(snapshot, "EVENTS_MAX", 1)
    kv = Driver()
    for _ in range(5):
        kv.put(b"k", b"v")
    kv.compact(2)
    loaded = restored(kv.machine.snapshot()).store.history
    assert (loaded.client_compaction, loaded.compacted_revision) == (2, 4)


def test_a_search_ends_although_a_segment_closes_before_each_step():
    kv = Driver(KvLimits(history_events_max=16))
    kv.put(b"quiet", b"v")
    gap = GapSearch(kv.machine, b"quiet", b"quiet\0")
    for _ in range(3):
        kv.put(b"loud", b"v")
        gap.step()
    assert gap.is_done


def test_no_gap_spans_a_jump_of_the_revision():
    kv = Driver(sessions=2)
    kv.put(b"k", b"v")
    kv.one(commands.raise_revision(2, 1, 0, 1000))
    assert whole_gap(kv.machine, b"k", b"k\0") == (1000, 1000)


# How long changes are kept


@pytest.mark.parametrize("amount", ["OLD_EVENTS_MAX", "OLD_BYTES_MAX"])
def test_changes_stay_for_ten_minutes_and_a_few_for_longer(amount, monkeypatch):
    monkeypatch.setattr(recent_changes, amount, 100)
    monkeypatch.setattr(recent_changes, "_SEGMENT_EVENTS_MAX", 10)
    kv = Driver(LONG_SESSIONS)
    for _ in range(300):
        kv.put(b"k", b"v")
    kv.advance(RETENTION_MS)
    assert trim(kv) == 0
    kv.advance(1)
    assert trim(kv, needed=35) == 30
    assert trim(kv) == (200 if amount == "OLD_EVENTS_MAX" else 300)


def test_an_explicit_limit_holds_however_young_the_changes_are_and_keeps_old_ones(monkeypatch):
    monkeypatch.setattr(recent_changes, "OLD_EVENTS_MAX", 10)
    kv = Driver(replace(LONG_SESSIONS, history_events_max=160))
    for _ in range(300):
        kv.put(b"k", b"v")
    assert kv.machine.compacted_revision == 150
    kv.advance(2 * RETENTION_MS)
    assert trim(kv) == 150


@pytest.mark.parametrize("value_bytes", [1, 5000])
def test_the_history_fills_its_share_of_the_quota_and_no_more(value_bytes):
    kv = Driver(KvLimits(quota_bytes=1 << 20, history_bytes_max=1 << 30))
    for _ in range(2000):
        kv.put(b"k", bytes(value_bytes))
        assert kv.machine.usage().history_bytes < 1.25 * (1 << 18)
    trim(kv)
    assert 0.85 * (1 << 18) < kv.machine.usage().history_bytes <= 1 << 18


@pytest.mark.parametrize(
    ("keys", "bytes_max", "kept_bytes"), [(0, None, 100_000), (30, None, 320_000), (0, 800_000, 800_000)]
)
def test_the_history_of_a_small_store_stays_small_unless_a_setting_says_otherwise(
    keys, bytes_max, kept_bytes, monkeypatch
):
    monkeypatch.setattr(recent_changes, "SMALL_STORE_BYTES", 100_000)
    monkeypatch.setattr(recent_changes, "_SEGMENT_BYTES_MAX", 10_000)
    kv = Driver(KvLimits(history_bytes_max=bytes_max))
    put_many(kv, [b"%d" % number for number in range(keys)], bytes(5000))
    for _ in range(300):
        kv.put(b"k", bytes(5000))
    trim(kv)
    assert 0.7 * kept_bytes < kv.machine.usage().history_bytes < 1.1 * kept_bytes


def test_a_large_delete_stays_while_watches_need_it_and_the_quota_has_room():
    kv = Driver(KvLimits(quota_bytes=1 << 20))
    keys = [b"%d" % number for number in range(100)]
    put_many(kv, keys, bytes(5000))
    deleted = kv.do(ops.delete_range(b"", b""))[1]
    for _ in range(300):
        kv.put(b"k", b"v")
    assert trim(kv, needed=deleted) < deleted
    put_many(kv, keys, bytes(5000))
    assert trim(kv, needed=deleted) >= deleted


def test_a_large_delete_goes_without_further_writes():
    kv = Driver(KvLimits(quota_bytes=1 << 20))
    put_many(kv, [b"%d" % number for number in range(100)], bytes(5000))
    kv.do(ops.delete_range(b"", b""))
    assert trim(kv) == kv.machine.revision
    assert kv.machine.usage().history_bytes == 0


def test_compacted_changes_leave_the_memory_and_the_index_once_no_watch_needs_them():
    kv = Driver(KvLimits(history_events_max=160))
    for number in range(100):
        kv.put(b"%d" % (number % 30), b"v")
    assert record_at(kv.machine, b"0", 1) == (b"v", 1, 1, 1, 0)
    kv.compact(100)
    assert (trim(kv, needed=50), kv.machine.compacted_revision) == (40, 100)
    assert trim(kv) == 100
    assert not kv.machine.store.history._index._revisions


# Running reads


def held_read(limits):
    kv = Driver(limits)
    kv.do(ops.put(b"a", b"old"))
    kv.machine.store.history.holds.append(revision := kv.machine.revision)
    for _ in range(100):
        kv.do(ops.put(b"a", bytes(10_000)))
    return kv, Query(b"a", b"b", revision=revision, is_running=True)


@pytest.mark.parametrize("events_max", [16, None], ids=["short history", "compaction"])
def test_a_running_read_holds_its_revision(events_max):
    kv, query = held_read(KvLimits(history_events_max=events_max, quota_bytes=8 << 20))
    kv.machine.store.history.compact(kv.machine.revision)
    trim(kv)
    assert [record[0] for _, record in kv.machine.query(query).records] == [b"old"]
    with pytest.raises(Compacted):
        kv.machine.query(replace(query, is_running=False))
    kv.machine.store.history.holds.clear()
    assert trim(kv) > query.revision


def test_a_running_read_gives_way_when_the_quota_is_used_up():
    kv, query = held_read(KvLimits(quota_bytes=500_000))
    assert kv.machine.usage().history_bytes < 550_000
    with pytest.raises(Compacted):
        kv.machine.query(query)


def test_a_walk_cannot_begin_at_a_dropped_revision():
    kv = Driver(KvLimits(history_events_max=16))
    for _ in range(40):
        kv.put(b"k", b"v")
    dropped = trim(kv)
    assert next(kv.machine.store.history.walk(dropped + 1, 40))[0] == dropped + 1
    with pytest.raises(Compacted):
        next(kv.machine.store.history.walk(dropped, 40))
