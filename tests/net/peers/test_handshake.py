"""The peer handshake: hellos and refusals keep all their fields, and nothing else is accepted (P34, H1, H10)."""

from __future__ import annotations

import contextlib
from dataclasses import replace
from random import Random
from typing import Any

import pytest
from hypothesis import given, strategies as st

from paxoskv.net import protocol
from paxoskv.net.field_validation import NUMBER_MAX
from paxoskv.net.frames import HELLO_FRAME_BYTES_MAX
from paxoskv.net.peers.handshake import (
    JOIN,
    PEER_MAGIC,
    PEER_PROTOCOL,
    REJOIN,
    Announcement,
    Hello,
    Incarnation,
    Refused,
    Request,
    decode_hello,
    decode_request,
    encode_refusal,
)
from paxoskv.net.protocol import ProtocolError, encode

LIVES = {1: Incarnation("life-1", 8), 3: Incarnation("life-3", 5)}
THIRD = Announcement(5, frozenset({"b", "c"}), "127.0.0.1:7303", "http://127.0.0.1:7503")
HELLO = Hello("c1", 1, "life-1", "127.0.0.1:7301", 2, LIVES, 9, frozenset({"a", "b"}), announcements={3: THIRD})
FIELDS = protocol.decode(HELLO.encode())
NUMBERS = st.integers(0, NUMBER_MAX)


@given(
    st.builds(
        Hello,
        st.text(max_size=40),
        NUMBERS,
        st.text(max_size=40),
        st.text(max_size=40),
        NUMBERS,
        st.dictionaries(NUMBERS, st.builds(Incarnation, st.text(max_size=40), NUMBERS), max_size=8),
        NUMBERS,
        st.frozensets(st.text(max_size=40), max_size=8),
    )
)
def test_a_hello_survives_encoding_and_decoding(hello: Hello) -> None:
    assert decode_hello(hello.encode()) == hello


def test_announcements_are_passed_on_unless_they_do_not_fit() -> None:
    assert decode_hello(HELLO.encode()) == HELLO
    many = replace(HELLO, announcements=dict.fromkeys(range(3, 200), THIRD))
    assert decode_hello(many.encode()) == replace(HELLO, announcements={})


def test_the_encoding_of_a_hello_does_not_depend_on_the_order_of_known_peers() -> None:
    assert replace(HELLO, known=dict(reversed([*HELLO.known.items()]))).encode() == HELLO.encode()


def test_a_hello_of_the_largest_cluster_fits_in_a_hello() -> None:
    """Nine nodes, incarnations and cluster ids of 32 characters, the longest numbers."""
    known = {node: Incarnation("f" * 32, NUMBER_MAX) for node in range(1, 10)}
    hello = Hello("c" * 32, 9, "f" * 32, "a-host-with-a-long-name.example.org:65535", 8, known, NUMBER_MAX)
    assert len(hello.encode()) < HELLO_FRAME_BYTES_MAX / 2


@pytest.mark.parametrize(
    "hello",
    [
        replace(HELLO, cluster="c" * 65),
        replace(HELLO, incarnation="f" * 65),
        replace(HELLO, client_endpoint="h" * 301),
        replace(HELLO, known={3: Incarnation("f" * 65, 5)}),
        replace(HELLO, features=frozenset(["f" * 65])),
    ],
    ids=["cluster", "incarnation", "endpoint", "known life", "feature"],
)
def test_names_are_bounded(hello: Hello) -> None:
    """H1: a node passes on what it accepts from a hello, which must not overflow the frame of its own hello."""
    with pytest.raises(ProtocolError, match=r"a name of (65|301) characters: at most (64|300) are allowed"):
        decode_hello(hello.encode())


@pytest.mark.parametrize("forgotten", [None, Incarnation("a life", 7)])
def test_a_refusal_carries_its_reason_and_the_forgotten_incarnation(forgotten: Incarnation | None) -> None:
    with pytest.raises(Refused, match=r"^the wrong cluster$") as caught:
        decode_hello(encode_refusal("the wrong cluster", forgotten))
    assert caught.value.forgotten == forgotten


