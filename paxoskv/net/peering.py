"""The handshake of two nodes, as it travels: who are you, of which cluster, in which life (P34, P3).

    hello    dialler -> listener    a hello: [PEER_MAGIC, PEER_PROTOCOL, cluster, node, incarnation, client_endpoint,
                                             to_node, known, seq, features, roll,
                                             founding {, etcd_url}]
    welcome  listener -> dialler    the listener's hello
    refusal  listener -> dialler    [PEER_MAGIC, 0, reason, forgotten]

known: [[node, incarnation, seq], ...], the lives that the speaker has met and the highest sequence number that each has
announced. seq: the speaker's own, durable one (P4). forgotten: nil, or [incarnation, seq] as the refused hello told it,
if the node is known in another incarnation or with a higher number, that is, it lost its directory, or a part of what
it had written, and with it its promises. The refused node sees whether it was its own hello that was refused, or a
late copy of an earlier one (P31): what it has to do otherwise, to leave for good, must not rest on that.

features: names of what the speaker understands beyond the protocol of that number, so that nodes can be upgraded one by
one (P35): what is new is said, or put into the log, only once everybody concerned has announced it. Fields that a later
version appends to a hello are ignored. The number is raised only for what can't be announced.

roll: [slot, highest, [[node, part, address, incarnation], ...]], the members as `paxoskv.kv.members` has them after the
change that was chosen in `slot`, so that nodes find each other which have seen different ones (P17).

founding: [slot, digest, is_first], the state that the speaker's log continues, see `paxoskv.kv.founding`; nil from
one that has just joined and has no state yet. Members that began with different states share no log (P50).

etcd_url: where the speaker serves etcd's API; left out if it does not.

A node without a number begins otherwise, and has its answer, or a refusal, before the connection closes:

    request  newcomer -> member     [PEER_MAGIC, JOIN, address, node]       node: 0 if it is known by its address alone
    answer   member -> newcomer     [PEER_MAGIC, JOIN, node, birth, roll]   birth: what the founders had agreed on

Who has lost its directory, and wants to come back as a new member at the same address, asks otherwise, and again until
it has the same answer:

    request  newcomer -> member     [PEER_MAGIC, REJOIN, address]
    not yet  member -> newcomer     [PEER_MAGIC, REJOIN, reason, leader]    leader: whom to ask instead, "" if not known
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

from paxoskv.net.addresses import split_address
from paxoskv.net.checks import items, number, text, words
from paxoskv.net.frames import HELLO_FRAME_BYTES_MAX
from paxoskv.net.protocol import MAGIC, ProtocolError, decode, encode
from paxoskv.untrusted import shown

PEER_MAGIC = "paxoskv-peer"

PEER_PROTOCOL = 2
"""What peers say to one another, apart from the clients' protocol. 1: releases whose peers announced no features."""

JOIN = "join"
REJOIN = "rejoin"

NAME_CHARS_MAX = 64
"""Of clusters, incarnations and features; the first two have 32 and less."""
ENDPOINT_CHARS_MAX = 300
"""Of a host's name, which has 253 at most, and a port."""


class Life(NamedTuple):
    """An incarnation of a node, and the highest sequence number of its journal that is known (P4)."""

    incarnation: str
    seq: int


class Roll(NamedTuple):
    """All members after the change that was chosen in `slot`, 0: the founders. highest: of all numbers ever given."""

    slot: int
    highest: int
    members: tuple[tuple[int, int, str, str], ...]


class Began(NamedTuple):
    """The state that a node's log continues: see `paxoskv.kv.founding`."""

    slot: int
    digest: str
    is_first: bool


class Request(NamedTuple):
    """Somebody at `address` wants to join. node: its number, if it was told one. has_lost: it was a member before."""

    address: str
    node: int
    has_lost: bool = False


class Refused(Exception):
    """The other side will not talk to us. forgotten: the life in our hello, if it remembers more of us than that."""

    def __init__(self, reason: str, forgotten: Life | None = None) -> None:
        super().__init__(reason)
        self.forgotten = forgotten


