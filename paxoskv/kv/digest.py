"""64-bit digests with which replicas detect that they differ. They do not protect against forgery.

A digest of the contents is the sum of the digests of their records modulo 2**64: it does not depend on the order in
which they were written, and one write changes one summand. A digest of a history is a chain of `mix` steps.
Nothing here depends on the process, the platform or PYTHONHASHSEED (P26, P44).
"""

from __future__ import annotations

from struct import Struct

from zlib_ng.zlib_ng import crc32

MASK = (1 << 64) - 1
"""Reduces modulo 2**64. It is enough to mask the sum of several digests, and not each one."""

_ODD = 0x9E3779B97F4A7C15

_NUMBERS = Struct("<4Q").pack


def mix(digest: int, number: int) -> int:
    """Return the digest after one more step. For a given digest, different numbers below 2**64 never collide."""
    spread = (digest + number) * _ODD & MASK
    return spread ^ spread >> 29


def _unmixed(digest: int) -> int:
    """Return the sum of the two arguments for which `mix` has returned `digest`."""
    return (digest ^ digest >> 29 ^ digest >> 58) * pow(_ODD, -1, MASK + 1) & MASK


def of_record(key: bytes, value: bytes, created: int, modified: int, version: int, lease: int) -> int:
    """Return the digest of one record. Changing one byte, or one bit of a number, changes it.

    The checksum is squared, because plain checksums may have the same sum if two keys swap parts of their values.
    """
    checksum = crc32(value, crc32(key + _NUMBERS(created, modified, version, lease)))
    return checksum * checksum


def of_lease(lease: int, ttl_ms: int, expires_ms: int, is_shared: int = 0) -> int:
    """Return the digest of one lease."""
    return mix(mix(lease, ttl_ms), expires_ms) ^ is_shared


def of_state(history: int, *numbers: int) -> str:
    """Return 16 hex digits that combine a digest of the log with numbers of the state. See `Machine.digest`."""
    for number in numbers:
        history = mix(history, number)
    return f"{history:016x}"


def first_number(state: str, history: int, *others: int) -> int:
    """Return the only `number` for which `of_state(history, number, *others)` is `state`. Raises: ValueError."""
    digest = int(state, 16) & MASK
    for number in (*reversed(others), history):
        digest = _unmixed(digest) - number & MASK
    return digest
