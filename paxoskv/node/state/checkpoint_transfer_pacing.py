"""Lets a peer that copies a checkpoint catch up, although clients write at full speed (P15).

A busy link carries one part at a time, and each part waits behind the writes. With parts of a fixed size, the log could
grow faster than the copy. It would be trimmed meanwhile, and the peer would start over for ever.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from paxoskv.node.peers.messages import StatePart
from paxoskv.paxos.ballot import NodeId, Slot
from paxoskv.storage.journal import Journal

PART_SCALE_MAX = 8
"""A part may have this many times its usual size."""

QUICK_S = 0.1
QUICK_SCALE_MAX = 4
"""While parts follow each other within QUICK_S, they double up to this many times their usual size, to save requests.
Larger parts would outgrow the free memory that the peer's heap keeps, and cost page faults.
"""

KEPT_S = 60.0
"""The time after its last part in which a peer can load the checkpoint and fetch the slots that follow it."""


class _Copy(NamedTuple):
    """The last part that a peer was sent. The last two fields are values of `Journal.value_bytes`."""

    slot: Slot
    size_bytes: int
    next_offset: int
    sent_s: float
    at_first_part_bytes: int
    at_last_part_bytes: int


class Receivers:
    """The peers that are copying a checkpoint of this node, or have just done so."""

    def __init__(self, journal: Journal, clock: Callable[[], float]) -> None:
        self._journal = journal
        self._clock = clock
        self._copies: dict[NodeId, _Copy] = {}

    def part_bytes(self, peer: NodeId, offset: int, usual_bytes: int) -> int:
        """Return a size for the next part that makes the copy twice as fast as the writes, and suits a quick link.

        A repeated request gets the usual size, because the link may be too slow for more.
        """
        copy = self._copies.get(peer)
        if copy is None or offset != copy.next_offset:
            return usual_bytes
        written_bytes = self._journal.value_bytes - copy.at_last_part_bytes
        is_quick = self._clock() - copy.sent_s < QUICK_S
        quick_bytes = min(2 * copy.size_bytes, QUICK_SCALE_MAX * usual_bytes) if is_quick else 0
        return min(max(usual_bytes, 2 * written_bytes, quick_bytes), PART_SCALE_MAX * usual_bytes)

    def on_sent(self, peer: NodeId, part: StatePart) -> None:
        """Record a part that was sent to a peer."""
        if part.data:
            copy, now_bytes = self._copies.get(peer), self._journal.value_bytes
            first_bytes = copy.at_first_part_bytes if copy and copy.slot == part.slot else now_bytes
            self._copies[peer] = _Copy(
                part.slot, len(part.data), part.offset + len(part.data), self._clock(), first_bytes, now_bytes
            )

    def trimmable(self, slot: Slot, growth_bytes_max: int) -> Slot:
        """Return `slot`, or an earlier one after which a peer needs the journal.

        growth_bytes_max: how much the journal may grow for a peer. One that is even slower has to start over.
        """
        since_s, since_bytes = self._clock() - KEPT_S, self._journal.value_bytes - growth_bytes_max
        recent = (copy for copy in self._copies.values() if copy.sent_s > since_s)
        return min([slot, *(copy.slot for copy in recent if copy.at_first_part_bytes > since_bytes)])
