"""A key's record: a tuple for readers, and a single bytes object in the store.

With a tuple, every write would touch half a dozen small objects scattered over the heap. With a million keys, that
costs as much as the rest of the write. A single object is also smaller, and the garbage collector never scans it.
"""

from __future__ import annotations

from collections.abc import Iterable
from operator import itemgetter
from struct import Struct
from typing import Final, cast

Record = tuple[bytes, int, int, int, int]
"""`(value, created, modified, version, lease)`.

created, modified: the revisions of its creation and last change. version: the number of writes, from 1.
lease: the key's lease, or 0 for none. See also DEADLINE.
"""

VALUE: Final = 0
CREATED: Final = 1
MODIFIED: Final = 2
VERSION: Final = 3
LEASE: Final = 4

DEADLINE: Final = 1 << 62
"""The lease field of a key with a TTL holds this plus the log time, in ms, until which the key lives."""
HAS_EXPIRED: Final = 1 << 61
"""Added to the deadline in an expired key's last record in the history, so that watches can report the reason."""
_TIME_BITS = (1 << 48) - 1
"""The part of a deadline that holds log time, 8,900 years. All other numbers are free for leases."""
_NOT_DEADLINE_BITS = ~(HAS_EXPIRED | _TIME_BITS)

LENT_BYTES_MIN = 1024
"""For a smaller record, a view would take as much memory as a copy."""

_HEADER = Struct("<5Q")
HEADER_BYTES: Final = _HEADER.size
_numbers = Struct("<8x4Q").unpack_from

value_of: Final = itemgetter(slice(HEADER_BYTES, None))
"""Returns the value of a packed record."""
numbers_of: Final = itemgetter(slice(8, HEADER_BYTES))
"""Returns created, modified, version and lease of a packed record, still packed: 8 bytes each, little-endian."""

_pack_header = _HEADER.pack

header: Final = _HEADER.unpack_from
"""Returns (digest, created, modified, version, lease) of a packed record, without reading its value."""


def is_deadline(lease: int) -> bool:
    """Whether the lease field of a record holds a deadline. No lease can have such a number."""
    return lease & _NOT_DEADLINE_BITS == DEADLINE


def has_expired(lease: int) -> bool:
    """Whether the lease field of a record in the history says that the key expired by itself."""
    return lease & ~_TIME_BITS == DEADLINE | HAS_EXPIRED


def is_overdue(packed: bytes, cutoff: int) -> bool:
    """Whether a packed record has a deadline before `cutoff`, which is DEADLINE plus a log time, or 0 for none."""
    return bool(DEADLINE <= header(packed)[LEASE] < cutoff)


def pack(digest: int, created: int, modified: int, version: int, lease: int, value: bytes) -> bytes:
    """Return a record as the store keeps it."""
    return _pack_header(digest, created, modified, version, lease) + value


def unpack(packed: bytes) -> Record:
    """Return a packed record as a tuple."""
    created, modified, version, lease = _numbers(packed)
    return packed[HEADER_BYTES:], created, modified, version, lease


def lend(packed: bytes) -> Record:
    """Return a packed record as a tuple for a reply. A large value is a view of `packed`, not a copy.

    Replies are kept for retries. A thousand of them with the same large value must not fill every node's memory (P33).
    """
    if len(packed) < LENT_BYTES_MIN:
        return unpack(packed)
    _, created, modified, version, lease = _HEADER.unpack_from(packed)
    return cast(bytes, memoryview(packed)[HEADER_BYTES:]), created, modified, version, lease


def expired(packed: bytes) -> bytes:
    """Return the record that the history keeps for a key that expires now."""
    return _relabelled(packed, HAS_EXPIRED)


def as_it_was(packed: bytes) -> bytes:
    """Return a record from the history without the mark of its expiry."""
    return _relabelled(packed, -HAS_EXPIRED) if has_expired(header(packed)[4]) else packed


def _relabelled(packed: bytes, more: int) -> bytes:
    digest, created, modified, version, lease = header(packed)
    return _HEADER.pack(digest, created, modified, version, lease + more) + packed[HEADER_BYTES:]


def value_head(packed: bytes, size_bytes: int) -> bytes:
    """Return the first bytes of the value in a packed record.

    A compare needs only one byte more than its operand has. A short operand must not cause a megabyte copy (P42).
    """
    return packed[HEADER_BYTES : HEADER_BYTES + size_bytes]


def unpack_bare(packed: bytes) -> Record:
    """Return a packed record as a tuple without its value."""
    _, created, modified, version, lease = _HEADER.unpack_from(packed)
    return b"", created, modified, version, lease


def unpack_all(found: Iterable[tuple[bytes, bytes]], has_values: bool) -> list[tuple[bytes, Record]]:
    """Unpack the records of many keys, without a call for each."""
    value = slice(HEADER_BYTES, None if has_values else 0)
    return [
        (key, (packed[value], created, modified, version, lease))
        for key, packed in found
        for created, modified, version, lease in [_numbers(packed)]
    ]
