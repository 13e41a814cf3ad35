"""The wire format of the handshake between two nodes: node, cluster and incarnation (P34, P3).

    hello    dialler -> listener    a hello: [PEER_MAGIC, PEER_PROTOCOL, cluster, node, incarnation, client_endpoint,
                                             to_node, known, seq, features, roster,
                                             founding, etcd_url, is_uniform, announcements, quota_bytes,
                                             0, safe_quota_bytes]
    welcome  listener -> dialler    the listener's hello
    refusal  listener -> dialler    [PEER_MAGIC, 0, reason, forgotten]

known: [[node, incarnation, seq], ...], the incarnations that the sender has met and the highest sequence number that
each has announced. seq: the sender's own durable sequence number (P4).

forgotten: nil, or [incarnation, seq] from the refused hello. It is set if the node is known with another incarnation or
a higher number, which means that it has lost its directory or some of its writes, and so its promises. The refused node
must then leave permanently. The field lets it check first that its current hello was refused, and not a late copy of an
earlier one (P31).

features: names of the extensions that the sender supports, so that nodes can be upgraded one by one (P35). A new
message is sent, or a new command logged, only after all nodes concerned have announced it. Fields that a later version
appends to a hello are ignored. The protocol number is raised only for changes that cannot be announced.

roster: [slot, highest, [[node, part, address, incarnation], ...]], the members (see `paxoskv.kv.members`) after the
change chosen in `slot`. It lets nodes that have seen different changes find each other (P17).

founding: [slot, digest, is_first], the state that the sender's log continues (see `paxoskv.kv.state.initial_state`). It
is nil if the sender has just joined and has no state yet. Members that began with different states share no log (P50).

etcd_url: where the sender serves etcd's API, or "".

is_uniform: 1 if no node of the cluster is known to have run another version than the sender does, else 0.

announcements: [[node, seq, differences, client_endpoint, etcd_url, quota_bytes], ...], from the latest known hello of
each other member. differences: the features that either it or the sender supports, but not both.

quota_bytes: the sender's own quota, or 0 for none. The smallest one of all voters applies.

safe_quota_bytes: the largest quota that the sender's memory holds, or 0. It bounds a quota that an operator has set.

A node that has no number yet sends a join request instead. It gets an answer or a refusal, and the connection closes:

    request  newcomer -> member     [PEER_MAGIC, JOIN, address, node, incarnation, quota_bytes]   node: 0 for none yet
    answer   member -> newcomer     [PEER_MAGIC, JOIN, node, settings, roster]   settings: the cluster-wide ones

A node that has lost its directory asks to rejoin as a new member at the same address. Either request is repeated until
the log names the incarnation that the newcomer's directory will have.

    request  newcomer -> member     [PEER_MAGIC, REJOIN, address, incarnation, quota_bytes]
    not yet  member -> newcomer     [PEER_MAGIC, REJOIN, reason, leader]    leader: whom to ask instead, "" if not known

A node that listens on a wildcard address gets the members' addresses with its port, and asks again with its own:

    which    member -> newcomer     [PEER_MAGIC, ADDRESSES, [address, ...]]
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from paxoskv.internal.untrusted_input import shown
from paxoskv.net.addresses import split_address
from paxoskv.net.field_validation import items, number, text, words
from paxoskv.net.frames import HELLO_FRAME_BYTES_MAX
from paxoskv.net.protocol import MAGIC, ProtocolError, decode, encode

PEER_MAGIC = "paxoskv-peer"

PEER_PROTOCOL = 2
"""The version of the peer protocol, independent of the client protocol. Version 1 had no announced features."""

JOIN = "join"
REJOIN = "rejoin"
ADDRESSES = "addresses"

NAME_CHARS_MAX = 64
"""The limit for cluster ids, incarnations and feature names. The first two have at most 32 characters."""
ENDPOINT_CHARS_MAX = 300
"""The limit for a host name, which has at most 253 characters, and a port."""


class Incarnation(NamedTuple):
    """An incarnation of a node, and the highest known sequence number of its journal (P4)."""

    incarnation: str
    seq: int


class RosterSnapshot(NamedTuple):
    """The members after the change chosen in `slot`, or the founders if 0. highest: the highest node number so far."""

    slot: int
    highest: int
    members: tuple[tuple[int, int, str, str], ...]


class InitialState(NamedTuple):
    """The state that a node's log continues: see `paxoskv.kv.state.initial_state`."""

    slot: int
    digest: str
    is_first: bool


