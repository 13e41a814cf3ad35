"""The value of a slot: what is encoded comes back, and nothing unreadable is ever skipped (P35)."""

from __future__ import annotations

from typing import Any

import msgpack
import pytest
from hypothesis import example, given, settings, strategies as st

from paxoskv.kv.commands import BATCH_FORMAT, NEWER_FORMAT, NUMBER_MAX, BadBatch, Batch, decode_batch, encode_batch

pytestmark = pytest.mark.core


@settings(deadline=None)
@given(st.integers(0, NUMBER_MAX), st.lists(st.binary(max_size=40), max_size=20))
@example(0, [])
@example(5, [])
@example(1, [b"c"] * 4096)
def test_a_batch_survives_encoding_and_decoding(elapsed_ms: int, encoded: list[bytes]) -> None:
    """Its commands are opaque: any bytes, none included."""
    assert decode_batch(encode_batch(elapsed_ms, encoded)) == Batch(elapsed_ms, tuple(encoded))


def test_a_batch_with_features_names_them_in_a_new_format() -> None:
    """P35: 0.1.0 knows the other format alone, and stops at this one."""
    value = encode_batch(5, [b"c"], ("one", "two"))
    assert decode_batch(value) == Batch(5, (b"c",), ("one", "two"))
    assert value[:2] != encode_batch(5, [b"c"])[:2]


def test_the_no_op_is_an_empty_batch() -> None:
    """The value a new leader puts in a gap (P13)."""
    assert decode_batch(b"") == Batch(0, ())


@pytest.mark.parametrize(
    ("fields", "complaint"),
    [
        ((), "newer version"),
        ((NEWER_FORMAT, 0, []), "newer version"),
        ((NEWER_FORMAT, 0, [], "more"), "damaged: .*got `str`"),
        ((NEWER_FORMAT, 0, [], [b"more"]), "damaged: .*got `bytes`"),
        ((NEWER_FORMAT + 1, 0, [], []), "newer version"),
        ((BATCH_FORMAT, 0, [], 0), "newer version"),
        ((True, 0, []), "newer version"),
        ((None, 0, []), "newer version"),
        ((BATCH_FORMAT, -1, []), "damaged: .*>= 0"),
        ((BATCH_FORMAT, NUMBER_MAX + 1, []), "damaged: .*<= 9223372036854775807"),
        ((BATCH_FORMAT, True, []), "damaged: .*got `bool`"),
        ((BATCH_FORMAT, 0.5, []), "damaged: .*got `float`"),
        ((BATCH_FORMAT, 0, b"c"), "damaged: .*got `bytes`"),
        ((BATCH_FORMAT, 0, None), "damaged: .*got `None`"),
        ((BATCH_FORMAT, 0, [b"c", "c"]), "damaged: .*got `str`"),
        ((BATCH_FORMAT, 0, [b"c", [b"c"]]), "damaged: .*got `array`"),
    ],
)
def test_a_batch_of_another_shape_is_refused(fields: tuple[Any, ...], complaint: str) -> None:
    """P35: the message tells a newer version from damage where it can."""
    with pytest.raises(BadBatch, match=complaint):
        decode_batch(msgpack.packb(fields))


@settings(deadline=None, max_examples=300)
@given(st.binary(min_size=1, max_size=40))
@example(b"\x93\x01\x00")
@example(b"\x93\x01\x00\x90\x00")
@example(b"\xdd\xff\xff\xff\xff")
@example(b"\x91" * 10_000)
@example(msgpack.packb({1: 0}))
@example(msgpack.packb("text"))
def test_garbage_raises_nothing_but_bad_batch(garbage: bytes) -> None:
    """Random bytes that do make a batch encode to the same one again."""
    try:
        batch = decode_batch(garbage)
    except BadBatch:
        return
    assert decode_batch(encode_batch(*batch)) == batch


def test_log_time_never_goes_back() -> None:
    """An invariant of the leader, held where the batch is made."""
    with pytest.raises(AssertionError, match="-1 ms"):
        encode_batch(-1, [])
