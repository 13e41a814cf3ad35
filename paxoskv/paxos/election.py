"""Who may try: standing only when connected to a quorum, hearing no leader, and with the consent of a quorum.

Source: P19 to P21; Paxos Made Simple 2.4 (one distinguished proposer makes progress).
"""

from __future__ import annotations

from random import Random

from paxoskv.paxos.ballot import NO_BALLOT, Ballot, NodeId
from paxoskv.paxos.quorum import Quorums
from paxoskv.paxos.timing import Timing

_BACKOFF_DOUBLINGS_MAX = 4
_NEVER_S = float("-inf")


class Election:
    """What a node that does not lead knows of leaders, and when it may try to become one.

    leader:  the quorum-connected leader heard last, None once it has been silent for too long.
    attempt: number of the current round of asking, 0 if none is under way; random, so that a late grant of
             another attempt, or of an earlier life of this node, counts for nothing (P31).
    is_barred: this node must not lead for now, whoever consents; it votes like any other.
    """

    def __init__(self, node: NodeId, quorums: Quorums, timing: Timing, rng: Random, now: float) -> None:
        self._node = node
        self._quorums = quorums
        self._timing = timing
        self._rng = rng
        self.leader: NodeId | None = None
        self.leader_ballot: Ballot = NO_BALLOT
        self._outdated: Ballot = NO_BALLOT
        """The ballot of the leader that we hear: who leads under a lower one does not know yet that it is replaced."""
        self.attempt = 0
        self.is_barred = False
        self._grants: set[NodeId] = set()
        self._heard_s = _NEVER_S
        self._patience_s = 0.0
        self._not_before_s = now + rng.uniform(1, 2) * timing.heartbeat_s
        self._asked_s = _NEVER_S
        self._losses = 0
        self._deferred = False
        self._standing: tuple[NodeId, float] = (node, _NEVER_S)

    def on_members(self, quorums: Quorums) -> None:
        """Others are asked from now on: consent of the former ones, and whom they elected, means nothing."""
        self._quorums = quorums
        self.attempt = 0
        self._outdated = NO_BALLOT

    def hear_leader(self, leader: NodeId, ballot: Ballot, now: float) -> bool:
        """A quorum-connected leader spoke; return whether it is news.

        One of a lower ballot than the leader that we hear is outdated. It need not be once that one is silent: former
        members may have elected it, and the members of today go on under a lower ballot (P17).
        """
        if ballot < self._outdated:
            return False
        self._outdated = ballot
        news = self.leader != leader or self.leader_ballot != ballot
        self._heard_s = now
        if news:
            self.leader, self.leader_ballot = leader, ballot
            self._patience_s = self._timing.election_timeout_s + self._rng.uniform(0, self._timing.election_jitter_s)
            self._losses = 0
            self._deferred = False
            self.attempt = 0
        return news

    def hears_leader(self, now: float) -> bool:
        """Whether a quorum-connected leader spoke within the election timeout: then nobody is granted anything."""
        return now - self._heard_s <= self._timing.election_timeout_s

    @property
    def leader_due_s(self) -> float:
        """The earliest time at which the leader may count as lost."""
        return self._heard_s + self._timing.election_timeout_s

    def lost_leader(self, now: float, allowance_s: float = 0.0) -> bool:
        """Whether the known leader has been silent for longer than our patience and allowance; it is then forgotten."""
        if self.leader is None or now - self._heard_s <= self._patience_s + allowance_s:
            return False
        self.leader, self._outdated = None, NO_BALLOT
        return True

    def on_gone(self, peer: NodeId, now: float) -> bool:
        """`peer` died, or says that it leads no more; return whether it led. No need to sit out the silence."""
        if peer != self.leader:
            return False
        self.leader, self._outdated, self._heard_s = None, NO_BALLOT, _NEVER_S
        self._not_before_s = now + self._rng.uniform(0, self._timing.heartbeat_s)
        return True

    def may_ask(self, now: float) -> bool:
        """Whether it is time to ask the others for consent, again if an attempt got no answer."""
        if self.is_barred or self.leader is not None or self.hears_leader(now) or now < self._not_before_s:
            return False
        return not self.attempt or now - self._asked_s > self._timing.repeat_s

    def ask(self, now: float) -> int:
        """Begin an attempt, our own consent given; return its number."""
        if self.attempt:
            self.back_off(now)
        self.attempt = self._rng.getrandbits(62) | 1
        self._asked_s = now
        self._grants = {self._node}
        return self.attempt

    def on_grant(self, sender: NodeId, attempt: int) -> bool:
        """Count a grant of the current attempt; return whether it is one."""
        if attempt != self.attempt:
            return False
        self._grants.add(sender)
        return True

    def is_granted(self) -> bool:
        """Whether a phase-1 quorum consents to the current attempt."""
        return bool(self.attempt) and not self.is_barred and self._quorums.is_phase1(self._grants)

    def defer(self, now: float) -> bool:
        """Let a better informed peer go first, once: its phase 1 has less to fetch. A courtesy, not a rule (P20b)."""
        if self._deferred:
            return False
        self._deferred = True
        self._not_before_s = now + self._timing.election_jitter_s
        return True

    def yield_to(self, now: float) -> None:
        """Another candidate has our promise: leave it the time to win, and do not outbid it (P19)."""
        self.attempt = 0
        self._not_before_s = max(self._not_before_s, now + self._timing.election_timeout_s)

    def wait_for(self, candidate: NodeId, now: float) -> None:
        """The phase 1 that has our promise makes progress: stand back, and let nobody else in between (P46)."""
        self._standing = candidate, now
        self.yield_to(now)

    def awaits_other(self, sender: NodeId, now: float) -> bool:
        """Whether another node than `sender` was heard to stand within the election timeout."""
        candidate, heard_s = self._standing
        return candidate != sender and now - heard_s <= self._timing.election_timeout_s

    def on_down(self, peer: NodeId) -> None:
        """The process of `peer` is gone, and with it whatever it was standing for."""
        if peer == self._standing[0]:
            self._standing = peer, _NEVER_S

    def back_off(self, now: float) -> None:
        """An attempt or a leadership came to nothing: wait a random time, longer after each loss (P19)."""
        self.attempt = 0
        scale_s = self._timing.heartbeat_s * (1 << min(self._losses, _BACKOFF_DOUBLINGS_MAX))
        self._losses += 1
        self._not_before_s = now + self._rng.uniform(0, 1) * scale_s
