"""The replies that sessions keep for retries. They are packed, and share long values with the store and each other.

A record takes 200 bytes as tuples and numbers, and a tenth of that when packed. A session may keep a thousand listings.
Long keys and values are not packed, because a thousand replies with the same megabyte would otherwise fill the memory
and the checkpoints of every node (P33).
"""

from __future__ import annotations

from itertools import count
from typing import Any, Final

from msgpack import unpackb
from msgspec.msgpack import Ext

from paxoskv.internal.msgpack_encoder import pack
from paxoskv.kv.quota_usage import REPLY_BYTES
from paxoskv.kv.replies import Reply

SHARED_BYTES_MIN = 128
"""Shorter keys and values take less room in the packed reply than a reference to them."""

_SHARED: Final = 1
"""The msgpack extension type that refers to a long key or value by its index in the reply."""
_NUMBER_BYTES: Final = 4


class KeptReply:
    """A reply that contains keys or records.

    packed: everything except the long keys and values. shared: references to those.
    held_bytes: the size of all its keys and values, including the short ones.
    """

    __slots__ = ("held_bytes", "packed", "shared")

    def __init__(self, reply: Reply) -> None:
        shared: list[bytes] = []
        self.held_bytes = _held_bytes(reply, shared)
        self.packed = pack(_numbered(reply, count()) if shared else reply)
        self.shared = tuple(shared)

    def reply(self) -> Reply:
        """Return the original reply."""
        return opened(self.packed, self.shared)


class ReplyTotals:
    """The totals of the replies that all sessions keep.

    bare: the number of plain tuples. size_bytes: the memory of the others, where a value that many share counts once.
    """

    __slots__ = ("_uses", "bare", "size_bytes")

    def __init__(self) -> None:
        self.bare = 0
        self.size_bytes = 0
        self._uses: dict[int, int] = {}

    def count(self, kept: KeptReply, sign: int) -> None:
        """Add the size of a reply, or subtract it if `sign` is -1."""
        size_bytes = len(kept.packed) + REPLY_BYTES * (1 + 2 * len(kept.shared))
        for part in kept.shared:
            address = id(identity(part)[1])
            before = self._uses.pop(address, 0)
            if after := before + sign:
                self._uses[address] = after
            if not (before and after):
                size_bytes += len(part)
        self.size_bytes += sign * size_bytes


def opened(packed: bytes, shared: tuple[bytes, ...]) -> Reply:
    """Rebuild a reply from the parts of a `KeptReply`. Raises: ValueError, TypeError, LookupError."""

    def look_up(kind: int, number: bytes) -> bytes:
        if kind != _SHARED:
            raise ValueError(f"a reply has an extension of type {kind}")
        return shared[int.from_bytes(number)]

    reply = unpackb(packed, use_list=False, ext_hook=look_up)
    if type(reply) is not tuple:
        raise TypeError("a reply is an array")
    return reply


def identity(part: Any) -> tuple[type, Any]:
    """Return a dict key that identifies a shared part without reading it.

    A view refers to a record in the store (`key_records.lend`). The type is included because a client may have created
    a key with the same bytes as that record.
    """
    return type(part), part.obj if type(part) is memoryview else part


def _held_bytes(reply: Reply, shared: list[bytes]) -> int:
    """Return the size of a reply's keys and values, and add the long ones to `shared`."""
    size_bytes = 0
    for part in reply:
        kind = type(part)
        if kind is tuple:
            size_bytes += _held_bytes(part, shared)
        elif kind is bytes or kind is memoryview:
            size_bytes += len(part)
            if len(part) >= SHARED_BYTES_MIN:
                shared.append(part)
    return size_bytes


def _numbered(part: Any, numbers: count[int]) -> Any:
    """Return a part of a reply with each long key or value replaced by its index in `shared`."""
    if type(part) is tuple:
        return tuple([_numbered(one, numbers) for one in part])
    if (type(part) is bytes or type(part) is memoryview) and len(part) >= SHARED_BYTES_MIN:
        return Ext(_SHARED, next(numbers).to_bytes(_NUMBER_BYTES))
    return part
