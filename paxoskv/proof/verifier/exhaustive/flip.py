"""One flipped bit in a node's directory, and the worker process that tries many of them."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from paxoskv.proof.verifier.exhaustive.crash import Files
from paxoskv.proof.verifier.exhaustive.opening import Outcome, compare, difference, open_files
from paxoskv.proof.workers import serve


class Flip(NamedTuple):
    """One bit in one file of the directory. how: the node was `killed` or `stopped`."""

    how: str
    file: str
    offset: int

    @property
    def bit(self) -> int:
        """The mask of the bit. It rotates through all eight with the offset."""
        return 1 << (self.offset + self.offset // 8) % 8

    def apply(self, files: Files) -> dict[str, bytes]:
        """Return the files with the bit flipped."""
        content = bytearray(files[self.file])
        content[self.offset] ^= self.bit
        return {**files, self.file: bytes(content)}

    def __str__(self) -> str:
        return f"{self.file} of a node that was {self.how}, byte {self.offset} ^ {self.bit:#04x}"


class Found(NamedTuple):
    """The outcome of one flip. why: explains a wrong outcome."""

    flip: Flip
    outcome: Outcome
    why: str


class Batch(NamedTuple):
    """Flips to try on the same files. root: where each process makes a directory of its own."""

    root: str
    cluster: str
    node: int
    files: Files
    flips: Sequence[Flip]

    async def run(self) -> list[Found]:
        """Open the directory once with each flip. Raises: RuntimeError if it cannot be opened without damage."""
        directory = Path(self.root) / f"flip-{os.getpid()}"
        before = await open_files(directory, self.files, self.cluster, self.node)
        if isinstance(before, Exception):
            raise RuntimeError(f"the directory cannot be opened even without damage: {before}") from before
        found = []
        for flip in self.flips:
            after = await open_files(directory, flip.apply(self.files), self.cluster, self.node)
            outcome = compare(before, after)
            found.append(Found(flip, outcome, "" if outcome.is_right else difference(before, after)))
        return found

    def __str__(self) -> str:
        return f"the flips from {self.flips[0]}"


if __name__ == "__main__":
    serve(Batch, lambda batch: asyncio.run(batch.run()))
