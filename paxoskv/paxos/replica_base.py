"""The parts of a replica, and what the runtime may ask about them."""

from __future__ import annotations

from random import Random

from paxoskv.paxos.acceptor import Acceptor
from paxoskv.paxos.ballot import NO_BALLOT, Ballot, NodeId, Slot
from paxoskv.paxos.candidate import Candidate
from paxoskv.paxos.configurations import Configuration, Configurations
from paxoskv.paxos.connectivity import Connectivity
from paxoskv.paxos.disk_health import DiskProgress
from paxoskv.paxos.election import Election
from paxoskv.paxos.leader import Leader
from paxoskv.paxos.leader_eligibility import LeaderEligibility
from paxoskv.paxos.leadership_transfer import Transfer
from paxoskv.paxos.learner import Learner
from paxoskv.paxos.lease import Hold, LeaderLease
from paxoskv.paxos.legacy_leader_eligibility import OlderPeers
from paxoskv.paxos.log import Log
from paxoskv.paxos.message_validation import MessageValidator
from paxoskv.paxos.messages import DiskState, Eligibility
from paxoskv.paxos.pause_aware_timeouts import Stalls
from paxoskv.paxos.quorum import Quorums
from paxoskv.paxos.reads import FollowerReads, Group, LeaderReads
from paxoskv.paxos.record_repair import Repairer
from paxoskv.paxos.settings import Role, Settings
from paxoskv.paxos.timing import LONG_LINK_S


