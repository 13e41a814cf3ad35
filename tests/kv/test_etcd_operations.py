"""What the store offers for the etcd API: sorted ranges, chosen and shared leases, bulk deletes, the first revision."""

from random import Random

import pytest

from paxoskv.kv import commands, operations as ops, permissions, replies
from paxoskv.kv.apply import atomic_change, execution
from paxoskv.kv.commands import GRANT_WITH, SHARED, BadCommand
from paxoskv.kv.key_records import DEADLINE, HAS_EXPIRED
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.state.range_queries import Query, Shape, select
from paxoskv.kv.validation import admit, features_needed
from tests.backup.making import sent, write
from tests.kv.driver import Driver
from tests.kv.restored_machines import reloaded

pytestmark = pytest.mark.core

LARGE = (1 << 64) - 2


def sorted_range(limit=0, options=0, order=ops.BY_CREATED):
    return ops.txn([], [(ops.RANGE_WITH, b"", b"", limit, options, order, 0, 0, 0, 0)])


def filled(limits=None):
    d = Driver(limits)
    for key in (b"d", b"c", b"b", b"a"):
        d.put(key, key * 400)
    return d


@pytest.mark.parametrize("seed", range(5))
def test_select_joins_pages_of_one_revision_while_the_store_changes(seed):
    random, d = Random(seed), Driver()

    def disturb():
        key = b"%d" % random.randrange(20)
        return d.put(key, b"v" * random.randrange(5)) if random.random() < 0.8 else d.delete(key)

    for _ in range(200):
        disturb()
        order, limit, shape = random.randrange(5), random.choice([0, 1, 4]), random.choice([Shape.RECORDS, Shape.KEYS])
        descending, least, revision = (
            random.random() < 0.5,
            random.choice([0, d.machine.revision - 9]),
            d.machine.revision,
        )
        found = [(key, one) for key, one in d.items() if one[2] >= least]
        found.sort(key=lambda one: (one[0], one[1][3], one[1][1], one[1][2], one[1][0])[order], reverse=descending)
        wanted = [(key, (b"", *one[1:]) if shape else one) for key, one in found[: limit or None]]
        total, bytes_max, scan_max = d.machine.keys, random.choice([7, 999]), random.choice([3, 99])
        query = Query(b"", b"", limit, bytes_max, 0, descending, shape, (least, 0), (0, 0), scan_max, order)
        steps = select(d.machine.store, query)
        while (selection := next(steps)) is None:
            disturb()
        assert (*selection[:3], selection.records) == (revision, total, len(wanted) < len(found), wanted)


def test_a_transaction_finds_the_oldest_of_more_keys_than_it_may_return():
    ((total, more, records),) = filled(KvLimits(command_keys_max=2)).do(sorted_range(1))[4]
    assert (total, more, [key for key, _ in records]) == (4, 1, [b"d"])


def test_a_sorted_range_over_a_limit_is_refused_and_never_cut(monkeypatch):
    assert filled(KvLimits(command_keys_max=3)).do(sorted_range())[0] == replies.TOO_MANY_KEYS
    assert filled(KvLimits(reply_bytes_max=999)).do(sorted_range())[0] == replies.REPLY_TOO_LARGE
    monkeypatch.setattr(atomic_change, "BULK_KEYS_MAX", 4)
    assert filled().do(sorted_range(1))[0] == replies.APPLIED
    assert filled().do(sorted_range(1, order=ops.BY_VALUE))[0] == replies.TOO_MANY_KEYS
    monkeypatch.setattr(atomic_change, "BULK_KEYS_MAX", 3)
    assert filled().do(sorted_range(1))[0] == replies.TOO_MANY_KEYS


def test_a_bulk_delete_has_its_own_limit_and_one_revision(monkeypatch):
    d = filled(KvLimits(command_keys_max=2))
    monkeypatch.setattr(atomic_change, "BULK_KEYS_MAX", 3)
    assert d.do(ops.delete_range(b"b", b""))[0] == replies.TOO_MANY_KEYS
    assert d.do(ops.delete_range(b"", b"", 0, ops.BULK))[0] == replies.TOO_MANY_KEYS
    assert d.do(ops.delete_range(b"b", b"", 0, ops.BULK))[3] == 3
    assert (d.machine.revision, [key for key, _ in d.items()]) == (5, [b"a"])


def test_automatic_lease_numbers_skip_chosen_ones():
    d = Driver()
    assert d.do((GRANT_WITH, 900, 2, 0))[3:] == (2, 900)
    assert d.do((GRANT_WITH, 900, 2, 0))[0] == replies.LEASE_EXISTS
    assert [d.grant(900), d.grant(900)] == [1, 3]


@pytest.mark.parametrize("lease", [DEADLINE, DEADLINE + 2**48 - 1, DEADLINE | HAS_EXPIRED])
def test_the_numbers_of_deadlines_cannot_be_granted(lease):
    with pytest.raises(BadCommand, match="reserved"):
        admit(commands.write(1, 1, 0, (GRANT_WITH, 900, lease, 0)), KvLimits())


@pytest.mark.parametrize(
    "command",
    [
        lambda lease: commands.revoke(1, 1, 0, lease),
        lambda lease: commands.keep_alive([1, lease]),
        lambda lease: commands.write(1, 1, 0, ops.put_with(b"k", b"", lease)),
        lambda lease: commands.write(1, 1, 0, ops.txn([ops.compare(ops.LEASE, ops.EQUAL, b"k", lease)], [])),
    ],
)
def test_a_lease_of_64_bits_needs_the_feature(command):
    needed = [features_needed(admit(command(lease), KvLimits())[1]) for lease in (2**63 - 1, 2**63)]
    assert needed == [set(), {ops.ETCD}]


