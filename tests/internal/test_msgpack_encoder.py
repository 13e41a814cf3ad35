"""One encoder for all: the bytes that every version has made, also of what programs bring of their own."""

from __future__ import annotations

from enum import IntEnum

import msgpack
import pytest
from hypothesis import given, strategies as st

from paxoskv.internal.msgpack_encoder import pack

ATOMS = (
    st.none() | st.booleans() | st.integers(-(2**63), 2**64 - 1) | st.floats(allow_nan=False) | st.binary() | st.text()
)


class Color(IntEnum):
    RED = 3


class Name(str):
    __slots__ = ()


class Count(int):
    __slots__ = ()


class Blob(bytes):
    __slots__ = ()


@given(st.recursive(ATOMS, lambda inner: st.lists(inner, max_size=20) | st.lists(inner, max_size=20).map(tuple)))
def test_the_bytes_are_those_of_earlier_versions(value: object) -> None:
    """Digests and votes of nodes of both are compared (P26, P44)."""
    assert pack(value) == msgpack.packb(value)


@pytest.mark.parametrize(
    "value", [Color.RED, Name("name"), Count(70_000), Blob(b"blob"), bytearray(b"x"), memoryview(b"x")]
)
def test_special_value_types_are_packed_as_msgpack_packs_them(value: object) -> None:
    assert pack([value]) == msgpack.packb([value])


def test_an_unsupported_object_cannot_be_packed() -> None:
    with pytest.raises(TypeError, match="object cannot be encoded"):
        pack([object()])
