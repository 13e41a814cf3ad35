"""The roles of a node (follower, candidate, leader), the transitions between them, and their timer work.

A configuration is a set of members, with the first slot that they decide. The commit slot of a node is the slot up to
which it knows all slots to be chosen. `out` collects what the runtime, which does the I/O, has to send and store. The
fields are described in `replica_base.py`, and codes such as P17 name rules in `docs/rules.md`.
"""

from __future__ import annotations

from collections.abc import Iterable

from paxoskv.paxos.ballot import NO_BALLOT, NOOP, Ballot, NodeId, Slot, Vote
from paxoskv.paxos.candidate import Candidate
from paxoskv.paxos.configurations import Configuration
from paxoskv.paxos.disk_health import SYNCS_MAX
from paxoskv.paxos.effects import RESIGNED, Effects
from paxoskv.paxos.leader import Leader
from paxoskv.paxos.leadership_transfer import Transfer
from paxoskv.paxos.lease import LeaderLease
from paxoskv.paxos.messages import (
    Accept,
    CandidateProgress,
    Eligibility,
    Envelope,
    Heartbeat,
    Prepare,
    PreVote,
    TimeoutNow,
)
from paxoskv.paxos.reads import Group, LeaderReads
from paxoskv.paxos.replica_base import State
from paxoskv.paxos.settings import Role


