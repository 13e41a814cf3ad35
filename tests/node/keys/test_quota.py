"""The leader's quota: what it refuses, what goes on in a full store, and which sessions it closes (P60)."""

from itertools import count
from types import SimpleNamespace

import pytest

from paxoskv.internal.untrusted_input import unpack
from paxoskv.kv import commands, operations as ops, permissions as actions, replies
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.members import LEARNER, VOTER
from paxoskv.kv.permissions import Permissions
from paxoskv.kv.recipe_keys.queue_keys import QueueLayout
from paxoskv.kv.validation import admit_own
from paxoskv.net import protocol
from paxoskv.net.peers.handshake import Announcement
from paxoskv.node.keys.proposals import Proposals
from paxoskv.node.keys.quota import LOG_S
from paxoskv.node.peers.mesh import PeerSink
from paxoskv.node.peers.roster import Roster, RosterSnapshot
from paxoskv.node.replication.upgrade import Upgrade
from paxoskv.node.request_types import Waiter
from tests.kv.restored_machines import reloaded
from tests.node.lab import OPEN, TICK_S, Answers, Lab, configured

pytestmark = pytest.mark.core

QUOTA_BYTES = 1_000_000
VALUE = bytes(10_000)


class Leader:
    """Node 1 of three, with session 1 open."""

    def __init__(self):
        limits = KvLimits(quota_bytes=QUOTA_BYTES)
        self.lab = lab = Lab(3, limits)
        self.machine = lab.engine.machine
        self.announced = lab.mesh.handshake.announcements.of = {}
        upgrade = Upgrade(lab.engine, lab.mesh.handshake)
        self.proposals = Proposals(configured(kv_limits=limits), lab.engine, lab.mesh, lab.scheduler, upgrade)
        self.proposals.who_lacks = lambda feature: None
        lab.seat.listeners.append(self.proposals)
        self.answers, self.numbers, self.seqs = Answers(), count(1), count(1)
        lab.elect()
        self.run(OPEN)

    def submit(self, command):
        """Let a command be proposed in a turn of its own; return the number of its request."""
        self.proposals.submit(admit_own(command), self.answers.waiter(number := next(self.numbers)))
        self.lab.end_turn()
        return number

    def run(self, command):
        number = self.submit(command)
        self.settle()
        return self.answers.got[number]

    def settle(self):
        while not self.proposals.is_idle:
            self.lab.let_pass(TICK_S)
            self.lab.settle()

    def next(self, operation):
        seq = next(self.seqs)
        return commands.write(1, seq, max(0, seq - 5), operation)

    def inherit(self, operation):
        """Begin a new leadership, in which the slot of an operation is still open."""
        lab = self.lab
        self.submit(self.next(operation))
        lab.wire.clear()
        lab.engine.step_down()
        while not lab.engine.leads:
            lab.now_s += TICK_S
            lab.engine.on_timer()
            for seat in lab.seats.values():
                seat.disk.sync()
            lab.deliver()

    def fill(self):
        """Put new keys until the store is full; return the last command."""
        while not self.machine.usage().is_full:
            command = self.next(ops.put(b"%d" % self.machine.keys, VALUE))
            assert is_applied(self.run(command))
        return command


def is_applied(answer):
    return answer[0] == protocol.OK and answer[2][0] == replies.APPLIED


def is_over_quota(answer):
    return (answer[0], answer[-1]) == (protocol.NOT_CHANGED, protocol.OVER_QUOTA)


@pytest.fixture
def leader():
    return Leader()


def test_a_full_store_refuses_growth_outside_the_log_until_a_key_is_deleted(leader):
    leader.fill()
    slot = leader.lab.engine.replica.next_slot
    assert is_over_quota(leader.run(leader.next(ops.put(b"new", b""))))
    assert is_over_quota(leader.run(leader.next(ops.append(b"0", b"more"))))
    assert (leader.lab.engine.replica.next_slot, leader.proposals.bytes_in_flight) == (slot, 0)
    assert is_applied(leader.run(leader.next(ops.delete(b"0"))))
    assert is_applied(leader.run(leader.next(ops.put(b"new", b""))))


