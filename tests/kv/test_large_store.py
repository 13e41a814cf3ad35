"""The feature LARGE_STORE lifts limits from its slot on. Earlier slots keep their meaning (P26, P35)."""

import pytest

from paxoskv.kv import commands, operations as ops, permissions, replies
from paxoskv.kv.apply import atomic_change
from paxoskv.kv.estimates import command_cost
from paxoskv.kv.history import revision_segments
from paxoskv.kv.limits import COUNT_MAX, Caps, KvLimits
from paxoskv.kv.state import leases, store
from paxoskv.kv.state.range_queries import Query, select
from paxoskv.kv.validation import decode_command
from tests.kv.driver import Driver, record_at
from tests.kv.restored_machines import reloaded

pytestmark = pytest.mark.core

LIMITS = KvLimits(command_keys_max=4, lease_keys_max=2)
KEYS = [b"k%02d" % number for number in range(30)]


def lift(kv):
    kv.machine.apply(kv.machine.applied_slot + 1, commands.encode_batch(0, [], [ops.LARGE_STORE, ops.STRICT_EXPIRY]))


@pytest.fixture
def kv(monkeypatch):
    monkeypatch.setattr(atomic_change, "BULK_KEYS_MAX", 8)
    monkeypatch.setattr(revision_segments, "BULK_KEYS_MAX", 8)
    monkeypatch.setattr(store, "BULK_KEYS_MAX", 8)
    monkeypatch.setattr(store, "_PULSE_KEYS", 4)
    driver = Driver(LIMITS)
    driver.do(ops.txn([], [ops.put(key, b"v") for key in (*KEYS, b"z")]))
    return driver


@pytest.mark.parametrize(
    "delete",
    [
        ops.delete_range(b"k", b"l"),
        ops.delete_range(b"k", b"l", options=ops.BULK),
        ops.txn(
            [ops.compare(ops.VERSION, ops.EQUAL, b"k", 1, b"l")], [ops.put(b"k00", b""), ops.delete_range(b"k", b"l")]
        ),
    ],
    ids=["range", "etcd", "txn"],
)
def test_a_large_delete_is_refused_before_the_feature_and_one_revision_after_it(kv, delete):
    assert kv.do(delete)[:2] == (replies.TOO_MANY_KEYS, 1)
    lift(kv)
    assert kv.do(delete)[:2] == (replies.APPLIED, 2)
    assert kv.changes(2) == [(2, tuple((key, None, (b"v", 1, 1, 1, 0)) for key in KEYS))]
    assert [key for key, _ in kv.items()] == [b"z"]


@pytest.mark.parametrize("end", [lambda kv, lease: kv.revoke(lease), lambda kv, _: kv.advance(1001)])
def test_a_lease_holds_any_number_of_keys_and_ends_at_one_revision(kv, end):
    lease = kv.grant(1000)
    attach = ops.txn([], [ops.put(key, b"", lease) for key in reversed(KEYS)])
    assert kv.do(attach)[0] == replies.TOO_MANY_LEASE_KEYS
    lift(kv)
    kv.do(attach)
    assert list(kv.machine.store.leased_from(lease, b"k28")) == KEYS[28:]
    end(kv, lease)
    assert [(revision, [key for key, *_ in events]) for revision, events in kv.changes(3)] == [(3, KEYS)]


def test_a_transaction_mixes_large_deletes_with_other_writes(kv):
    lift(kv)
    steps = [ops.put(b"k05", b"1"), ops.put(b"k055", b"1"), ops.delete_range(b"k04", b"k10"), ops.put(b"k06", b"2")]
    steps += [ops.delete_range(b"k20", b"k22"), ops.delete_range(b"k", b"l"), ops.put(b"k07", b"3"), ops.delete(b"z")]
    before = kv.items()
    assert kv.do(ops.txn([], [*steps, ops.put(b"a", b"", 99)]))[0] == replies.LEASE_NOT_FOUND
    assert kv.items() == before
    kv.do(ops.txn([], steps))
    left = {b"k07": kv.machine.get(b"k07")}
    assert kv.changes(2) == [(2, tuple((key, left.get(key), record) for key, record in before))]
    assert [(key, record_at(kv.machine, key, 1)) for key, _ in before] == list(before)
    *_, past = select(kv.machine.store, Query(b"k05", b"k25", limit=1, revision=1))
    assert past.total == 20
    assert [key for _, (key, _, _) in kv.machine.store.history.changes_below(b"k", 2, 3)] == KEYS[::-1]


def test_a_large_delete_pulses_before_it_has_listed_its_keys(kv, monkeypatch):
    """The followers must hear of the slot before the leader falls silent, or they elect another one (P57)."""
    lift(kv)
    seen = []
    monkeypatch.setattr(store.Store, "stored_keys", lambda *_: (seen.append(key) or key for key in KEYS))
    monkeypatch.setattr(store.Store, "remove", lambda *_: None)
    monkeypatch.setattr(atomic_change.StoreChange, "commit", lambda _: None)
    batch = commands.encode_batch(0, [commands.write(1, 2, 1, ops.delete_range(b"k", b"l"))])
    kv.machine.apply(kv.machine.applied_slot + 1, batch, pulse=lambda: seen.append("pulse"))
    assert seen.index("pulse") < len(KEYS)


