"""Keys that expire by themselves, by log time: never early, whatever happened to them since (P26, P30, P42)."""

from __future__ import annotations

from dataclasses import replace

import pytest

from paxoskv.kv import commands, operations as ops
from paxoskv.kv.commands import BadCommand
from paxoskv.kv.gate import admit, features_needed
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.machine import Machine
from paxoskv.kv.operations import EXPIRES, IF_ABSENT, IF_PRESENT, KEEP_LEASE, KEEP_VALUE, TTL_MS_MAX
from paxoskv.kv.records import DEADLINE, HAS_EXPIRED, LEASE, VALUE
from tests.kv.driver import Driver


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


def test_only_who_expired_is_said_to_have_expired() -> None:
    driver = Driver()
    for key in (b"deleted", b"expired"):
        expiring(driver, key, 500)
    driver.delete(b"deleted")
    driver.advance(501)
    gone = {key: previous for _, events in driver.changes() for key, record, previous in events if record is None}
    assert gone[b"deleted"] is not None
    assert gone[b"expired"] is not None
    assert gone[b"deleted"][LEASE] < DEADLINE | HAS_EXPIRED <= gone[b"expired"][LEASE]
    past = driver.machine.get_at(b"expired", 2)
    assert past is not None
    assert past[LEASE] == DEADLINE + 500, "as it was then"


def test_many_expire_in_several_slots_the_earliest_first() -> None:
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
def test_what_makes_no_sense_never_enters_the_log(operation: ops.Operation) -> None:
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