def test_a_full_store_takes_new_sessions_overwrites_and_renewals(leader):
    lease = leader.run(commands.grant(1, next(leader.seqs), 0, 60_000))[2][3]
    leader.fill()
    session = leader.run(OPEN)[2][3]
    assert is_applied(leader.run(commands.put(session, 1, 0, b"0", VALUE)))
    assert leader.run(commands.keep_alive([lease]))[2][3] == (60_000,)


def test_locks_have_a_reserve_even_far_above_the_quota_and_it_is_bounded(leader):
    def lock(name):
        return leader.run(leader.next(ops.put(b"%d/.lock/1" % name, bytes(1000))))

    for size in (QUOTA_BYTES, 2 * QUOTA_BYTES):  # the second time, the reserve begins elsewhere
        assert is_applied(leader.run(leader.next(ops.txn((), [ops.put(b"a", VALUE), ops.put(b"b", bytes(size))]))))
        before = leader.machine.usage()
        assert is_applied(leader.run(commands.grant(1, next(leader.seqs), 0, 60_000)))
        answers = [lock(name) for name in range(20)]
        assert is_applied(answers[0])
        assert is_over_quota(answers[-1])
        assert leader.machine.usage().data_bytes <= before.data_bytes + before.reserve_bytes
        leader.run(leader.next(ops.delete_range(b"", b"")))


def test_a_store_that_has_had_room_again_gets_a_new_reserve(leader):
    quota, names = leader.proposals.quota, count()

    def lock():
        return leader.run(leader.next(ops.put(b"%d/.lock/1" % next(names), bytes(5000))))

    for _ in range(2):
        quota.short_of_memory = [2]
        quota.check()
        answers = [lock() for _ in range(5)]
        assert (is_applied(answers[0]), is_over_quota(answers[-1])) == (True, True)
        quota.short_of_memory = []
        quota.check()


def test_a_full_store_takes_small_changes_of_keys_from_half_of_its_reserve(leader):
    leader.fill()
    assert is_applied(leader.run(leader.next(ops.put(b"0", VALUE + b"!"))))
    assert is_over_quota(leader.run(leader.next(ops.put(b"1", VALUE + bytes(200)))))
    assert is_over_quota(leader.run(leader.next(ops.txn((), [ops.append(b"1", b"!")]))))
    answers = [leader.run(leader.next(ops.put(b"1", VALUE + bytes(100 * step)))) for step in range(1, 90)]
    assert (is_applied(answers[70]), is_over_quota(answers[-1])) == (True, True)
    assert is_applied(leader.run(leader.next(ops.put(b"name/.lock/1", bytes(7000)))))


def test_a_full_store_takes_the_moves_of_a_queue_from_half_of_its_reserve_and_no_puts(leader):
    keys = QueueLayout(b"tasks/.queue/")

    def write(compared, written):
        compare = ops.compare(ops.MODIFIED, ops.EQUAL, compared, 0)
        return leader.run(leader.next(ops.txn([compare], [ops.put(written, bytes(1000))])))

    leader.fill()
    assert is_over_quota(write(keys.record(b"k"), keys.item(1)))
    assert is_over_quota(write(keys.waiting(1, b"k"), b"outside"))
    answers = [write(keys.waiting(1, b"k"), keys.item(number)) for number in range(20)]
    assert (is_applied(answers[0]), is_over_quota(answers[-1])) == (True, True)
    assert is_applied(write(keys.item(99), keys.claim(1)))


def test_items_can_be_removed_from_a_full_store_whose_reserve_is_used_up(leader):
    base, names = b"tasks/.queue/", count()

    def take(lease, ends=()):
        return leader.run(leader.next(ops.txn([], [(ops.EXCHANGE, base, ends, (), 1, lease, 0, 1000, 0)])))

    assert is_applied(leader.run(leader.next((ops.ENQUEUE, base, [b"value"], 0))))
    leader.fill()
    while is_applied(leader.run(leader.next(ops.put(b"%d/.lock/1" % next(names), b"")))):
        pass
    assert is_over_quota(take(lease=1))
    assert is_over_quota(take(lease=0, ends=[(1, 1, ops.PARK, ops.FAILED, 0, b"note")]))
    assert is_applied(take(lease=0))
    assert leader.machine.store.get(QueueLayout(base).item(1)) is None


