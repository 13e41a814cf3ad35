"""The callbacks through which a node receives messages from its peers."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Set
from typing import Any, NamedTuple

from paxoskv.net.shapes import Messages
from paxoskv.net.stream import Act
from paxoskv.node.answers import Sink, Waiter
from paxoskv.paxos.ballot import NodeId, Slot
from paxoskv.paxos.messages import Message


class StatePart(NamedTuple):
    """A part of a checkpoint file. slot: of the state. size: of the file; 0 if there is none."""

    slot: Slot
    offset: int
    size: int
    data: bytes


class PeerEvents(NamedTuple):
    """The callbacks for messages from peers.

    on_message: a core message. Raises Implausible if no correct peer would send it.
    on_forward: a follower forwards a client's write. Validates it, and returns the action to take.
    on_forward_all: the same for a bundle of writes. Returns None if each has to go through on_forward.
    on_forwarded: (peer, number, fields): the leader answers a write that this node forwarded.
    on_arriving: a piece of a large message has arrived, and the rest is on its way.
    on_room: the links can carry more values.
    on_idle: (slot, elapsed_ms): the leader reports how long the log has been idle since a slot.
    on_state_asked: (peer, slot, offset): a peer that is far behind requests a part of a checkpoint.
    on_state_part: a part of a checkpoint has arrived.
    on_transfer_asked: (peer, successor): a peer wants `successor` to lead, or asks whether it could.
    on_transfer_answered: (peer, successor, why_not): the answer to that.
    on_digests: (peer, digests, slot): a peer compares states, or needs a checkpoint of that slot or a later one.
    on_settled: (peer, slot, asks): a peer durably knows the log up to a slot, and may ask for our slot.
    on_view: (peer, nodes): the nodes with which a peer could form a quorum.
    on_lost: the process at a member's address has lost its directory. See `MemberChanges.renew` for the result.
    on_broken: a connection to or from a peer ended, so messages in transit may be lost.
    on_gone: the process of a peer does not exist.
    """

    on_message: Callable[[NodeId, Message], None]
    on_forward: Callable[[bytes, Waiter], Act | None]
    on_forward_all: Callable[[Messages, Sink], Act | None]
    on_forwarded: Callable[[NodeId, int, tuple[Any, ...]], None]
    on_arriving: Callable[[], None]
    on_room: Callable[[], None]
    on_idle: Callable[[Slot, int], None]
    on_state_asked: Callable[[NodeId, Slot, int], None]
    on_state_part: Callable[[NodeId, StatePart], None]
    on_transfer_asked: Callable[[NodeId, NodeId], None]
    on_transfer_answered: Callable[[NodeId, NodeId, str], None]
    on_digests: Callable[[NodeId, Mapping[Slot, str], Slot], None]
    on_settled: Callable[[NodeId, Slot, bool], None]
    on_view: Callable[[NodeId, Set[NodeId]], None]
    on_lost: Callable[[NodeId], tuple[str, NodeId]]
    on_broken: Callable[[NodeId], None]
    on_gone: Callable[[NodeId], None]
