"""Decodes the frames of welcomed peers, and passes each message to the handlers of its class."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from functools import partial
from typing import Any

from paxoskv.net import fast_decoding, field_validation, protocol
from paxoskv.net.fast_decoding import Messages
from paxoskv.net.peers import paxos_codec
from paxoskv.net.peers.flow_control import Pieces
from paxoskv.net.protocol import ProtocolError
from paxoskv.net.stream import Act, act_on_all
from paxoskv.node.peers.handshake import Handshake
from paxoskv.node.peers.messages import FORWARD, FORWARDED, Forward, Forwarded, Mirrored, PeerMessage, Piece, parse
from paxoskv.node.request_types import Sink, Waiter
from paxoskv.paxos.ballot import NodeId

_FORWARDS = fast_decoding.command_shape(FORWARD)
_PUT_ANSWERS = fast_decoding.put_answer_shape(FORWARDED)


class Disconnected:
    """A connection to or from a peer has ended, so messages in transit may be lost."""


class Gone:
    """The process of a peer does not exist."""


class Dispatcher:
    """The handlers of all messages. sinks: where the answers to each peer's forwarded writes go.

    decode_mirrored: validates the content of a mirrored message, and returns the action to take. `Mirror` sets it.
    """

    decode_mirrored: Callable[[NodeId, Mirrored], Act]

    def __init__(self, handshake: Handshake) -> None:
        self._handshake = handshake
        self.sinks: dict[NodeId, Sink] = {}
        self._handlers: defaultdict[type, list[Callable[[NodeId, Any], object]]] = defaultdict(list)

    def on[M](self, kind: type[M], handler: Callable[[NodeId, M], object]) -> None:
        """Call `handler(peer, message)` for each message of a class, after the handlers that were added before.

        The events that this module and `admission` define arrive like messages. A handler may raise Implausible, which
        ends the connection.
        """
        self._handlers[kind].append(handler)

    def on_writes(
        self, one: Callable[[bytes, Waiter], Act | None], many: Callable[[Messages, Sink], Act | None]
    ) -> None:
        """Name the functions that validate forwarded writes, and return the action to take.

        They are no handlers, because an error in validation must end only the connection; see `FrameStream`.
        many: takes a bundle, and returns None if each write has to go through `one`.
        """
        self._parse_write, self._parse_writes = one, many

    def on_payload(self, peer: int, payload: bytes, pieces: Pieces) -> Act | None:
        """Decode a frame from a peer that has completed the handshake, and return the action that handles it, if any.

        The frame holds a message of Paxos, a bundle of short messages, one other message, or a piece of a large one.
        pieces: collects the pieces that arrive on this connection, until their message is complete.
        Raises: ProtocolError. The action may raise Implausible, if no correct peer would send the message.
        """
        if paxos_codec.is_message(payload):  # Most frames hold one message of Paxos, which goes to `Engine.on_message`.
            return self._decode_core(peer, payload)
        if protocol.is_bundle(payload):
            return self._decode_bundle(peer, payload)
        message = parse(protocol.decode(payload))
        if type(message) is not Piece:
            return self._action_for(peer, message)
        # Each piece is delivered too, because it shows that the peer is alive while a large message is arriving. After
        # the last piece, the whole message is decoded and handled.
        acts: list[Act | None] = [partial(self.deliver, peer, message)]
        whole = pieces.add(message.whole, message.offset, message.size, message.data)  # None until the last piece
        if whole is not None:
            if paxos_codec.is_message(whole):
                acts.append(self._decode_core(peer, whole))
            else:
                acts.append(self._decode_inner(peer, protocol.decode(whole)))
        return partial(act_on_all, acts)

    def _decode_core(self, peer: NodeId, payload: bytes) -> Act:
        """Decode a message of Paxos, and return the action that delivers it to the engine."""
        message, seq = paxos_codec.decode(payload)  # `deliver` explains `seq`.
        return partial(self.deliver, peer, message, seq)

    def _decode_bundle(self, peer: NodeId, payload: bytes) -> Act:
        """Return what to do about a bundle: most hold only forwarded puts, or only their answers."""
        if answers := _PUT_ANSWERS.read(payload):
            return partial(self._deliver_answers, peer, answers)
        writes = _FORWARDS.read(payload)
        if writes and peer in self.sinks and (act := self._parse_writes(writes, self.sinks[peer])):
            return act
        return partial(act_on_all, [self._decode_inner(peer, one) for one in writes or protocol.decode(payload)])

    def _decode_inner(self, peer: NodeId, fields: object) -> Act | None:
        """Return what to do about a message that came in a bundle or in pieces."""
        message = parse(field_validation.items(fields))
        if type(message) is Piece:
            raise ProtocolError("a piece cannot be part of another message")
        return self._action_for(peer, message)

    def _action_for(self, peer: NodeId, message: PeerMessage | Forwarded) -> Act | None:
        if type(message) is Mirrored:
            return self.decode_mirrored(peer, message)
        if type(message) is not Forward:
            return partial(self.deliver, peer, message)
        if peer not in self.sinks:  # it could not be answered
            return None
        return self._parse_write(message.command, Waiter(self.sinks[peer], message.number))

    def deliver(self, peer: NodeId, message: object, seq: int = 0) -> None:
        """Pass a peer's message to the handlers that were registered for its class with `on`.

        seq: the sequence number of the peer's journal, which grows with each transaction of promises or votes. It is 0
        if the message does not carry it. This node remembers the number, so that it notices if the peer is later
        restored from an older copy of its journal, and has forgotten votes (P4).
        """
        if seq:
            self._handshake.memory.note(peer, seq)
        for handler in self._handlers[type(message)]:
            handler(peer, message)

    def _deliver_answers(self, peer: NodeId, answers: Messages) -> None:
        for handler in self._handlers[Forwarded]:
            for fields in answers:
                handler(peer, Forwarded(fields[1], fields[2:]))