class State:
    """All the state of a `Replica`. Nothing here changes it: `Roles` and `Replica` do.

    A role's parts exist only while the node has that role: `_candidate` for a candidate, and `_leader`,
    `_leader_reads`, `_lease`, `_transfer` and `_next_term` for a leader. The other parts explain themselves.

    founding:      the configuration of slot 1. `_configurations` holds it and the later ones.
    _configuration: the one that decides the next slot to be applied. `_quorums` and `_peers` come from it.
    _campaign_s:   when this campaign began. _candidate_s: when it last made progress, or asked again.
    _reported:     the last report of this node's ability, and when it was sent.
    _next_term:    a leader's phase 1 with the next members, which runs while the present ones still decide (P17).
    _renewed:      the ballot that this node has carried over to new members. See `is_renewing`.
    _held_reads:   the reads that wait meanwhile.
    alone_s:       when an answer last found this leader out of touch. Log time must not miss such a moment (P18).
    is_backlogged: writes wait because too much waits for this node's disk. The runtime sets it.
    """

    def __init__(self, settings: Settings, log: Log, promised: Ballot, rng: Random, now: float) -> None:
        self.node = settings.node
        self.role = Role.FOLLOWER
        self.log = log
        self._settings = settings
        self.founding = Configuration(1, settings.quorums)
        self._configurations = Configurations((self.founding,), settings.alpha)
        self._configuration = self._configurations.of_slot(1)
        self._quorums = settings.quorums
        self._timing = settings.timing
        self._peers = self._configuration.peers_of(settings.node)
        self._acceptor = Acceptor(settings.node, log, promised, rng.getrandbits(62))
        self._learner = Learner(settings.node, log, settings.timing)
        self._repairer = Repairer(settings.node, log, self._learner, settings.timing, settings.quorums)
        self._connectivity = Connectivity(self._peers, settings.timing, rng.getrandbits(62))
        self._election = Election(settings.node, settings.quorums, settings.timing, rng, now)
        self._disk = DiskProgress(settings.timing.election_timeout_s)
        self._abilities = LeaderEligibility(settings.node, settings.quorums, self._connectivity)
        self._reported: tuple[Eligibility | None, float] = None, now
        self.older_peers = OlderPeers(self._connectivity, self._abilities)
        self._stalls = Stalls(settings.timing.election_timeout_s)
        self._hold = Hold(settings.lease, now)
        self._candidate: Candidate | None = None
        self._candidate_s = self._campaign_s = now
        self._leader: Leader | None = None
        self._next_term: Candidate | None = None
        self._leader_reads: LeaderReads | None = None
        self._lease: LeaderLease | None = None
        self._transfer: Transfer | None = None
        self._follower_reads = FollowerReads(rng.getrandbits(62))
        self._renewed = NO_BALLOT
        self._held_reads = Group()
        self.alone_s = float("-inf")
        self.is_backlogged = False
        self._plausibility = MessageValidator(promised.round)
        _, log.open_to = self._configurations.at(log.commit_slot)

    @property
    def members(self) -> tuple[NodeId, ...]:
        """The current voters."""
        return tuple(self._quorums.members)

    @property
    def quorums(self) -> Quorums:
        """The quorums of the current voters."""
        return self._quorums

    @property
    def first_slot(self) -> Slot:
        """The first slot that the current members decide."""
        return self._configuration.first_slot

    def disk_of(self, node: NodeId, now: float) -> DiskState:
        """Return what is known to be wrong with the disk of a member, which may be this node or a learner (P68)."""
        return self._abilities.disk_of(node, now - self._timing.idle_leader_s)

    def behind(self, peer: NodeId) -> int | None:
        """How many chosen slots a peer lacks, by its last report; None if it has never reported."""
        known = self._learner.known(peer)
        return None if known is None else max(0, self.log.commit_slot - known)

    @property
    def leader(self) -> NodeId | None:
        """The leader this node knows of, itself included."""
        return self.node if self._leader else self._election.leader

    @property
    def ballot(self) -> Ballot:
        """The leadership this node takes part in, NO_BALLOT if it knows of none."""
        if self._leader:
            return self._leader.ballot
        return self._election.leader_ballot if self._election.leader else NO_BALLOT

    @property
    def is_renewing(self) -> bool:
        """Whether this node has led the former members, and still lacks promises of the new ones (P17).

        It leads again after at most one round trip, so requests may wait meanwhile.
        """
        return self._candidate is not None and self._candidate.ballot == self._renewed

    @property
    def promised(self) -> Ballot:
        """The highest ballot promised."""
        return self._acceptor.promised

    @property
    def log_conflict(self) -> str | None:
        """Why this node has stopped participating: its log conflicts with that of a quorum. Otherwise None."""
        return self._acceptor.log_conflict

    @property
    def next_slot(self) -> Slot:
        """The slot of the next proposal; only while leading."""
        assert self._leader is not None, "only a leader has a next slot"
        return self._leader.next_slot

    @property
    def damaged_slots(self) -> list[Slot]:
        """The slots whose records are damaged and not rewritten yet (P5)."""
        return [*self._repairer.wanted, *self.log.faulty]

    @property
    def grants_leases(self) -> bool:
        """Whether there are leases in this cluster (P24)."""
        return self._settings.lease.are_granted

    def has_lease(self, now: float) -> bool:
        """Whether no node can have a newer state than ours, once all chosen slots are applied (P23, P24)."""
        return self._lease is not None and self._lease.holds(self.log.commit_slot, now)

    def hears(self, peer: NodeId, now: float) -> bool:
        """Whether a heartbeat round trip with `peer` began within the patience with its link (P67)."""
        return self._connectivity.hears(peer, now)

    def round_began_s(self, number: int) -> float | None:
        """Return when a round of heartbeats was sent, None if that was longer ago than the longest patience."""
        return self._connectivity.began_s(number)

    def is_in_touch(self, now: float) -> bool:
        """Whether this node leads, and round trips with a quorum began within the last election timeout."""
        return self._leader is not None and self._connectivity.reaches(self._quorums.phase2 - 1, now)

    def reached_s(self, applied_slot: Slot, now: float) -> float | None:
        """Return when this leader's last round trip with a quorum began.

        All writes that were acknowledged before that time are applied here. Returns None if this node does not lead,
        has not yet applied what was chosen before it led, or no longer knows the time because peers are gone.
        """
        if self._leader is None or applied_slot < self._leader.barrier_slot:
            return None
        return self._connectivity.reached_s(self._quorums.phase2 - 1, now)

    @property
    def round_trip_s(self) -> float:
        """The time that the links need to the nearest quorum and back."""
        return self._connectivity.round_trip_s

    @property
    def is_distant(self) -> bool:
        """Whether that round trip is long enough for slots to overlap."""
        return self._connectivity.round_trip_s >= LONG_LINK_S

    def pause_s(self, now: float) -> float:
        """Return how soon a distant leader should propose beside its open slots; infinity if it should not.

        On links that stall, a slot may take many round trips. All its time beyond a sync is then put down to them.
        """
        if self._leader is None:
            return float("inf")
        link_s = 0.0 if self._connectivity.has_quick_links else self._leader.slot_s(now) - self._disk.sync_s(now)
        return self._leader.pause_s(max(self.round_trip_s, link_s), now)

    def sync_s(self, now: float) -> float:
        """Return how long this node's disk currently needs for a sync. One slow sync counts while slots are open."""
        is_writing = self._leader is not None and not self._leader.is_idle()
        return self._disk.sync_s(now) if is_writing else self._disk.lasting_sync_s(now)

    def can_propose(self) -> bool:
        """Whether this node leads, is not handing its leadership to a peer, and has room for another proposal."""
        return self._leader is not None and self._transfer is None and self._leader.has_room()

    @property
    def starved_by(self) -> tuple[NodeId, ...]:
        """The members whose full disks keep this leader from getting anything chosen; empty if there are none (P9)."""
        return self._leader.starved_by if self._leader else ()

    @property
    def successor(self) -> NodeId | None:
        """The node to which this leader is transferring leadership, None once that has failed."""
        return self._transfer.successor if self._transfer else None

    def why_not_leading(self, now: float) -> str | None:
        """Return what would keep this node from leading if it were asked to, None if nothing would."""
        if self._election.is_barred:
            return "its state is not that of the majority"
        lag = self._learner.lag()
        if self.node not in self._quorums.members:
            return "it has no vote"
        if self.log.is_repairing:
            return "it repairs its journal"
        if lag > self._settings.window:
            return f"it is {lag} slots behind"
        if self._disk.is_stalled(now):
            return "its disk takes no votes"
        if not self._reaches_quorums(now):
            return "it does not reach a quorum"
        return "too few nodes in its reach have a disk that takes votes" if self._leaves_it_to_another(now) else None

    def idle_until_s(self, now: float) -> float:
        """Return when `on_timer` is needed next, provided that only heartbeats arrive until then (P58)."""
        if not self._disk.is_idle or self._repairer.wanted:
            return now
        timing, slot = self._timing, self.log.commit_slot
        if self._leader and self._has_nothing_to_lead(self._leader, now):
            interval_s = timing.heartbeat_s if self._lease else timing.idle_leader_s  # a lease must not run out
            return self._connectivity.idle_until_s(slot, interval_s)
        if self.role is Role.FOLLOWER and self._follower_reads.is_idle:
            return min(self._connectivity.idle_until_s(slot, timing.idle_follower_s), self._election.leader_due_s)
        return now

    def _has_nothing_to_lead(self, leader: Leader, now: float) -> bool:
        """Whether no write, read, transfer or change of members is under way, and a quorum is healthy."""
        assert self._leader_reads is not None, "a leader serves reads"
        if self._transfer or leader.starved_by or self._configurations.end(self._configuration.first_slot) is not None:
            return False
        return leader.is_idle() and self._leader_reads.is_idle and self.is_in_touch(now)

    def _reaches_quorums(self, now: float) -> bool:
        """Whether round trips prove that this node could win an election, and choose values."""
        return self._connectivity.why_unfit(self._quorums.larger - 1, now) is None

    def _leaves_it_to_another(self, now: float) -> bool:
        """Whether this node must not campaign, because it is not able and another node is (P68)."""
        return self._abilities.is_unable(now) and self._abilities.successor() is not None
