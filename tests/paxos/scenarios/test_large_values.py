"""Large values are named where the other side has them, not sent again (P46), and nothing is lost by it (P2c)."""

from __future__ import annotations

import pytest

from paxoskv.paxos import acceptor
from paxoskv.paxos.acceptor import NAMED_BYTES_MIN
from paxoskv.paxos.messages import Accept, AcceptAgain, Accepted, Lacks, Prepare, Promise
from paxoskv.paxos.replica import Role
from tests.paxos.world import TIMEOUT_S, Cluster, Packet

pytestmark = pytest.mark.core

LARGE, OTHER = b"x" * NAMED_BYTES_MIN, b"y" * NAMED_BYTES_MIN


def carried(c: Cluster) -> list[bytes]:
    """The large values that travel while all settles, one for each time."""
    values: list[bytes] = []
    while c.wire:
        packet = c.wire.pop(0)
        message = packet.message
        if isinstance(message, Accept) and len(message.value) >= NAMED_BYTES_MIN:
            values.append(message.value)
        if isinstance(message, Promise):
            values += [vote.value for _, vote in message.votes if len(vote.value) >= NAMED_BYTES_MIN]
        c.hand(packet)
    return values


def left_behind(c: Cluster, *voters: int) -> int:
    """Node 1 proposes a large value, for which `voters` vote, and dies; return its slot."""
    c.elect(1)
    slot = c.propose(1, LARGE)
    for node in voters:
        c.deliver(Accept, to=node)
    c.wire.clear()
    c.crash(1)
    return slot


def test_a_candidate_recovers_its_own_large_value_without_receiving_it() -> None:
    """P2c. Nodes 1 and 2 chose the value. Who promises need not report it; the candidate's own acceptor has to."""
    c = Cluster()
    slot = left_behind(c, 2)
    c.campaign(2)
    assert [packet.message.held for packet in c.on_wire(Prepare) if isinstance(packet.message, Prepare)] == [
        ((slot, c.nodes[2].journal.votes[slot].ballot),)
    ] * 2
    assert carried(c) == [LARGE], "to node 3, which lacks it"
    assert c.leaders() == [2]
    assert c.chosen[slot] == LARGE


def test_a_value_that_both_survivors_hold_does_not_travel_at_all() -> None:
    c = Cluster()
    slot = left_behind(c, 2, 3)
    c.campaign(3)
    assert carried(c) == []
    assert c.leaders() == [3]
    assert c.chosen[slot] == LARGE


def test_a_promise_carries_a_large_value_that_the_candidate_lacks() -> None:
    c = Cluster()
    slot = left_behind(c, 2)
    c.campaign(3)
    assert carried(c) == [LARGE], "in the promise of node 2, which is then offered its own value by name"
    assert c.chosen[slot] == LARGE


def test_a_vote_above_the_one_that_the_candidate_names_is_reported() -> None:
    """P2c. Node 2 holds LARGE in slot 3; nodes 3, 4 and 5 chose OTHER there, which only the dead leader 3 knows."""
    c = Cluster(5)
    c.elect(1)
    c.propose(1, b"a")
    slot = c.propose(1, LARGE)
    c.deliver(Accept, to=2)
    c.wire.clear()
    c.crash(1)
    c.isolate(2)
    c.elect(3)
    assert c.propose(3, OTHER) == slot
    c.deliver(Accept, to=4)
    c.deliver(Accept, to=5)
    c.deliver(Accepted, to=3)
    assert c.chosen[slot] == OTHER
    c.crash(3)
    c.heal()
    c.wire.clear()
    c.campaign(2)
    assert OTHER in carried(c)
    assert c.leaders() == [2]
    assert c.nodes[2].journal.votes[slot].value == OTHER


@pytest.mark.parametrize("lost", [Lacks, Accept, Accepted, AcceptAgain])
def test_a_large_value_is_chosen_despite_a_lost_message(lost: type) -> None:
    """P31: the leader names it again, and sends it again to who still lacks it."""
    c = Cluster()
    c.elect(1)
    c.crash(2)
    slot = c.propose(1, LARGE)
    c.drop(Accept)
    dropped = 0
    for _ in range(100):
        c.now += 0.01
        c.run_timers()
        while c.wire:
            packet = c.wire.pop(0)
            if isinstance(packet.message, lost) and not dropped:
                dropped += 1
            else:
                c.hand(packet)
    assert dropped == 1
    assert c.chosen[slot] == LARGE
    assert c.replica(1).role is Role.LEADER


def slowly(c: Cluster, parts: list[Packet], pause_s: float) -> None:
    """Let one part arrive after the other, and everything else at once."""
    for part in parts:
        for _ in range(round(pause_s / 0.01)):
            c.now += 0.01
            c.run_timers()
            c.settle()
        c.hand(part)


def test_a_phase_1_that_still_receives_is_waited_for(monkeypatch: pytest.MonkeyPatch) -> None:
    """Three parts take twice the election timeout: nobody gives up, outbids, or lets a third one in between."""
    monkeypatch.setattr(acceptor, "PART_VOTES_MAX", 1)
    c = Cluster(5)
    c.elect(1)
    for _ in range(3):
        c.propose(1, LARGE)
    for node in (3, 4):
        c.deliver(Accept, to=node)
    c.wire.clear()
    c.crash(1)
    c.crash(5)
    c.campaign(2)
    c.deliver(Prepare)
    ballots = c.oracle.ballots_used
    parts = c.take(Promise, to=2, frm=3) + c.take(Promise, to=2, frm=4)
    assert len(parts) == 6
    slowly(c, parts, 0.7 * TIMEOUT_S)
    c.settle()
    assert c.leaders() == [2]
    assert c.oracle.ballots_used == ballots


def test_a_value_that_arrives_in_pieces_keeps_phase_1_alive() -> None:
    """Longer than an election timeout for one message; once the pieces stop, the candidate gives up."""
    c = Cluster()
    left_behind(c, 3)
    c.campaign(2)
    c.deliver(Prepare)
    promise = c.take(Promise, to=2, frm=3)
    for _ in range(300):
        c.now += 0.01
        c.run_timers()
        c.replica(2).on_arriving(3, c.now)
        c.settle()
    assert c.replica(2).role is Role.CANDIDATE
    for _ in range(round(1.5 * TIMEOUT_S / 0.01)):
        c.now += 0.01
        c.run_timers()
        c.wire.clear()
    assert c.replica(2).role is Role.FOLLOWER
    c.put(promise)
    c.settle()
    assert c.leaders() == [], "a promise of a ballot that was given up counts for nothing"


def test_a_candidate_that_died_is_not_waited_for() -> None:
    c = Cluster()
    left_behind(c, 3)
    c.campaign(2)
    c.deliver(Prepare)
    c.take(Promise, to=2, frm=3)
    c.tick(0.1)
    c.crash(2)
    c.restart(1)
    c.tick_until("a successor", leader_in=[1, 3])
