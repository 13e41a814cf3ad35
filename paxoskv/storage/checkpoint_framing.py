"""Checksummed pieces: the format in which a whole state is stored and transferred (P5, P15).

A stream is a magic line followed by pieces. Each piece has a length and a checksum that also covers the previous
checksum, so damaged, lost, reordered and truncated pieces are detected. The first piece is the head. The last is empty.

A checkpoint uses BLAKE2b. The copy for a backup may use CRC-32, which takes a twentieth of the time: that copy is never
loaded, and the client verifies the backup that it makes of it against the digest of the state.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

from zlib_ng.zlib_ng import crc32

from paxoskv.paxos.ballot import Ballot, Slot
from paxoskv.storage.hashing import Hasher, hasher

PIECE_BYTES_MAX = 64 << 20
"""The limit for pieces that are written or received, because a reader holds a whole piece in memory."""

_MAGIC = b"paxoskv-state-1\n"
_CRC_MAGIC = b"paxoskv-state-c\n"
_COMMON_BYTES = len(b"paxoskv-state-")
_PIECE = struct.Struct(">IQ")
_HEAD = struct.Struct(">3Q")
HEAD_BYTES = len(_MAGIC) + _PIECE.size + _HEAD.size
"""The number of leading bytes that `head_of` needs."""


class PiecesDamaged(Exception):
    """A stream is damaged or exceeds a limit. The message says what is wrong, and where."""


class Head(NamedTuple):
    """The first piece of a stream. slot: the last slot whose commands are in the state.

    promised: at least as high as every ballot under which a slot up to `slot` was chosen. A node that installs the
    state promises this ballot, as if it had voted, so that a deposed leader gets no more votes in these slots (P1a).
    """

    slot: Slot
    promised: Ballot


class _Chain:
    """The checksums of the pieces, in their order."""

    magic = _MAGIC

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


class _CrcChain(_Chain):
    """The same with CRC-32."""

    magic = _CRC_MAGIC
    _crc = 0

    def next(self, payload: bytes) -> int:
        self._crc = crc32(payload, self._crc + 1 & 0xFFFFFFFF)  # zeros must not pass for an empty piece
        return self._crc


class Framer:
    """Encodes a stream."""

    def __init__(self, uses_crc: bool = False) -> None:
        self.uses_crc = uses_crc
        self._chain = _CrcChain() if uses_crc else _Chain()

    def begin(self, head: Head) -> bytes:
        """Return the magic line and the head."""
        return self._chain.magic + b"".join(self.add(_HEAD.pack(head.slot, *head.promised)))

    def add(self, payload: bytes) -> tuple[bytes, bytes]:
        """Return the header and the payload of the next piece, separately because the payload may be large.

        An empty payload ends the stream. Raises: PiecesDamaged, if the piece is too large for a reader.
        """
        if len(payload) > PIECE_BYTES_MAX:
            raise PiecesDamaged(f"would have a piece of {len(payload)} bytes, over the limit of {PIECE_BYTES_MAX}")
        return _PIECE.pack(len(payload), self._chain.next(payload)), payload


class LargePiece(NamedTuple):
    """A piece of more than PIECE_BYTES_MAX, as older versions wrote them.

    offset: of its payload in the stream. checksum: the digest that `hasher` must give for the whole payload.
    """

    offset: int
    length: int
    checksum: int
    hasher: Hasher


class Unframer:
    """Decodes a stream incrementally, and returns the pieces after the head.

    takes_large: a piece above PIECE_BYTES_MAX is not treated as damage. Decoding pauses at its start and sets `large`.
    The caller, which has the whole stream, verifies the piece before memory is spent on it, and then calls `accept`.
    takes_crc: the stream may use CRC-32.
    head: None until it is decoded. at: the bytes fed so far. is_whole: whether the last piece has arrived.
    """

    def __init__(self, takes_large: bool = False, takes_crc: bool = False) -> None:
        self.head: Head | None = None
        self.at = 0
        self.is_whole = False
        self.large: LargePiece | None = None
        self._takes_large = takes_large
        self._takes_crc = takes_crc
        self._chain = _Chain()
        self._checksum = 0
        self._parts: list[memoryview] = []
        """The received parts of the next item: the magic line, a piece's length and checksum, or its payload."""
        self._missing = len(_MAGIC)
        self._next: Callable[[Unframer, bytes, int, list[bytes]], None] = Unframer._take_magic
        self._left = memoryview(b"")
        """Data that arrived with the start of a large piece and waits for `accept`."""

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
        """Resume decoding after the large piece has been verified."""
        self.large = None

    def _check_magic(self) -> None:
        """Reject data in another format at once, even if it is shorter than the magic line."""
        if self._next is Unframer._take_magic and not _MAGIC.startswith(b"".join(self._parts)[:_COMMON_BYTES]):
            raise PiecesDamaged("does not begin like a checkpoint")

    def _take_magic(self, found: bytes, _: int, __: list[bytes]) -> None:
        if found == _CRC_MAGIC and self._takes_crc:
            self._chain = _CrcChain()
        elif found != _MAGIC:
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
    """Return the head in the first HEAD_BYTES of a stream, or None if they are damaged."""
    first = Unframer()
    with suppress(PiecesDamaged):
        first.feed(data)
    return first.head
