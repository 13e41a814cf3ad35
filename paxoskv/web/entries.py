"""Encodes entries for the web page. A key may be any bytes, so it travels as a base64 `id`."""

from __future__ import annotations

from base64 import b64decode, urlsafe_b64encode
from binascii import Error as BadBase64
from typing import Any

from paxoskv.kv.records import CREATED, LEASE, MODIFIED, VALUE, VERSION, Record, is_deadline
from paxoskv.web.reading import State
from paxoskv.web.text import ESCAPED_BYTES_MAX, exact, name, readable, unrounded

PREVIEW_BYTES = 160
VALUE_BYTES_SHOWN = 64 << 10


class BadId(ValueError):
    """The page has sent an invalid id."""


def to_id(key: bytes) -> str:
    """Encode a key for use in a URL."""
    return urlsafe_b64encode(key).decode().rstrip("=")


def from_id(text: str) -> bytes:
    """Return the key. Raises: BadId."""
    try:
        return b64decode(text.encode("ascii") + b"=" * (-len(text) % 4), b"-_", validate=True)
    except (UnicodeEncodeError, BadBase64):
        raise BadId("the id of a key or prefix must be URL-safe base64") from None


def identity(key: bytes) -> dict[str, Any]:
    """Return the fields that identify a key or a prefix exactly."""
    return {"id": to_id(key), "text": exact(key)}


def entry(state: State, key: bytes, record: Record | None, value_bytes: int) -> dict[str, Any]:
    """Describe a key as it is now, with at most `value_bytes` of its value. record: None if it does not exist."""
    described = version(state, key, record, value_bytes)
    if record is None:
        return described
    view = state.machine.lease(record[LEASE]) if record[LEASE] else None
    left_ms = None if view is None else state.left_ms(view.remaining_ms)
    expires = is_deadline(record[LEASE])
    return described | {
        "created_s": state.time_s(record[CREATED]),
        "expires_ms": left_ms if expires else None,
        "lease": 0 if expires else unrounded(record[LEASE]),
        "lease_ms": None if expires else left_ms,
        "lease_ttl_ms": None if view is None or expires else view.ttl_ms,
    }


def version(state: State, key: bytes, record: Record | None, value_bytes: int) -> dict[str, Any]:
    """Describe one version of a key. record: None if it did not exist."""
    described: dict[str, Any] = {"key": name(key), **identity(key), "exists": record is not None}
    if record is None:
        return described
    size_bytes = len(record[VALUE])
    head = bytes(record[VALUE][: value_bytes + 1])
    text = exact(head) if size_bytes <= value_bytes else None
    is_text = text is not None or size_bytes > value_bytes
    return described | {
        "value": readable(head, value_bytes),
        "value_text": text,
        "value_bytes": size_bytes,
        "is_cut": size_bytes > (value_bytes if is_text else ESCAPED_BYTES_MAX),
        "created": record[CREATED],
        "modified": record[MODIFIED],
        "modified_s": state.time_s(record[MODIFIED]),
        "version": record[VERSION],
    }
