"""Validators for the fields of a payload. Each returns its argument or raises an error that describes it (P43)."""

from __future__ import annotations

from typing import Any

from paxoskv.internal.untrusted_input import Fields, prose, shown
from paxoskv.net.protocol import ProtocolError
from paxoskv.net.wire_error_strings import WRONG_LENGTH

NUMBER_MAX = (1 << 63) - 1


def number(raw: Any) -> int:
    """Return `raw` if it is a natural number of at most 63 bits (H14). Raises: ProtocolError."""
    if type(raw) is not int or not 0 <= raw <= NUMBER_MAX:
        raise ProtocolError(f"expected a number from 0 to 2**63 - 1, got {shown(raw)}")
    return raw


def lease_number(raw: Any) -> int:
    """Return `raw` if it is a natural number of at most 64 bits, like a lease id. Raises: ProtocolError."""
    if type(raw) is not int or raw >> 64:
        raise ProtocolError(f"expected a number from 0 to 2**64 - 1, got {shown(raw)}")
    return raw


def blob(raw: Any) -> bytes:
    """Return `raw` if it is bytes. Raises: ProtocolError."""
    if type(raw) is not bytes:
        raise ProtocolError(f"expected bytes, got {shown(raw)}")
    return raw


def text(raw: Any) -> str:
    """Return `raw` if it is text. Raises: ProtocolError."""
    if type(raw) is not str:
        raise ProtocolError(f"expected text, got {shown(raw)}")
    return raw


def words(raw: Any) -> str:
    """Return a human-readable message from the other side, limited in length. Raises: ProtocolError."""
    return prose(text(raw))


def items(raw: Any, count: int | None = None) -> Fields:
    """Return `raw` if it is an array, of `count` items where given. Raises: ProtocolError."""
    if type(raw) is not tuple or (count is not None and len(raw) != count):
        raise ProtocolError(f"{WRONG_LENGTH} {'any length' if count is None else count}, got {shown(raw)}")
    return raw
