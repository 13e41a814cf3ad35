"""Header compression, with the `hpack` library as the peer."""

from random import Random

import hpack as theirs
import pytest

from paxoskv.grpc.hpack import BadHeaders, Decoder, encode


def test_the_static_table_and_the_huffman_code_are_complete():
    for block in (
        *(bytes([0x80 + index]) for index in range(1, 62)),
        theirs.Encoder().encode({b"a": bytes(range(256))}),
    ):
        assert Decoder().decode(block) == dict(theirs.Decoder().decode(block, raw=True))


def test_the_table_stays_in_step_through_evictions_and_new_sizes():
    rng, encoder, decoder = Random(1), theirs.Encoder(), Decoder()
    for _ in range(3000):
        if rng.random() < 0.005:
            encoder.header_table_size = rng.choice((0, 70, 300, 4096))
        headers = {b"%d" % rng.randrange(3): b"%d" % rng.randrange(rng.choice((2, 60))) for _ in range(2)}
        assert decoder.decode(encoder.encode(headers, huffman=rng.random() < 0.5)) == headers


@pytest.mark.parametrize("size", [0, 126, 127, 128, 254, 255, 16_511])
def test_the_library_reads_our_blocks(size):
    assert theirs.Decoder().decode(encode({b"a": b"x" * size}), raw=True) == [(b"a", b"x" * size)]


REFUSED = {
    "no entry 0": b"\x80",
    "table lacks": b"\xbe",
    "cut off": b"\x01\x05abc",
    "28 bits": b"\xff" * 9,
    "comes first": b"\x82\x20",
    "at most 4096": b"\x3f\xe2\x1f",
    "at most twice": b"\x20" * 100,
    "at most 7 bits": b"\x01\x81\xff",
    "all of them 1": b"\x01\x81\x00",
    "end symbol": b"\x01\x84\xff\xff\xff\xff",
    "more than 1048576 bytes": theirs.Encoder().encode([(b"a", b"x" * 4000)] * 300),
}


@pytest.mark.parametrize("reason", REFUSED)
def test_a_malformed_or_inflated_block_is_refused(reason):
    with pytest.raises(BadHeaders, match=reason):
        Decoder().decode(REFUSED[reason])
