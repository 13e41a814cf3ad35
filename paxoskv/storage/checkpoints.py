"""Whole states on the disk, so that the journal need not keep every slot for ever (P15, P16).

    directory/checkpoint        the newest one
    directory/checkpoint.old    the one before: used where the newest one is damaged
    directory/checkpoint.new    one under way: worth nothing
    directory/checkpoint.fetched     that of a peer, on its way: the same
    directory/checkpoint.copy        one for somebody else, under way: the same
    directory/checkpoint.wrong       says why the state in the others is not that of the cluster

A file is a row of pieces, see `paxoskv.storage.pieces`. What is in them is no business of this module. Nothing in the
file speaks of the node: it means the same at all members, and nothing at those of another cluster.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable

from paxoskv.paxos.ballot import Slot
from paxoskv.storage.folder import Folder, HeldFile, Unreadable
from paxoskv.storage.pieces import HEAD_BYTES, Framer, Head, LargePiece, PiecesDamaged, Unframer, head_of

NEWEST, OLDER = "checkpoint", "checkpoint.old"
DRAFT, FETCHED, COPY = "checkpoint.new", "checkpoint.fetched", "checkpoint.copy"
WRONG, DRAFT_WRONG = "checkpoint.wrong", "checkpoint.wrong.new"

READ_BYTES = 1 << 20

Check = Callable[[AsyncIterator[bytes]], Awaitable[None]]
"""Reads all pieces of a state, and raises if they are none."""

log = logging.getLogger(__name__)


class CheckpointDamaged(Exception):
    """A file is not what was written, cannot be read, or could not be. The message says where."""


async def _read_through(pieces: AsyncIterator[bytes]) -> None:
    async for _ in pieces:
        await asyncio.sleep(0)


class Checkpoints:
    """The checkpoints of one node.

    heads: of the files that count, the newest first: their first bytes are sound, and nobody has found damage in them.
    folder: where they are. saving: held by whoever writes or replaces them.
    wrong: why nobody may rely on the state in them, "" if all is well; durable, since it is wrong after a restart too.
    """

    def __init__(self, folder: Folder) -> None:
        self.folder = folder
        self.heads: list[tuple[str, Head]] = []
        self.saving = asyncio.Lock()
        self.wrong = ""
        self._renaming = asyncio.Lock()

    async def look(self) -> None:
        """Find out what there is, at the start; what was under way is removed. Raises: StorageError."""
        for name in (DRAFT, FETCHED, COPY):
            await self.folder.remove(name)
        self.heads = []
        for name in (NEWEST, OLDER):
            if await self.folder.size(name) is not None:
                try:
                    self.heads.append((name, await self.head(name)))
                except CheckpointDamaged as error:
                    log.error("a checkpoint is damaged", extra={"file": name, "reason": str(error)})
        try:
            self.wrong = (await self._read(WRONG, 0, READ_BYTES)).decode(errors="replace")
        except CheckpointDamaged as error:
            self.wrong = f"the file with the reason cannot be read: {error}"

    @property
    def slot(self) -> Slot:
        """The slot of the newest one, 0 without any."""
        return self.heads[0][1].slot if self.heads else 0

    @property
    def safe_slot(self) -> Slot:
        """Up to here the journal may forget its votes: two files have the state (P15)."""
        return self.heads[1][1].slot if len(self.heads) == 2 else 0

    async def save(self, head: Head, pieces: AsyncIterable[bytes], check: Check = _read_through) -> int:
        """Write a state; return the size of the file. Durable, and the newest one, when this returns.

        It counts only once it was read from the disk again, and `check` has found nothing wrong with it: the journal
        will forget what is in it.
        Raises: CheckpointDamaged, DiskFull, whatever `check` raises, and nothing is left of it; any other StorageError.
        """
        try:
            size = await self._write(DRAFT, head, pieces)
            await self.folder.flush(DRAFT)
            await check(self.read(DRAFT))
            await self.rotate(DRAFT)
        finally:
            await self.folder.remove(DRAFT)
        return size

    async def copy(self, head: Head, pieces: AsyncIterable[bytes]) -> HeldFile:
        """Write a state for somebody else: into a file that has no name any more when this returns.

        It does not count here, so it neither is flushed nor has anything trimmed. One at a time.
        Raises: CheckpointDamaged, StorageError.
        """
        try:
            await self._write(COPY, head, pieces)
            return await self.folder.hold(COPY)
        finally:
            await self.folder.remove(COPY)

    async def rotate(self, name: str) -> None:
        """Make a whole file the newest one, and the newest one the older one; a file that counts is never lost for one
        that does not. Nothing happens if there is a newer one: that of a peer may have come while ours was written.

        Raises: CheckpointDamaged, if the file has no head; StorageError.
        """
        async with self._renaming:
            head = await self.head(name)
            if head.slot < self.slot:
                return
            counting = dict(self.heads)
            if NEWEST in counting:
                await self.folder.publish(NEWEST, OLDER)
                counting[OLDER] = counting[NEWEST]
            await self.folder.publish(name, NEWEST)
            counting[NEWEST] = head
            self.heads = [(one, counting[one]) for one in (NEWEST, OLDER) if one in counting]

    async def condemn(self, reason: str) -> None:
        """The state in all of them is wrong, though the files are sound. Raises: StorageError."""
        await self.folder.remove(DRAFT_WRONG)
        await self.folder.append(DRAFT_WRONG, reason.encode())
        await self.folder.publish(DRAFT_WRONG, WRONG)
        self.wrong = reason

    async def replace(self, name: str) -> None:
        """Make a whole file the only one, in the place of those whose state was wrong; `saving` is held.

        Their mark goes last: after a crash in between the same is done again. Raises: StorageError.
        """
        async with self._renaming:
            head = await self.head(name)
            await self.folder.remove(OLDER)
            await self.folder.publish(name, NEWEST)
            self.heads = [(NEWEST, head)]
            await self.folder.remove(WRONG)
            self.wrong = ""

    def distrust(self, name: str) -> None:
        """A file turned out to be damaged: it does not count any more, and the next state takes its place."""
        self.heads = [(one, head) for one, head in self.heads if one != name]

    async def read(self, name: str) -> AsyncIterator[bytes]:
        """Yield the pieces after the head, each verified. Raises: CheckpointDamaged; StorageError."""
        head, row = await self.head(name), Unframer(takes_large=True)
        while not row.is_whole:
            if row.large is not None:
                await self._check_large(name, row.large)
                row.accept()
                data = b""
            else:
                data = await self._read(name, row.at, READ_BYTES)
                if not data:
                    raise CheckpointDamaged(f"{name} of slot {head.slot} is cut off after {row.at} bytes")
            try:
                pieces = await asyncio.to_thread(row.feed, data)
            except PiecesDamaged as error:
                raise CheckpointDamaged(f"{name} of slot {head.slot} {error}") from error
            for piece in pieces:
                yield piece

    async def part(self, slot: Slot, offset: int, size: int) -> tuple[Slot, int, int, bytes]:
        """Return a part of the file of `slot`, or the first one of the newest if that is gone.

        That is slot, offset, size of the file, bytes; all 0 and empty if there is no checkpoint.
        Raises: CheckpointDamaged, StorageError.
        """
        async with self._renaming:
            if not self.heads:
                return 0, 0, 0, b""
            name, head = next((one for one in self.heads if one[1].slot == slot), self.heads[0])
            at = offset if head.slot == slot else 0
            return head.slot, at, await self.folder.size(name) or 0, await self._read(name, at, size)

    async def head(self, name: str) -> Head:
        """Return the head of a file. Raises: CheckpointDamaged, StorageError."""
        head = head_of(await self._read(name, 0, HEAD_BYTES))
        if head is None:
            raise CheckpointDamaged(f"{name} does not begin like a checkpoint")
        return head

    async def _read(self, name: str, offset: int, size: int) -> bytes:
        """Do as `Folder.read`; what the disk cannot read is damaged like what it reads wrong (P5)."""
        try:
            return await self.folder.read(name, offset, size)
        except Unreadable as error:
            raise CheckpointDamaged(str(error)) from error

    async def _check_large(self, name: str, piece: LargePiece) -> None:
        """Let through a large piece that is as it was written. Its length alone may be what is damaged."""
        at, end = piece.offset, piece.offset + piece.length
        while at < end and (data := await self._read(name, at, min(READ_BYTES, end - at))):
            piece.hasher.update(data)
            at += len(data)
        if at < end or int.from_bytes(piece.hasher.digest()) != piece.checksum:
            raise CheckpointDamaged(f"{name} has a damaged piece of {piece.length} bytes")

    async def _write(self, name: str, head: Head, pieces: AsyncIterable[bytes]) -> int:
        await self.folder.remove(name)
        framer, size = Framer(), 0
        begun, waiting = framer.begin(head), list[bytes]()
        try:
            async for piece in pieces:
                waiting.append(piece)
                if sum(map(len, waiting)) >= READ_BYTES:
                    size += await self._append(name, begun, framer, waiting)
                    begun, waiting = b"", []
            return size + await self._append(name, begun, framer, [*waiting, b""])
        except PiecesDamaged as error:
            raise CheckpointDamaged(f"{name} of slot {head.slot} {error}") from error

    async def _append(self, name: str, begun: bytes, framer: Framer, pieces: list[bytes]) -> int:
        """Write the next pieces after what has begun; return how many bytes that is.

        Checksums are no work for the event loop, here and in `read`: those of a megabyte take milliseconds (P42).
        """
        data = await asyncio.to_thread(_framed, begun, framer, pieces)
        await self.folder.append(name, data)
        return len(data)


def _framed(begun: bytes, framer: Framer, pieces: list[bytes]) -> bytes:
    return b"".join([begun, *[part for piece in pieces for part in framer.add(piece)]])
