"""The estimates of a state's memory, and of what a command adds to it."""

import gc
import sys
import tracemalloc

import pytest

from paxoskv.kv import commands, operations as ops, permissions, quota_usage
from paxoskv.kv.estimates.memory_growth import GROWTH_MAX, GrowthEstimator, is_essential
from paxoskv.kv.history.recent_changes import History
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.quota_usage import GROUP_BYTES, Usage
from paxoskv.kv.state_machine import Machine
from paxoskv.kv.validation import decode_command, read
from tests.kv.driver import Driver
from tests.kv.logs import random_log
from tests.support import seeds

COUNT = 1000
FOREVER_MS = 10**8


def key(at):
    return b"key/%08d" % at


FILLINGS = {
    "tiny keys": lambda at: [commands.put(1, at, at - 1, key(at), b"v")],
    "large values": lambda at: [commands.put(1, at, at - 1, key(at), bytes(5000))],
    "long keys with a TTL": lambda at: [commands.put_expiring(1, at, at - 1, key(at) * 100, b"v", FOREVER_MS)],
    "leases": lambda at: [commands.grant(1, at, at - 1, FOREVER_MS)],
    "locks": lambda at: [
        commands.grant(1, 2 * at, 2 * at - 1, FOREVER_MS),
        commands.put(1, 2 * at + 1, 2 * at, b"%b/%x" % (key(at), at), b"", at),
    ],
    "sessions": lambda at: [commands.open_session(), commands.delete(at + 1, 1, 0, b"k")],
    "bare replies": lambda at: [commands.delete(1, at, 0, b"k")],
    "replies with old values": lambda at: [commands.write(1, at, 0, ops.put_with(b"k", bytes(5000), 0, ops.PREVIOUS))],
    "replies with one value": lambda at: [commands.write(1, at, 0, ops.put_with(b"k", bytes(5000), 0, ops.IF_ABSENT))],
    "users": lambda at: [commands.govern(1, at, at - 1, (permissions.SET_USER, f"user-{at}", bytes(60), b"secret"))],
    "roles": lambda at: [
        commands.govern(1, at, at - 1, (permissions.ALLOW, f"role-{at}", key(at), b"", permissions.READ))
    ],
    "permissions": lambda at: [
        commands.govern(1, at, at - 1, (permissions.ALLOW, "r", key(at) * 20, b"", permissions.READ))
    ],
    "history": lambda at: [commands.put(1, at, at - 1, b"k", bytes(20))],
}


@pytest.mark.parametrize("filling", FILLINGS)
def test_the_estimate_follows_the_allocated_memory(filling):
    driver = Driver(KvLimits() if filling == "history" else KvLimits(history_events_max=16))
    # This empties Python's free lists. tracemalloc misses objects that come from them, and counts those in them.
    gc.collect()
    tracemalloc.start()
    try:
        for at in range(1, COUNT + 1):
            driver.slot(*FILLINGS[filling](at))
        driver.machine.rights.trail.clear()  # as a node does
        gc.collect()
        allocated, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    usage = driver.machine.usage()
    estimate = sum(usage.parts.values())
    assert 0.8 < estimate / allocated < 2


def test_tables_give_back_the_room_of_deleted_keys_and_leases(monkeypatch):
    monkeypatch.setattr(quota_usage, "SPARSE_BYTES_MIN", 1000)
    driver = Driver()
    for at in range(1, COUNT + 1):
        driver.slot(*FILLINGS["locks"](at))
    machine = driver.machine
    for at in range(2, COUNT + 1):
        driver.slot(commands.revoke(1, 2 * COUNT + at, 2 * COUNT + at - 1, at))
    tables, digest = (machine.store._packed, machine.store._leased, machine._leases._by_id), machine.digest()
    assert min(map(sys.getsizeof, tables)) > 10_000
    machine.free_memory(needed=0)
    assert max(map(sys.getsizeof, tables)) < 1000
    assert (machine.keys, machine.lease(1).keys, machine.digest()) == (1, 1, digest)


@pytest.mark.parametrize("seed", seeds(8))
def test_no_slot_adds_more_than_its_estimate_and_a_loaded_state_counts_the_same(seed):
    machine = Machine(KvLimits())

    def size():
        usage, store = machine.usage(), machine.store
        return usage.keys_bytes + usage.leases_bytes - GROUP_BYTES * (len(store._leased) + len(store._named))

    for slot, value in enumerate(random_log(seed), 1):
        before, growth = size(), GrowthEstimator(machine.store, machine.rights)
        estimate = sum(map(growth.of, read(slot, value).commands))
        machine.apply(slot, value)
        assert size() - before <= estimate + 20, f"slot {slot}"  # the digits of a counter
        assert estimate <= GROWTH_MAX * len(value)
    other = Machine(KvLimits())
    loading = other.loading()
    for piece in machine.snapshot():
        loading.take(piece)
    other.loaded(loading)
    assert other.usage().room_bytes == machine.usage().room_bytes
    for one in (machine, other):
        one.apply(one.applied_slot + 1, commands.encode_batch(10**9, []))
        assert one.usage().sessions_bytes == 0


