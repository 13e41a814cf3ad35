"""A model of a disk with a volatile cache. A flush makes all earlier writes durable, and a sector is never torn."""

from __future__ import annotations

from enum import Enum
from random import Random

SECTOR_BYTES = 512
BLOCK_BYTES = 4096
_BLANK = bytes(SECTOR_BYTES)

Sectors = dict[int, bytes]
"""The contents of sectors, by their offsets."""


class Loss(Enum):
    """What a cut takes from the writes since the last flush."""

    ALL = "everything"
    BLOCKS = "random blocks"
    SECTORS = "random sectors"


def loss_under(file_system: str, loss: Loss) -> Loss:
    """Return the nearest loss that a file system survives.

    btrfs overwrites its superblock of 4,096 bytes in place, and does not mount if only some sectors of it are new.
    """
    return Loss.BLOCKS if (file_system, loss) == ("btrfs", Loss.SECTORS) else loss


class Disk:
    """The durable sectors, and the writes that wait for a flush."""

    def __init__(self, durable: Sectors | None = None) -> None:
        self._durable = durable or {}
        self._cached: Sectors = {}
        self._writes: list[Sectors] = []

    @property
    def unflushed_bytes(self) -> int:
        """How much a cut could take now."""
        return len(self._cached) * SECTOR_BYTES

    def read(self, offset: int, size: int) -> bytes:
        """Return the latest data, flushed or not. Raises: ValueError."""
        return b"".join(self._cached.get(at) or self._durable.get(at, _BLANK) for at in _offsets(offset, size))

    def write(self, offset: int, data: bytes) -> None:
        """Put data into the cache. Raises: ValueError."""
        sectors = {at: data[at - offset : at - offset + SECTOR_BYTES] for at in _offsets(offset, len(data))}
        self._writes.append(sectors)
        self._cached |= sectors

    def flush(self) -> None:
        """Make the cache durable."""
        self._durable |= self._cached
        self._cached, self._writes = {}, []

    def survivors(self, loss: Loss, dice: Random) -> Sectors:
        """Draw the part of the cache that outlasts a cut. A sector that was written twice may keep either version."""
        if loss is Loss.ALL:
            return {}
        unit = BLOCK_BYTES if loss is Loss.BLOCKS else SECTOR_BYTES
        share = dice.choice((0.5, 0.9))  # A write that is almost whole is the hardest to tell from a whole one.
        kept: Sectors = {}
        for sectors in self._writes:
            lucky = {piece for piece in sorted({at // unit for at in sectors}) if dice.random() < share}
            kept |= {at: data for at, data in sectors.items() if at // unit in lucky}
        return kept

    def after_cut(self, survivors: Sectors) -> Disk:
        """Return a separate disk with the durable sectors and the survivors."""
        return Disk(self._durable | survivors)


def _offsets(offset: int, size: int) -> range:
    if offset % SECTOR_BYTES or size % SECTOR_BYTES:
        raise ValueError(f"{size} bytes at {offset} are not whole sectors")
    return range(offset, offset + size, SECTOR_BYTES)
