"""The wire format in which an embedded replica asks to be added, after it has heard that no member has its address.

    offer    newcomer -> member     [PEER_MAGIC, OFFER, address, has_been_member, token_digest]

The answer is a refusal, or the "not yet" of `paxoskv.net.peers.handshake`. Once the replica is added, its request to
join succeeds. The digest is optional.
`paxoskv.node.members.auto_resize_rules` has the rule. If the replica is a member already and its token is accepted, the
"not yet" has the words `SAME_TOKEN`.
"""

from __future__ import annotations

import re
from hashlib import blake2b
from typing import NamedTuple

from paxoskv.net.field_validation import items, number, text
from paxoskv.net.peers.founding_messages import hex_code
from paxoskv.net.peers.handshake import ENDPOINT_CHARS_MAX, PEER_MAGIC
from paxoskv.net.protocol import ProtocolError, decode, encode

OFFER = "offer"

TOKEN_PREFIX_CHARS = 60
"""Replicas found a cluster with this much of their `cluster_token` and a nonce, which together fit that setting."""


class Offer(NamedTuple):
    """address: where peers reach the replica. has_been_member: its directory is that of a removed member.

    token_digest: of the `cluster_token` that it names, or "".
    """

    address: str
    has_been_member: bool
    token_digest: str = ""

    def encode(self) -> bytes:
        """Return the payload."""
        optional = [self.token_digest] if self.token_digest else []
        return encode(PEER_MAGIC, OFFER, self.address, int(self.has_been_member), *optional)


def digest_token(token: str) -> str:
    """Return what a replica says of its token, or "" if it names none. Another cluster must not get the token."""
    return token and blake2b(token[:TOKEN_PREFIX_CHARS].encode(errors="replace"), digest_size=16).hexdigest()


def without_nonce(cluster_token: str) -> str:
    """Return the token that the founders of a cluster have named, if any. That of a restored cluster has no nonce."""
    return re.sub(r"-[0-9a-f]{32}\Z", "", cluster_token) or cluster_token


def is_other_token(token_digest: str, token: str) -> bool:
    """Return whether a digest is that of another token, apart from a nonce."""
    return token_digest not in ("", digest_token(token), digest_token(without_nonce(token)))


def decode_offer(payload: bytes) -> Offer | None:
    """Decode an offer, or return None if the payload is something else. Raises: ProtocolError."""
    fields = decode(payload, items_max=256)
    if fields[:2] != (PEER_MAGIC, OFFER):
        return None
    _, _, address, has_been_member = items(fields[:4], 4)
    if len(text(address)) > ENDPOINT_CHARS_MAX:
        raise ProtocolError(f"an address has at most {ENDPOINT_CHARS_MAX} characters")
    return Offer(address, bool(number(has_been_member)), hex_code(fields[4]) if len(fields) > 4 else "")