@dataclass(frozen=True, slots=True)
class Hello:
    """How a node introduces itself to `to_node`, the node it believes to speak to.

    seq: its journal's durable sequence number. known: the lives of other nodes that it has met, and its own.
    features: what it understands beyond the protocol. roll, founding: None from a version that knows of none.
    """

    cluster: str
    node: int
    incarnation: str
    client_endpoint: str
    to_node: int
    known: Mapping[int, Life]
    seq: int
    features: frozenset[str] = frozenset()
    roll: Roll | None = None
    founding: Began | None = None
    etcd_url: str = ""

    @property
    def life(self) -> Life:
        """Which life of the node this is, and how far it has come."""
        return Life(self.incarnation, self.seq)

    def encode(self) -> bytes:
        """Return the payload of a hello or a welcome; of a very large cluster it does not tell the roll."""
        payload = self._encode(self.roll)
        return payload if len(payload) <= HELLO_FRAME_BYTES_MAX else self._encode(None)

    def _encode(self, roll: Roll | None) -> bytes:
        known = sorted((node, *life) for node, life in self.known.items())
        return encode(
            PEER_MAGIC,
            PEER_PROTOCOL,
            self.cluster,
            self.node,
            self.incarnation,
            self.client_endpoint,
            self.to_node,
            known,
            self.seq,
            sorted(self.features),
            roll,
            None if self.founding is None else (*self.founding[:2], int(self.founding.is_first)),
            *([self.etcd_url] if self.etcd_url else []),
        )


def encode_refusal(reason: str, forgotten: Life | None = None) -> bytes:
    """Return the payload of a refusal."""
    return encode(PEER_MAGIC, 0, reason, forgotten)


def decode_hello(payload: bytes) -> Hello:
    """Return what a hello or a welcome says.

    Raises: ProtocolError for anything else; Refused for a refusal.
    """
    fields = decode(payload, items_max=256)
    if fields[0] == MAGIC and len(fields) == 3 and fields[1] == 0:  # we have dialled a port for clients
        raise Refused(words(fields[2]))
    if fields[0] != PEER_MAGIC or len(fields) < 2:
        raise ProtocolError(f"this is the port for peers, which begin with {PEER_MAGIC!r}; clients have another port")
    if len(fields) == 4 and fields[1] == 0:
        raise Refused(words(fields[2]), None if fields[3] is None else _life(fields[3]))
    if fields[1] != PEER_PROTOCOL:
        raise ProtocolError(
            f"this peer speaks protocol {shown(fields[1])} of peers, this node {PEER_PROTOCOL}: "
            "stop all nodes, then start them with the same version"
        )
    _, _, cluster, node, incarnation, client_endpoint, to_node, known, seq, features = items(fields[:10], 10)
    return Hello(
        _name(cluster),
        number(node),
        _name(incarnation),
        _name(client_endpoint, ENDPOINT_CHARS_MAX),
        number(to_node),
        _known(known),
        number(seq),
        frozenset(map(_name, items(features))),
        decode_roll(fields[10]) if len(fields) > 10 and fields[10] is not None else None,
        _founding(fields[11]) if len(fields) > 11 and fields[11] is not None else None,
        _name(fields[12], ENDPOINT_CHARS_MAX) if len(fields) > 12 else "",
    )


def decode_request(payload: bytes) -> Request | None:
    """Return what a newcomer asks, None if this is something else. Raises: ProtocolError."""
    fields = decode(payload, items_max=256)
    if fields[:2] == (PEER_MAGIC, REJOIN):
        return Request(_name(items(fields, 3)[2], ENDPOINT_CHARS_MAX), 0, has_lost=True)
    if fields[:2] != (PEER_MAGIC, JOIN):
        return None
    _, _, address, node = items(fields, 4)
    return Request(_name(address, ENDPOINT_CHARS_MAX), number(node))


def decode_roll(raw: Any) -> Roll:
    """Return who belongs to a cluster, as a peer tells it. Raises: ProtocolError."""
    slot, highest, members = items(raw, 3)
    rows = [items(member, 4) for member in items(members)]
    named = [
        (number(node), number(part), _name(address, ENDPOINT_CHARS_MAX), _name(incarnation))
        for node, part, address, incarnation in rows
    ]
    if not named or any(split_address(address) is None for _, _, address, _ in named):
        raise ProtocolError("a cluster has members, each with an address")
    return Roll(number(slot), number(highest), tuple(named))


def _name(raw: Any, chars_max: int = NAME_CHARS_MAX) -> str:
    """Return a text that is kept and told to others: a forged one must not fill the hellos of who believes it."""
    name = text(raw)
    if len(name) > chars_max:
        raise ProtocolError(f"a name of {len(name)} characters: at most {chars_max} are allowed")
    return name


def _founding(raw: Any) -> Began:
    slot, digest, is_first = items(raw, 3)
    return Began(number(slot), _name(digest), bool(number(is_first)))


def _life(raw: Any) -> Life:
    incarnation, seq = items(raw, 2)
    return Life(_name(incarnation), number(seq))


def _known(raw: Any) -> dict[int, Life]:
    lives = [items(life, 3) for life in items(raw)]
    return {number(node): Life(_name(incarnation), number(seq)) for node, incarnation, seq in lives}
