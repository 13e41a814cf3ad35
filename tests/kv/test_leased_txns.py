"""ACQUIRE and RELEASE: a transaction with the grant or the end of its lease, and the line in the reply."""

from __future__ import annotations

from itertools import count
from random import Random

import pytest

from paxoskv.internal.msgpack_encoder import pack
from paxoskv.kv import commands, operations as ops, permissions, replies
from paxoskv.kv.command_schema import Origin
from paxoskv.kv.commands import ACQUIRE, RELEASE, BadCommand
from paxoskv.kv.estimates.memory_growth import is_essential
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.recipe_keys import wait_queues
from paxoskv.kv.snapshots.snapshot import SnapshotKind, Verification
from paxoskv.kv.validation import admit
from tests.kv.driver import Driver, restored

pytestmark = pytest.mark.core

LINE = b"name/.lock/"
ORIGIN = (b"host7", 4711, 1_700_000_000_000)


def acquire(lease, key=None, line=LINE, ttl_ms=5000, more=(), origin=ORIGIN):
    return ACQUIRE, (), (ops.put(key or line + b"%x" % lease, b"", lease), *more), (), lease, ttl_ms, origin, line


def ahead_in(reply):
    code, _, _, succeeded, results = reply
    assert (code, succeeded) == (replies.APPLIED, 1)
    return results[-1]


def test_the_reply_lists_the_earlier_waiters_in_order_of_arrival():
    kv = Driver()
    assert ahead_in(kv.do(acquire(9))) == ()
    kv.do((commands.GRANT_WITH, 5000, 0xFF, commands.SHARED))
    kv.do(ops.put(b"name/ff", b"", 0xFF))
    kv.do(acquire(8, line=b"name/.election/"))
    assert ahead_in(kv.do(acquire(7))) == (LINE + b"9", b"name/ff")
    assert ahead_in(kv.do(acquire(6))) == (LINE + b"9", b"name/ff", LINE + b"7")


@pytest.mark.parametrize("lease", [1, 1 << 60])
def test_a_key_that_is_named_after_a_lease_of_our_own_clients_is_data(lease):
    kv = Driver()
    kv.do((commands.GRANT_WITH, 5000, lease, 0))
    kv.do(ops.put(b"name/%x" % lease, b"", lease))
    assert ahead_in(kv.do(acquire(9))) == ()


def test_a_long_line_is_not_listed():
    kv = Driver()
    listed = [ahead_in(kv.do(acquire(lease))) for lease in range(1, wait_queues.AHEAD_MAX + 3)]
    assert (len(listed[-2]), listed[-1]) == (wait_queues.AHEAD_MAX, None)


def test_a_retry_gets_the_first_reply_and_a_taken_number_is_refused():
    kv = Driver()
    command = commands.write(1, 1, 0, acquire(9))
    first = kv.one(command)
    assert kv.one(command) == first
    assert kv.one(commands.write(1, 2, 0, acquire(9, b"other")))[0] == replies.LEASE_EXISTS
    assert (kv.machine.keys, kv.machine.leases) == (1, 1)


def test_a_refused_transaction_leaves_no_lease():
    kv = Driver()
    kv.put(b"text", b"no number")
    before = kv.machine.usage().data_bytes
    assert kv.do(acquire(9, more=[ops.incr(b"text", 1)]))[::3] == (replies.NOT_A_NUMBER, 1)
    assert (kv.machine.keys, kv.machine.leases, kv.machine.usage().data_bytes) == (1, 0, before)


def test_the_lease_lasts_its_ttl_and_keeps_its_origin_through_renewals_and_snapshots():
    kv = Driver()
    kv.do(acquire(9))
    kv.slot(commands.keep_alive([9]), elapsed_ms=1000)
    verification = Verification()
    for piece in (pieces := list(kv.machine.snapshot())):
        verification.take(piece)
    verification.end()
    assert restored(pieces).origin(9) == Origin(*ORIGIN)
    assert restored(kv.machine.snapshot(SnapshotKind.CONTENTS)).origin(9) is None, "released versions take backups"
    kv.advance(5000)
    assert kv.machine.keys == 1
    kv.advance(1)
    assert (kv.machine.keys, kv.machine.usage().leases_bytes) == (0, 0)


