"""The wire format in which an embedded replica asks to be added, after it has heard that no member has its address.

    offer    newcomer -> member     [PEER_MAGIC, OFFER, address, has_been_member]

The answer is a refusal, or the "not yet" of `paxoskv.net.peering`. Once the replica is added, its request to join
succeeds. Earlier versions refuse an offer. `paxoskv.node.members.resizing` has the rule.
"""

from __future__ import annotations

from typing import NamedTuple

from paxoskv.net.checks import items, number, text
from paxoskv.net.peering import ENDPOINT_CHARS_MAX, PEER_MAGIC
from paxoskv.net.protocol import ProtocolError, decode, encode

OFFER = "offer"


class Offer(NamedTuple):
    """address: where peers reach the replica. has_been_member: its directory is that of a removed member."""

    address: str
    has_been_member: bool

    def encode(self) -> bytes:
        """Return the payload."""
        return encode(PEER_MAGIC, OFFER, self.address, int(self.has_been_member))


def decode_offer(payload: bytes) -> Offer | None:
    """Decode an offer, or return None if the payload is something else. Raises: ProtocolError."""
    fields = decode(payload, items_max=256)
    if fields[:2] != (PEER_MAGIC, OFFER):
        return None
    _, _, address, has_been_member = items(fields[:4], 4)
    if len(text(address)) > ENDPOINT_CHARS_MAX:
        raise ProtocolError(f"an address has at most {ENDPOINT_CHARS_MAX} characters")
    return Offer(address, bool(number(has_been_member)))
