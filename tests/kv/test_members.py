"""Members as the log tells them (P17): which change counts, from when on, and what a snapshot keeps of it."""

from __future__ import annotations

from typing import Any

import pytest

from paxoskv.kv.commands import BadCommand, change_members, encode_batch
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.members import ALPHA, FORMER, LEARNER, VOTER, Member, MembersChange
from paxoskv.kv.replies import APPLIED, MEMBERS_CHANGED
from paxoskv.kv.state_machine import Machine
from paxoskv.kv.validation import admit, decode_command

pytestmark = pytest.mark.core

LIMITS = KvLimits()


def members(*voters: int, learner: int = 0) -> list[Member]:
    named = dict.fromkeys(voters, VOTER) | ({learner: LEARNER} if learner else {})
    return [Member(node, part, f"host{node}:7400", f"incarnation-{node}") for node, part in sorted(named.items())]


class Log:
    """A machine, and the log that it has applied."""

    def __init__(self) -> None:
        self.machine = Machine(LIMITS)

    def change(self, follows: int, *voters: int, learner: int = 0) -> int:
        """Apply a change; return the code of the reply."""
        command = change_members(follows, 0, members(*voters, learner=learner))
        [reply] = self.machine.apply(self.machine.applied_slot + 1, encode_batch(0, [command]))
        return int(reply[0])

    def go_to(self, slot: int) -> None:
        while self.machine.applied_slot < slot:
            self.machine.apply(self.machine.applied_slot + 1, b"")


def test_a_change_lists_all_members_and_takes_effect_alpha_slots_later() -> None:
    log = Log()
    assert log.machine.members == ()
    assert log.change(0, 1, 2, 4, learner=3) == APPLIED
    assert log.machine.members == (MembersChange(1, 1 + ALPHA, 0, 4, tuple(members(1, 2, 4, learner=3))),)


def test_there_is_one_change_at_a_time() -> None:
    log = Log()
    log.change(0, 1, 2, 4)
    assert log.change(0, 1, 2, 5) == MEMBERS_CHANGED, "it was made for other members"
    log.go_to(ALPHA - 1)
    assert log.change(1, 1, 2, 5) == MEMBERS_CHANGED, "the one before does not rule yet"
    assert log.change(1, 1, 2, 5) == APPLIED
    assert [change.slot for change in log.machine.members] == [1, 1 + ALPHA]
    log.go_to(1 + 2 * ALPHA - 1)
    log.change(1 + ALPHA, 1, 2)
    assert [change.slot for change in log.machine.members] == [1 + ALPHA, 1 + 2 * ALPHA]


def test_a_number_is_never_used_again() -> None:
    """P3: who comes back under it might have voted before."""
    log = Log()
    log.change(0, 1, 2, 4)
    log.go_to(ALPHA)
    assert log.change(1, 1, 2, 3) == MEMBERS_CHANGED
    assert log.change(1, 1, 2) == APPLIED
    log.go_to(2 * ALPHA + 1)
    assert log.change(2 + ALPHA, 1, 2, 4) == MEMBERS_CHANGED
    assert log.change(2 + ALPHA, 1, 2, 5) == APPLIED


def test_a_snapshot_has_the_members_and_without_a_change_no_trace_of_them() -> None:
    log, plain = Log(), Log()
    log.change(0, 1, 2, 4)
    plain.go_to(1)
    for machine, count in ((log.machine, 1), (plain.machine, 0)):
        pieces, other = list(machine.snapshot()), Machine(LIMITS)
        loading = other.loading()
        for piece in pieces:
            loading.take(piece)
        other.loaded(loading)
        assert other.members == machine.members
        assert len(other.members) == count
        assert len(pieces) == 2 + count, "an older version reads it as long as nothing has changed"


def test_a_client_cannot_send_a_membership_command() -> None:
    command = change_members(0, 0, members(1, 2, 3))
    assert decode_command(command)
    with pytest.raises(BadCommand, match="only a leader may change members"):
        admit(command, LIMITS)


@pytest.mark.parametrize(
    ("phase2", "named", "complaint"),
    [
        (0, [], "among 0 voters"),
        (0, [[2, VOTER, "a:1", ""], [1, VOTER, "b:1", ""]], "ascend"),
        (0, [[1, VOTER, "", ""]], "invalid members"),
        (0, [[1, FORMER, "a:1", ""]], "among 0 voters"),
        (2, [[1, VOTER, "a:1", ""], [2, LEARNER, "b:1", ""]], "quorum of 2 does not exist among 1 voters"),
    ],
)
def test_a_malformed_membership_command_is_refused_with_the_reason(phase2: int, named: Any, complaint: str) -> None:
    import msgpack

    with pytest.raises(BadCommand, match=complaint):
        decode_command(msgpack.packb((19, 0, 0, 0, 0, phase2, named)))


def test_changes_that_come_in_several_pieces_are_all_kept(monkeypatch):
    """P16: the state of a node with two changes could not be read back where each had a piece of its own."""
    monkeypatch.setattr("paxoskv.kv.snapshots.snapshot.PIECE_ITEMS", 1)
    log = Log()
    log.change(0, 1, 2)
    log.go_to(1 + ALPHA)
    log.change(1, 1, 2, 3)
    other = Machine(LIMITS)
    loading = other.loading()
    for piece in log.machine.snapshot():
        loading.take(piece)
    other.loaded(loading)
    assert len(other.members) == 2
    assert other.members == log.machine.members