class Roles(State):
    """The transitions of a `Replica` between its roles.

    This class reads no messages. `Replica` handles them, and calls the transitions.
    """

    # The three roles: each `_become` resets everything its role owns

    def _become_follower(self, now: float, out: Effects) -> None:
        out.reads_failed += self._held_reads.tokens
        self._held_reads = Group()
        if self._leader_reads:
            out.reads_failed += self._leader_reads.take().tokens  # followers notice by themselves
        if self.role is not Role.FOLLOWER:
            out.role_changed = True
            self._election.back_off(now)
            self._connectivity.hurry()
        self.role = Role.FOLLOWER
        self._candidate = self._leader = self._leader_reads = self._lease = self._transfer = self._next_term = None

    def _resign(self, why: str, now: float, out: Effects) -> None:
        """Become a follower. A leader says why."""
        if self._leader:
            out.note(RESIGNED, why)
        self._become_follower(now, out)

    def _become_candidate(self, now: float, out: Effects) -> None:
        # A copied snapshot can carry a higher promise than any message has shown.
        round_ = max(self._plausibility.highest_round, self.promised.round) + 1
        self._plausibility.highest_round = round_
        candidate = Candidate(Ballot(round_, self.node), self._quorums)
        self._await_promises(candidate, now, out)
        self._ask_for_promises(candidate, self.log.commit_slot + 1, self._peers, out)

    def _await_promises(self, candidate: Candidate, now: float, out: Effects) -> None:
        self.role = Role.CANDIDATE
        out.role_changed = True
        self._election.attempt = 0
        self._candidate = candidate
        self._candidate_s = self._campaign_s = now

    def _ask_for_promises(self, candidate: Candidate, from_slot: Slot, peers: Iterable[NodeId], out: Effects) -> None:
        prepare = Prepare(candidate.ballot, from_slot, self._acceptor.held())
        promised = self._acceptor.on_prepare(self.node, prepare, out)
        assert promised, f"our own ballot {candidate.ballot} is below our promise {self.promised}"
        out.send_synced += [Envelope(peer, prepare) for peer in peers]

    def _become_leader(self, ballot: Ballot, recovered: list[Vote], now: float, out: Effects) -> None:
        assert self.promised == ballot, f"leading {ballot} with a promise of {self.promised}"
        self.role = Role.LEADER
        out.role_changed = True
        self._candidate = None
        self._follower_reads.fail(out)
        self._leader = Leader(ballot, self._peers, self._quorums, self._settings.window, self.log, recovered)
        barrier_slot = self._leader.barrier_slot
        self._leader_reads = LeaderReads(self.node, ballot, self._quorums, barrier_slot)
        self._leader_reads.add_all(self._held_reads)
        self._held_reads = Group()
        if self.grants_leases:
            former_round = self._connectivity.round
            self._lease = LeaderLease(ballot, self._quorums, self._settings.lease, barrier_slot, former_round)
        self._begin_round(now, out)
        self._leader_reads.finish_rounds(self.log.commit_slot, self.log.open_to, out)  # alone, it needs no answer
        self._go_on(self._leader, now, out)

    def _become_one_of(self, configuration: Configuration, now: float, out: Effects) -> None:
        """Switch to a new configuration. The role that we had in the former one ends.

        A leader needs the promises of the new members before it proposes anything to them (P17). It has asked for them
        in advance, so they have usually arrived, and it continues to lead.
        """
        has_led, next_term = self.role is Role.LEADER, self._next_term
        reads = self._leader_reads.take() if self._leader_reads else Group()
        self._become_follower(now, out)
        self._quorums, self._peers = configuration.quorums, configuration.peers_of(self.node)
        self._connectivity.on_members(self._peers, configuration.quorums.members)
        self._election.on_members(configuration.quorums)
        self._abilities.on_members(configuration.quorums)
        self._repairer.on_members(configuration.first_slot, configuration.quorums)
        if has_led and self.node in configuration.quorums.members:
            self._renewed, self._held_reads = self.promised, reads
            candidate = next_term or Candidate(self.promised, self._quorums)
            self._await_promises(candidate, now, out)
            if not candidate.has_quorum():
                self._ask_for_promises(candidate, configuration.first_slot, self._peers, out)
            self._try_to_lead(candidate, now, out)
            out.note("leads on among others" if self._leader else "promises of other members awaited")
        else:
            out.reads_failed += reads.tokens
            if has_led:
                out.note(RESIGNED, "this node is no longer a voter")

    # A leader

    def on_applying(self, began_s: float, now: float) -> list[Envelope]:
        """Applying has taken since `began_s`, and goes on. Return the heartbeats to send at once (P57).

        They are copies of the last round, which is harmless (P31). The followers learn from them what is chosen, and
        apply it at the same time.
        """
        self._stalls.add_work(now - began_s, now)
        if self._leader is None or (self._transfer and self._transfer.is_silent(now)):
            return []
        is_connected = self.is_in_touch(now - self._stalls.allowance_s)
        beat = Heartbeat(self._leader.ballot, self.log.commit_slot, self._connectivity.round, is_connected)
        return [Envelope(peer, beat) for peer in self._peers]

    def _lead(self, leader: Leader, now: float, out: Effects) -> None:
        """Resign if another node would do better (P67, P68). Otherwise repeat the proposals that may be lost."""
        self._look_at_disks(leader, now)
        if why := self._connectivity.why_unfit(self._quorums.phase2 - 1, now - self._stalls.allowance_s):
            out.note("leader without a quorum steps down")
            self._resign(why, now, out)
            if rival := self._connectivity.rival(now):  # or we might win again, because we know first
                self._election.yield_to(rival, now)
        elif (why := self._why_unable(leader, now)) and (successor := self._name_successor(leader, now)):
            out.note("leader makes way for an able node")
            self._resign(f"{why}, and {successor} can lead", now, out)
        else:
            reachable = [peer for peer in self._peers if self._connectivity.hears(peer, now)]
            full = self._abilities.full() if self.log.commit_slot < leader.barrier_slot else ()
            leader.repeat(reachable, now - self._timing.repeat_s, now, out, full)
            self._go_on(leader, now, out)

    def _look_at_disks(self, leader: Leader, now: float) -> None:
        """Note since when bad disks stop this leader, and whether its writes have to be refused (P9).

        A leader whose own disk alone is full lets them wait at first, because a successor usually takes them over.
        """
        abilities = self._abilities
        if not abilities.is_unable(now, is_leading=True):
            leader.unable_s, leader.starved_by = None, ()
            return
        if leader.unable_s is None:
            leader.unable_s = now
        is_stuck = self._disk.is_full and now - leader.unable_s > self._reporting_s + self._connectivity.patience_s
        leader.starved_by = abilities.full() if is_stuck or abilities.lacks_room(now) else ()

    @property
    def _reporting_s(self) -> float:
        """The time in which a second disk may fill up, and a node that needs it can withdraw its claim to be able."""
        return self._timing.repeat_s + self.round_trip_s

    def _why_unable(self, leader: Leader, now: float) -> str | None:
        """Return why this leader is not able, or None (P18, P68).

        A slow disk is no reason, because the peers choose values without our vote. It has to hang, or to hold up writes
        by its backlog. Disks often fill up together, so the others get a moment to report theirs. Otherwise we would
        make way for a node that is about to be no better.

        If our own disk is good, we may have just lost a peer that we need. Its link may only stall. If it is dead, the
        others count on it until their patience ends, and that may be longer than ours.
        """
        disk = self._abilities.disks[self.node]
        if disk.is_hung or self._is_slower_than_others(leader, now):
            return f"this node's disk has finished no write for {self._disk.waited_s(now):.1f} s"
        wait_s = self._reporting_s + (0.0 if disk.is_full else self._timing.patience_s_max)
        if leader.unable_s is None or now - leader.unable_s <= wait_s:
            return None
        return "this node's disk is full" if disk.is_full else "too few nodes within reach have a disk that takes votes"

    def _is_slower_than_others(self, leader: Leader, now: float) -> bool:
        """Whether our disk hangs or holds up writes, and the members that are not late would do for a successor.

        Those that we cannot hear may be dead, so they count only once our disk hangs.
        """
        disk = self._abilities.disks[self.node]
        if not (disk.is_hung or (disk.is_slow and self.is_backlogged)):
            return False
        heard = self._connectivity.heard_members(now)
        late = leader.late_voters(heard, now - self._timing.repeat_s)
        others = len(self._quorums.members) - 1 if disk.is_hung else len(heard)
        return late != heard and others - len(late) >= self._quorums.larger

    def _name_successor(self, leader: Leader, now: float) -> str | None:
        """Return who can lead instead of this leader, which is not able. If nobody can, it stays and serves reads."""
        if successor := self._abilities.successor():
            return f"node {successor}"
        if not self.older_peers.are_among(self._quorums.members):
            return None
        is_full = self._disk.is_full
        is_likely = not self._abilities.lacks_room(now) if is_full else self._is_slower_than_others(leader, now)
        return "a node of an earlier release probably" if is_likely else None

    def _vote_for_own(self, accept: Accept, now: float, out: Effects) -> None:
        """Let this node's acceptor vote for the proposal that this node has just made as the leader.

        The acceptor answers with `Accepted`, as a peer would. The runtime delivers that message to this node only when
        the vote is durable, so the leader never counts a vote that a crash could erase (P64).
        """
        is_valid = self._acceptor.on_accept(self.node, accept, out)
        assert is_valid, f"our own ballot {accept.ballot} is below our promise {self.promised}"

    def _go_on(self, leader: Leader, now: float, out: Effects, *, has_proposed: bool = False) -> None:
        """Propose what waits. If a change of members is known, fill the slots before it, even without writes.

        No-ops go into an idle log, or accompany a write. A steady stream of them would keep slots open all the time,
        and hold up the batches that wait for all earlier slots (P26).
        """
        end = self._configurations.end(self._configuration.first_slot)
        if end is not None:
            if has_proposed or leader.is_idle():
                leader.fill(end)
            self._prepare_next_term(leader, end + 1, out)
        self._pump(leader, now, out)

    def _prepare_next_term(self, leader: Leader, first_slot: Slot, out: Effects) -> None:
        """Run an ordinary phase 1 for our ballot with the members of the slots from `first_slot` on (P17).

        Nothing has been proposed there under this ballot. We propose once a quorum has promised and their slots begin.
        """
        following = self._configurations.of_slot(first_slot)
        if self._next_term is None and self.node in following.quorums.members:
            self._next_term = Candidate(leader.ballot, following.quorums)
            self._ask_for_promises(self._next_term, first_slot, following.peers_of(self.node), out)

    def _pump(self, leader: Leader, now: float, out: Effects) -> None:
        for accept in leader.propose_recovered(now, out):
            self._vote_for_own(accept, now, out)

    def _go_on_with(self, transfer: Transfer, leader: Leader, now: float, out: Effects) -> None:
        """Announce the successor when it is time. Continue to lead if it does not take over (P37)."""
        if transfer.is_overdue(now - self._stalls.allowance_s):
            out.note("transfer came to nothing", f"node {transfer.successor} did not take over in time")
            self._transfer = None
            self._begin_round(now, out)
        elif transfer.is_time_to_tell(leader.is_idle(), now):
            if not leader.is_idle():
                out.note("transfer with open slots", f"node {transfer.successor} has to finish them")
            transfer.on_told(now)
            number = self._connectivity.round
            if self._lease:
                self._lease.give_up(number)
            word = TimeoutNow(leader.ballot, number, self.log.commit_slot, transfer.successor)
            out.send_now += [Envelope(peer, word) for peer in self._peers]

    # A follower, and how it becomes the leader

    def _follow(self, now: float, out: Effects) -> None:
        patience_s = self._connectivity.patience_s
        # A slow disk is idle just after its promise. If the winner made way for it then, it would be busy again.
        is_disk_quick = not self._disk.is_full and self._disk.lasting_sync_s(now) <= self._timing.election_timeout_s
        self._connectivity.may_lead = is_disk_quick and not self._election.is_barred
        if not self._follower_reads.is_idle:
            self._follower_reads.fail_overdue(now - patience_s - self.round_trip_s, out)
            self._ask_for_reads(now, out)
        if self._candidate and now - self._candidate_s > patience_s:
            self._wait_or_give_up(self._candidate, now, out)
        if self._election.lost_leader(now, self._stalls.allowance_s):
            self._forget_leader(out)
        if self._candidate or self._hold.is_on(now) or not self._election.may_start_pre_vote(now):
            return
        if self.node not in self._quorums.members:
            return
        if not self._reaches_quorums(now):
            out.note("no attempt to lead: no quorum is in touch")
        elif self._leaves_it_to_another(now):
            out.note("no attempt to lead: another node is able")
        # With a full disk, let nodes that may have room campaign first. If none does, we at least serve reads (P9).
        elif self._disk.is_stalled(now) and (not self._disk.is_full or self._election.defer(now)):
            out.note("no attempt to lead: the disk takes no votes")
        elif not self._election.awaits_rival(SYNCS_MAX * self._disk.sync_s(now), now):
            self._stand(now, out)

    def _ask_for_reads(self, now: float, out: Effects) -> None:
        """Ask the leader for a read slot. The answer takes our round trip to it, and its own to a quorum."""
        if (leader := self._election.leader) is not None:
            round_trip_s = max(self._connectivity.round_trip_to(leader), self._connectivity.round_trip_s)
            self._follower_reads.ask(leader, round_trip_s, now, out)

    def _wait_or_give_up(self, candidate: Candidate, now: float, out: Effects) -> None:
        """Phase 1 has made no progress for a timeout. If it waits for disks, a new ballot would only add syncs (P19).

        A promise that is missing may also have been lost, so its acceptor is asked again. The wait can last for
        minutes, and those who have promised consent to nobody else. So it ends when only another node is able (P68).
        """
        awaited = candidate.awaited_disks([peer for peer in self._peers if self.hears(peer, now)])
        if awaited and now - self._campaign_s < self._election.disk_patience_s and not self._leaves_it_to_another(now):
            out.note("candidate waits for disks", f"nodes {awaited} have not synced their promises yet")
            self._candidate_s = now
            prepare = Prepare(candidate.ballot, self.log.commit_slot + 1, self._acceptor.held())
            out.send_synced += [Envelope(peer, prepare) for peer in awaited if peer != self.node]
            return
        if awaited:
            self._election.disk_patience_s *= 2
        out.note("candidate gave up", f"promises came from nodes {candidate.promised_by()} alone")
        self._become_follower(now, out)
        if self._disk.is_full and candidate.has_quorum():  # It is behind, and has no room to learn.
            self._election.stand_back(now)

    def _leads_us(self, ballot: Ballot, commit_slot: Slot) -> bool:
        """Whether this node should follow the leader of `ballot`, whose commit slot is `commit_slot` (P17)."""
        # A leader of the current members knows all slots before their first one to be chosen. A leader that knows less
        # was elected by former members, and is not followed, however high its ballot is.
        if commit_slot < self._configuration.first_slot - 1:
            return False
        # A voter follows no leader below its promise. A node without a vote may, because promises only restrict votes.
        return ballot >= self.promised or self.node not in self._quorums.members

    def _hear_leader(self, leader: NodeId, ballot: Ballot, now: float, out: Effects) -> None:
        """Note that `leader` is alive and leads under `ballot`. If this node is a candidate or a leader, it gives up.

        If the leader or its ballot is new to us, the reads that wait for the previous leader fail, and the runtime is
        told of the change.
        """
        if self._leader:
            out.note("deposed leader hears its successor", f"node {leader} leads under {ballot}")
        if self.role is not Role.FOLLOWER:
            self._resign(f"node {leader} leads under {ballot}", now, out)
        if self._election.hear_leader(leader, ballot, now):
            self._follower_reads.fail(out)
            out.role_changed = True

    def _forget_leader(self, out: Effects) -> None:
        out.role_changed = True
        self._follower_reads.fail(out)

    def _stand(self, now: float, out: Effects) -> None:
        """Start a pre-vote. If our own consent is enough, campaign at once."""
        if self._learner.lag() > self._settings.window and self._election.defer(now):
            return
        attempt = self._election.start_pre_vote(now)
        out.send_now += [Envelope(peer, PreVote(attempt)) for peer in self._peers]
        if self._election.is_granted():
            self._become_candidate(now, out)

    def _try_to_lead(self, candidate: Candidate, now: float, out: Effects) -> None:
        """Lead once a quorum has promised, all chosen slots are learned, and every open slot is recovered.

        It must be a quorum of the members of the next slot. Slots that are learned but not applied yet may change those
        members (P17).
        """
        if not candidate.has_quorum() or self.log.commit_slot >= self.log.open_to:
            return
        commit_slot, peer = candidate.best_informed()
        if self.log.commit_slot < commit_slot:
            out.note("candidate has to learn first", f"node {peer} knows up to slot {commit_slot}")
            self._learner.ask(peer, now, out)
            return
        recovered = candidate.recovered(self.log.commit_slot)
        if recovered is None:
            out.note("phase 1 waits for a faulty slot", f"promises came from nodes {candidate.promised_by()} alone")
            return
        if values := sum(vote.value != NOOP for vote in recovered):
            out.note("value of an earlier ballot proposed again", f"in {values} of {len(recovered)} open slots")
        if gaps := sum(vote.ballot == NO_BALLOT for vote in recovered):
            out.note("gap filled with no-op", f"in {gaps} of {len(recovered)} open slots")
        self._become_leader(candidate.ballot, recovered, now, out)

    # All roles

    def _stand_apart(self, now: float, out: Effects) -> None:
        """Our log conflicts with that of a quorum. From now on, send nothing and serve no client."""
        self._resign("this node's log conflicts with that of a quorum", now, out)
        self._election.on_gone(self._election.leader or self.node, now)
        self._forget_leader(out)

    def _begin_round(self, now: float, out: Effects, *, for_reads: bool = False) -> None:
        """Send a round of heartbeats. On a leader, the answers also confirm the reads that are waiting now.

        A leader that has told a successor to take over sends none, because they would start a new read lease (P24).
        for_reads: the round is only for reads, and goes to just enough peers for a quorum.
        """
        if self._transfer and self._transfer.is_silent(now):
            return
        ballot = self._leader.ballot if self._leader else NO_BALLOT
        # This many peers make a quorum with us. A node that does not lead yet would need quorums for both phases.
        need = (self._quorums.phase2 if self._leader else self._quorums.larger) - 1
        number = self._connectivity.begin_round(ballot, self.log.commit_slot, need, now, out, for_reads=for_reads)
        if self._leader_reads and self._leader_reads.wants_round(self._connectivity.round_trip_s, now):
            self._leader_reads.on_round(number, self.log.commit_slot, now)
        if self._candidate:
            out.send_now += [Envelope(peer, CandidateProgress(self._candidate.ballot)) for peer in self._peers]

    def _assess_disks(self, now: float) -> None:
        """Bring the view of all disks up to date. Our own is not blamed for the time in which this node stood still."""
        disk = self._disk.state(self._timing.hung_s, now - self._stalls.allowance_s)
        self._abilities.update(disk, now - self._timing.idle_leader_s)

    def _report_ability(self, now: float, out: Effects) -> None:
        """Tell the other voters who is able: at once if that has changed, and otherwise with every other heartbeat.

        Reports are needed while there is no leader, or a disk is bad. A leader also begins them when its own disk is
        slow, and its followers join in. They all end with their cause, because a good report makes nobody else report.

        A node with a bad disk learns nothing, so it may not know that it has become a voter, or that its leader has.
        """
        abilities, leader, members = self._abilities, self.leader, self._quorums.members
        disk = abilities.disks[self.node]
        is_leader_in_doubt = leader is None or (disk.is_slow if self._leader else abilities.has_reported(leader))
        if not (is_leader_in_doubt or abilities.knows_bad_disk()):
            return
        own = [self.node] if self._is_able(now) else []
        report = Eligibility(disk, tuple(sorted(own + abilities.able_peers())))
        last, last_s = self._reported
        if report == last and now - last_s < self._timing.idle_leader_s:
            return
        self._reported = report, now
        peers = members if leader is None or leader in members else (*members, leader)
        out.send_now += [Envelope(peer, report) for peer in peers if peer != self.node]
        if disk.is_full and self._leader:
            out.send_now += self.older_peers.tell_followers(self._leader.ballot, members, now)
        elif disk.is_full and leader is not None:
            out.send_now += self.older_peers.tell_leader(self._election.leader_ballot)

    def _is_able(self, now: float) -> bool:
        """Whether others may make way for this node: its state lets it lead (P49), and it is proven to be able."""
        if self._election.is_barred or self.log.is_repairing or self.node not in self._quorums.members:
            return False
        return self._abilities.is_able(now, is_campaigning=self.role is Role.CANDIDATE)
