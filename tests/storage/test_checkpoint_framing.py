"""A stream that is no checkpoint is refused as soon as that can be seen (H2)."""

import struct
from contextlib import suppress

import pytest
from hypothesis import given, strategies as st

from paxoskv.paxos.ballot import Ballot
from paxoskv.storage.checkpoint_framing import PIECE_BYTES_MAX, Checksum, Framer, Head, PiecesDamaged, Unframer

pytestmark = pytest.mark.core

MAGIC = b"paxoskv-state-1\n"


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"GET", "does not begin like a checkpoint"),
        (MAGIC + struct.pack(">IQ", PIECE_BYTES_MAX + 1, 0), f"a piece of {PIECE_BYTES_MAX + 1} bytes"),
        (MAGIC + b"".join(Framer().add(b"short")), "does not begin with the head"),
    ],
)
def test_a_wrong_beginning_is_refused(data, reason):
    with pytest.raises(PiecesDamaged, match=reason):
        Unframer().feed(data)


def test_a_large_piece_is_damage_in_a_stream_with_xxh64():
    """Only versions without XXH64 wrote such pieces."""
    with pytest.raises(PiecesDamaged, match="has a piece of"):
        Unframer(takes_large=True).feed(Checksum.XXH64.value + struct.pack(">IQ", PIECE_BYTES_MAX + 1, 0))


@given(st.sampled_from([Checksum.BLAKE2B, Checksum.XXH64]), st.lists(st.binary(min_size=1), max_size=4), st.data())
def test_no_lost_repeated_moved_or_foreign_piece_passes(kind, payloads, data):
    framer = Framer(kind)
    begun = framer.begin(Head(5, Ballot(1, 1)))
    framed = [b"".join(framer.add(payload)) for payload in (*payloads, b"")]
    assert Unframer().feed(begun + b"".join(framed)) == payloads
    mixed = data.draw(st.lists(st.sampled_from([*framed, bytes(12)]) | st.binary(), max_size=6))
    decoder = Unframer()
    with suppress(PiecesDamaged):
        found = decoder.feed(begun + b"".join(mixed))
        assert found == (payloads if decoder.is_whole else payloads[: len(found)])