@pytest.mark.parametrize("holds", [True, False])
def test_a_release_ends_the_lease_only_if_its_compares_hold(holds):
    kv = Driver()
    created = kv.do(acquire(9))[1]
    guard = ops.compare(ops.CREATED, ops.EQUAL, LINE + b"9", created + (not holds))
    kv.do((RELEASE, (guard,), (ops.put(b"done", b""),), (), 9))
    assert (kv.machine.leases, [key for key, _ in kv.items()]) == ((0, [b"done"]) if holds else (1, [LINE + b"9"]))


def test_a_user_sees_no_line_and_ends_no_lease_without_the_permission():
    kv, seqs = Driver(sessions=0), count(1)

    def as_user(user, command):
        return kv.one(pack((commands.ON_BEHALF, 0, 0, 0, user, command)))

    def do(user, operation):
        return as_user(user, commands.write(sessions[user], next(seqs), 0, operation))

    sessions = {user: as_user(user, commands.open_session())[3] for user in ("root", "ana")}
    for action in (
        *((permissions.SET_USER, user, b"", b"") for user in sessions),
        (permissions.GIVE, "root", permissions.ADMIN),
        (permissions.ALLOW, "locks", LINE, wait_queues.end_of(LINE), permissions.READ | permissions.WRITE),
        (permissions.GIVE, "ana", "locks"),
        (permissions.ENFORCE, 1),
    ):
        assert do("root", (commands.GOVERN, action))[0] == replies.APPLIED
    assert ahead_in(do("root", acquire(1))) == ()
    assert ahead_in(do("ana", acquire(2))) is None
    assert do("ana", acquire(3, b"elsewhere"))[0] == replies.DENIED
    assert do("ana", acquire(3, more=[ops.put(LINE + b"x", b"", 1)]))[0] == replies.DENIED
    for lease in (1, 2):
        do("ana", (RELEASE, (), (), (), lease))
    assert kv.machine.lease_ids(0, 9) == [1]


@pytest.mark.parametrize(
    "operation",
    [
        acquire(0),
        acquire(1 << 62),
        acquire(9, line=b"name"),
        acquire(9, origin=(b"h" * 256, 1, 1)),
        acquire(9, origin=(b"h", 1, 1 << 60)),
        acquire(9, more=[ops.put(b"k", b"")] * 1000),
        ops.txn((), (acquire(9),)),
    ],
)
def test_an_invalid_command_does_not_enter_the_log(operation):
    with pytest.raises(BadCommand):
        admit(commands.write(1, 1, 0, operation), KvLimits())


def test_a_full_store_takes_a_lock_with_any_ttl():
    short, long = (admit(commands.write(1, 1, 0, acquire(9, ttl_ms=ms)), KvLimits())[1] for ms in (10_000, 10**7))
    assert (is_essential(short), is_essential(long)) == (True, True)


@pytest.mark.parametrize(
    ("kind", "endings"), [(b"lock", [b""]), (b"rwlock", [b".r", b".w"]), (b"semaphore", [b".2", b".3"])]
)
def test_the_holders_of_any_line_go_together(kind, endings):
    directory, random = b"name/.%b/" % kind, Random(1)
    for _ in range(300):
        line = [
            b"name/%x" % at if random.random() < 0.1 else directory + b"%x" % at + random.choice(endings)
            for at in range(6)
        ]
        holders = line[: wait_queues.count_holders(directory, line)]
        room = [{b".r": 6, b".2": 2, b".3": 3}.get(key[-2:], 1) for key in line]
        assert 1 <= len(holders) <= min(room[: len(holders)])
        assert len(holders) == 6 or len(holders) >= min(room[: len(holders) + 1]), "the next one would fit"
        assert all(wait_queues.blockers(directory, line[:at], line[at]) for at in range(len(holders), 6))
