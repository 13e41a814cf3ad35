"""The leader: phase 2 of Paxos, for several slots at a time.

A slot is "in flight", or "open", from its proposal until it is chosen. The window is the number of slots that may be in
flight at once. The commit slot is the slot up to which all slots are chosen. A new leader first proposes the
"recovered" values, which phase 1 found in the votes for earlier leaders, and then a no-op. Codes such as P23 name rules
in `docs/rules.md`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Container, Iterable, Iterator, Sequence

from msgspec import Struct

from paxoskv.paxos.acceptor import NAMED_BYTES_MIN
from paxoskv.paxos.ballot import NO_BALLOT, NOOP, Ballot, NodeId, Slot, Value, Vote
from paxoskv.paxos.effects import Effects
from paxoskv.paxos.log import Log
from paxoskv.paxos.messages import Accept, AcceptAgain, Accepted, Envelope, ValueNeeded
from paxoskv.paxos.quorum import Quorums

FILLED_SLOTS = 8
"""No-ops that one step adds to reach the first slot of new members. Adding all at once would delay writes."""

LINK_SHARE_MIN = 0.25
"""Slots overlap only if the links take this share of their time. Otherwise they would only queue at the disks."""


class InFlight(Struct):
    """A slot that was proposed and is not chosen yet.

    of: the ballot under which this value was proposed before, if a new leader has recovered it. Otherwise NO_BALLOT.
    proposed_s, sent_s: when it was first proposed, and when it was last sent.
    voters: the nodes whose vote is durable.
    """

    value: Value
    of: Ballot
    proposed_s: float
    sent_s: float
    voters: set[NodeId] = set()


class Leader:
    """Issues proposals under one ballot, each slot once, in ascending order.

    next_slot:    the slot of the next proposal; commit_slot < next_slot always.
    barrier_slot: highest slot that phase 1 recovered, plus the no-op that opens this leadership: no read is
                  answered before it is chosen (P23).
    starved_by:   the members with full disks, if those keep this leader from choosing values (P9). Else empty.
    unable_s:     since when bad disks do so, or None (P68).
    recovered:    votes with the values of the open slots from commit_slot + 1 on, by P2c; afterwards those, and the
                  no-op, that are not proposed yet.
    """

    def __init__(
        self,
        ballot: Ballot,
        peers: Sequence[NodeId],
        quorums: Quorums,
        window: int,
        log: Log,
        recovered: list[Vote],
    ) -> None:
        self.ballot = ballot
        self._peers = peers
        self._quorums = quorums
        self._window = window
        self._log = log
        self.recovered = deque([*recovered, Vote(NO_BALLOT, NOOP)])
        self._in_flight: dict[Slot, InFlight] = {}
        self._slot_s = 0.0
        self.unable_s: float | None = None
        self.starved_by: tuple[NodeId, ...] = ()
        self.next_slot = log.commit_slot + 1
        self.barrier_slot = log.commit_slot + len(self.recovered)
        highest = log.highest_slot
        assert self.next_slot + len(recovered) > highest, (
            f"next slot {self.next_slot} after {len(recovered)} recovered values would rewrite slot {highest}"
        )

    def has_room(self) -> bool:
        """Whether a new value may be proposed now.

        The answer is no while recovered values still wait to be proposed, while full disks of other members leave no
        quorum (`starved_by`), or while this node's disk is full. Otherwise `_window_is_open` decides.
        """
        return not (self.recovered or self.starved_by or self._log.is_full) and self._window_is_open()

    def is_idle(self) -> bool:
        """Whether all recovered and proposed values are chosen."""
        return not self.recovered and not self._in_flight

    def has_few_open_bytes(self) -> bool:
        """Whether the values of all open slots together are no larger than one small value."""
        return sum(len(flight.value) for flight in self._in_flight.values()) < NAMED_BYTES_MIN

    def late_voters(self, peers: Iterable[NodeId], before_s: float) -> list[NodeId]:
        """Return those of `peers` whose vote the oldest open slot lacks, if that was proposed before `before_s`."""
        oldest = self._in_flight.get(self._log.commit_slot + 1)
        return [peer for peer in peers if oldest and oldest.proposed_s < before_s and peer not in oldest.voters]

    def slot_s(self, now: float) -> float:
        """Return how long a slot takes: as long as the last one, or as the oldest open one has so far."""
        oldest = self._in_flight.get(self._log.commit_slot + 1)
        return max(self._slot_s, now - oldest.proposed_s if oldest else 0.0)

    def pause_s(self, round_trip_s: float, now: float) -> float:
        """Return how soon another slot is worth proposing beside the open ones; infinity if it should wait for them.

        Only the time on the links overlaps, so the slots are as far apart as the disks and processors need for one.
        They are also spread over the round trip: a burst would fill the window, and make later writes wait.
        """
        slot_s, newest = self.slot_s(now), self._in_flight.get(self.next_slot - 1)
        if newest is None or round_trip_s < LINK_SHARE_MIN * slot_s:
            return float("inf")
        return newest.proposed_s + max(slot_s - round_trip_s, slot_s / self._window) - now

    def propose(self, value: Value, now: float, out: Effects, of: Ballot = NO_BALLOT) -> Accept:
        """Phase 2a: send `value` to all peers as the proposal for the next slot.

        Returns the same proposal, which the caller passes to this node's own acceptor. The messages leave before this
        node's own vote is on its disk, so all nodes sync at the same time. That is safe even if a crash erases this
        node's vote. Its promise of the ballot has been on disk since phase 1, so after a restart it picks a higher one,
        and never proposes a second value under this ballot.

        of: NO_BALLOT for a new value. For a recovered value, the ballot under which an earlier leader proposed it. The
        peers probably have that value already, so if it is large, `_offer_again` sends them only this ballot.
        """
        slot = self.next_slot
        assert slot > self._log.commit_slot, f"slot {slot} is already chosen: {self._log.commit_slot}"
        self.next_slot = slot + 1
        self._in_flight[slot] = flight = InFlight(value, of, now, now)
        accept = Accept(self.ballot, slot, value, self._log.commit_slot)
        offer = accept if of == NO_BALLOT else self._offer_again(slot, flight)
        for peer in self._peers:
            out.send_now.append(Envelope(peer, offer))
        return accept

    def fill(self, last_slot: Slot) -> None:
        """Queue a few no-ops towards `last_slot`. The members of the later slots wait for them (P17).

        Half of the window is left to writes, even if slots are slow.
        """
        ahead = len(self.recovered)
        missing = last_slot + 1 - self.next_slot - ahead
        room = (self._window + 1) // 2 - len(self._in_flight) - ahead
        self.recovered.extend([Vote(NO_BALLOT, NOOP)] * min(missing, room, FILLED_SLOTS))

    def propose_recovered(self, now: float, out: Effects) -> Iterator[Accept]:
        """Propose what phase 1 found, in order, as far as the window allows."""
        while self.recovered and self._window_is_open():
            vote = self.recovered.popleft()
            yield self.propose(vote.value, now, out, of=vote.ballot)

    def _window_is_open(self) -> bool:
        """Whether the next slot may be proposed.

        That needs three things: fewer slots than the window allows are in flight, this node knows which members vote on
        the slot (it does up to `log.open_to`), and it has room to store its own vote.
        """
        slot, log = self.next_slot, self._log
        if len(self._in_flight) >= self._window or slot > log.open_to:
            return False
        # A new leader answers no read until the recovered values and the no-op after them are chosen. These are the
        # slots up to `barrier_slot`. They may use a small reserve of a full disk (`has_spare`), so that it stops only
        # writes and not reads. On a full disk only `propose_recovered` gets here, so `recovered[0]` is the next value.
        if log.is_full:
            return slot <= self.barrier_slot and log.has_spare(self.recovered[0].value)
        return log.has_room(slot)

    def on_accepted(self, sender: NodeId, msg: Accepted) -> bool:
        """Count the vote of `sender` (P11). Return True if it is for the first open slot and that slot has a quorum."""
        flight = self._in_flight.get(msg.slot) if msg.ballot == self.ballot else None
        if flight is None:  # The vote is for another ballot, or it is late and its slot is already chosen.
            return False
        flight.voters.add(sender)
        # Slots are reported as chosen in order. If a later slot gets its quorum first, it stays in flight until the
        # slots before it are chosen.
        return msg.slot == self._log.commit_slot + 1 and self._quorums.is_phase2(flight.voters)

    def take_chosen(self, now: float) -> bool:
        """If a quorum has voted for the first open slot, remove it from the slots in flight and return True.

        The caller then advances the commit slot. The time that the slot took is kept for `slot_s`.
        """
        slot = self._log.commit_slot + 1
        flight = self._in_flight.get(slot)
        if flight is None or not self._quorums.is_phase2(flight.voters):
            return False
        own = self._log.votes[slot]
        assert own.value == flight.value, f"slot {slot}: our vote of {own.ballot} is not what we proposed"
        del self._in_flight[slot]
        self._slot_s = now - flight.proposed_s
        return True

    def repeat(
        self, reachable: Iterable[NodeId], before_s: float, now: float, out: Effects, full: Container[NodeId] = ()
    ) -> None:
        """Send again what was sent before `before_s` to those of `reachable` that have not voted for it.

        full: the nodes with full disks. They are told which slots are urgent, and use their reserve for those (P9).
        They get the usual proposal too.
        """
        peers = list(reachable)
        for slot, flight in self._in_flight.items():
            if flight.sent_s > before_s:
                continue
            flight.sent_s = now
            offer = self._offer_again(slot, flight)
            missing = [peer for peer in peers if peer not in flight.voters]
            if slot <= self.barrier_slot:
                urgent = AcceptAgain(self.ballot, slot, of=self.ballot, commit_slot=self._log.commit_slot)
                out.send_now += [Envelope(peer, urgent) for peer in missing if peer in full]
            out.send_now += [Envelope(peer, offer) for peer in missing]

    def on_value_needed(self, sender: NodeId, msg: ValueNeeded, out: Effects) -> None:
        """`sender` does not have the value that we named: send it."""
        flight = self._in_flight.get(msg.slot) if msg.ballot == self.ballot else None
        if flight is not None and sender not in flight.voters:
            out.send_now.append(Envelope(sender, Accept(self.ballot, msg.slot, flight.value, self._log.commit_slot)))

    def _offer_again(self, slot: Slot, flight: InFlight) -> Accept | AcceptAgain:
        """Return phase 2a for a value that other nodes may already have. A large value is only named (P46)."""
        if len(flight.value) < NAMED_BYTES_MIN:
            return Accept(self.ballot, slot, flight.value, self._log.commit_slot)
        return AcceptAgain(self.ballot, slot, flight.of, self._log.commit_slot)
