"""Keys that expire by themselves, by log time: never early, whatever happened to them since (P26, P30, P42)."""

from __future__ import annotations

from dataclasses import replace
from itertools import count

import pytest

from paxoskv.kv import commands, operations as ops
from paxoskv.kv.commands import BadCommand
from paxoskv.kv.key_records import DEADLINE, HAS_EXPIRED, LEASE, VALUE, VERSION, has_expired
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.operations import EXPIRES, IF_ABSENT, IF_PRESENT, KEEP_LEASE, KEEP_VALUE, TTL_MS_MAX
from paxoskv.kv.replies import APPLIED, COMPARE_FAILED
from paxoskv.kv.state.range_queries import Query
from paxoskv.kv.state_machine import Machine
from paxoskv.kv.validation import admit, features_needed
from tests.kv.driver import Driver, record_at

pytestmark = pytest.mark.core


def expiring(driver: Driver, key: bytes, ttl_ms: int, value: bytes = b"v") -> None:
    assert driver.do(ops.put_with(key, value, ttl_ms, EXPIRES))[0] == 0


def keys(driver: Driver) -> list[bytes]:
    return [key for key, _ in driver.items()]


def test_a_key_lives_for_its_whole_time_and_no_longer() -> None:
    driver = Driver()
    driver.advance(1000)
    expiring(driver, b"k", 500)
    assert driver.machine.next_expiry_ms == 1501
    driver.advance(500)
    assert keys(driver) == [b"k"]
    driver.advance(1)
    assert keys(driver) == []
    assert driver.machine.next_expiry_ms == 601_001, "that of the session"


@pytest.mark.parametrize(
    ("operation", "expires"),
    [
        (ops.put(b"k", b"1"), False),
        (ops.incr(b"k", 1), True),
        (ops.append(b"k", b"0"), True),
        (ops.put_with(b"k", b"1", options=KEEP_LEASE), True),
        (ops.put_with(b"k", b"1", options=ops.PREVIOUS), False),
        (ops.put_with(b"k", b"", 0, KEEP_VALUE | IF_PRESENT), False),
        (ops.txn((), [ops.incr(b"k", 1), ops.put(b"other", b"")]), True),
    ],
)
def test_a_new_value_has_no_time_limit_and_a_changed_one_keeps_its_own(operation: ops.Operation, expires: bool) -> None:
    driver = Driver()
    expiring(driver, b"k", 500, b"7")
    assert driver.do(operation)[0] == 0
    driver.advance(501)
    assert (b"k" in keys(driver)) is not expires


def test_a_touched_key_keeps_its_value_and_begins_its_time_anew() -> None:
    driver = Driver()
    expiring(driver, b"k", 500)
    driver.advance(400)
    touch = ops.put_with(b"k", b"", 500, EXPIRES | KEEP_VALUE | IF_PRESENT)
    assert driver.do(touch)[0] == 0
    driver.advance(500)
    assert driver.items()[0][1][VALUE] == b"v"
    driver.advance(1)
    assert driver.do(touch)[0] == 1, "there is no such key"
    assert keys(driver) == []


def test_a_refused_transaction_leaves_the_time_as_it_was() -> None:
    driver = Driver()
    expiring(driver, b"k", 500, b"text")
    refused = driver.do(ops.txn((), [ops.put_with(b"k", b"text", 9000, EXPIRES), ops.incr(b"k", 1)]))
    assert refused[0] != 0
    driver.advance(501)
    assert keys(driver) == []


def test_only_expired_keys_are_marked_as_expired_in_events() -> None:
    driver = Driver()
    for key in (b"deleted", b"expired"):
        expiring(driver, key, 500)
    driver.delete(b"deleted")
    driver.advance(501)
    gone = {key: previous for _, events in driver.changes() for key, record, previous in events if record is None}
    assert gone[b"deleted"] is not None
    assert gone[b"expired"] is not None
    assert gone[b"deleted"][LEASE] < DEADLINE | HAS_EXPIRED <= gone[b"expired"][LEASE]
    past = record_at(driver.machine, b"expired", 2)
    assert past is not None
    assert past[LEASE] == DEADLINE + 500, "as it was then"