class Users(Driver):
    """Ana may write the keys a and c, Bob the key b."""

    NAMES = ("root", "ana", "bob")

    def __init__(self):
        super().__init__(KvLimits(lease_keys_max=1), sessions=0)
        for user in self.NAMES:
            self.one(admit(commands.open_session(), KvLimits(), user)[0])
            self.govern(permissions.ADD_USER, user, b"v", b"s")
        for user, key in (("ana", b"a"), ("bob", b"b"), ("ana", b"c")):
            self.govern(permissions.ALLOW, user, key, key + b"\0", permissions.WRITE)
            self.govern(permissions.GIVE, user, user)
        self.govern(permissions.GIVE, "root", "admin")
        self.govern(permissions.ENFORCE, 1)

    def govern(self, *action):
        assert self.code("root", (commands.GOVERN, action)) == replies.APPLIED

    def code(self, user, operation):
        session = 1 + self.NAMES.index(user)
        return self.one(admit(commands.write(session, *self._next(session), operation), KvLimits(), user)[0])[0]


def test_a_shared_lease_is_for_those_who_may_write_all_its_keys():
    d = Users()
    d.code("bob", (GRANT_WITH, 900, 7, SHARED))
    d.machine = reloaded(d.machine, KvLimits(lease_keys_max=1))
    assert [d.code("ana", ops.put(key, b"", 7)) for key in (b"a", b"c")] == [replies.APPLIED] * 2
    assert d.code("bob", ops.put(b"b", b"", 7)) == d.code("bob", (commands.REVOKE, 7)) == replies.DENIED
    renewals = [d.one(admit(commands.keep_alive([7]), KvLimits(), user)[0])[3] for user in ("ana", "bob", "eve")]
    assert renewals == [(900,), (0,), (0,)]
    d.code("root", ops.put(b"b", b"", 7))
    assert not d.machine.may_use_lease("ana", 7)
    d.code("root", ops.delete(b"b"))
    assert d.machine.may_use_lease("ana", 7)
    d.code("root", ops.delete_range(b"a", b""))
    d.code("bob", ops.put(b"b", b"", 7))
    assert d.machine.may_use_lease("bob", 7)


def test_the_right_to_a_shared_lease_is_checked_once_for_each_interval(monkeypatch):
    """P42."""
    d, asked, allows = Users(), [], permissions.Permissions.allows
    d.govern(permissions.ALLOW, "ana", b"x", b"", permissions.WRITE)
    d.code("ana", (GRANT_WITH, 900, 7, SHARED))
    d.code("ana", ops.txn([], [ops.put(key, b"", 7) for key in (b"a", b"x", b"y", b"z")]))
    monkeypatch.setattr(permissions.Permissions, "allows", lambda *given: asked.append(given[3]) or allows(*given))
    assert d.machine.may_use_lease("ana", 7)
    assert asked == [b"a", b"x"]


@pytest.mark.parametrize("options", [0, SHARED])
def test_a_number_that_is_granted_again_does_not_belong_to_its_former_owner(options):
    d = Users()
    d.code("ana", (GRANT_WITH, 900, 7, 0))
    d.code("ana", (commands.REVOKE, 7))
    d.machine.digest()
    d.code("bob", (GRANT_WITH, 900, 7, options))
    d.code("bob", ops.put(b"b", b"", 7))
    for _ in range(8):  # ended owners are forgotten meanwhile
        assert [d.machine.may_use_lease(user, 7) for user in ("ana", "bob")] == [False, True]
        reloaded(d.machine, KvLimits(lease_keys_max=1))
        d.code("ana", (commands.GRANT, 900))


def test_a_put_that_must_find_its_key_voids_the_transaction_and_needs_no_right_to_read():
    d, update = Users(), ops.put_with(b"a", b"", 0, ops.MUST_EXIST | ops.KEEP_VALUE)
    assert d.code("ana", ops.txn([], [ops.put(b"c", b"v"), update])) == replies.KEY_NOT_FOUND
    assert d.code("ana", ops.txn([], [ops.put(b"a", b"v"), update])) == replies.APPLIED
    assert d.items() == [(b"a", (b"v", 1, 1, 1, 0))]


def test_the_first_revision_has_no_event_and_can_be_watched_after_a_restart():
    d = Driver()
    assert [d.one(commands.first_revision())[:2] for _ in range(2)] == [(replies.APPLIED, 1)] * 2
    d.put(b"k", b"v")
    d.machine = reloaded(d.machine, KvLimits())
    assert [revision for revision, _ in d.changes(1)] == [2]
    assert d.machine.query(Query(b"", b"", revision=1)).records == []


def test_a_backup_holds_a_shared_lease_of_64_bits(tmp_path):
    d = Driver()
    d.do((GRANT_WITH, 900, LARGE, SHARED))
    d.do(ops.put_with(b"k", b"v", LARGE))
    backup = write(tmp_path / "backup", sent(d.machine))
    assert backup.held_leases() == [(LARGE, 900, 900, 1)]
    assert (backup.has_newer_leases, backup.has_expiring) == (True, False)


@pytest.mark.parametrize(("keys_max", "status"), [(3, replies.APPLIED), (2, replies.TOO_MANY_KEYS)])
def test_the_values_that_a_sort_copies_have_a_limit_of_their_own(monkeypatch, keys_max, status):
    monkeypatch.setattr(execution, "BULK_KEYS_MAX", keys_max)
    assert filled().do(sorted_range(1, order=ops.BY_VALUE))[0] == status
