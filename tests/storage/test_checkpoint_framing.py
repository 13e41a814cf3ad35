"""A stream that is no checkpoint is refused as soon as that can be seen (H2)."""

import struct

import pytest

from paxoskv.storage.checkpoint_framing import PIECE_BYTES_MAX, Framer, PiecesDamaged, Unframer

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
