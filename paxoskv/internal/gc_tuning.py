"""Tunes Python's garbage collector."""

from __future__ import annotations

import gc


def collect_seldom() -> None:
    """Make collections rare in this process.

    Long-lived objects are imported modules and tuples of atoms, which form no cycles (P42). Scanning them at the
    default rate takes an eighth of a command's start time.
    """
    gc.set_threshold(50_000, 20, 50)


def expect_buffers(size_bytes: int) -> None:
    """Make the allocator reuse the memory of buffers up to this size.

    glibc returns free memory to the system once it exceeds twice the largest block freed so far. A large answer needs a
    little more than that, so each one would fault all its pages in again, at a quarter of the cost of reading a range.
    Freeing one larger block raises the threshold. The block is never touched, and other allocators ignore this.
    """
    bytes(size_bytes)
