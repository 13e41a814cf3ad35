"""Tracks which peers are reachable, by heartbeat round trips with every other node.

Only a round trip proves a link. A node that can send but not receive does not count (P21).

TCP stalls after a lost packet, and queues delay all packets. The patience with a link therefore grows with its delays,
and shrinks again (P67). Patience only decides when to give up, which Paxos leaves free. Whatever safety rests on uses
`began_s`, `reaches` or `reached_s`. Those date a round trip from its beginning, and know nothing of patience.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Collection, Sequence

from paxoskv.paxos.ballot import NO_BALLOT, Ballot, NodeId, Slot
from paxoskv.paxos.effects import Effects
from paxoskv.paxos.messages import Envelope, Heartbeat, HeartbeatAck
from paxoskv.paxos.timing import Timing

SAMPLES = 32
"""A link's round trip is the shortest of this many, a heartbeat apart. The longer ones have waited for a busy node."""

PATIENCE_DELAYS = 5
"""The patience with a link is this many of its longest recent round trips. TCP doubles its wait at each repetition."""

HALF_LIFE_TIMEOUTS = 10
"""Patience halves in this many election timeouts."""

_NEVER_S = float("-inf")


class Connectivity:
    """Numbers heartbeat rounds, and remembers when the last completed one with each peer began.

    round: number of the latest round; only grows, so none is used twice in the life of a process (P23).
    round_trip_s: the time that the links need to the nearest quorum and back.
    patience_s: the patience with the links to that quorum. One bad link among good ones does not raise it.
    may_lead: whether this follower's state lets it lead, and its disk is quick. Else no leader yields to its links.
    """

    def __init__(self, peers: Sequence[NodeId], timing: Timing, first_round: int) -> None:
        """first_round: random, so that an ack from before a restart of this node is ignored (P31)."""
        self._peers = peers
        self._members: Collection[NodeId] = peers
        self._timing = timing
        self.round = first_round
        self._began_s: dict[int, float] = {}
        self._oldest_round = first_round + 1
        self._heard_s: dict[NodeId, float] = {}
        self._samples: dict[NodeId, deque[float]] = defaultdict(lambda: deque(maxlen=SAMPLES))
        self._sampled_s: dict[NodeId, float] = {}
        self._round_trips_s: dict[NodeId, float] = {}
        self.round_trip_s = 0.0
        self._patience_s: dict[NodeId, float] = defaultdict(lambda: timing.election_timeout_s)
        self.patience_s = timing.election_timeout_s
        self.may_lead = True
        self._rivals_s: dict[NodeId, float] = {}  # when each follower with quick links to a quorum last said so
        self._next_s = 0.0
        self._regular_round = first_round
        self._quickest: list[NodeId] = []
        """The members that have answered the latest regular round, in the order of their answers."""
        self._regular_s = _NEVER_S
        self._told_slot: Slot = 0
        self._is_steady = False
        """Whether every peer that we hear answered the previous regular round before the latest one began."""

    def on_members(self, peers: Sequence[NodeId], members: Collection[NodeId]) -> None:
        """Switch to new peers. Only `members` count towards a quorum."""
        self._peers, self._members = peers, members
        self._quickest = []

    def is_due(self, now: float) -> bool:
        """Whether the next regular heartbeat is due."""
        return now >= self._next_s

    def hurry(self) -> None:
        """Make the next heartbeat due at once."""
        self._next_s = 0.0
        self._is_steady = False

    def idle_until_s(self, commit_slot: Slot, interval_s: float) -> float:
        """Return when an idle node's next heartbeat is due. It is earlier after a commit or a missing ack."""
        if self._is_steady and commit_slot == self._told_slot:
            return self._regular_s + interval_s
        return self._next_s

    def begin_round(
        self, ballot: Ballot, commit_slot: Slot, quorum_peers: int, now: float, out: Effects, *, for_reads: bool = False
    ) -> int:
        """Send a heartbeat to every peer; return the number of the round.

        for_reads: send it only to the fastest peers that make a quorum with us. There may be thousands of such rounds
        in a second, so this saves the others much work. If one of those peers does not answer, reads wait for the next
        regular round, which goes to all peers and finds the fastest ones again.
        """
        self.round += 1
        self._began_s[self.round] = now
        while self._began_s[self._oldest_round] < now - self._timing.patience_s_max:
            del self._began_s[self._oldest_round]  # by time, not by number: reads may begin thousands in a second
            self._oldest_round += 1
        peers: Sequence[NodeId] = self._peers
        if for_reads and len(self._quickest) >= quorum_peers:
            peers = self._quickest[:quorum_peers]
        else:
            since_s = now - self._timing.election_timeout_s
            self._is_steady = not any(since_s <= heard_s < self._regular_s for heard_s in self._heard_s.values())
            self._assess_links(quorum_peers, now)
            is_sparing = ballot == NO_BALLOT and not self.has_quick_links  # TCP sends few packets on a lossy link
            self._next_s = now + (self._timing.idle_follower_s if is_sparing else self._timing.heartbeat_s)
            self._regular_s, self._told_slot = now, commit_slot
            self._regular_round, self._quickest = self.round, []
        would_lead = ballot != NO_BALLOT or (self.may_lead and self.has_quick_links)
        beat = Heartbeat(ballot, commit_slot, self.round, would_lead and self.reaches(quorum_peers, now))
        out.send_now += [Envelope(peer, beat) for peer in peers]
        return self.round

    def _assess_links(self, quorum_peers: int, now: float) -> None:
        """Let the patience with each link shrink, and find the round trip and the patience of the nearest quorum."""
        timeout_s = self._timing.election_timeout_s
        share = 0.5 ** ((now - self._regular_s) / (HALF_LIFE_TIMEOUTS * timeout_s))
        for peer, patience_s in self._patience_s.items():
            self._patience_s[peer] = max(timeout_s, share * patience_s)
        heard = self.heard_members(now)
        self.round_trip_s = max(sorted(map(self.round_trip_to, heard))[:quorum_peers], default=0.0)
        nearest_s = sorted(self._patience_s[peer] for peer in heard)[:quorum_peers]
        self.patience_s = max(nearest_s if len(heard) >= quorum_peers else self._patience_s.values(), default=timeout_s)

    @property
    def has_quick_links(self) -> bool:
        """Whether the links to the nearest quorum have needed no extra patience lately."""
        return self.patience_s <= self._timing.election_timeout_s

    def on_heartbeat(self, sender: NodeId, msg: Heartbeat, now: float, *, has_declined: bool = False) -> None:
        """Note whether the sender is a follower with quick links to a quorum.

        has_declined: it has said that it is not able to lead (P68). Its links are then no reason to make way for it.
        """
        self._rivals_s[sender] = now if msg.connected and msg.ballot == NO_BALLOT and not has_declined else _NEVER_S

    def patience_with(self, peer: NodeId) -> float:
        """Return how long `peer` may be silent."""
        return self._patience_s.get(peer, self._timing.election_timeout_s)

    def began_s(self, number: int) -> float | None:
        """When a round began, None if that was longer ago than the longest patience."""
        return self._began_s.get(number)

    def on_ack(self, sender: NodeId, msg: HeartbeatAck, now: float) -> None:
        """Note a completed round trip, dated from its beginning."""
        began_s = self._began_s.get(msg.round)
        if began_s is not None and began_s > self._heard_s.get(sender, 0.0):
            self._heard_s[sender] = began_s
            if (patience_s := PATIENCE_DELAYS * (now - began_s)) > self._patience_s[sender]:
                self._patience_s[sender] = min(patience_s, self._timing.patience_s_max)
            if msg.round == self._regular_round and sender in self._members:
                self._quickest.append(sender)
            if now - self._sampled_s.get(sender, 0.0) >= self._timing.heartbeat_s / 2:
                self._samples[sender].append(now - began_s)
                self._sampled_s[sender], self._round_trips_s[sender] = now, min(self._samples[sender])

    def round_trip_to(self, peer: NodeId) -> float:
        """Return the round trip of the link to a peer, 0 if it has never answered."""
        return self._round_trips_s.get(peer, 0.0)

    def on_down(self, peer: NodeId) -> None:
        """The peer's process is gone. Forget its round trips, and start a new round if reads may wait for it."""
        self._heard_s.pop(peer, None)
        self._patience_s.pop(peer, None)
        self._rivals_s.pop(peer, None)
        if peer in self._quickest:
            self._quickest.remove(peer)
            self.hurry()

    def reaches(self, quorum_peers: int, now: float) -> bool:
        """Whether round trips with at least `quorum_peers` others began within the last election timeout."""
        since_s = now - self._timing.election_timeout_s
        for peer, heard_s in self._heard_s.items():
            if heard_s >= since_s and peer in self._members:
                quorum_peers -= 1
        return quorum_peers <= 0

    def reached_s(self, quorum_peers: int, now: float) -> float | None:
        """Return the latest time since which a round trip has begun with each of `quorum_peers` other members.

        None if fewer members have answered, not counting those that are gone.
        """
        heard_s = sorted((heard_s for peer, heard_s in self._heard_s.items() if peer in self._members), reverse=True)
        if not quorum_peers:
            return now
        return heard_s[quorum_peers - 1] if len(heard_s) >= quorum_peers else None

    def hears(self, peer: NodeId, now: float) -> bool:
        """Whether a round trip with `peer` began within the patience with its link."""
        return peer in self._heard_s and self._heard_s[peer] >= now - self._patience_s[peer]

    def heard_members(self, now: float) -> list[NodeId]:
        """Return the other members that this node `hears`."""
        return [peer for peer in self._members if self.hears(peer, now)]

    def rivals(self, now: float) -> list[NodeId]:
        """Return the followers that could lead. Their word outlasts a silence that begins right after it."""
        since_s = now - 2 * self._timing.election_timeout_s
        return [peer for peer in self._members if self._rivals_s.get(peer, _NEVER_S) >= since_s]

    def rival(self, now: float) -> NodeId | None:
        """Return a follower with quick links to a quorum."""
        return next(iter(self.rivals(now)), None)

    def why_unfit(self, quorum_peers: int, now: float) -> str | None:
        """Return why this node's links are too bad for a leader, or None. Slow ones will do if nobody has better."""
        if self.reaches(quorum_peers, now):
            return None
        heard = self.heard_members(now)
        if len(heard) < quorum_peers:
            return f"{len(heard)} of the other members answer, and a quorum needs {quorum_peers}"
        rival = self.rival(now)
        return None if rival is None else f"this node's links are slow, and those of node {rival} are not"
