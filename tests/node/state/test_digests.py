"""Who is right where the states of members differ, and what is known to be right (P49)."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from paxoskv.kv.commands import encode_batch
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.snapshots import past_digests
from paxoskv.kv.snapshots.snapshot import BadSnapshot
from paxoskv.kv.state_machine import MARK_SLOTS, MARKS_MAX, Machine
from paxoskv.node.state.digests import HEARD_S, Digests, Verdict
from tests.node.altered import reloaded


class DigestsHarness:
    """The digests of node 1; its own are `marks`."""

    def __init__(self, members, marks):
        self.now_s = 100.0
        self.machine = SimpleNamespace(marks=marks, milestones={})
        self.replica = SimpleNamespace(node=1, members=range(1, members + 1))
        self.digests = Digests(SimpleNamespace(replica=self.replica, machine=self.machine), lambda: self.now_s)

    def judge(self, **told):
        """node2={slot: digest}, ..."""
        for name, marks in told.items():
            self.digests.hear(int(name.removeprefix("node")), marks)
        return self.digests.judge()


SAME, OTHER, THIRD = {8: "a", 16: "b"}, {8: "a", 16: "x"}, {8: "a", 16: "y"}


@pytest.mark.parametrize(
    ("members", "told", "groups", "majority"),
    [
        (3, {"node2": SAME, "node3": SAME}, None, None),
        (3, {"node2": OTHER, "node3": OTHER}, ((2, 3), (1,)), (2, 3)),
        (3, {"node2": SAME, "node3": OTHER}, ((1, 2), (3,)), (1, 2)),
        (3, {"node2": OTHER, "node3": THIRD}, ((1,), (2,), (3,)), ()),
        (3, {"node2": OTHER}, ((1,), (2,)), ()),
        (3, {"node2": SAME}, None, None),
        (2, {"node2": OTHER}, ((1,), (2,)), ()),
        (4, {"node2": SAME, "node3": OTHER, "node4": OTHER}, ((1, 2), (3, 4)), ()),
        (4, {"node2": OTHER, "node3": OTHER, "node4": OTHER}, ((2, 3, 4), (1,)), (2, 3, 4)),
        (5, {"node2": OTHER, "node3": OTHER}, ((2, 3), (1,)), ()),
        (3, {"node2": {24: "z"}, "node3": {32: "z"}}, None, None),
        (1, {}, None, None),
    ],
)
def test_a_digest_is_right_only_if_a_majority_of_members_has_it(members, told, groups, majority):
    verdict = DigestsHarness(members, dict(SAME)).judge(**told)
    assert verdict == (None if groups is None else Verdict(16, groups, majority))


def test_an_older_slot_decides_if_some_members_have_not_reported_the_newest():
    """A wrong node that is ahead of one of the others is wrong all the same."""
    harness = DigestsHarness(3, {8: "a", 16: "b"})
    assert harness.judge(node2={8: "x", 16: "y"}, node3={8: "x"}) == Verdict(8, ((2, 3), (1,)), (2, 3))


def test_an_old_matching_digest_does_not_settle_a_newer_difference():
    assert DigestsHarness(3, dict(SAME)).judge(node2=OTHER, node3={8: "a"}) == Verdict(16, ((1,), (2,)), ())


def test_the_digest_of_a_non_member_is_checked_but_not_counted():
    """It listens, or was removed: also what it said while it decided."""
    harness = DigestsHarness(3, dict(SAME))
    harness.replica.members = [2, 3]
    assert harness.judge(node2=OTHER, node3=OTHER).majority == (2, 3)
    assert harness.judge(node2=SAME, node3=OTHER) == Verdict(16, ((1, 2), (3,)), ())
    harness.replica.members = [2]
    assert harness.judge(node2=OTHER) == Verdict(16, ((2,), (1,)), (2,)), "one that decides alone is a majority"
    harness.replica.members = [1, 2]
    assert harness.judge(node2=SAME) is None


def test_a_node_that_knows_its_state_is_wrong_is_not_counted():
    """Also what it said before: or one right node and a wrong one would be nobody's majority for ever."""
    harness = DigestsHarness(3, dict(SAME))
    assert harness.judge(node2=OTHER) is not None
    assert harness.judge(node2={}) is None


def test_a_slot_is_confirmed_by_any_other_member_and_alone_at_once():
    harness = DigestsHarness(3, {8: "a", 16: "b", 24: "c"})
    harness.judge(node2={8: "x"}, node3={8: "a", 16: "b", 24: "x"})
    assert harness.digests.confirmed_slot == 16
    assert [harness.digests.is_confirmed(slot) for slot in (16, 17)] == [True, False]
    assert DigestsHarness(1, {}).digests.is_confirmed(1_000)