def test_a_transaction_visits_the_store_only_a_few_times(kv):
    lift(kv)
    compare = ops.compare(ops.VERSION, ops.EQUAL, b"", 1, b"")
    assert [kv.do(ops.txn([compare] * count, []))[0] for count in (4, 5)] == [replies.APPLIED, replies.TOO_MANY_KEYS]


def test_a_record_that_is_larger_than_a_reply_is_returned_alone():
    kv = Driver(KvLimits(reply_bytes_max=100))
    kv.do(ops.txn([], [ops.put(b"a", bytes(200)), ops.put(b"b", b"")]))
    lift(kv)
    count, more, _ = kv.do(ops.txn([], [ops.read_range(b"", b"", 5)]))[4][0]
    assert (count, more) == (1, 1)


def test_defaults_are_lifted_and_chosen_limits_stay():
    kv = Driver(KvLimits(sessions_max=7))
    lift(kv)
    assert kv.machine.caps == Caps(COUNT_MAX, 7, are_lifted=True)
    kv.one(commands.set_limit(1, 1, 0, "leases_max", 50_000))
    lift(kv)
    assert reloaded(kv.machine, KvLimits(sessions_max=7)).caps == Caps(50_000, 7, are_lifted=True)


@pytest.mark.parametrize("is_lifted", [False, True])
def test_a_new_leader_gives_very_many_leases_their_time_without_visiting_them(monkeypatch, is_lifted):
    monkeypatch.setattr(leases, "BULK_KEYS_MAX", 2)
    kv = Driver()
    granted = [kv.grant(5000) for _ in range(3)]
    if is_lifted:
        lift(kv)
    kv.slot(commands.resume(0, 0), elapsed_ms=6000)
    kv.machine = reloaded(kv.machine, KvLimits())
    assert {expires_ms for _, _, expires_ms in kv.machine._leases.held()} == {5000 if is_lifted else 8000}
    assert (kv.machine.lease(granted[0]).remaining_ms, kv.machine.next_expiry_ms) == (2000, 8001)
    kv.advance(2000)
    assert kv.machine.leases == 3
    kv.advance(1)
    assert kv.machine.leases == 0


def test_a_walk_returns_the_leases_as_they_were_while_they_change(monkeypatch):
    monkeypatch.setattr(leases, "_WALK_LEASES", 2)
    kv = Driver()
    granted = [kv.grant(5000) for _ in range(6)]
    held = kv.machine._leases.held()
    first = next(held)
    kv.slot(commands.keep_alive(granted), elapsed_ms=100)
    for lease in (granted[1], granted[3], granted[5], kv.grant(5000)):
        kv.revoke(lease)
    kv.grant(5000)
    assert sorted([first, *held]) == [(lease, 5000, 5000) for lease in granted]


def test_the_room_for_a_snapshot_counts_its_leases():
    kv = Driver()
    for _ in range(100):
        kv.grant(5000)
    assert kv.machine.snapshot_bytes >= sum(map(len, kv.machine.snapshot()))


def test_the_room_for_a_snapshot_counts_its_permissions():
    machine = Driver().machine
    machine.rights.change(None, (permissions.ADD_ROLE, "r"))
    machine.rights.change(None, (permissions.ALLOW, "r", b"a" * 50_000, b"", permissions.READ))
    assert 50_000 < sum(map(len, machine.snapshot())) < machine.snapshot_bytes + 1000


def test_a_write_waits_while_its_intervals_hold_many_overdue_keys(monkeypatch):
    monkeypatch.setattr(command_cost, "SKIPPED_KEYS_MAX", 10)
    kv = Driver(KvLimits(expiry_keys_max=1))
    lift(kv)
    kv.do(ops.txn([], [ops.put_with(key, b"", 5, ops.EXPIRES) for key in KEYS]))
    kv.advance(6)
    nine = ops.read_range(b"k21", b"l", 1)
    writes = [ops.txn([], [nine]), ops.txn([], [nine], [ops.txn([], [nine])]), ops.delete_range(b"", b"")]
    decoded = [decode_command(commands.write(1, 1, 0, one)) for one in writes]
    assert [command_cost.skips_too_many(kv.machine.store, one) for one in decoded] == [False, True, True]


def test_the_events_of_a_large_delete_can_be_sliced(kv):
    lift(kv)
    kv.do(ops.delete_range(b"k", b"l"))
    ((_, events),) = kv.machine.store.history.walk(kv.machine.revision, kv.machine.revision)
    assert [(key, packed) for key, packed, _ in events[2:4]] == [(b"k02", None), (b"k03", None)]


def test_only_the_ranges_of_a_transaction_wait_for_overdue_keys(kv, monkeypatch):
    monkeypatch.setattr(command_cost, "SKIPPED_KEYS_MAX", 8)
    monkeypatch.setattr(store.Store, "overdue_count", lambda _: 9)
    for steps, waits in (([], False), ([ops.delete_range(b"k", b"l")], True)):
        command = decode_command(commands.write(1, 2, 0, ops.txn([], [ops.put(b"k", b""), *steps])))
        assert command_cost.skips_too_many(kv.machine.store, command) == waits