def test_a_client_on_the_peer_port_is_told_of_the_other_port() -> None:
    with pytest.raises(ProtocolError, match=r"this is the port for peers.*clients have another port"):
        decode_hello(protocol.encode(protocol.MAGIC, protocol.PROTOCOL))


def test_a_peer_that_dialled_the_client_port_hears_what_that_port_says() -> None:
    with pytest.raises(Refused, match="this is the port for clients"):
        decode_hello(protocol.encode(protocol.MAGIC, 0, "this is the port for clients"))


def test_extra_fields_at_the_end_of_a_hello_are_ignored() -> None:
    """Nodes are upgraded one by one (P35)."""
    assert decode_hello(protocol.encode(*FIELDS, "", "more", [1])) == HELLO


@pytest.mark.parametrize("version", [1, PEER_PROTOCOL + 1, -1, "1", None, 1 << 62])
def test_a_peer_of_another_protocol_is_told_how_to_upgrade(version: object) -> None:
    with pytest.raises(ProtocolError, match=r"peer speaks protocol .*, this node 2: stop all nodes, then start"):
        decode_hello(protocol.encode(PEER_MAGIC, version, *FIELDS[2:]))


WRONG: list[Any] = [None, True, -1, 1.5, 1 << 63, (1 << 64) - 1, b"bytes", "text", [], {}, [[1]], [["x", "life", 1]]]


@pytest.mark.parametrize("position", [at for at in range(2, len(FIELDS)) if at != 16])  # that one is unused
@pytest.mark.parametrize("wrong", WRONG, ids=repr)
def test_a_field_of_another_type_is_an_error_and_never_a_hello(position: int, wrong: Any) -> None:
    """Except where it is of the right type after all: then the hello says exactly that."""
    fields = [*FIELDS]
    fields[position] = wrong
    with contextlib.suppress(ProtocolError):
        again = protocol.decode(decode_hello(protocol.encode(*fields)).encode())
        assert again[position] == (tuple(wrong) if isinstance(wrong, list) else wrong)


@pytest.mark.parametrize("count", [1, 2, 3, 5, 9])
def test_a_hello_has_all_its_fields(count: int) -> None:
    """Ten fields: the list of members was added later, and older nodes do not send it."""
    with pytest.raises(ProtocolError):
        decode_hello(protocol.encode(*[*FIELDS, 0][:count]))


@given(st.binary(max_size=200))
def test_noise_is_an_error_or_a_refusal_and_nothing_worse(noise: bytes) -> None:
    with pytest.raises((ProtocolError, Refused)):
        decode_hello(noise)


@given(st.integers(0, len(HELLO.encode()) - 1), st.integers(0, 255))
def test_a_changed_byte_is_an_error_or_another_card_but_never_a_crash(position: int, byte: int) -> None:
    damaged = bytearray(HELLO.encode())
    damaged[position] = byte
    with contextlib.suppress(ProtocolError, Refused):
        decode_hello(bytes(damaged))


def test_a_hello_with_too_many_known_peers_is_refused() -> None:
    known = [[node, "life", 1] for node in range(300)]
    with pytest.raises(ProtocolError, match="at most 256 items"):
        decode_hello(protocol.encode(*FIELDS[:7], known, *FIELDS[8:]))


def test_a_damaged_question_of_a_newcomer_is_understood_or_refused() -> None:
    """H1: whatever comes of it is a request, something else, or a fault of the sender."""
    rng, understood = Random(7), 0
    for question in (
        encode(PEER_MAGIC, REJOIN, "host2:7400", "new", 0),
        encode(PEER_MAGIC, JOIN, "host2:7400", 2, "new", 0),
    ):
        assert isinstance(decode_request(question), Request)
        for _ in range(3_000):
            damaged = bytearray(question)
            for _ in range(rng.randint(1, 3)):
                damaged[rng.randrange(len(damaged))] = rng.randrange(256)
            with contextlib.suppress(ProtocolError):
                understood += decode_request(bytes(damaged)) is not None
    assert understood