def test_many_expire_in_several_slots_the_earliest_first() -> None:
    """Without strict expiry, as in the logs of release 0.2.0, the others can be read until then."""
    driver = Driver(replace(KvLimits(), expiry_keys_max=3))
    for number in range(8):
        expiring(driver, b"%d" % number, 100 - number)
    revision = driver.machine.revision
    left = []
    for _ in range(3):
        driver.advance(200)
        left.append(len(keys(driver)))
    assert left == [5, 2, 0]
    assert driver.machine.revision == revision + 3
    assert [key for _, events in driver.changes(revision + 1) for key, *_ in events][:3] == [b"5", b"6", b"7"]


def test_a_snapshot_knows_when_keys_expire() -> None:
    driver, limits = Driver(), KvLimits()
    expiring(driver, b"k", 500)
    driver.put(b"stays", b"")
    again = Machine(limits)
    loading = again.loading()
    for piece in driver.machine.snapshot():
        loading.take(piece)
    again.loaded(loading)
    value = commands.encode_batch(501, [])
    for machine in (driver.machine, again):
        machine.apply(machine.applied_slot + 1, value)
    assert again.keys == 1
    assert again.digest() == driver.machine.digest()


@pytest.mark.parametrize(
    "operation",
    [
        ops.put_with(b"k", b"", 0, EXPIRES),
        ops.put_with(b"k", b"", TTL_MS_MAX + 1, EXPIRES),
        ops.put_with(b"k", b"", 5, EXPIRES | KEEP_LEASE),
        ops.put_with(b"k", b"", 0, KEEP_VALUE),
        ops.put_with(b"k", b"x", 0, KEEP_VALUE | IF_PRESENT),
        ops.put_with(b"k", b"", 0, 128),
    ],
)
def test_an_invalid_expiry_operation_is_not_admitted_to_the_log(operation: ops.Operation) -> None:
    with pytest.raises(BadCommand):
        admit(commands.write(1, 1, 0, operation), KvLimits())


def test_a_deadline_is_no_lease_that_a_client_may_name() -> None:
    """Logs of older versions refuse it, and so it must stay."""
    driver = Driver()
    expiring(driver, b"k", 500)
    assert driver.do(ops.put(b"other", b"", DEADLINE + 500))[0] == 6


def test_expiring_keys_wait_until_all_members_know_them() -> None:
    for options, features in ((EXPIRES, {ops.EXPIRING}), (KEEP_VALUE | IF_PRESENT, {ops.EXPIRING}), (IF_ABSENT, set())):
        operation = ops.put_with(b"k", b"", options & EXPIRES, options)
        assert features_needed(admit(commands.write(1, 1, 0, operation), KvLimits())[1]) == features
        nested = admit(commands.write(1, 1, 0, ops.txn((), [operation])), KvLimits())
        assert features_needed(nested[1]) == features


# Counters


def test_incr_gives_a_ttl_only_to_a_counter_that_it_creates() -> None:
    driver = Driver()
    driver.put(b"old", b"5")
    driver.do(ops.txn([], [ops.incr(b"old", 1, 100), ops.incr(b"new", 1, 100)]))
    driver.advance(100)
    assert driver.do(ops.incr(b"new", 1, 100))[3] == 2
    driver.advance(1)
    assert keys(driver) == [b"old"]
    assert driver.do(ops.incr(b"new", 1, 100))[3] == 1


def test_only_an_incr_with_a_ttl_needs_the_newer_release() -> None:
    plain, expiring = (admit(commands.write(1, 1, 0, ops.incr(b"k", 1, ms)), KvLimits())[1] for ms in (0, 5))
    assert (features_needed(plain), features_needed(expiring)) == (set(), {ops.EXPIRING_COUNTERS})


# Keys that have expired, and wait to be removed


def strict(**limits: int) -> Driver:
    """Return a machine with strict expiry, which removes one key in each slot."""
    driver = Driver(replace(KvLimits(), expiry_keys_max=1, **limits))
    driver.machine.apply(2, commands.encode_batch(0, [], [ops.STRICT_EXPIRY]))
    return driver


@pytest.fixture
def overdue() -> Driver:
    """The keys a to h have expired, and only a has been removed. The key z has no TTL."""
    driver = strict()
    for key in b"abcdefgh":
        expiring(driver, bytes([key]), 10, b"7")
    driver.put(b"z", b"stays")
    driver.advance(11)
    assert driver.machine.keys == 8
    return driver


