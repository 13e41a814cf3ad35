"""The connections between nodes. This node sends on its own links, and receives on those that its peers open."""

from __future__ import annotations

import logging
from collections.abc import Collection, Hashable, Mapping
from dataclasses import replace
from functools import partial
from itertools import takewhile
from typing import Any

from paxoskv.kv.machine import MARKS_MAX
from paxoskv.kv.members import MEMBERS_MAX
from paxoskv.net import checks, codec, protocol
from paxoskv.net.dialling import Dialler
from paxoskv.net.flow import MARK, MARKED, PIECE, Pieces, cut
from paxoskv.net.founding import Answer
from paxoskv.net.frames import frame
from paxoskv.net.link import PeerLink
from paxoskv.net.node_names import PeerNames
from paxoskv.net.peering import Hello, Refused, Request
from paxoskv.net.protocol import ProtocolError
from paxoskv.net.shapes import Messages
from paxoskv.net.stream import Act, act_on_all
from paxoskv.node.answers import Sink, Waiter
from paxoskv.node.keys.forwards import FORWARD as FORWARD, FORWARDED as FORWARDED, FORWARDS, PUT_ANSWERS, PeerSink
from paxoskv.node.members.leader_transfer import FEATURE as TRANSFER_FEATURE
from paxoskv.node.members.tolerance import FEATURE as VIEWS_FEATURE
from paxoskv.node.peers import newcomers
from paxoskv.node.peers.handshake import Handshake
from paxoskv.node.peers.inbound import Inbound
from paxoskv.node.peers.liveness import LivenessProbes
from paxoskv.node.peers.peer_events import PeerEvents, StatePart
from paxoskv.node.replication.membership import FEATURE as MEMBERS_FEATURE
from paxoskv.node.runtime.supervisor import Supervisor
from paxoskv.node.state.digests import DIGEST_CHARS, FEATURE
from paxoskv.node.state.disk_room import FEATURE as FULL_FEATURE
from paxoskv.packing import pack
from paxoskv.paxos.ballot import NodeId, Slot
from paxoskv.paxos.messages import Accept, Full, Heartbeat, Learn, Message, Promise, Recalled, TakeOver
from paxoskv.paxos.quorum import Quorums
from paxoskv.untrusted import shown

log = logging.getLogger(__name__)

IDLE = 25
STATE = 26
STATE_PART = 27
TRANSFER = 28
TRANSFER_ANSWER = 29
DIGESTS = 30
SETTLED = 31
VIEW = 32
_NEEDED: Mapping[type[Message], str] = {TakeOver: TRANSFER_FEATURE, Full: FULL_FEATURE}
"""The feature that a peer must support before it is sent one of these messages."""

STRANGERS_MAX = 32
"""Connections that may wait for their welcome at the same time; a peer's takes milliseconds (H7)."""


