"""The wire format in which nodes with empty directories find out whether their cluster exists, and found it.

    question  empty node -> peer port    [PEER_MAGIC, FOUNDING, terms, node, to_node, ticket, nonce]
    answer    peer port -> empty node    [PEER_MAGIC, FOUNDING, cluster, ticket, problem]

Each question has a connection of its own. `paxoskv.embedded.found_or_join` has the rule.
"""

from __future__ import annotations

from typing import NamedTuple

from paxoskv.internal.untrusted_input import shown
from paxoskv.net.field_validation import items, number, text, words
from paxoskv.net.peers.handshake import PEER_MAGIC, decode_hello
from paxoskv.net.protocol import ProtocolError, decode, encode

FOUNDING = "founding"

_CODE_CHARS_MAX = 32


class Question(NamedTuple):
    """A question from `node` to `to_node`. terms: a hash of the asker's member list and cluster-wide settings.

    ticket, nonce: set if the founder asks for a pledge to the cluster with this nonce.
    """

    terms: str
    node: int
    to_node: int
    ticket: str = ""
    nonce: str = ""

    def encode(self) -> bytes:
        """Return the payload."""
        return encode(PEER_MAGIC, FOUNDING, *self)


class Answer(NamedTuple):
    """cluster: the id of the cluster in which the node runs, or "" if its directory is empty.

    ticket: for the founder's next question. problem: why the node cannot take part in the founding, or "".
    """

    cluster: str = ""
    ticket: str = ""
    problem: str = ""

    def encode(self) -> bytes:
        """Return the payload."""
        return encode(PEER_MAGIC, FOUNDING, *self)


def decode_question(payload: bytes) -> Question | None:
    """Decode a question, or return None if the payload is something else. Raises: ProtocolError."""
    fields = decode(payload, items_max=256)
    if fields[:2] != (PEER_MAGIC, FOUNDING):
        return None
    _, _, terms, node, to_node, ticket, nonce = items(fields, 7)
    return Question(hex_code(terms), number(node), number(to_node), hex_code(ticket), hex_code(nonce))


def decode_answer(payload: bytes) -> Answer:
    """Decode an answer. Raises: ProtocolError for anything else; Refused for a refusal."""
    fields = decode(payload, items_max=256)
    if fields[:2] != (PEER_MAGIC, FOUNDING):
        decode_hello(payload)
        raise ProtocolError("unexpected message")
    _, _, cluster, ticket, problem = items(fields, 5)
    return Answer(hex_code(cluster), hex_code(ticket), words(problem))


def hex_code(raw: object) -> str:
    """Validate a hash or a random code, which may be empty. Raises: ProtocolError."""
    code = text(raw)
    if len(code) > _CODE_CHARS_MAX or code.strip("0123456789abcdef"):
        raise ProtocolError(f"expected at most {_CODE_CHARS_MAX} hexadecimal digits, got {shown(code)}")
    return code
