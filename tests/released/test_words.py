"""Nodes are upgraded one by one: what peers of a released commit say is understood, and what we say they understand.

A reader of that time takes no message with another number of fields, so each is encoded byte for byte as it was (P35).
"""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from paxoskv.net import codec
from paxoskv.net.peering import decode_hello
from paxoskv.net.protocol import decode

WORDS = {
    name: bytes.fromhex(word)
    for name, word in json.loads((Path(__file__).parent / "d7ebf96" / "words.json").read_text()).items()
}
HELLO = WORDS.pop("Card")


@pytest.mark.parametrize("name", WORDS)
def test_a_message_is_what_it_was(name: str) -> None:
    message, announced = codec.decode(WORDS[name])
    assert type(message).__name__ == name
    assert codec.encode(message, *[announced] * isinstance(message, codec.ANNOUNCING)) == WORDS[name]


def test_a_hello_begins_as_it_did() -> None:
    """Fields that were appended later are ignored by a reader of that time."""
    hello = decode_hello(HELLO)
    assert (hello.node, hello.to_node, hello.seq, len(hello.known)) == (1, 2, 7, 2)
    assert hello.roll is not None
    assert hello.roll.highest == 3
    before = decode(HELLO)
    assert decode(hello.encode())[: len(before)] == before