def test_a_full_store_grants_long_leases_but_a_leak_of_them_leaves_room_for_locks_and_jobs(leader):
    leader.fill()
    answers = [leader.run(leader.next((commands.GRANT, 600_000))) for _ in range(30)]
    assert (is_applied(answers[25]), is_over_quota(answers[-1])) == (True, True)
    assert is_applied(leader.run(leader.next((commands.GRANT, 300_000))))
    record = commands.cas(1, next(leader.seqs), 0, b"clean/.job.done/last", bytes(500), commands.ABSENT, None)
    assert is_applied(leader.run(record))


def conditional_writes(leader, key):
    """Large writes that happen only if a key is absent."""
    seq = next(leader.seqs)
    yield commands.cas(1, seq, seq - 1, key, 2 * VALUE, commands.ABSENT, None)
    yield leader.next(ops.put_with(key, 2 * VALUE, options=ops.IF_ABSENT))
    yield leader.next(ops.txn([(ops.ABSENT, ops.EQUAL, key, None, None)], [ops.put(b"other", VALUE)]))


def test_a_full_store_answers_a_conditional_write_that_is_sure_to_fail(leader):
    leader.fill()
    revision = leader.machine.revision
    assert [leader.run(command)[0] for command in conditional_writes(leader, b"0")] == [protocol.OK] * 3
    assert all(is_over_quota(leader.run(command)) for command in conditional_writes(leader, b"absent"))
    assert leader.machine.revision == revision


@pytest.mark.parametrize("earlier", [ops.delete(b"a"), ops.delete_range(b"a", b"b"), None])
def test_a_condition_is_not_decided_early_if_its_key_may_be_deleted_first(leader, earlier):
    options = {"lease": 60_000, "options": ops.EXPIRES} if earlier is None else {}
    assert is_applied(leader.run(leader.next(ops.put_with(b"a", b"", **options))))
    leader.fill()
    for command in conditional_writes(leader, b"a"):
        proposed = [] if earlier is None else [admit_own(leader.next(earlier))[1]]
        [refusal] = leader.proposals.quota.refusals([admit_own(command)[1]], proposed, is_behind=False)
        assert refusal.detail == protocol.OVER_QUOTA


def test_a_write_is_checked_although_the_slot_that_opens_its_session_is_not_applied_yet(leader):
    leader.fill()
    put = admit_own(commands.put(leader.machine.session_table.opened + 1, 1, 0, b"new", VALUE))[1]
    [of_a_new_leader] = leader.proposals.quota.refusals([put], [], is_behind=True)
    [behind_the_opening] = leader.proposals.quota.refusals([put], [admit_own(commands.open_session())[1]], False)
    assert (of_a_new_leader.status, behind_the_opening.detail) == (protocol.OVERLOADED, protocol.OVER_QUOTA)


def test_a_quota_that_is_set_applies_at_once_and_outlasts_a_checkpoint(leader):
    def set_quota(size_bytes):
        seq = next(leader.seqs)
        assert is_applied(leader.run(commands.set_limit(1, seq, seq - 1, "quota_bytes", size_bytes)))
        leader.proposals.quota.check()
        return leader.run(leader.next(ops.put(b"%d" % seq * 3, VALUE)))

    leader.fill()
    assert is_applied(set_quota(2 * QUOTA_BYTES))
    assert reloaded(leader.machine, KvLimits()).usage().quota_bytes == 2 * QUOTA_BYTES
    assert "that `paxoskv limit` has set" in set_quota(QUOTA_BYTES)[1]
    assert "that node 1 sets" in set_quota(0)[1]