def test_no_read_finds_an_overdue_key(overdue: Driver) -> None:
    machine = overdue.machine
    assert (machine.get(b"h"), machine.store.packed(b"h"), record_at(machine, b"h", machine.revision)) == (None,) * 3
    assert (keys(overdue), machine.store.count(b"", b""), machine.store.count(b"h", b"i")) == ([b"z"], 1, 0)


def test_a_revision_reads_the_same_before_and_after_the_removal(overdue: Driver) -> None:
    """The later pages of a scan read the revision of the first page."""
    machine, revision = overdue.machine, overdue.machine.revision
    for _ in range(9):
        assert [key for key, _ in machine.query(Query(b"", b"", revision=revision)).records] == [b"z"]
        assert record_at(machine, b"h", revision - 1) is not None
        overdue.advance(0)
    assert machine.keys == 1


@pytest.mark.parametrize(
    ("operation", "result"),
    [
        (ops.put_with(b"h", b"", 600, EXPIRES | KEEP_VALUE | IF_PRESENT), (COMPARE_FAILED, None)),
        (ops.put_with(b"h", b"new", 0, IF_ABSENT), (APPLIED, None)),
        (ops.incr(b"h", 1), (APPLIED, 1)),
        (ops.append(b"h", b"new"), (APPLIED, 3)),
        (ops.delete(b"h"), (APPLIED, 0)),
        (ops.delete_range(b"a", b"y"), (APPLIED, 0, 0, ())),
        (ops.txn([ops.compare(ops.ABSENT, ops.EQUAL, b"a", None, b"y")], [ops.get(b"h")]), (APPLIED, 1, (None,))),
    ],
    ids=["touch", "if absent", "incr", "append", "delete", "delete range", "compare"],
)
def test_no_write_finds_an_overdue_key(overdue: Driver, operation: ops.Operation, result: tuple) -> None:
    code, _, _, *rest = overdue.do(operation)
    assert (code, *rest) == result


@pytest.mark.parametrize("puts", [1, 5], ids=["alone", "in bulk"])
def test_watchers_see_an_overdue_key_expire_before_it_is_put_again(overdue: Driver, puts: int) -> None:
    revision = overdue.machine.revision
    overdue.slot(*[commands.put(1, 10 + n, 9, b"h" if n == 0 else b"x%d" % n, b"new") for n in range(puts)])
    expiry, put = [event for _, events in overdue.changes(revision + 1) for event in events if event[0] == b"h"]
    assert (expiry[1], has_expired(expiry[2][LEASE])) == (None, True)
    assert (put[1][VERSION], put[2]) == (1, None)


def test_the_time_that_a_new_leader_adds_expires_keys_at_once() -> None:
    driver = strict()
    expiring(driver, b"k", 10)
    driver.one(commands.resume(driver.machine.batch_slot, 11))
    assert keys(driver) == []


@pytest.mark.parametrize("has_lease", [False, True], ids=["keys with a TTL", "keys on leases"])
def test_removal_keeps_up_with_writes(has_lease: bool) -> None:
    driver, seqs = strict(), count(1)
    for slot in range(30):
        batch = []
        for number in range(20 * slot + 1, 20 * slot + 21):
            key = b"%d" % number
            if has_lease:
                batch.append(commands.grant(1, seq := next(seqs), seq - 1, 10))
            put = ops.put(key, b"v", number) if has_lease else ops.put_with(key, b"v", 10, EXPIRES)
            batch.append(commands.write(1, seq := next(seqs), seq - 1, put))
        assert {reply[0] for reply in driver.slot(*batch, elapsed_ms=11)} == {APPLIED}
        assert 20 <= driver.machine.keys <= 40


def test_large_values_expire_over_several_slots(monkeypatch):
    monkeypatch.setattr("paxoskv.kv.state.store.EXPIRY_BYTES_MAX", 1_500)
    driver = Driver()
    for key in (b"a", b"b", b"c"):
        expiring(driver, key, 1_000, bytes(1_000))
    driver.advance(1_001)
    assert keys(driver) == [b"c"]
    driver.advance(0)
    assert keys(driver) == []