class Mesh:
    """The links to all peers, and one incoming connection from each. Call `connect` before `start`.

    names: checks the certificates of peers. None for plain text.
    birth: the settings that the founders agreed on, for new members. dialler: the class that connects to an address.
    """

    _events: PeerEvents
    dialler: type[Dialler] = Dialler
    names: PeerNames | None = None
    birth: Mapping[str, Any] = {}

    def __init__(self, handshake: Handshake, supervisor: Supervisor) -> None:
        self.handshake = handshake
        self._supervisor = supervisor
        self._links: dict[NodeId, PeerLink] = {}
        self._inbound: dict[NodeId, Inbound] = {}
        self._strangers: dict[Inbound, None] = {}
        self._sinks: dict[NodeId, Sink] = {}
        self._last: tuple[Message | None, int, tuple[bytes, ...]] = (None, 0, ())
        self._queue_bytes_max = 0
        self._liveness = LivenessProbes()

    def connect(self, events: PeerEvents) -> None:
        """Set the receiver of the peers' events."""
        self._events = events

    def start(self, addresses: Mapping[int, tuple[str, int]], queue_bytes_max: int) -> None:
        """Begin to dial every peer."""
        self._queue_bytes_max = queue_bytes_max
        self.follow(addresses)

    def follow(self, addresses: Mapping[int, tuple[str, int]]) -> None:
        """Dial exactly these peers from now on. Before `start`, no peer is dialled.

        A peer is disconnected if its incarnation turns out not to be the one that has the vote (P3).
        """
        for peer, inbound in list(self._inbound.items()):
            if self.handshake.incarnation(peer) != inbound.incarnation:
                inbound.close(f"node {peer} is participating with another directory")
        if not self._queue_bytes_max:
            return
        for peer in self._links.keys() - addresses.keys():
            self._links.pop(peer).leave()
            del self._sinks[peer]
            if peer in self._inbound:
                self._inbound[peer].close(f"node {peer} is no longer a member")
        for peer, address in addresses.items():
            if peer in self._links:
                self._links[peer].move(address)
                continue
            hello = partial(self.handshake.hello, peer)
            link = PeerLink(peer, address, hello, self, self._queue_bytes_max, self.names, self.dialler)
            self._links[peer] = link
            self._sinks[peer] = PeerSink(link)
            if peer in self._inbound:
                self._inbound[peer].traffic = link.traffic
            self._supervisor.spawn(link.run(), f"link to node {peer}")

    @property
    def connected(self) -> list[int]:
        """The peers whose links are up."""
        return sorted(peer for peer, link in self._links.items() if link.is_up)

    @property
    def links(self) -> Mapping[NodeId, PeerLink]:
        """The link to each peer, for inspection."""
        return self._links

    def send(self, to: int, message: Message) -> None:
        """Send a core message, or drop it. The same object sent to several peers is encoded once.

        Values are bulk. They are dropped if too much is queued, and not resent while they are in flight. A peer that
        lacks them asks for them, or gets them again (P33, P46). A promise is requested only once, so it is always sent.
        """
        link = self._links.get(to)
        if link is None:  # a member that this node does not know yet, or no longer knows
            return
        if isinstance(message, Accept):
            self._send_values(link, message, (message.slot, message.ballot))
        elif isinstance(message, Learn):
            self._send_learn(link, message)
        elif isinstance(message, Recalled):
            self._send_values(link, message, (Recalled, message.slot))
        elif isinstance(message, Promise):
            self._send_promise(link, cut(codec.encode(message, self.handshake.seq())))
        elif (feature := _NEEDED.get(type(message))) is not None and not self.understands(to, feature):
            return  # the peer would treat it as damage and close the connection (P35)
        elif type(message) in codec.ANNOUNCING:
            link.send_at_once(frame(codec.encode(message, self.handshake.seq())))
        else:
            link.send_at_once(self._parcel(message)[0])
            if type(message) is Heartbeat:
                link.look()

    def _send_promise(self, link: PeerLink, parcel: tuple[bytes, ...]) -> None:
        if len(parcel) == 1:
            link.send_at_once(parcel[0])
        else:
            link.send_bulk(parcel, at_once=True)

    def _send_learn(self, link: PeerLink, lesson: Learn) -> None:
        """Send the requested votes up to the first that is in flight: a heartbeat may have overtaken that one."""
        votes = tuple(takewhile(lambda vote: not link.carries((vote[0], vote[1].ballot)), lesson.votes))
        if len(votes) < len(lesson.votes):
            if not votes:
                return
            lesson = replace(lesson, votes=votes)
        self._send_values(link, lesson, (Learn, votes[0][0] if votes else 0))

    def _send_values(self, link: PeerLink, message: Message, key: Hashable) -> None:
        if link.takes(key):
            link.send_bulk(self._parcel(message, link.piece_bytes), key, at_once=True)

    def _parcel(self, message: Message, piece_bytes: int = 0) -> tuple[bytes, ...]:
        """Return a message's frames. An urgent one is not cut, since its pieces would mix with those of a value."""
        if self._last[0] is not message or self._last[1] != piece_bytes:
            payload = codec.encode(message)
            self._last = (message, piece_bytes, cut(payload, piece_bytes) if piece_bytes else (frame(payload),))
        return self._last[2]

    def has_room(self, quorums: Quorums, share: float = 1.0) -> bool:
        """Whether values sent now would reach a phase 2 quorum soon. share: see `Lane.has_room`."""
        missing = quorums.phase2
        for node in quorums.members:
            missing -= self._links[node].has_room(share) if node in self._links else 1  # no link: this node
        return missing <= 0

    def forward(self, leader: int, number: int, command: bytes) -> bool:
        """Forward a client's write. Return whether the link took it and a connection exists for the answer."""
        link = self._links.get(leader)
        return link is not None and leader in self._inbound and link.offer(pack((FORWARD, number, command)))

    def tell_idle(self, slot: Slot, elapsed_ms: int) -> None:
        """Tell all peers how long the log has been idle since a slot."""
        for link in self._links.values():
            link.send(protocol.encode(IDLE, slot, elapsed_ms))

    def ask_state(self, peer: int, slot: Slot, offset: int) -> bool:
        """Ask for a part of the peer's checkpoint of `slot`, or of its newest if 0. The request may be lost.

        Returns whether the link is up.
        """
        link = self._links.get(peer)
        if link is None:
            return False
        link.send(protocol.encode(STATE, slot, offset))
        return link.is_up

    def send_state(self, peer: int, part: StatePart) -> None:
        """Answer `ask_state`, behind the queued values. A peer asks for one part at a time."""
        if peer in self._links:
            self._links[peer].send_bulk(cut(protocol.encode(STATE_PART, *part)))

    # node.transfers.Links; connected: see above

    @property
    def peers(self) -> Collection[int]:
        """All other members."""
        return self._links.keys()

    def understands(self, peer: int, feature: str) -> bool:
        """Whether a peer has announced a feature."""
        return self.handshake.understands(peer, feature)

    def ask_transfer(self, peer: int, successor: int) -> None:
        """Ask a leader to hand over to `successor`, or `successor` itself whether it could lead."""
        self._send_short(peer, TRANSFER, successor)

    def answer_transfer(self, peer: int, successor: int, why_not: str) -> None:
        """Answer `ask_transfer`. An empty `why_not` means yes."""
        self._send_short(peer, TRANSFER_ANSWER, successor, why_not)

    def _send_short(self, peer: int, *fields: Any) -> None:
        """Send a short message to a peer. It is dropped if the link is down or the node is no longer a peer."""
        if peer in self._links:
            self._links[peer].send(protocol.encode(*fields))

    def tell_digests(self, marks: Mapping[Slot, str], needed_slot: Slot) -> None:
        """Send the digests of slots to all peers that support them. See `divergence` for `needed_slot`."""
        self._broadcast(FEATURE, protocol.encode(DIGESTS, sorted(marks.items()), needed_slot))

    def _broadcast(self, feature: str, payload: bytes) -> None:
        for peer, link in self._links.items():
            if self.handshake.understands(peer, feature):
                link.send(payload)

    # node.member_changes.Links

    def tell_settled(self, slot: Slot, peer: int | None = None) -> None:
        """Send the slot up to which this node durably knows what was chosen: to `peer`, or to all, who then reply."""
        for one in self._links if peer is None else (peer,):
            if self.handshake.understands(one, MEMBERS_FEATURE):
                self._send_short(one, SETTLED, slot, int(peer is None))

    def tell_view(self, seen: Collection[int]) -> None:
        """Send to all peers the members with which this node could form a quorum."""
        self._broadcast(VIEWS_FEATURE, protocol.encode(VIEW, sorted(seen)))

    def redial(self, peer: int, reason: str) -> None:
        """Drop a useless connection to a peer, and reconnect."""
        if peer in self._links:
            self._links[peer].reset(reason)

    def close(self, reason: str) -> None:
        """Close the incoming connections. The links end with their tasks."""
        for inbound in list(self._inbound.values()):
            inbound.close(reason)

    # net.link.LinkOwner

    async def admit(self, hello: Hello, peer: int) -> None:
        try:
            await self.handshake.admit(hello, expected=peer)
        except Refused as refused:
            raise Refused(str(refused)) from refused  # the peer has lost its data, not this node

    def on_link_down(self, peer: int) -> None:
        self._events.on_broken(peer)

    def on_peer_gone(self, peer: int) -> None:
        self._events.on_gone(peer)

    def on_refused(self, peer: int, refused: Refused) -> None:
        if refused.forgotten is not None:
            self.handshake.on_refused(peer, str(refused))

    # For Inbound

    def on_stranger(self, inbound: Inbound) -> None:
        """Register a new connection. If too many have sent no hello, refuse the oldest."""
        self._strangers[inbound] = None
        if len(self._strangers) > STRANGERS_MAX:
            oldest = next(iter(self._strangers))
            del self._strangers[oldest]
            oldest.refuse(f"more than {STRANGERS_MAX} connections wait for their welcome")

    def welcome(self, inbound: Inbound, hello: Hello) -> None:
        """Check a hello, which may take a write, and answer it."""
        self._supervisor.spawn(self._welcome(inbound, hello), f"welcome of node {hello.node}")

    def on_newcomer(self, inbound: Inbound, request: Request) -> None:
        """Answer a request to join."""
        newcomers.answer(inbound, request, self.handshake, self.birth, self._events.on_lost)

    def on_question(self, inbound: Inbound) -> None:
        """Tell a node with an empty directory that this cluster exists."""
        inbound.send(Answer(cluster=self.handshake.hello(to_node=0).cluster).encode())
        inbound.close("the cluster was named")

    def on_inbound_closed(self, inbound: Inbound, reason: str) -> None:
        """A connection to us ended, a peer's or a stranger's."""
        self._strangers.pop(inbound, None)
        peer = inbound.peer
        if peer is not None and self._inbound.get(peer) is inbound:
            del self._inbound[peer]
            log.warning("peer hung up", extra={"peer": peer, "reason": reason})
            self._events.on_broken(peer)

    def on_payload(self, peer: int, payload: bytes, pieces: Pieces) -> Act | None:
        """Decode a payload of a welcomed peer and return the action to take, which may raise Implausible.

        pieces: the reassembly buffer of its connection. Raises: ProtocolError.
        """
        if codec.is_message(payload):  # the common case
            return self._decode_core(peer, payload)
        if protocol.is_bundle(payload):
            return self._decode_bundle(peer, payload)
        fields = protocol.decode(payload)
        if fields[0] == PIECE:
            _, whole, offset, size, part = checks.items(fields, 5)
            complete = pieces.add(checks.number(whole), checks.number(offset), checks.number(size), checks.blob(part))
            return partial(self._on_piece, None if complete is None else self._decode_reassembled(peer, complete))
        if fields[0] == MARK:
            _, position = checks.items(fields, 2)
            return partial(self._answer_mark, peer, checks.number(position))
        if fields[0] == MARKED:
            _, position = checks.items(fields, 2)
            return partial(self._on_marked, peer, checks.number(position))
        return self._decode_node(peer, fields)

    def _decode_bundle(self, peer: int, payload: bytes) -> Act:
        """Return what to do about a bundle: most hold only forwarded puts, or only their answers."""
        if answers := PUT_ANSWERS.read(payload):
            return partial(self._on_answers, peer, answers)
        writes = FORWARDS.read(payload)
        if writes and peer in self._sinks and (act := self._events.on_forward_all(writes, self._sinks[peer])):
            return act
        messages = writes or protocol.decode(payload)
        if not all(map(checks.items, messages)):
            raise ProtocolError("a message in a bundle is empty")
        return partial(act_on_all, [self._decode_node(peer, message) for message in messages])

    def _on_answers(self, peer: int, answers: Messages) -> None:
        for answer in answers:
            self._events.on_forwarded(peer, answer[1], answer[2:])

    def _decode_reassembled(self, peer: int, payload: bytes) -> Act | None:
        """Return what to do about a message that came in pieces."""
        if codec.is_message(payload):
            return self._decode_core(peer, payload)
        return self._decode_node(peer, protocol.decode(payload))

    def _decode_node(self, peer: int, fields: tuple[Any, ...]) -> Act | None:
        """Return what to do about a message of the node layer, not of the core."""
        if fields[0] == FORWARD:
            _, number, command = checks.items(fields, 3)
            if peer not in self._sinks:  # it could not be answered
                return None
            return self._events.on_forward(checks.blob(command), Waiter(self._sinks[peer], checks.number(number)))
        if fields[0] == FORWARDED:
            if len(fields) < 3:
                raise ProtocolError("an answer to a forward has a number and a status")
            return partial(self._events.on_forwarded, peer, checks.number(fields[1]), fields[2:])
        if fields[0] == STATE:
            _, slot, offset = checks.items(fields, 3)
            return partial(self._events.on_state_asked, peer, checks.number(slot), checks.number(offset))
        if fields[0] == STATE_PART:
            _, slot, offset, size, data = checks.items(fields, 5)
            part = StatePart(checks.number(slot), checks.number(offset), checks.number(size), checks.blob(data))
            return partial(self._events.on_state_part, peer, part)
        if fields[0] == DIGESTS:
            _, marks, needed_slot = checks.items(fields, 3)
            return partial(self._events.on_digests, peer, _marks(marks), checks.number(needed_slot))
        if fields[0] == IDLE:
            _, slot, elapsed_ms = checks.items(fields, 3)
            return partial(self._events.on_idle, checks.number(slot), checks.number(elapsed_ms))
        if fields[0] == TRANSFER:
            _, successor = checks.items(fields, 2)
            return partial(self._events.on_transfer_asked, peer, checks.number(successor))
        if fields[0] == TRANSFER_ANSWER:
            _, successor, why_not = checks.items(fields, 3)
            return partial(self._events.on_transfer_answered, peer, checks.number(successor), checks.words(why_not))
        if fields[0] == SETTLED:
            _, slot, asks = checks.items(fields, 3)
            return partial(self._events.on_settled, peer, checks.number(slot), bool(checks.number(asks)))
        if fields[0] == VIEW:
            _, seen = checks.items(fields, 2)
            if len(checks.items(seen)) > MEMBERS_MAX:
                raise ProtocolError(f"a peer reported more than {MEMBERS_MAX} members")
            return partial(self._events.on_view, peer, frozenset(map(checks.number, seen)))
        raise ProtocolError(f"unknown message type {shown(fields[0])}")

    def _decode_core(self, peer: int, payload: bytes) -> Act:
        """Return what to do about a message of the core."""
        message, seq = codec.decode(payload)
        if seq:
            return partial(self._on_announced, peer, message, seq)
        return partial(self._events.on_message, peer, message)

    def _on_piece(self, act: Act | None) -> None:
        """Handle a piece. act: the action for the message that this piece completed, if any."""
        self._events.on_arriving()
        if act is not None:
            act()

    def _answer_mark(self, peer: int, position: int) -> None:
        if peer in self._links:
            self._links[peer].send_at_once(frame(protocol.encode(MARKED, position)))

    def _on_marked(self, peer: int, position: int) -> None:
        self._liveness.on_marked(peer, position)
        if peer in self._links:
            self._links[peer].on_marked(position)
            self._events.on_room()

    def _on_announced(self, peer: int, message: Message, seq: int) -> None:
        self.handshake.memory.note(peer, seq)
        self._events.on_message(peer, message)

    async def _welcome(self, inbound: Inbound, hello: Hello) -> None:
        try:
            if self._is_connected(hello) and await self._liveness.is_alive(hello.node, self._links.get(hello.node)):
                raise Refused(
                    f"node {hello.node} is connected, and answers at its address: this is a copy of it. Stop all nodes"
                    " that run on copied directories"
                )
            await self.handshake.admit(hello)
        except Refused as refused:
            inbound.refuse_peer(refused)
            return
        if not inbound.is_open:  # it closed while the peer's record was being written
            return
        former = self._inbound.pop(hello.node, None)
        if former is not None:
            former.abort(f"node {hello.node} has connected anew")
            self._events.on_broken(hello.node)
        self._inbound[hello.node] = inbound
        self._strangers.pop(inbound, None)
        link = self._links.get(hello.node)
        if link is not None:  # a peer may connect before dialling starts; its bytes are then not counted
            inbound.traffic = link.traffic
        inbound.incarnation = hello.incarnation
        inbound.welcomed(hello.node, self.handshake.hello(hello.node).encode())

    def _is_connected(self, hello: Hello) -> bool:
        """Whether the hello is addressed to this node, and its sender is already connected with that incarnation.

        A node that has lost its directory, or expects another member at this address, must get that refusal instead.
        """
        known = self._inbound.get(hello.node)
        return known is not None and (known.incarnation, self.handshake.node) == (hello.incarnation, hello.to_node)


def _marks(raw: Any) -> dict[Slot, str]:
    """Validate the slots and digests that a peer has sent. Raises: ProtocolError."""
    pairs = [checks.items(pair, 2) for pair in checks.items(raw)]
    if len(pairs) > MARKS_MAX or any(len(checks.text(mark)) != DIGEST_CHARS for _, mark in pairs):
        raise ProtocolError(f"more than {MARKS_MAX} digests, or one that does not have {DIGEST_CHARS} characters")
    return {checks.number(slot): mark for slot, mark in pairs}
