"""What comes from peers, and who of the node hears it."""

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
    """Who hears what comes from peers.

    on_message:     a core message; raises Implausible, if no correct peer would send it.
    on_forward:     a follower passes a client's write on: returns what to do about it, once it is validated.
    on_forward_all: the same for a bundle of writes; returns None if each has to go through on_forward.
    on_forwarded:   (peer, number, fields): the leader answers a write that we passed on.
    on_arriving:    a piece of something large has come: the whole of it is on its way.
    on_room:        the links may carry more values.
    on_idle:        (slot, elapsed_ms): the leader says for how long nothing was put into the log since a slot.
    on_state_asked: (peer, slot, offset): a peer that is far behind wants a part of a checkpoint.
    on_state_part:  a part of a checkpoint has come.
    on_transfer_asked: (peer, successor): a peer wants `successor` to lead, or to know whether it could.
    on_transfer_answered: (peer, successor, why_not): a peer answers that.
    on_digests:     (peer, digests, slot): a peer compares states, or needs a checkpoint of that slot or a later one.
    on_settled:     (peer, slot, asks): a peer durably knows what was chosen up to a slot, and perhaps asks the same.
    on_view:        (peer, nodes): a peer says with whom it could form a quorum.
    on_lost:        the directory of a member is lost, says who runs at its address; returns why
                    there is no new one yet, and who leads, 0 if that is not known.
    on_broken:      a connection with a peer, of either direction, ended: what was under way may be lost.
    on_gone:        the process of a peer does not exist.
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
