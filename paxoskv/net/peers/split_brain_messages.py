"""The wire format in which two nodes find out whether they belong together (P63).

    question  any node -> peer port    [PEER_MAGIC, STANDING, field of `NodeIdentity`, ...]
    answer    peer port -> that node   the same, about the other node

Each question has a connection of its own. Earlier versions refuse it. `paxoskv.node.peers.split_brain_rules` has the
rule.
"""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta, Struct, ValidationError, convert
from msgspec.structs import astuple

from paxoskv.internal.untrusted_input import prose
from paxoskv.net.peers.handshake import ENDPOINT_CHARS_MAX, NAME_CHARS_MAX, PEER_MAGIC
from paxoskv.net.peers.paxos_codec import Number
from paxoskv.net.protocol import ProtocolError, decode, encode

STANDING = "standing"

_Name = Annotated[str, Meta(max_length=NAME_CHARS_MAX)]


class NodeIdentity(Struct, array_like=True, frozen=True):
    """What a node says about itself to another one, which may be of another cluster."""

    cluster: _Name
    node: Number = 0  # 0 for a node of an earlier version, which names only its cluster
    process: _Name = ""  # tells a copy of a node from the node itself under another address
    address: Annotated[str, Meta(max_length=ENDPOINT_CHARS_MAX)] = ""
    voters: Number = 0
    highest: Number = 0  # of the node numbers that its cluster has given out
    revision: Number = 0  # when it started
    is_at_home: bool = False  # its cluster knows it by `address`
    holds_list: bool = False  # the voters of its cluster are several, and a majority of its list
    has_leader: bool = False
    is_serving: bool = False
    is_alone: bool = False  # it is an embedded replica without other members and without a list
    lists_other: bool = False  # the other node's address is in its list
    dials_other: bool = False  # that address is the one of another member of its cluster

    def encode(self) -> bytes:
        """Return the payload."""
        return encode(PEER_MAGIC, STANDING, *astuple(self))


def decode_standing(payload: bytes) -> NodeIdentity | None:
    """Decode a question or an answer, or return None if the payload is something else. Raises: ProtocolError."""
    fields = decode(payload, items_max=256)
    if fields[:2] != (PEER_MAGIC, STANDING):
        return None
    try:
        return convert(fields[2:], NodeIdentity)
    except ValidationError as error:
        raise ProtocolError(f"no standing: {prose(str(error))}") from None