class Announcement(NamedTuple):
    """What a node has said about itself in a hello. A later announcement has at least as high a `seq`."""

    seq: int
    features: frozenset[str]
    client_endpoint: str
    etcd_url: str
    quota_bytes: int = 0  # 0 from a version that has no quota
    safe_quota_bytes: int = 0  # 0 if unknown; other members do not pass it on


class Request(NamedTuple):
    """A request to join from `address`. node: its number, if it was given one. has_lost: it was a member before.

    incarnation: the one that its directory will have. quota_bytes: its own, or 0.
    """

    address: str
    node: int
    has_lost: bool
    incarnation: str
    quota_bytes: int = 0


class Refused(Exception):
    """A refused handshake. forgotten: the life in our hello, if the peer knows another incarnation or a higher seq."""

    def __init__(self, reason: str, forgotten: Incarnation | None = None) -> None:
        super().__init__(reason)
        self.forgotten = forgotten


@dataclass(frozen=True, slots=True)
class Hello:
    """A node's introduction to `to_node`, the node that it expects at the other end.

    seq: its journal's durable sequence number. known: its own life and those of the nodes that it has met.
    features: the extensions that it supports. roster, founding: None from a version that lacks them.
    """

    cluster: str
    node: int
    incarnation: str
    client_endpoint: str
    to_node: int
    known: Mapping[int, Incarnation]
    seq: int
    features: frozenset[str] = frozenset()
    roster: RosterSnapshot | None = None
    founding: InitialState | None = None
    etcd_url: str = ""
    is_uniform: bool = False
    announcements: Mapping[int, Announcement] = field(default_factory=dict)
    quota_bytes: int = 0
    safe_quota_bytes: int = 0

    @property
    def announcement(self) -> Announcement:
        """What the node says about itself."""
        return Announcement(
            self.seq, self.features, self.client_endpoint, self.etcd_url, self.quota_bytes, self.safe_quota_bytes
        )

    @property
    def life(self) -> Incarnation:
        """The node's incarnation and sequence number."""
        return Incarnation(self.incarnation, self.seq)

    def encode(self) -> bytes:
        """Return the payload of a hello or a welcome. Announcements, and then the roster, are omitted if too long."""
        for announcements in (self.announcements, {}):
            if len(payload := self._encode(self.roster, announcements)) <= HELLO_FRAME_BYTES_MAX:
                return payload
        return self._encode(None, {})

    def _encode(self, roster: RosterSnapshot | None, announcements: Mapping[int, Announcement]) -> bytes:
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
            roster,
            None if self.founding is None else (*self.founding[:2], int(self.founding.is_first)),
            self.etcd_url,
            int(self.is_uniform),
            [
                (
                    node,
                    one.seq,
                    sorted(one.features ^ self.features),
                    one.client_endpoint,
                    one.etcd_url,
                    one.quota_bytes,
                )
                for node, one in sorted(announcements.items())
            ],
            self.quota_bytes,
            0,  # unused, but it keeps the place of the next field
            self.safe_quota_bytes,
        )


def encode_refusal(reason: str, forgotten: Incarnation | None = None) -> bytes:
    """Return the payload of a refusal."""
    return encode(PEER_MAGIC, 0, reason, forgotten)