def test_writes_stop_at_what_the_smallest_memory_holds_whatever_quota_is_set(leader):
    leader.announced[2] = Announcement(1, frozenset(), "", "", 100_000)  # its release announces no memory
    leader.announced[3] = Announcement(1, frozenset(), "", "", 200_000, safe_quota_bytes=300_000)
    assert is_applied(leader.run(commands.set_limit(1, next(leader.seqs), 0, "quota_bytes", 2 * QUOTA_BYTES)))
    leader.proposals.quota.check()
    leader.fill()
    assert "The memory of node 3 holds a quota of only 0.3 MB" in leader.run(leader.next(ops.put(b"new", b"")))[1]
    assert reloaded(leader.machine, KvLimits(safe_quota_bytes=400_000)).usage().quota_bytes == 400_000


def test_the_quota_has_a_feature_of_its_own_and_the_other_limits_keep_theirs():
    def features(*limit):
        return tuple(admit_own(commands.set_limit(1, 1, 0, *limit))[1].features())

    assert (features("quota_bytes", 0), features("leases_max", 5)) == ((ops.SET_QUOTA,), (ops.LARGE_STORE,))
    for wrong in (("quota_bytes", 5), ("leases_max", 0), ("leases_max", 1 << 30)):
        with pytest.raises(ops.BadCommand, match="must be"):
            features(*wrong)


def test_a_voter_that_is_short_of_memory_stops_growth_at_once(leader):
    leader.machine.quota_bytes = 1 << 30
    assert is_applied(leader.run(leader.next(ops.put(b"a", b""))))
    leader.proposals.quota.short_of_memory = [2]
    leader.proposals.quota.check()
    assert "Node 2 has no memory" in leader.run(leader.next(ops.put(b"b", b"")))[1]
    assert is_applied(leader.run(leader.next(ops.delete(b"a"))))


