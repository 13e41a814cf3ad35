"""Arbitrary commands for property tests, and what must hold for each of them."""

from __future__ import annotations

from typing import Any

import msgpack
from hypothesis import strategies as st

from paxoskv.kv.commands import (
    NUMBER_MAX,
    BadCommand,
)
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.validation import admit
from tests.kv.driver import Driver

LIMITS = KvLimits(key_bytes_max=8, value_bytes_max=16)


def packed(*fields: Any) -> bytes:
    """Return a command with arbitrary fields, right or wrong."""
    encoded: bytes = msgpack.packb(fields)
    return encoded


keys = st.binary(min_size=1, max_size=8)
values = st.binary(max_size=16)


@st.composite
def headers(draw: st.DrawFn) -> tuple[int, int, int]:
    """Session, seq and acked of a correct client."""
    seq = draw(st.integers(1, NUMBER_MAX))
    return draw(st.integers(1, NUMBER_MAX)), seq, draw(st.integers(0, seq - 1))


atoms = (
    st.none()
    | st.booleans()
    | st.integers(-(2**63), 2**64 - 1)
    | st.floats()
    | st.text(max_size=3)
    | st.binary(max_size=20)
)
anything = st.recursive(
    atoms, lambda inner: st.lists(inner, max_size=3) | st.dictionaries(atoms, inner, max_size=2), max_leaves=4
)


def assert_refused_or_applied(command: bytes) -> None:
    """What the door lets through never stops a node: the state machine answers it (P35 is for newer versions)."""
    try:
        admit(command, LIMITS)
    except BadCommand:
        return
    assert len(Driver().one(command)) >= 3
