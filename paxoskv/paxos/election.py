"""Decides when a node may campaign: it must reach a quorum, hear no leader, and win a pre-vote.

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
    """What a node that does not lead knows about leaders, and when it may try to become one.

    leader:    the quorum-connected leader heard last, None once it has been silent for too long.
    attempt:   the number of the current pre-vote, 0 if there is none. It is random, so that a late reply to
               another attempt, or from before a restart, is ignored (P31).
    is_barred: this node must not lead for now, even with consent. It still votes.
    patience_s: how long to wait for a leader or an answer. It follows the links (P67). Consent does not depend on it.
    disk_patience_s: how long a campaign waits for syncs. It doubles whenever it runs out, so no disk is too slow.
    """

    def __init__(self, node: NodeId, quorums: Quorums, timing: Timing, rng: Random, now: float) -> None:
        self._node = node
        self._quorums = quorums
        self._timing = timing
        self._rng = rng
        self.leader: NodeId | None = None
        self.leader_ballot: Ballot = NO_BALLOT
        self._outdated: Ballot = NO_BALLOT
        """The ballot of the leader that we hear. A leader with a lower one has been replaced without knowing it."""
        self.attempt = 0
        self.is_barred = False
        self._consenting: set[NodeId] = set()
        self._heard_s = _NEVER_S
        self.patience_s = timing.election_timeout_s
        self._jitter_s = 0.0
        self._not_before_s = now + rng.uniform(1, 2) * timing.heartbeat_s
        self._asked_s = _NEVER_S
        self._losses = 0
        self._deferred = False
        self._standing: tuple[NodeId, float] = (node, _NEVER_S)
        self._yielded: tuple[NodeId, float] = (node, _NEVER_S)
        """The last candidate that got our promise, and when its time to win ends."""
        self._rival = NO_BALLOT
        self._rival_since_s = self._rival_heard_s = _NEVER_S
        self.disk_patience_s = timing.hung_s

    def on_members(self, quorums: Quorums) -> None:
        """Switch to new members. The consent of the former members, and the ballot of their leader, no longer count."""
        self._quorums = quorums
        self.attempt = 0
        self._outdated = NO_BALLOT

    def hear_leader(self, leader: NodeId, ballot: Ballot, now: float) -> bool:
        """Record a message from a quorum-connected leader; return whether the leader or its ballot is new.

        A leader with a lower ballot than the one that we hear is outdated. That ends when the latter falls silent:
        former members may have elected it, while the current members continue under a lower ballot (P17).
        """
        if ballot < self._outdated:
            return False
        self._outdated = ballot
        news = self.leader != leader or self.leader_ballot != ballot
        self._heard_s = now
        if news:
            self.leader, self.leader_ballot = leader, ballot
            self._jitter_s = self._rng.uniform(0, self._timing.election_jitter_s)
            self._losses = 0
            self.disk_patience_s = self._timing.hung_s
            self._deferred = False
            self.attempt = 0
        return news

    def hears_leader(self, now: float) -> bool:
        """Whether a quorum-connected leader was heard within the election timeout. If so, no consent is granted."""
        return now - self._heard_s <= self._timing.election_timeout_s

    @property
    def leader_due_s(self) -> float:
        """The earliest time at which the leader may count as lost."""
        return self._heard_s + self._timing.election_timeout_s

    def lost_leader(self, now: float, allowance_s: float = 0.0) -> bool:
        """Whether the leader has been silent for longer than the patience and allowance. If so, it is forgotten."""
        if self.leader is None or now - self._heard_s <= self.patience_s + self._jitter_s + allowance_s:
            return False
        self.leader, self._outdated = None, NO_BALLOT
        return True

    def on_gone(self, peer: NodeId, now: float) -> bool:
        """`peer` has died or stepped down. Return whether it was the leader; if so, its timeout is not awaited.

        Another candidate that has our promise keeps its time to win: its Prepare may be why the leader has gone (P19).
        """
        if peer != self.leader:
            return False
        self.leader, self._outdated, self._heard_s = None, NO_BALLOT, _NEVER_S
        self._not_before_s = now + self._rng.uniform(0, self._timing.heartbeat_s)
        candidate, until_s = self._yielded
        if candidate != peer:
            self._not_before_s = max(self._not_before_s, until_s)
        return True

    def may_start_pre_vote(self, now: float) -> bool:
        """Whether it is time to ask the others for consent, again if an attempt got no answer."""
        if self.is_barred or self.leader is not None or self.hears_leader(now) or now < self._not_before_s:
            return False
        return not self.attempt or now - self._asked_s > self.patience_s / 2

    def start_pre_vote(self, now: float) -> int:
        """Begin a pre-vote, with our own consent; return its number."""
        if self.attempt:
            self.back_off(now)
        self.attempt = self._rng.getrandbits(62) | 1
        self._asked_s = now
        self._consenting = {self._node}
        return self.attempt

    def on_pre_vote_reply(self, sender: NodeId, attempt: int) -> bool:
        """Count a peer's consent; return whether it belongs to the current attempt."""
        if attempt != self.attempt:
            return False
        self._consenting.add(sender)
        return True

    def is_granted(self) -> bool:
        """Whether a phase-1 quorum consents to the current attempt."""
        return bool(self.attempt) and not self.is_barred and self._quorums.is_phase1(self._consenting)

    def defer(self, now: float) -> bool:
        """Let a better informed peer go first, once: its phase 1 has less to fetch. This is optional (P20b)."""
        if self._deferred:
            return False
        self._deferred = True
        self._not_before_s = now + self._timing.election_jitter_s
        return True

    def yield_to(self, candidate: NodeId, now: float) -> None:
        """Another candidate has our promise, or better links. Give it time to win, and do not outbid it (P19)."""
        self.attempt = 0
        until_s = now + self.patience_s
        self._yielded = candidate, until_s
        self._not_before_s = max(self._not_before_s, until_s)

    def wait_for(self, candidate: NodeId, now: float) -> None:
        """The candidate that has our promise makes progress. Keep waiting, and refuse consent to others (P46)."""
        self._standing = candidate, now
        self.yield_to(candidate, now)

    def on_rival(self, ballot: Ballot, now: float) -> None:
        """A node campaigns above our promise. Its Prepare has not come, because it syncs its own promise first."""
        if ballot > self._rival:
            self._rival, self._rival_since_s = ballot, now
        if ballot == self._rival:
            self._rival_heard_s = now

    def awaits_rival(self, patience_s: float, now: float) -> bool:
        """Whether to wait for that Prepare. Otherwise slow nodes would outbid each other during their syncs (P19)."""
        return now - self._rival_since_s < patience_s and now - self._rival_heard_s <= self._timing.election_timeout_s

    def awaits_other(self, sender: NodeId, now: float) -> bool:
        """Whether a node other than `sender` was heard campaigning within the election timeout."""
        candidate, heard_s = self._standing
        return candidate != sender and now - heard_s <= self._timing.election_timeout_s

    def on_down(self, peer: NodeId) -> None:
        """The process of `peer` is gone, so its campaign is over."""
        if peer == self._standing[0]:
            self._standing = peer, _NEVER_S

    def back_off(self, now: float) -> None:
        """An attempt or a leadership has failed. Wait for a random time that grows with each failure (P19)."""
        self.attempt = 0
        scale_s = self._timing.heartbeat_s * (1 << min(self._losses, _BACKOFF_DOUBLINGS_MAX))
        self._losses += 1
        self._not_before_s = now + self._rng.uniform(0, 1) * scale_s

    def stand_back(self, now: float) -> None:
        """Let the others campaign first. Those that have promised our ballot still wait for their own patience."""
        self._not_before_s = now + self._timing.patience_s_max + self.patience_s
