"""One node's part in Multi-Paxos: the steps that the runtime calls, and the handlers for the messages of peers.

The runtime is the code that does the I/O (`node/replication/engine.py`). A step only changes memory, and collects in
`out`, an `Effects`, what the runtime has to send, store and apply. The commit slot is the slot up to which this node
knows all slots to be chosen. Codes such as P17 name rules in `docs/rules.md`.

`Replica` inherits its changes of role, and helpers such as `_vote_for_own`, from `role_transitions.py`, and its fields
from `replica_base.py`. `_leader` holds the state of this node's own leadership, and is None unless this node leads.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from random import Random

from paxoskv.paxos.ballot import NO_BALLOT, Ballot, NodeId, Slot, Value
from paxoskv.paxos.configurations import Configurations
from paxoskv.paxos.effects import Effects, SaveCompaction
from paxoskv.paxos.leadership_transfer import Transfer
from paxoskv.paxos.legacy_leader_eligibility import FULL_REPORT
from paxoskv.paxos.log import Log
from paxoskv.paxos.messages import (
    Accept,
    AcceptAgain,
    Accepted,
    CandidateProgress,
    CatchUp,
    Eligibility,
    Envelope,
    FetchVote,
    FetchVoteReply,
    Heartbeat,
    HeartbeatAck,
    Learn,
    Message,
    NoDiskSpace,
    Prepare,
    PreVote,
    PreVoteReply,
    Promise,
    ReadIndex,
    ReadIndexReply,
    Rejected,
    TimeoutNow,
    ValueNeeded,
)
from paxoskv.paxos.role_transitions import Roles
from paxoskv.paxos.settings import Role, Settings

__all__ = ["Replica", "Role", "Settings"]

_COUNTED_FOR_QUORUM = frozenset({Accepted, NoDiskSpace, PreVoteReply, FetchVoteReply})
"""Messages that count towards a quorum. They are ignored if they come from a learner or a former member (P17).

