"""What one step of the core asks of the runtime."""

from __future__ import annotations

from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import astuple

from paxoskv.paxos.ballot import Ballot, NodeId, Slot, Value, Vote
from paxoskv.paxos.messages import Envelope


class SavePromise(Struct, frozen=True):
    """Make the promise of `ballot` durable."""

    ballot: Ballot


class SaveVote(Struct, frozen=True):
    """Make a vote durable, replacing an older one of the slot.

    The next start finds a promise that is not lower than the ballot of any such vote, even if the vote is damaged by
    then: a chosen value may have been learned under a ballot that was never promised (P5).
    commit_slot: every slot up to it holds its chosen value in records handed over no later than this one.
    """

    slot: Slot
    vote: Vote
    commit_slot: Slot


class SaveCompaction(Struct, frozen=True):
    """Record durably that a checkpoint covers every slot up to `slot`, so that votes there must be ignored.

    Those votes may differ from the chosen values, while later records say that all these slots are chosen (P14).
    """

    slot: Slot


Write = SavePromise | SaveVote | SaveCompaction


class Load(Struct, frozen=True):
    """Send chosen slots to `to` in Learn messages. They have left memory, or do not fit into one message."""

    to: NodeId
    from_slot: Slot
    to_slot: Slot


RESIGNED = "leadership ended"
"""The reason of the note that says why."""


class Note(NamedTuple):
    """The reason why the core has refused, postponed or abandoned something.

    reason: a fixed text for each decision, so that notes can be counted. about: the nodes, slots or numbers involved.
    """

    reason: str
    about: str


class Effects(Struct):
    """What one step asks of the runtime. The field order is the execution order.

    send_now:     needs nothing of ours on disk (Accept, Heartbeat, Rejected, Learn).
    persist:      one unit for the journal; `ticket` numbers it, and comes back in `Replica.on_written`.
    send_synced:  depends on `persist` and earlier records (Prepare, Promise, Accepted); sent when durable (P64).
    load:         slots to read from the journal for a node that is behind.
    chosen:       (slot, value), contiguous and ascending, for the state machine.
    reads_ready:  read tokens that may be answered from the state as `chosen` has just made it.
    reads_failed: read tokens that cannot be confirmed; the client may try again.
    behind:       a peer that has trimmed the slots that come next here: only its whole state helps (P15).
    role_changed: the role or the known leader has changed in this step.
    notes:        reasons, for people: nothing depends on them.
    """

    send_now: list[Envelope] = []
    persist: list[Write] = []
    ticket: int = 0
    send_synced: list[Envelope] = []
    load: list[Load] = []
    chosen: list[tuple[Slot, Value]] = []
    reads_ready: list[int] = []
    reads_failed: list[int] = []
    behind: NodeId | None = None
    role_changed: bool = False
    notes: tuple[Note, ...] = ()

    def __eq__(self, other: object) -> bool:
        """Compare everything but the notes."""
        return isinstance(other, Effects) and astuple(self)[:-1] == astuple(other)[:-1]

    def note(self, reason: str, about: str = "") -> None:
        """Record why this step does not do what might be expected."""
        self.notes = (*self.notes, Note(reason, about))