def test_a_peer_without_a_digest_or_a_silent_peer_cannot_confirm_a_state():
    harness = DigestsHarness(3, {})
    assert not harness.digests.can_be_confirmed(2)
    harness.judge(node2=SAME)
    assert not harness.digests.can_be_confirmed(2)
    assert harness.digests.can_be_confirmed(3)
    harness.now_s += HEARD_S
    assert not harness.digests.can_be_confirmed(3)


def test_a_peer_cannot_fill_our_memory():
    harness = DigestsHarness(3, {})
    for slot in range(10 * MARKS_MAX):
        harness.digests.hear(2, {slot: "a"})
    assert list(harness.digests._received[2]) == list(range(9 * MARKS_MAX - 1, 10 * MARKS_MAX))


def test_a_node_far_behind_is_compared_at_an_old_milestone():
    """It would answer reads until it has caught up."""
    harness = DigestsHarness(3, {900: "k", 901: "l"})
    harness.machine.milestones = {256: "a", 512: "x"}
    others = {256: "a", 512: "b", 65536: "c"}
    assert harness.judge(node2=others, node3=others) == Verdict(512, ((2, 3), (1,)), (2, 3))
    assert harness.digests.to_send() == {256: "a", 512: "x", 900: "k", 901: "l"}


@pytest.mark.parametrize("apart", [1, 3, 40, 700])
def test_two_nodes_share_a_milestone_however_far_apart_they_are(apart):
    """However far they are apart, and not much longer ago than that."""
    slower, faster = {}, {}
    for number in range(1, 3000):
        past_digests.add(slower, 7 * number, "a", 7)
    faster |= slower
    for number in range(3000, 3000 + apart):
        past_digests.add(faster, 7 * number, "a", 7)
    assert 2999 - max(slower.keys() & faster.keys()) // 7 <= 2 * apart
    assert len(faster) <= 13


def test_no_more_digests_are_sent_than_a_peer_accepts():
    """One of an earlier version refuses more, and hangs up."""
    harness = DigestsHarness(3, dict.fromkeys(range(10_000, 10_000 + MARKS_MAX), "a"))
    harness.machine.milestones = dict.fromkeys(range(MARKS_MAX), "a")
    assert len(harness.digests.to_send()) == MARKS_MAX


def test_milestones_come_with_a_state():
    one = Machine(KvLimits())
    for slot in range(1, 5 * MARK_SLOTS):
        one.apply(slot, b"")
    assert list(one.milestones) == [MARK_SLOTS * number for number in (2, 3, 4)]
    assert reloaded(one).milestones == one.milestones
    assert reloaded(one, without="milestones").milestones == {}
    with pytest.raises(BadSnapshot, match="its milestones are"):
        reloaded(one, milestones=(("1", 2),))


@pytest.mark.parametrize(
    ("members", "told", "undisputed"),
    [
        (1, {}, [8, 16]),
        (3, {}, []),
        (3, {"node2": OTHER}, [8]),
        (3, {"node2": {16: "x"}}, []),
        (3, {"node2": SAME, "node3": OTHER}, [8, 16]),
        (5, {"node2": SAME}, [8, 16]),
        (5, {"node2": SAME, "node3": OTHER, "node4": OTHER}, [8]),
        (3, {"node4": SAME}, []),
    ],
)
def test_a_state_is_undisputed_if_a_majority_or_all_later_dissenters_had_it(members, told, undisputed):
    harness = DigestsHarness(members, SAME)
    harness.judge(**told)
    assert [slot for slot in SAME if harness.digests.is_undisputed(slot)] == undisputed


def test_a_few_slow_slots_leave_digests_that_all_nodes_have():
    machine = Machine(KvLimits())
    for slot in range(1, 11):
        machine.apply(slot, encode_batch(100, []))
    assert list(machine.marks) == [3, 5, 8, 10]


def test_a_machine_keeps_the_digests_of_its_last_round_slots():
    """They are the same on all nodes, and do not grow."""
    machines = [Machine(KvLimits()) for _ in range(2)]
    for slot in range(1, (MARKS_MAX + 3) * MARK_SLOTS):
        for machine in machines:
            machine.apply(slot, b"")
    assert machines[0].marks == machines[1].marks
    assert list(machines[0].marks) == [MARK_SLOTS * number for number in range(3, MARKS_MAX + 3)]