def growths(*operations):
    driver = Driver()
    for name in (b"a", b"b"):
        driver.put(name, bytes(100))
    driver.put(b"n", b"9")
    growth = GrowthEstimator(driver.machine.store, driver.machine.rights)
    return [growth.of(decode_command(commands.write(1, 9, 0, one))) for one in operations]


MOVE = ops.txn((), [ops.delete(b"a"), ops.put(b"c", bytes(100))])


@pytest.mark.parametrize(
    "operation",
    [
        ops.put(b"a", bytes(100)),
        ops.put_with(b"a", bytes(99), 0, ops.PREVIOUS),
        ops.delete(b"absent"),
        ops.delete_range(b"", b""),
        ops.incr(b"n", 1),
        ops.txn([ops.compare(ops.VERSION, ops.EQUAL, b"a", 1)], [ops.put(b"a", b"")], [ops.put(b"a", bytes(100))]),
        ops.txn((), [ops.delete_range(b"a", b"c"), ops.put(b"c", bytes(300))]),
        MOVE,
    ],
)
def test_writes_that_cannot_grow_the_store_are_estimated_at_zero(operation):
    assert growths(operation) == [0]


@pytest.mark.parametrize(
    ("operation", "expected"),
    [
        (ops.put(b"jobs/.queue/claims/1", b""), True),
        (ops.put(b"jobs/.queue/items/1", b""), False),
        (ops.put(b"logins/.rate/1/ana", b""), False),
        (ops.append(b"job/.lock/1", b"more"), False),
        (ops.txn((), [ops.delete(b"a"), ops.put(b"job/.lock/1", b"")]), True),
        (ops.txn((), [ops.put(b"job/.lock/1", b"")], [ops.put(b"data", b"")]), False),
    ],
)
def test_only_the_keys_that_coordinate_programs_are_essential(operation, expected):
    assert is_essential(decode_command(commands.write(1, 9, 0, operation))) == expected


def test_the_cache_of_permissions_is_bounded(monkeypatch):
    monkeypatch.setattr(permissions, "COVERED_MAX", 3)
    known = permissions.Permissions()
    known.change(None, (permissions.ALLOW, "r", b"a", b"b", permissions.READ))
    for name in "abcdefgh":
        known.change(None, (permissions.SET_USER, name, b"", b""))
        known.change(None, (permissions.GIVE, name, "r"))
    assert all(known.readable_by(name) == [(b"a", b"b")] for name in "abcdefgh")
    assert len(known._covered) <= 4


def test_the_first_request_of_a_user_does_not_measure_what_is_cached_for_the_others(monkeypatch):
    measured = []

    class Intervals(list):
        def __len__(self):
            measured.append(self)
            return super().__len__()

    monkeypatch.setattr(permissions, "_joined", Intervals)
    known = permissions.Permissions()
    known.users = {f"user{number}": permissions.User(b"", 1, ()) for number in range(100)}
    for user in known.users:
        known.readable_by(user)
    assert len(measured) <= len(known.users)


def test_a_delete_makes_up_for_one_put_only():
    first, second, restored = growths(MOVE, MOVE, ops.put(b"a", bytes(100)))
    assert first == 0
    assert second == restored > 100


@pytest.mark.parametrize("keys_bytes", range(0, 1500, 100))
def test_sessions_and_history_fit_into_the_quota_and_the_history_causes_no_warning(keys_bytes):
    usage = Usage(1600, keys_bytes, leases_bytes=0, sessions_bytes=0, history_bytes=0)
    with_history = usage._replace(history_bytes=usage.history_room_bytes)
    assert with_history.used_bytes <= 1200 or keys_bytes > 1000
    usage = usage._replace(sessions_bytes=usage.sessions_room_bytes)
    usage = usage._replace(history_bytes=usage.history_room_bytes)
    assert min(usage.sessions_bytes, usage.history_bytes) >= 100
    assert usage.used_bytes <= 1600
    assert usage.is_full == (usage.used_bytes == 1600)


@pytest.mark.parametrize("writes_per_slot", [1, 2])
@pytest.mark.parametrize("sessions_share", [0, 1 / 16])
def test_a_full_store_keeps_a_sixteenth_of_the_quota_as_history(writes_per_slot, sessions_share):
    """The history forgets whole segments, and its first ones are large, because they were made while it had room."""
    quota_bytes, value = 40_000_000, bytes(100_000)
    history = History(KvLimits(quota_bytes=quota_bytes), present=())

    def usage():
        return Usage(quota_bytes, quota_bytes * 7 // 8, 0, int(quota_bytes * sessions_share), history.memory_bytes)

    for _ in range(100):
        for _ in range(writes_per_slot):
            history.add(b"key", value, before=value)
        if history.settle(now_ms=0):
            history.make_room(usage())
        history.trim(usage(), now_ms=0, needed=1 << 60)
        assert history.memory_bytes >= quota_bytes // 16 or not history.dropped_revision
        assert history.memory_bytes <= quota_bytes * 3 // 32
    assert history.dropped_revision
