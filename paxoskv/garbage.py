"""How often Python looks for garbage, and how soon freed memory goes back to the system."""

from __future__ import annotations

import gc


def collect_seldom() -> None:
    """Make collections rare in this process.

    What lives long here are tuples of atoms, which make no cycles (P42), and what a start imports is there to stay:
    looking at it again and again, at the usual pace, takes an eighth of the time until a command begins.
    """
    gc.set_threshold(50_000, 20, 50)


def expect_buffers(size_bytes: int) -> None:
    """Make the allocator reuse the memory of buffers up to this size.

    glibc returns free memory to the system once it exceeds twice the largest block freed so far. A large answer needs a
    little more than that, so each one would fault all its pages in again, at a quarter of the cost of reading a range.
    Freeing one larger block raises the threshold. The block is never touched, and other allocators ignore this.
    """
    bytes(size_bytes)