Promises count too, but may come from the next members. A `Candidate` filters them itself, as `LeaderEligibility` does
with reports.
"""


class Replica(Roles):
    """The core. Time comes in as `now` (monotonic seconds), randomness as `rng`; all output is Effects.

    log:  as recovered from the journal; promised: the durable promise.
    Every method that returns Effects is one step: the runtime carries them out in the order of their fields
    before the next step.
    """

    def __init__(self, settings: Settings, log: Log, promised: Ballot, rng: Random, now: float) -> None:
        super().__init__(settings, log, promised, rng, now)
        self._handlers: dict[type, Callable[..., None]] = {
            Heartbeat: self._on_heartbeat,
            HeartbeatAck: self._on_heartbeat_ack,
            PreVote: self._on_pre_vote,
            PreVoteReply: self._on_pre_vote_reply,
            Prepare: self._on_prepare,
            CandidateProgress: self._on_standing,
            Promise: self._on_promise,
            Accept: self._on_accept,
            AcceptAgain: self._on_accept_again,
            ValueNeeded: self._on_lacks,
            Accepted: self._on_accepted,
            Rejected: self._on_rejected,
            CatchUp: self._on_catch_up,
            Learn: self._on_learn,
            FetchVote: self._on_recall,
            FetchVoteReply: self._on_recalled,
            ReadIndex: self._on_read_index,
            ReadIndexReply: self._on_read_index_reply,
            TimeoutNow: self._on_timeout_now,
            Eligibility: self._on_ability,
            NoDiskSpace: self._on_full,
        }

    # Steps

    def on_message(self, sender: NodeId, message: Message, now: float) -> Effects:
        """Pass a message to the handler for its type, and return the effects.

        Late, repeated and reordered messages are harmless (P31). A node whose log conflicts with that of the others
        (`log_conflict`) ignores all messages.
        Raises: Implausible, if no correct peer would send this message. Nothing has been changed then.
        """
        out = Effects()
        if self.log_conflict:
            return out
        # A message that counts towards a quorum is ignored unless its sender is a voting member.
        if type(message) not in _COUNTED_FOR_QUORUM or sender in self._quorums.members:
            self._handlers[type(message)](sender, message, now, out)
        return self._finish(now, out)

    def on_timer(self, now: float) -> Effects:
        """To be called every few milliseconds, or at `idle_until_s`; late calls are harmless."""
        out = Effects()
        if self.log_conflict:
            return out
        self._stalls.expire(now)
        self._election.patience_s = self._connectivity.patience_s
        self._assess_disks(now)
        if self._leader:
            self._lead(self._leader, now, out)
        else:
            self._follow(now, out)
        self._report_ability(now, out)
        if self._leader_reads and not self._leader_reads.is_idle:
            self._serve_reads(now, out)
        self._repairer.on_timer(now, out)
        if self._connectivity.is_due(now):
            self._begin_round(now, out)
        return self._finish(now, out)

    def on_stall(self, stall_s: float, now: float) -> None:
        """This node has not run for `stall_s`. To be called before the `on_timer` that came late (P57)."""
        self._stalls.add(stall_s, now)

    def on_arriving(self, sender: NodeId, now: float) -> None:
        """A part of a large message has arrived. A candidate or a learner keeps waiting for the rest (P46)."""
        self._candidate_s = now
        self._learner.on_arriving(sender, now)

    def on_written(self, ticket: int, now: float) -> None:
        """Note that all records up to `ticket`, the number that `_finish` gave them, are now durable.

        Nothing is returned, because the runtime itself holds and sends the messages that waited for the records.
        """
        # A stored vote also records the commit slot of its time. `_disk` measures how long the write took, and returns
        # the highest commit slot in these records. Up to that slot, the journal can now supply chosen values to peers.
        self.log.settle(self._disk.on_written(ticket, now))

    def on_disk_full(self, is_full: bool, now: float) -> Effects:
        """The disk takes no more votes, or takes them again (P9). Promises always have room.

        A candidate whose disk has just filled up gives up.
        """
        out = Effects()
        if is_full and not self._disk.is_full and self.role is Role.CANDIDATE:
            self._become_follower(now, out)
        self._disk.is_full = is_full
        self.log.on_disk(is_full)
        return self._finish(now, out)

    def bar(self, is_barred: bool, now: float) -> Effects:
        """Forbid this node to lead, or allow it again. Its state is wrong, but its promises and votes are not (P49)."""
        out = Effects()
        self._election.is_barred = is_barred
        if is_barred and self.role is not Role.FOLLOWER:
            self._resign("this node's state differs from that of the majority", now, out)
        return self._finish(now, out)

    def on_trim(self, slot: Slot) -> None:
        """The journal is about to delete the votes up to `slot`, because a checkpoint covers them (P15)."""
        self.log.trim(slot)
        self._repairer.on_trim(slot)

    def on_state(self, slot: Slot, promised: Ballot, now: float) -> Effects:
        """The state at `slot`, beyond our commit slot, was copied from a peer and is durable (P15, P16).

        promised: at least as high as any ballot under which a slot up to there was chosen. We promise it too. Otherwise
        a deposed leader might get a vote in those slots that we must not give (P1a).
        """
        assert self._leader is None, f"leading {self.promised}, and behind at slot {slot}"
        out = Effects()
        if promised > self.promised:
            self._acceptor.keep_promise(promised, out)
            self._become_follower(now, out)
        out.persist.append(SaveCompaction(slot))
        self.log.jump(slot, promised)
        self._repairer.on_trim(slot)
        self._learner.on_state(out)
        if self._candidate:
            self._candidate_s = now
            self._try_to_lead(self._candidate, now, out)
        return self._finish(now, out)

    def on_applied(self, slot: Slot, now: float, changed: Configurations | None = None) -> Effects | None:
        """Note that the state machine has applied all slots up to `slot`, and continue what had to wait for that.

        The members are changed by commands in the log, and a change takes effect a fixed number of slots later. So this
        node knows who votes only up to `log.open_to`, and must not propose beyond it (P17). Applying moves that limit
        forward. A "configuration" is a set of members, with the first slot that they decide.

        changed: all known configurations, if a command has changed them since the last call.
        Returns None if there is nothing to do, which is the usual case.
        """
        leader, log = self._leader, self.log
        # A leader is blocked if its next slot is beyond the limit. A candidate may be waiting for the limit too.
        was_blocked = self._candidate is not None or (leader is not None and leader.next_slot > log.open_to)
        if changed is not None:
            self._configurations = changed
        # Look up the members that decide the slot after `slot`, and the new limit.
        configuration, log.open_to = self._configurations.at(slot)
        if not was_blocked and changed is None and configuration is self._configuration:
            return None
        out = Effects()
        former, self._configuration = self._configuration, configuration
        # Switch to the new members if there are any. Otherwise let a candidate or a leader continue its work.
        if configuration != former:
            self._become_one_of(configuration, now, out)
        elif self._candidate:
            self._try_to_lead(self._candidate, now, out)
        elif self._leader:
            self._go_on(self._leader, now, out)
        return self._finish(now, out)

    def on_damaged(self, slots: Collection[Slot], now: float) -> Effects:
        """The journal has found the records of `slots` damaged. Have them rewritten (P5)."""
        out = Effects()
        self._repairer.on_damaged(slots, now, out)
        return self._finish(now, out)

    def on_peer_down(self, peer: NodeId, now: float) -> Effects:
        """The process of `peer` is gone (its port refuses connections), so there is no need to wait for a timeout."""
        out = Effects()
        self._connectivity.on_down(peer)
        self._election.on_down(peer)
        self._abilities.forget(peer)
        self._learner.on_down(peer)
        if self._leader is None and self._election.on_gone(peer, now):
            self._forget_leader(out)
        return self._finish(now, out)

    def propose(self, value: Value, now: float) -> tuple[Slot, Effects]:
        """Propose `value` for the next slot, and return that slot and the effects. Requires `can_propose()`.

        The value is chosen if the slot later appears in `Effects.chosen` while this node still leads under the same
        ballot. After a change of leader, the slot may hold another value.
        """
        assert self._leader is not None, "propose without leading"
        assert self._leader.has_room(), f"propose with a full window before slot {self._leader.next_slot}"
        out = Effects()
        accept = self._leader.propose(value, now, out)
        self._vote_for_own(accept, now, out)
        # The current members have a last slot (`end`) only if a change of members is pending. The change takes effect
        # after that slot, so `_go_on` proposes a few no-ops after this write to get there sooner (P17).
        if self._configurations.end(self._configuration.first_slot) is not None:
            self._go_on(self._leader, now, out, has_proposed=True)
        return accept.slot, self._finish(now, out)

    def announce_commit(self, now: float) -> Effects:
        """Send the next heartbeat now, if this node leads: it tells the followers how much is chosen."""
        out = Effects()
        if self._leader:
            self._begin_round(now, out)
        return self._finish(now, out)

    def on_commit(self, sender: NodeId, ballot: Ballot, slot: Slot, now: float) -> Effects:
        """`sender` has applied `slot` while it led under `ballot`. Its next heartbeat would say the same (P14)."""
        out = Effects()
        if ballot.node == sender and slot > self.log.commit_slot and not (self._leader or self.log_conflict):
            self._learner.on_commit(sender, ballot, slot, now, out)
        return self._finish(now, out)

    def read(self, token: int, now: float) -> Effects:
        """Ask for a linearizable read. The token comes back in `reads_ready` or `reads_failed`.

        A leader confirms the read with a quorum, and a follower asks its leader. A leader that is waiting for the
        promises of new members holds the read until it has them. The read fails at once if no leader is known, or if
        this node is repairing its journal: that may take any time, and other nodes can serve the read.
        """
        out = Effects()
        if self._leader_reads:
            self._leader_reads.add(token)
            self._serve_reads(now, out)
        elif self.is_renewing:
            self._held_reads.tokens.append(token)
        elif self._election.leader is not None and not self.log.is_repairing:
            self._follower_reads.add(token)
            self._ask_for_reads(now, out)
        else:
            out.reads_failed.append(token)
        return self._finish(now, out)

    def hand_over(self, successor: NodeId, now: float) -> Effects:
        """Transfer leadership to a peer; only while leading. If the peer does not take over soon, we continue (P37).

        Nothing happens if the peer has no vote, because the members may just have changed.
        """
        assert self._leader is not None, "hand over without leading"
        assert successor != self.node, f"node {successor} leads already"
        out = Effects()
        if successor in self._quorums.members:
            if self.is_distant:  # this round keeps us in touch until the first one after the silence is answered
                self._begin_round(now, out)
            slot_s = max(self._leader.slot_s(now), self._connectivity.round_trip_to(successor))
            self._transfer = Transfer(successor, self._timing, slot_s, now)
        return self._finish(now, out)

    def step_down(self, now: float) -> Effects:
        """Give up leading, for instance to shut down. A successor need not wait for a timeout."""
        out = Effects()
        if self._leader:
            out.note("leader leaves in order")
        self._resign("this node is stopping", now, out)
        return self._finish(now, out)

    # Heartbeats and elections

    def _on_heartbeat(self, sender: NodeId, msg: Heartbeat, now: float, out: Effects) -> None:
        """Acknowledge, follow the sender if it is our leader, and learn from any sender that is ahead of us."""
        self._plausibility.check_round(msg.ballot)
        out.send_now.append(Envelope(sender, HeartbeatAck(msg.ballot, msg.round, self.promised)))
        self._connectivity.on_heartbeat(sender, msg, now, has_declined=self._abilities.has_declined(sender))
        is_leader = msg.ballot.node == sender
        if is_leader and msg.ballot >= self.promised:
            self._hold.on_acknowledged(msg.ballot, msg.round, now)
        if is_leader and self._leads_us(msg.ballot, msg.commit_slot):
            if msg.connected or self._would_do_no_better(now):
                self._hear_leader(sender, msg.ballot, now, out)
            self._on_commit(sender, msg, now, out)
            return
        self._learner.note(sender, msg.commit_slot)
        if msg.ballot == NO_BALLOT and self._leader is None and self._election.on_gone(sender, now):
            self._forget_leader(out)
        if self.leader is None:
            self._learner.ask(self._teacher(sender, now), now, out)

    def _teacher(self, sender: NodeId, now: float) -> NodeId:
        """Return whom to ask for chosen values. A request that is lost on a one-way link would hold up the next one."""
        peers = (sender, *self._learner.teachers(self.log.commit_slot + 1))
        return next((peer for peer in peers if self.hears(peer, now)), sender)

    def _would_do_no_better(self, now: float) -> bool:
        """Whether to follow a leader that is out of touch. It makes way only for an able node with quick links."""
        if not self._connectivity.has_quick_links:
            return True
        return self._reaches_quorums(now) and not (self._connectivity.may_lead and self._is_able(now))

    def _on_heartbeat_ack(self, sender: NodeId, msg: HeartbeatAck, now: float, out: Effects) -> None:
        """Count a peer's answer to a heartbeat. It shows that the link works, and may confirm reads or extend a lease.

        The answer names the highest ballot that the peer has promised. If that is above ours, another node has
        campaigned since, and this leader steps down instead of confirming any read.
        """
        self._plausibility.check_round(msg.promised)
        if self._leader and not self._connectivity.reaches(self._quorums.phase2 - 1, now):
            # Until this answer we were out of touch with a quorum. No lease could be renewed in that time, so the
            # runtime leaves it out of the time by which leases expire (P18).
            self.alone_s = now
        self._connectivity.on_ack(sender, msg, now)
        is_member = sender in self._quorums.members
        if self._lease and is_member:
            self._lease.on_ack(sender, msg, self._connectivity.began_s(msg.round))
        if not is_member:
            return  # a non-member has no vote, so its promise does not matter
        if self._leader and msg.promised > self._leader.ballot:
            self._give_way(sender, msg.promised, now, out)
        elif self._leader_reads and not self._leader_reads.is_idle:
            self._leader_reads.on_ack(sender, msg)
            self._serve_reads(now, out)
        elif self._candidate:
            self._candidate.on_ack(sender, msg.promised)

    def _on_pre_vote(self, sender: NodeId, msg: PreVote, now: float, out: Effects) -> None:
        """Grant consent, unless we hear a quorum-connected leader or are one (P20, P21), or a hold forbids a promise.

        Also refuse while another candidate that has our promise makes progress. A candidate that outbids it would have
        to fetch the same votes again (P46).
        """
        if self._leader and self._disk.is_full and self.older_peers.is_offer(sender, now):
            self._resign(f"this node's disk is full, and node {sender} can lead", now, out)
        elif self._leader or self._election.hears_leader(now):
            out.note("consent refused: a leader is heard", f"node {sender} asks, and node {self.leader} leads")
        elif self._hold.is_on(now):
            out.note("consent held back for a lease", f"node {sender} asks")
        elif self._election.awaits_other(sender, now):
            out.note("consent refused: another node stands", f"node {sender} asks")
        else:
            out.send_now.append(Envelope(sender, PreVoteReply(msg.attempt)))

    def _on_pre_vote_reply(self, sender: NodeId, msg: PreVoteReply, now: float, out: Effects) -> None:
        if not self._election.on_pre_vote_reply(sender, msg.attempt):
            out.note("late consent", f"of node {sender}")
        if self.role is not Role.FOLLOWER or not self._election.is_granted() or self._hold.is_on(now):
            return
        if not self._leaves_it_to_another(now):  # Reports may have arrived since we asked.
            self._become_candidate(now, out)

    def _on_ability(self, sender: NodeId, msg: Eligibility, now: float, out: Effects) -> None:
        self._abilities.on_report(sender, msg, now)

    def _on_full(self, sender: NodeId, msg: NoDiskSpace, now: float, out: Effects) -> None:
        """An older peer has a full disk. If that is our leader, it makes way only for a follower that asks (P9)."""
        if msg.ballot != self.ballot:
            return
        self._abilities.on_report(sender, FULL_REPORT, now)
        if not self._leader and self._is_able(now):
            attempt = self._connectivity.round  # It is not the election's, so a PreVoteReply is ignored.
            out.send_now.append(Envelope(sender, PreVote(attempt)))

    def _on_timeout_now(self, sender: NodeId, msg: TimeoutNow, now: float, out: Effects) -> None:
        """End the leader's hold, and campaign if we are the successor. If we cannot yet, the leader repeats this."""
        self._plausibility.check_owner(sender, msg.ballot)
        if msg.ballot < self.promised or not self._hold.on_given_up(msg.ballot, msg.round):
            return
        if self.grants_leases:
            out.note("transfer ends a hold", f"node {sender} has given up its lease")
        self._on_commit(sender, msg, now, out)
        is_ours = self._leads_us(msg.ballot, msg.commit_slot) and self._election.leader in (None, sender)
        if msg.successor != self.node or not is_ours or self.role is not Role.FOLLOWER:
            return
        obstacle = self.why_not_leading(now)
        if obstacle is None and self.log.commit_slot < msg.commit_slot:
            obstacle = f"it has to learn up to slot {msg.commit_slot} first"
        if obstacle is None and self._hold.is_on(now):
            obstacle = "another leader may still count on it"
        if obstacle is not None:
            out.note("leadership not taken over", f"node {sender} wants this node to lead, but {obstacle}")
            return
        if self._election.on_gone(sender, now):
            self._forget_leader(out)
        self._become_candidate(now, out)

    # Phase 1

    def _on_prepare(self, sender: NodeId, msg: Prepare, now: float, out: Effects) -> None:
        """Promise, unless a leader may still rely on our hold. The Prepare is then treated as lost (P24).

        That applies even if we have promised exactly its ballot. Such a promise may have come with a copied state, and
        then the candidate has not received it yet.
        """
        self._plausibility.check_owner(sender, msg.ballot)
        if msg.ballot >= self.promised and self._hold.is_on(now, sender):
            out.note("Prepare held back for a lease", f"node {sender} campaigns under {msg.ballot}")
            return
        if self._acceptor.on_prepare(sender, msg, out):
            if self.role is not Role.FOLLOWER:
                self._resign(f"node {sender} campaigns under {msg.ballot}", now, out)
            self._election.yield_to(sender, now)

    def _on_standing(self, sender: NodeId, msg: CandidateProgress, now: float, out: Effects) -> None:
        self._plausibility.check_owner(sender, msg.ballot)
        if msg.ballot == self.promised and self.role is Role.FOLLOWER:
            self._election.wait_for(sender, now)
        elif msg.ballot > self.promised:
            self._election.on_rival(msg.ballot, now)

    def _on_promise(self, sender: NodeId, msg: Promise, now: float, out: Effects) -> None:
        self._plausibility.check_promise(sender, msg)
        candidate = self._candidate or self._next_term
        if candidate is None:
            out.note("promise after the election", f"node {sender} promises {msg.ballot}")
            return
        self._learner.note(sender, msg.commit_slot)
        if candidate.on_promise(sender, msg):
            self._candidate_s = now
        elif msg.ballot != candidate.ballot:
            out.note("stale promise", f"node {sender} promises {msg.ballot}, not {candidate.ballot}")
        elif sender in candidate.promised_by():
            out.note("promise repeated", f"by node {sender}")
        if self._candidate:
            self._try_to_lead(self._candidate, now, out)

    def _on_rejected(self, sender: NodeId, msg: Rejected, now: float, out: Effects) -> None:
        """A member promised a higher ballot: ours has lost. The number is a hint for our next one (P19)."""
        self._plausibility.check_round(msg.promised)
        mine = self._candidate or self._leader
        is_member = sender in self._quorums.members
        if mine and is_member and msg.ballot == mine.ballot and msg.promised > mine.ballot:
            self._give_way(sender, msg.promised, now, out)

    def _give_way(self, sender: NodeId, promised: Ballot, now: float, out: Effects) -> None:
        """A member has promised a higher ballot than ours."""
        out.note(f"{self.role.value} outbid", f"node {sender} has promised {promised}")
        self._resign(f"node {sender} has promised the higher ballot {promised}", now, out)

    # Phase 2

    def _on_accept(self, sender: NodeId, msg: Accept, now: float, out: Effects) -> None:
        """Pass a leader's proposal to the acceptor, which votes for it or rejects it.

        A rejection may reveal that the leader's log conflicts with ours. This node then stops taking part in the
        cluster (`_stand_apart`).
        Raises: Implausible, for example if the ballot belongs to another node than `sender`.
        """
        self._plausibility.check_owner(sender, msg.ballot)
        if self._acceptor.on_accept(sender, msg, out):
            self._on_proposal(sender, msg, now, out)
        elif self.log_conflict:
            self._stand_apart(now, out)

    def _on_accept_again(self, sender: NodeId, msg: AcceptAgain, now: float, out: Effects) -> None:
        self._plausibility.check_owner(sender, msg.ballot)
        if self._acceptor.on_accept_again(sender, msg, out):
            self._on_proposal(sender, msg, now, out)

    def _on_proposal(self, sender: NodeId, msg: Accept | AcceptAgain, now: float, out: Effects) -> None:
        """Use what a proposal says besides its value, after the acceptor has found its ballot valid.

        If the sender is the leader that we should follow, the proposal shows that it is alive, as a heartbeat does. The
        proposal also carries the sender's commit slot, from which we learn which earlier slots are chosen.
        """
        if self._leads_us(msg.ballot, msg.commit_slot):
            self._hear_leader(sender, msg.ballot, now, out)
        self._on_commit(sender, msg, now, out)

    def _on_lacks(self, sender: NodeId, msg: ValueNeeded, now: float, out: Effects) -> None:
        if self._leader:
            self._leader.on_lacks(sender, msg, out)

    def _on_accepted(self, sender: NodeId, msg: Accepted, now: float, out: Effects) -> None:
        """On the leader, count a node's vote, and add the slots that are now chosen to `out.chosen`.

        This is the moment at which a put is decided.
        """
        leader = self._leader
        if leader is None or not leader.on_accepted(sender, msg):
            return
        # Slots are reported as chosen in order. Later slots may already have a quorum of votes and have waited only for
        # this one, so this is a loop.
        while leader.take_chosen(now):
            self._learner.choose_next(out)
        # Only a limited number of slots may be proposed and not yet chosen, so there is now room for more. `recovered`
        # holds what waits for that room: values that a new leader found in phase 1, and no-ops. `_pump` proposes them.
        if leader.recovered:
            self._pump(leader, now, out)

    # Learning

    def _on_commit(
        self,
        sender: NodeId,
        msg: Heartbeat | Accept | AcceptAgain | ReadIndexReply | TimeoutNow,
        now: float,
        out: Effects,
    ) -> None:
        """Learn from the commit slot in a leader's message which slots are chosen.

        If this node is a leader itself, it only remembers how far the sender is. A leader advances its own commit slot
        only by counting votes.
        """
        if self._leader:
            self._learner.note(sender, msg.commit_slot)
        else:
            self._learner.on_commit(sender, msg.ballot, msg.commit_slot, now, out)

    def _on_catch_up(self, sender: NodeId, msg: CatchUp, now: float, out: Effects) -> None:
        self._learner.on_catch_up(sender, msg, out)

    def _on_learn(self, sender: NodeId, msg: Learn, now: float, out: Effects) -> None:
        """Adopt chosen values, unless we lead: a leader advances its commit slot only by counting votes.

        The values do not count as votes either, because they may have been sent before the sender promised a higher
        ballot.
        """
        self._learner.compare(sender, msg)
        self._repairer.on_learn(msg, out)
        if sender == self.node:
            self._acceptor.on_read_back(msg.votes, out)
            if self.log_conflict:
                self._stand_apart(now, out)
        if self._leader:
            out.note("leader ignores a lesson", f"from node {sender}")
        if self._leader or self.log_conflict:
            return
        before = self.log.commit_slot
        self._learner.on_learn(sender, msg, now, out)
        if self._candidate and self.log.commit_slot > before:
            self._candidate_s = now
            self._try_to_lead(self._candidate, now, out)

    def _on_recall(self, sender: NodeId, msg: FetchVote, now: float, out: Effects) -> None:
        self._acceptor.on_recall(sender, msg, out)

    def _on_recalled(self, sender: NodeId, msg: FetchVoteReply, now: float, out: Effects) -> None:
        self._repairer.on_recalled(sender, msg, out)

    # Reads

    def _on_read_index(self, sender: NodeId, msg: ReadIndex, now: float, out: Effects) -> None:
        if self._leader_reads:
            self._leader_reads.add_request(sender, msg.request)
            self._serve_reads(now, out)
        elif self.is_renewing:
            self._held_reads.requests.append((sender, msg.request))

    def _on_read_index_reply(self, sender: NodeId, msg: ReadIndexReply, now: float, out: Effects) -> None:
        if self._leader:
            return
        if not self._follower_reads.on_answer(msg):
            out.note("late read answer", f"from node {sender}")
        self._on_commit(sender, msg, now, out)
        self._ask_for_reads(now, out)

    def _serve_reads(self, now: float, out: Effects) -> None:
        """Pass on the reads that a quorum has confirmed, and send a new round of heartbeats if others wait for one."""
        reads = self._leader_reads
        assert reads is not None, "only a leader serves reads"
        reads.finish_rounds(self.log.commit_slot, self.log.open_to, out)
        if reads.wants_round(self._connectivity.round_trip_s, now):
            self._begin_round(now, out, for_reads=True)
            if self._quorums.phase2 == 1:  # This node alone is a quorum, so the new round is confirmed already.
                reads.finish_rounds(self.log.commit_slot, self.log.open_to, out)

    # Every step

    def _finish(self, now: float, out: Effects) -> Effects:
        """Do the work that ends every step, and return `out`.

        1. If this leader is handing its leadership to a peer (`_transfer`), take the next step of that handover.
        2. If the step has records to store, give them a ticket: the number by which `on_written` reports them durable.
        3. A read must not be answered before the slots that it has to see are chosen. Add the reads whose wait is now
           over to `out.reads_ready`.
        """
        if self._transfer and self._leader:
            self._go_on_with(self._transfer, self._leader, now, out)
        if out.persist:
            out.ticket = self._disk.issue(now, out.persist)
        if self._leader_reads:
            self._leader_reads.release(self.log.commit_slot, out)
        else:
            self._follower_reads.release(self.log.commit_slot, out)
        return out
