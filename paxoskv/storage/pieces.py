"""Chunks with checksums: the form in which a whole state lies on a disk, and travels (P5, P15).

A magic line, then each piece with its length and a checksum that covers the one before it too: none can be damaged,
lost, exchanged or cut off unseen. The first piece is the head, the last one is empty.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

from paxoskv.paxos.ballot import Ballot, Slot
from paxoskv.storage.hashing import Hasher, hasher

PIECE_BYTES_MAX = 64 << 20
"""Of what is written, and of what is read from somebody else: whoever reads a piece has all of it in memory."""

_MAGIC = b"paxoskv-state-1\n"
_PIECE = struct.Struct(">IQ")
_HEAD = struct.Struct(">3Q")
HEAD_BYTES = len(_MAGIC) + _PIECE.size + _HEAD.size
"""So much of a row `head_of` wants to see."""


class PiecesDamaged(Exception):
    """This is not what was written, or must not be. The message says what is wrong, and where."""


class Head(NamedTuple):
    """slot: the last one whose commands are in the state.

    promised: no lower than any ballot under which a slot up to there was chosen. Who takes over the state promises it,
    as if it had taken part: a deposed leader must find nobody who still votes for it there (P1a).
    """

    slot: Slot
    promised: Ballot


class _Chain:
    """The checksums of the pieces, in their order."""

    def __init__(self) -> None:
        self._last = _MAGIC

    def next(self, payload: bytes) -> int:
        """Return the checksum of the next piece."""
        digest = self.begin(len(payload))
        digest.update(payload)
        self._last = digest.digest()
        return int.from_bytes(self._last, "big")

    def begin(self, size_bytes: int) -> Hasher:
        """Return a hasher for the next piece, which may be fed in parts. The chain does not advance."""
        return hasher(self._last, size_bytes)


class Framer:
    """Makes the bytes of a row."""

    def __init__(self) -> None:
        self._chain = _Chain()

    def begin(self, head: Head) -> bytes:
        """Return what a row begins with."""
        return _MAGIC + b"".join(self.add(_HEAD.pack(head.slot, *head.promised)))

    def add(self, payload: bytes) -> tuple[bytes, bytes]:
        """Return the next piece, in two parts, since it may be large; the last one is empty.

        Raises: PiecesDamaged, if nobody could read it.
        """
        if len(payload) > PIECE_BYTES_MAX:
            raise PiecesDamaged(f"would have a piece of {len(payload)} bytes, over the limit of {PIECE_BYTES_MAX}")
        return _PIECE.pack(len(payload), self._chain.next(payload)), payload


class LargePiece(NamedTuple):
    """A piece of more than PIECE_BYTES_MAX, as older versions wrote them.

    offset: of its bytes in the row. checksum: what `hasher` makes of them all.
    """

    offset: int
    length: int
    checksum: int
    hasher: Hasher


class Unframer:
    """Takes the bytes of a row as they come, and gives the pieces after the head.

    takes_large: a piece of more than PIECE_BYTES_MAX is no damage, but `large` when it begins. Whoever has the whole
    row looks whether it is sound, before memory is spent on it, and calls `accept`.
    head: None before it was there. at: how many bytes there were so far. is_whole: whether the last piece was there.
    """

    def __init__(self, takes_large: bool = False) -> None:
        self.head: Head | None = None
        self.at = 0
        self.is_whole = False
        self.large: LargePiece | None = None
        self._takes_large = takes_large
        self._chain = _Chain()
        self._checksum = 0
        self._parts: list[memoryview] = []
        """Of what comes next, which is the magic line, then in turn length and checksum of a piece, and the piece."""
        self._missing = len(_MAGIC)
        self._next: Callable[[Unframer, bytes, int, list[bytes]], None] = Unframer._take_magic
        self._left = memoryview(b"")
        """Came with the beginning of a large piece, and waits for `accept`."""

    def feed(self, data: bytes) -> list[bytes]:
        """Return the pieces that are complete now, each verified. What follows the last one is ignored.

        Each is copied once, whatever its size and that of `data`. Raises: PiecesDamaged.
        """
        self.at += len(data)
        view = memoryview(bytes(self._left) + data if self._left else data)
        self._left = view[:0]
        pieces: list[bytes] = []
        while not self.is_whole and self.large is None:
            part, view = view[: self._missing], view[self._missing :]
            self._parts.append(part)
            self._missing -= len(part)
            if self._missing:
                self._check_magic()
                return pieces
            whole = b"".join(self._parts)
            self._parts.clear()
            self._next(self, whole, self.at - len(view), pieces)
        self._left = view
        return pieces

    def accept(self) -> None:
        """The large piece is sound: let it come."""
        self.large = None

    def _check_magic(self) -> None:
        """Say at once that it is something else, however little of it there is."""
        if self._next is Unframer._take_magic and not _MAGIC.startswith(b"".join(self._parts)):
            raise PiecesDamaged("does not begin like a checkpoint")

    def _take_magic(self, found: bytes, _: int, __: list[bytes]) -> None:
        if found != _MAGIC:
            raise PiecesDamaged("does not begin like a checkpoint")
        self._missing, self._next = _PIECE.size, Unframer._take_length

    def _take_length(self, found: bytes, at: int, _: list[bytes]) -> None:
        length, self._checksum = _PIECE.unpack(found)
        if length > PIECE_BYTES_MAX:
            if not self._takes_large:
                raise PiecesDamaged(f"has a piece of {length} bytes")
            self.large = LargePiece(at, length, self._checksum, self._chain.begin(length))
        self._missing, self._next = length, Unframer._take_piece

    def _take_piece(self, payload: bytes, at: int, pieces: list[bytes]) -> None:
        if self._chain.next(payload) != self._checksum:
            raise PiecesDamaged(f"fails a checksum before byte {at}")
        if self.head is None:
            if len(payload) != _HEAD.size:
                raise PiecesDamaged("does not begin with the head of a checkpoint")
            slot, round_, node = _HEAD.unpack(payload)
            self.head = Head(slot, Ballot(round_, node))
        elif payload:
            pieces.append(payload)
        else:
            self.is_whole = True
        self._missing, self._next = _PIECE.size, Unframer._take_length


def head_of(data: bytes) -> Head | None:
    """Return the head in the first HEAD_BYTES of a row, None if they are not sound."""
    first = Unframer()
    with suppress(PiecesDamaged):
        first.feed(data)
    return first.head
