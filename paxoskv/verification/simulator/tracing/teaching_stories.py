"""Stories that teach Paxos. A script orders the events and comments on them. Real replicas promise and vote."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from paxoskv.paxos.ballot import NodeId
from paxoskv.paxos.messages import Accept, Accepted, CatchUp, Learn, Prepare, Promise, Rejected
from paxoskv.verification.simulator.tracing.story_player import StoryPlayer

_NO_OP = "A new leader always proposes a no-op, an empty value. Once that is chosen, the leader's log is up to date."


class Story(NamedTuple):
    """A script with its title."""

    title: str
    script: Callable[[StoryPlayer], None]


def _vote(stage: StoryPlayer, leader: NodeId, follower: NodeId, lesson: str = "") -> None:
    stage.deliver(Accept, leader, follower)
    stage.deliver(Accepted, follower, leader, lesson)


def _elect_node_1(stage: StoryPlayer) -> None:
    stage.campaign(1, "This is phase 1. Ballot 1.1 means round 1 of node 1.")
    stage.deliver(Prepare, 1, 2)
    stage.deliver(Promise, 2, 1, f"Nodes 1 and 2 have promised, and two of three nodes are a quorum. {_NO_OP}")
    _vote(stage, 1, 2, "That was phase 2. A value is chosen when a quorum has voted for it in the same ballot.")
    stage.deliver(Accept, 1, 3, "Node 3 has missed the election. It may vote, since it has promised no higher ballot.")
    stage.announce(1, 2, "Only the leader counts votes, so it has to tell the followers the result.")
    stage.announce(1, 3)


def _write(stage: StoryPlayer) -> None:
    stage.begin("Three new nodes have empty logs. They need a leader before a client can write.")
    _elect_node_1(stage)
    stage.write(1, "x = A", "The promises cover all later slots, so a write needs only phase 2.")
    stage.deliver(Accept, 1, 2, "The write is on two of three disks. It is chosen, although no node knows that yet.")
    stage.deliver(Accepted, 2, 1, "The leader can answer the client after one round trip, without waiting for node 3.")
    stage.deliver(Accept, 1, 3)
    stage.announce(1, 2)
    stage.announce(1, 3, "All nodes have the same log. Each applies it in order, so all have the same keys.")


def _leader_dies(stage: StoryPlayer) -> None:
    _elect_node_1(stage)
    stage.begin("Node 1 leads with ballot 1.1. Slot 1 holds the no-op, an empty value, with which every leader begins.")
    stage.write(1, "x = A")
    stage.deliver(Accept, 1, 2, "Two of three nodes are a quorum. The write is chosen, but no node knows that yet.")
    stage.stop(1, "dead", "The leader dies before its Accept reaches node 3. Only node 2 still knows about the write.")
    stage.campaign(3, "Node 3 has never seen the write. If it put another value into slot 2, the write would be lost.")
    stage.deliver(Prepare, 3, 2, "Any two quorums share a node, so node 3 has to ask a node that voted for the write.")
    rule = (
        "This is the rule of the highest vote: in each slot, a new leader must propose the value of the reported vote "
        "with the highest ballot. Node 3 cannot tell whether A was chosen, so it proposes A again."
    )
    stage.deliver(Promise, 2, 3, rule)
    _vote(stage, 3, 2, "Two ballots have now chosen a value in slot 2, and it is the same value.")
    _vote(stage, 3, 2, _NO_OP)
    stage.announce(3, 2, "The write has survived its leader. In the story two-candidates, two votes disagree.")


def _two_candidates(stage: StoryPlayer) -> None:
    stage.begin("Three new nodes have no leader. The network is slow, and two nodes will try to lead at once.")
    stage.campaign(1)
    next_round = (
        "Node 1's Prepare has not arrived yet, but a heartbeat has told node 3 of ballot 1.1. A candidate takes the "
        "round after the highest that it has heard of, so node 3 begins with round 2."
    )
    stage.campaign(3, next_round)
    stage.deliver(Prepare, 1, 2)
    stage.deliver(Promise, 2, 1, f"Two of three nodes are a quorum. {_NO_OP}")
    stage.deliver(Prepare, 3, 2, "A promise rules out only lower ballots, so node 2 may promise a higher one.")
    stage.deliver(Promise, 2, 3, "Two nodes now believe that they lead. Paxos is safe even so.")
    stage.write(1, "x = A")
    stage.write(3, "x = B", "Two values compete for slot 2, and each needs one more vote.")
    stage.deliver(Accept, 1, 2, "Node 2 keeps its promise to node 3, and does not vote.")
    stage.deliver(Accept, 1, 2, "Node 2 does not vote for A either. The lower ballot can never get a quorum.")
    stage.deliver(Rejected, 2, 1, "Node 1 has not acknowledged A, so its client will retry at the new leader.")
    _vote(stage, 3, 2)
    _vote(stage, 3, 2, "Node 3 can now tell its client that B is written.")
    stage.stop(3, "dead", "Now node 3 dies. No other node knows that B is chosen.")
    stage.campaign(1, "Node 1 tries again, now in round 3. It still has its old vote for A.")
    stage.deliver(Prepare, 1, 2, "Node 1 is about to see one vote for A and one for B. Which must it propose?")
    rule = (
        "The vote for B has the higher ballot, so node 1 gives up its own vote. The value A cannot have been chosen: "
        "node 3 would then have found A in its election, and would never have proposed B."
    )
    stage.deliver(Promise, 2, 1, rule)
    _vote(stage, 1, 2)
    _vote(stage, 1, 2)
    _vote(stage, 1, 2, _NO_OP)
    stage.announce(1, 2, "Slot 2 still holds B, as the client was told.")


def _old_leader(stage: StoryPlayer) -> None:
    _elect_node_1(stage)
    stage.begin("Node 1 leads with ballot 1.1. Its machine is about to freeze.")
    stage.stop(1, "paused", "Node 1 is paused. The other nodes cannot tell a paused node from a dead one.")
    stage.campaign(3)
    stage.deliver(Prepare, 3, 2, "A quorum, two of three nodes, has now promised never to vote in ballot 1.1 again.")
    stage.deliver(Promise, 2, 3, _NO_OP)
    _vote(stage, 3, 2)
    stage.write(3, "x = B")
    _vote(stage, 3, 2)
    stage.announce(3, 2)
    stage.resume(1, "Node 1 runs again. It has noticed nothing, and still believes that it leads.")
    stage.write(1, "x = A", "Slot 2 already has a chosen value. One more vote for A would give it a second.")
    stage.deliver(Accept, 1, 2, "Node 2 keeps its promise, and does not vote. Node 3 would do the same.")
    stage.deliver(Rejected, 2, 1, "Node 1 has not acknowledged A, so its client will retry at the new leader.")
    stage.announce(3, 1, "Node 1 must not take its own vote in slot 2 as chosen: that vote is from another ballot.")
    stage.deliver(CatchUp, 1, 3)
    stage.deliver(Learn, 3, 1, "All logs agree again. The promises stopped the old leader, and no clock was needed.")


STORIES = {
    "write": Story("An election and an ordinary write", _write),
    "leader-dies": Story("The leader dies in the middle of a write", _leader_dies),
    "two-candidates": Story("Two candidates compete, and the highest vote wins", _two_candidates),
    "old-leader": Story("An old leader returns", _old_leader),
}
