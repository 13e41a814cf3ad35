"""The learner: finds out what was chosen, in order, and asks for what it missed.

The commit slot of a node is the slot up to which it knows all slots to be chosen and has their values.
"""

from __future__ import annotations

from paxoskv.paxos.acceptor import PART_BYTES_MAX
from paxoskv.paxos.ballot import Ballot, NodeId, Slot, Vote
from paxoskv.paxos.effects import Effects, Load, SaveVote
from paxoskv.paxos.log import Log
from paxoskv.paxos.message_validation import Implausible
from paxoskv.paxos.messages import CatchUp, Envelope, Learn
from paxoskv.paxos.timing import Timing

TOLD_MAX = 8
"""The commit slots that leaders have announced are kept for this many ballots, the latest ones."""


class Learner:
    """Advances the commit slot of `log` over the slots that it can prove to be chosen.

    Multi-Paxos has no log matching: "chosen up to N" says nothing about a vote of another ballot (P14). If a node
    starts with a damaged record of a chosen slot, it learns the later chosen slots from its own journal, as if that
    were a peer. It learns the damaged slots from any peer that has them (P5).
    """

    def __init__(self, node: NodeId, log: Log, timing: Timing) -> None:
        self._node = node
        self._log = log
        self._timing = timing
        self._told: dict[Ballot, Slot] = {}
        self._known: dict[NodeId, Slot] = {}
        self._compacted: dict[NodeId, Slot] = {}
        self._held = range(0)  # The slots that `_last_missing` has checked. Every part would scan them again.
        self._turn = 0
        self._asked_s = self._taught_s = float("-inf")
        self._teacher = node  # the peer that was asked last, and `_taught_s`: when it last showed that it answers

    def choose_next(self, out: Effects) -> None:
        """Mark the slot after the commit slot as chosen, and add it to `out.chosen`, so that it gets applied.

        The value is taken from this node's own vote in that slot. The caller must know that this is the chosen value.
        """
        out.chosen.append(self._log.choose())

    def on_commit(self, sender: NodeId, ballot: Ballot, commit_slot: Slot, now: float, out: Effects) -> None:
        """Handle the announcement by the leader of `ballot` that all slots up to `commit_slot` are chosen.

        This is how a follower learns that it may apply a put. The announcement carries no values. If we voted for this
        leader's proposals, as is usual, our votes hold the chosen values, and `_follow` marks those slots as chosen. If
        slots are still missing after that, we ask the sender for them.
        """
        self.note(sender, commit_slot)
        # `_told` holds the highest commit slot that the leader of each ballot has announced, for `_follow`. One entry
        # would not do: former members may elect a leader with a high ballot, while the current members continue under a
        # lower one (P17). When there are too many entries, the oldest is dropped.
        if commit_slot > self._told.get(ballot, 0):
            self._told[ballot] = commit_slot
            if len(self._told) > TOLD_MAX:
                del self._told[next(iter(self._told))]
        self._follow(out)
        # Fetch the chosen values that we still lack: those that the sender has announced, and those up to `known_slot`.
        # That is above our commit slot only if the records of chosen slots in our own journal were found damaged.
        if self._log.commit_slot < max(commit_slot, self._log.known_slot):
            self.ask(sender, now, out)
            slot = self._log.commit_slot + 1
            reason = "P14: commit told, vote of another ballot" if slot in self._log.votes else "commit told, no vote"
            out.note(reason, f"slot {slot} has to be fetched")

    def note(self, sender: NodeId, commit_slot: Slot) -> None:
        """Record that `sender` can supply the slots up to `commit_slot`. Its latest report counts, not its highest.

        A node may know less after a restart. Asking it in vain would keep us from asking another.
        """
        self._known[sender] = commit_slot

    def known(self, peer: NodeId) -> Slot | None:
        """The commit slot that `peer` reported last, None if it has never reported one."""
        return self._known.get(peer)

    def lag(self) -> int:
        """How many slots the best informed peer is ahead."""
        return max(self._known.values(), default=0) - self._log.commit_slot

    def ask(self, peer: NodeId, now: float, out: Effects) -> None:
        """Ask `peer`, or our own journal, for the next missing slots, unless an answer is still due.

        A peer that is sending them is asked instead. Two would send the same slots, often over one link (P22).
        """
        log, slot = self._log, self._log.commit_slot + 1
        if now - self._asked_s < self._timing.repeat_s:
            return
        if log.is_in_journal(slot):
            self._asked_s = now
            out.load.append(Load(self._node, slot, log.sound_to(slot)))
        elif slot <= self._known.get(peer, 0) and not log.is_full:
            self._asked_s = now
            if now - self._taught_s < self._timing.election_timeout_s and slot <= self._known[self._teacher]:
                peer = self._teacher
            if slot <= self._compacted.get(peer, 0):
                peer = self._next_teacher(slot)
            if peer != self._teacher:
                self._teacher, self._taught_s = peer, now
            to_slot = log.lost_to(slot) if slot <= log.known_slot else self._last_missing(slot, self._known[peer])
            out.send_now.append(Envelope(peer, CatchUp(slot, min(to_slot, self._known[peer]))))

    def on_arriving(self, sender: NodeId, now: float) -> None:
        """Chosen values, or a part of a large message, have come from `sender`."""
        if sender == self._teacher:
            self._taught_s = now

    def on_down(self, peer: NodeId) -> None:
        """The process of `peer` is gone, so it sends no more."""
        if peer == self._teacher:
            self._taught_s = float("-inf")

    def _last_missing(self, first: Slot, last: Slot) -> Slot:
        """Return `last` without the slots at the end whose chosen values we hold. The peer sends all we ask for."""
        end = last + 1
        while last > first and (vote := self._log.votes.get(last)) and last <= self._told.get(vote.ballot, 0):
            last = max(first, self._held.start - 1) if last in self._held else last - 1
        self._held = range(last + 1, end)
        return last

    def _next_teacher(self, slot: Slot) -> NodeId:
        """Return each peer that knows `slot` in turn.

        A peer that has trimmed the slot may have no checkpoint that it can send, because its state is disputed (P49).
        """
        able = sorted(self.teachers(slot))
        self._turn += 1
        return able[self._turn % len(able)]

    def teachers(self, slot: Slot) -> list[NodeId]:
        """The peers that know `slot` to be chosen, the best informed first."""
        able = [node for node, commit_slot in self._known.items() if commit_slot >= slot and node != self._node]
        return sorted(able, key=lambda node: (-self._known[node], node))

    def on_lost(self, now: float, out: Effects) -> None:
        """A record that we requested from our own journal is damaged. Ask a peer at once."""
        self._asked_s = float("-inf")
        self._ask_anybody(now, out)

    def on_catch_up(self, sender: NodeId, msg: CatchUp, out: Effects) -> None:
        """Answer with one part from memory, or leave the answer to the runtime. Unknown slots get no answer."""
        log = self._log
        to_slot = min(msg.to_slot, log.commit_slot)
        if to_slot < msg.from_slot:
            return
        votes = log.chosen_from(msg.from_slot, to_slot, PART_BYTES_MAX)
        if votes is None and msg.from_slot <= log.compacted_slot:
            out.send_now.append(Envelope(sender, Learn(log.commit_slot, log.compacted_slot, ())))
        elif votes is None or votes[-1][0] < to_slot:
            out.load.append(Load(sender, msg.from_slot, to_slot))
        else:
            out.send_now.append(Envelope(sender, Learn(log.commit_slot, log.compacted_slot, votes)))

    def compare(self, sender: NodeId, msg: Learn) -> None:
        """Raises: Implausible, if a value that `sender` calls chosen conflicts with our log or a later vote (P2b)."""
        for slot, vote in msg.votes:
            ours = self._log.votes.get(slot)
            if ours is None or ours.value == vote.value:
                continue
            if slot <= self._log.commit_slot or ours.ballot >= vote.ballot:
                raise Implausible(
                    f"node {sender} says that another value was chosen in slot {slot} than node {self._node} knows: "
                    "the two do not share a log, and learn nothing from each other (`paxoskv docs repairs`, "
                    "Conflicting logs)"
                )

    def on_learn(self, sender: NodeId, msg: Learn, now: float, out: Effects) -> None:
        """Adopt the chosen values that follow ours, and ask for more until we have caught up with the sender."""
        log, before = self._log, self._log.commit_slot
        for slot, vote in msg.votes:
            if slot == log.commit_slot + 1 and (not log.is_full or log.is_in_journal(slot)):
                self._adopt(slot, vote, out)
        if log.commit_slot == before:
            if not msg.votes and msg.compacted_slot > before:
                out.behind, self._compacted[sender] = sender, msg.compacted_slot
            elif msg.votes and msg.votes[-1][0] <= before:
                out.note("late lesson", f"from node {sender}")
            return
        self._follow(out)
        self._asked_s = float("-inf")
        if sender == self._node:
            self._ask_anybody(now, out)
        else:
            self.note(sender, msg.commit_slot)
            self.on_arriving(sender, now)
            self.ask(sender, now, out)

    def on_state(self, out: Effects) -> None:
        """The log has jumped to a checkpoint. Continue with the votes after it, and allow a new request."""
        self._asked_s = float("-inf")
        self._follow(out)

    def _ask_anybody(self, now: float, out: Effects) -> None:
        able = self.teachers(self._log.commit_slot + 1)
        self.ask(able[0] if able else self._node, now, out)

    def _adopt(self, slot: Slot, vote: Vote, out: Effects) -> None:
        """Record a chosen value as our vote, under the higher ballot of the two, and mark it chosen.

        The ballot is one under which the value was proposed after its choice or chosen, so P2b holds for it.
        What our own journal holds is not written again.
        """
        prior, is_written = self._log.votes.get(slot), self._log.is_in_journal(slot)
        if prior is None or prior.ballot < vote.ballot:
            self._log.record(slot, vote)
            if not is_written:
                out.persist.append(SaveVote(slot, vote, self._log.commit_slot))
        else:
            assert prior.value == vote.value, (
                f"slot {slot}: voted for another value in ballot {prior.ballot}, chosen by {vote.ballot}"
            )
        self.choose_next(out)
        if prior is not None and prior.ballot != vote.ballot:
            reason = "learned over an own vote" if prior.value == vote.value else "P14: and of another value"
            out.note(reason, f"slot {slot}: voted in {prior.ballot}, chosen in {vote.ballot}")

    def _follow(self, out: Effects) -> None:
        """Mark the next slots as chosen, for as long as our votes there are certain to hold the chosen values.

        It is not enough that a slot is chosen, because our vote may be for an older proposal that lost.
        """
        log = self._log
        # Usually `known_slot` equals the commit slot, and this loop does nothing. It is higher if this node started
        # with a damaged record of a chosen slot. The slots up to it are then chosen, but some values cannot be read.
        # The node had already promised a ballot at least as high as those under which they were chosen. Any new vote
        # there has such a ballot, and every proposal with such a ballot carries the chosen value (P2b).
        while log.commit_slot < log.known_slot and log.commit_slot + 1 in log.votes:
            self.choose_next(out)
        # This is the usual case: we have a vote in the next slot, and the leader of that vote's ballot has announced
        # the slot as chosen (`_told`). A leader proposes only one value in a slot, so our vote holds that value (P14).
        while (vote := log.votes.get(log.commit_slot + 1)) and log.commit_slot < self._told.get(vote.ballot, 0):
            self.choose_next(out)