def decode_hello(payload: bytes) -> Hello:
    """Decode a hello or a welcome.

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
    _, _, cluster, node, incarnation, client_endpoint, to_node, known, seq, names = items(fields[:10], 10)
    features = _features(names)
    # The last fields are optional, so that a peer that is too old to send them can be refused in words.
    return Hello(
        _name(cluster),
        number(node),
        _name(incarnation),
        _name(client_endpoint, ENDPOINT_CHARS_MAX),
        number(to_node),
        _known(known),
        number(seq),
        features,
        decode_roster(fields[10]) if len(fields) > 10 and fields[10] is not None else None,
        _founding(fields[11]) if len(fields) > 11 and fields[11] is not None else None,
        _name(fields[12], ENDPOINT_CHARS_MAX) if len(fields) > 12 else "",
        len(fields) > 13 and bool(number(fields[13])),
        _announcements(fields[14], features) if len(fields) > 14 else {},
        number(fields[15]) if len(fields) > 15 else 0,
        number(fields[17]) if len(fields) > 17 else 0,
    )


def decode_request(payload: bytes) -> Request | None:
    """Decode a request to join, or return None if the payload is something else. Raises: ProtocolError."""
    fields = decode(payload, items_max=256)
    if fields[:2] == (PEER_MAGIC, REJOIN):
        _, _, address = items(fields[:3], 3)
        return Request(_name(address, ENDPOINT_CHARS_MAX), 0, True, *_newcomer(fields[3:]))
    if fields[:2] != (PEER_MAGIC, JOIN):
        return None
    _, _, address, node = items(fields[:4], 4)
    return Request(_name(address, ENDPOINT_CHARS_MAX), number(node), False, *_newcomer(fields[4:]))


def _newcomer(rest: tuple[Any, ...]) -> tuple[str, int]:
    """Return the incarnation and the quota at the end of a request. Raises: ProtocolError."""
    if not rest or not rest[0]:
        raise ProtocolError("this request to join names no incarnation: upgrade the new node")
    incarnation, quota_bytes = items(rest[:2], 2)
    return _name(incarnation), number(quota_bytes)


def decode_roster(raw: Any) -> RosterSnapshot:
    """Validate the list of members that a peer has sent. Raises: ProtocolError."""
    slot, highest, members = items(raw, 3)
    rows = [items(member, 4) for member in items(members)]
    named = [
        (number(node), number(part), _name(address, ENDPOINT_CHARS_MAX), _name(incarnation))
        for node, part, address, incarnation in rows
    ]
    if not named or any(split_address(address) is None for _, _, address, _ in named):
        raise ProtocolError("a cluster has members, each with an address")
    return RosterSnapshot(number(slot), number(highest), tuple(named))


def _name(raw: Any, chars_max: int = NAME_CHARS_MAX) -> str:
    """Validate a string that is stored and passed on. A forged long one must not overflow this node's own hellos."""
    name = text(raw)
    if len(name) > chars_max:
        raise ProtocolError(f"a name of {len(name)} characters: at most {chars_max} are allowed")
    return name


def _features(raw: Any) -> frozenset[str]:
    return frozenset(map(_name, items(raw)))


def _announcements(raw: Any, own: frozenset[str]) -> dict[int, Announcement]:
    rows = [items(row, 6) for row in items(raw)]
    return {
        number(node): Announcement(
            number(seq),
            own ^ _features(names),
            _name(endpoint, ENDPOINT_CHARS_MAX),
            _name(url, ENDPOINT_CHARS_MAX),
            number(quota_bytes),
        )
        for node, seq, names, endpoint, url, quota_bytes in rows
    }


def _founding(raw: Any) -> InitialState:
    slot, digest, is_first = items(raw, 3)
    return InitialState(number(slot), _name(digest), bool(number(is_first)))


def _life(raw: Any) -> Incarnation:
    incarnation, seq = items(raw, 2)
    return Incarnation(_name(incarnation), number(seq))


def _known(raw: Any) -> dict[int, Incarnation]:
    lives = [items(life, 3) for life in items(raw)]
    return {number(node): Incarnation(_name(incarnation), number(seq)) for node, incarnation, seq in lives}