def test_a_newcomer_is_too_small_only_if_the_data_fills_it_and_the_voters_are_larger(leader):
    why = leader.proposals.quota.why_too_small
    assert why("it", QUOTA_BYTES // 2) is None
    leader.fill()
    assert "its quota is 0.5 MB, and the present data needs more than 1.0 MB" in why("it", QUOTA_BYTES // 2)
    assert (why("it", QUOTA_BYTES - 1000), why("it", 0)) == (None, None)


def test_permissions_fill_a_store_in_which_rights_can_still_be_enforced_and_revoked(leader):
    def govern(*action):
        seq = next(leader.seqs)
        return leader.run(commands.govern(1, seq, seq - 1, action))

    answers = [govern(actions.ALLOW, "r", b"%d" % at * 30_000, b"", actions.WRITE) for at in range(10, 30)]
    assert is_over_quota(answers[-1])
    assert is_over_quota(leader.run(leader.next(ops.put(b"new", b""))))
    assert is_applied(govern(actions.SET_USER, "root", b"", b"secret"))
    assert is_applied(govern(actions.GIVE, "root", "r"))
    leader.proposals.quota._reserve_end_bytes = 0
    assert is_over_quota(govern(actions.GIVE, "root", "other"))
    assert is_applied(govern(actions.GIVE, "root", actions.ADMIN))
    assert is_applied(govern(actions.ALLOW, "r", b"10" * 30_000, b"", actions.READ))
    assert govern(actions.ENFORCE, 1)[0] == protocol.OK
    assert is_applied(govern(actions.DROP_ROLE, "r"))
    assert is_applied(leader.run(leader.next(ops.put(b"new", b""))))


def test_writes_in_flight_count_and_only_make_later_ones_wait(leader):
    numbers = [leader.submit(leader.next(ops.put(b"%d" % at, bytes(60_000)))) for at in range(30)]
    leader.settle()
    statuses = [leader.answers.got[number][0] for number in numbers]
    assert statuses[:16] == [protocol.OK] * 15 + [protocol.OVERLOADED]
    assert leader.machine.keys == 15


def test_the_writes_of_one_batch_count_against_each_other_but_a_retry_counts_once(leader):
    puts = [admit_own(leader.next(ops.put(b"%d" % at, bytes(60_000))))[1] for at in range(17)]
    refusals = leader.proposals.quota.refusals([puts[0], *puts, puts[1]], (), is_behind=False)
    assert [one and one.status for one in refusals] == [None] * 16 + [protocol.OVERLOADED] * 2 + [None]


def test_a_retry_of_the_write_that_filled_the_store_gets_its_reply(leader):
    last = leader.fill()
    revision = leader.machine.revision
    leader.run(leader.next(ops.put(b"0", VALUE)))
    leader.run(leader.next(ops.txn((), [ops.delete(b"%d" % (revision - 1)), ops.put(b"ab", VALUE)])))
    assert leader.machine.usage().is_full
    assert leader.run(last)[2][:2] == (replies.APPLIED, revision)


def test_a_retry_of_a_write_in_flight_is_not_refused(leader):
    command = leader.next(ops.put(b"large", bytes(QUOTA_BYTES)))
    first, second = leader.submit(command), leader.submit(command)
    leader.settle()
    assert leader.answers.got[first] == leader.answers.got[second]
    assert is_applied(leader.answers.got[second])


def test_nothing_is_refused_for_good_while_slots_of_an_earlier_leader_are_open(leader):
    leader.fill()
    leader.inherit(ops.delete(b"0"))
    put = leader.next(ops.put(b"new", VALUE))
    assert leader.run(put)[0] == protocol.OVERLOADED
    leader.lab.settle()
    assert is_applied(leader.run(put))


def test_a_new_leader_notices_that_slots_of_an_earlier_one_have_filled_the_store(leader):
    leader.inherit(ops.put(b"large", bytes(QUOTA_BYTES)))
    leader.run(leader.next(ops.put(b"first", b"")))
    assert is_over_quota(leader.run(leader.next(ops.put(b"second", b""))))


def test_the_smallest_announced_quota_applies_at_once_and_a_released_member_has_none(leader):
    leader.machine.quota_bytes = 1 << 30
    assert is_applied(leader.run(leader.next(ops.put(b"a", bytes(50_000)))))
    leader.announced |= {2: Announcement(1, frozenset(), "", ""), 3: Announcement(1, frozenset(), "", "", 50_000)}
    leader.announced[9] = Announcement(1, frozenset(), "", "", 1)  # it is no member any more
    leader.proposals.quota.check()
    refused = leader.run(leader.next(ops.put(b"b", b"")))
    assert is_over_quota(refused)
    assert "0.1 MB that node 3 sets" in refused[1]


def test_the_quota_of_a_learner_does_not_apply_and_the_status_names_the_one_that_does(leader):
    members = tuple((node, LEARNER if node == 3 else VOTER, "", "") for node in (1, 2, 3))
    leader.lab.mesh.handshake.roster = Roster({1: ""}, RosterSnapshot(9, 3, members))
    leader.announced |= {node: Announcement(1, frozenset(), "", "", 900_000 // node) for node in (2, 3)}
    quota = leader.proposals.quota
    for is_full in (False, True):
        if is_full:
            leader.fill()
        quota.check()
        status = {name: read() for name, read in quota.gauges().items()}
        assert (status["quota_bytes"], status["quota_node"], status["quota_is_set"]) == (450_000, 2, False)
        assert (status["quota_exceeded"], status["quota_used_bytes"] >= 450_000) == (is_full, is_full)


def test_a_member_that_has_announced_nothing_has_no_known_quota(leader):
    """A learner is then judged by the quota that it named when it asked to join."""
    leader.announced[2] = Announcement(1, frozenset(), "", "", 5)
    assert [leader.proposals.quota.announced(node) for node in (1, 2, 3)] == [QUOTA_BYTES, 5, 0]


def test_the_log_tells_each_level_of_the_quota_once_and_not_too_often(leader, caplog):
    def logged_after(seconds, size_bytes):
        leader.run(leader.next(ops.put(b"k", bytes(size_bytes))))
        leader.run(leader.next((commands.COMPACT, leader.machine.revision)))
        leader.machine.free_memory(leader.machine.revision + 1)
        caplog.clear()
        leader.lab.now_s += seconds
        leader.proposals.quota.check()
        return [(record.levelname, record.message.partition(":")[0]) for record in caplog.records]

    caplog.set_level("INFO")
    assert logged_after(0, 650_000) == []
    assert logged_after(0, 750_000) == [("WARNING", "the store is nearly full")]
    assert logged_after(LOG_S / 2, 900_000) == []
    assert logged_after(LOG_S / 2, 900_000) == [("ERROR", "the store is full")]
    assert logged_after(LOG_S, 900_000) == []
    assert logged_after(0, 0) == [("INFO", "the store has room again")]


@pytest.mark.parametrize(("quota_bytes", "status"), [(0, protocol.DISK_FULL), (QUOTA_BYTES, protocol.NOT_CHANGED)])
def test_a_released_follower_is_told_of_a_full_disk(leader, quota_bytes, status):
    leader.fill()
    leader.announced[2], sent = Announcement(1, frozenset(), "", "", quota_bytes), []
    waiter = Waiter(PeerSink(SimpleNamespace(peer=2, send=sent.append)))
    leader.proposals.submit(admit_own(leader.next(ops.put(b"new", b""))), waiter)
    leader.settle()
    _, _, sent_status, *_, detail = unpack(sent[0], 8)
    assert (sent_status, detail) == (status, protocol.OVER_QUOTA)


@pytest.mark.parametrize("user", [None, "ana"])
def test_the_idlest_sessions_with_large_replies_are_closed_and_their_retries_do_not_run(leader, user):
    rights, swaps = leader.machine.rights, []
    for _ in range(40):
        session = leader.run(OPEN)[2][3]
        rights.own(user, Permissions.SESSION, session)
        swaps.append(commands.write(session, 1, 0, ops.put_with(b"k", VALUE, options=ops.PREVIOUS)))
        leader.run(swaps[-1])
    rights.users, rights.is_enforced = {user: None}, user is not None
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("paxoskv.kv.apply.permission_checks.may", lambda *_: True)
        leader.proposals.on_timer()
        queue = leader.proposals._queue
        assert queue.size_bytes == sum(len(one.command) for one in queue) > 0, "or a batch could be too large"
        leader.settle()
    rights.is_enforced = False
    usage = leader.machine.usage()
    assert usage.sessions_room_bytes // 2 < usage.sessions_bytes <= usage.sessions_room_bytes
    assert leader.run(swaps[1])[2][0] == replies.SESSION_EXPIRED
    assert leader.run(swaps[-1])[2][:2] == (replies.APPLIED, 40)
    assert 1 in leader.machine.session_table
    assert (leader.machine.revision, leader.proposals.bytes_in_flight) == (40, 0)


def test_the_sessions_of_a_deleted_user_are_left_to_expire(leader):
    """The log denies a command that closes one, and takes it for a sign of life."""
    rights, sessions = leader.machine.rights, leader.machine.session_table
    while (usage := leader.machine.usage()).sessions_bytes <= usage.sessions_room_bytes:
        rights.own("deleted", Permissions.SESSION, sessions.open(leader.machine.now_ms))
    rights.is_enforced, slot = True, leader.lab.engine.replica.next_slot
    leader.proposals.on_timer()
    leader.lab.end_turn()
    assert leader.lab.engine.replica.next_slot == slot


def test_sessions_are_closed_only_beyond_their_room_and_a_bounded_number_at_a_time(leader, monkeypatch):
    """P42."""
    monkeypatch.setattr("paxoskv.node.keys.quota.CLOSED_SESSIONS_MAX", 3)
    while (usage := leader.machine.usage()).sessions_bytes <= usage.sessions_room_bytes:
        assert leader.proposals.quota.evictions() == []
        leader.machine.session_table.open(leader.machine.now_ms)
    assert len(leader.proposals.quota.evictions()) == 3


def test_small_commands_that_put_many_items_of_a_queue_are_checked_while_they_are_in_flight():
    """Each adds a hundred times its own size, and three of them fill the store."""
    leader = Leader()
    enqueue = ops.ENQUEUE, b"q" * 3000 + b"/.queue/", [b""] * 100, 0
    numbers = [leader.submit(leader.next(enqueue)) for _ in range(4)]
    leader.settle()
    assert [leader.answers.got[number][0] == protocol.OK for number in numbers] == [True, True, True, False]
