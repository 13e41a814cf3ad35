"""The errors of a data directory, classified by what the operator must do.

- NotBootstrapped, WrongIdentity, UnknownFormat, JournalCorrupt: the node does not start, and must not vote.
- DirectoryUnusable, SQLiteTooOld: the node does not start, but nothing is lost. Correct the environment.
- DirectoryInUse: the same, but it may resolve itself.
- JournalFailed: a running node exits.
- DiskFull: the node waits for space.
- VoteDamaged: the node repairs the vote from its peers.
"""

from __future__ import annotations


class StorageError(Exception):
    """Base of all errors below. The message says what happened, why, and what to do."""


class NotBootstrapped(StorageError):
    """There is no journal: the node never ran, or its directory was emptied (P3)."""


class DirectoryUnfinished(StorageError):
    """The command that fills the directory was interrupted or is still running (P55)."""


class WrongIdentity(StorageError):
    """The journal belongs to another cluster or another node (P3, P34)."""


class UnknownFormat(StorageError):
    """The journal was written by a version with another format (P35)."""


class JournalCorrupt(StorageError):
    """The journal has lost or changed a promise or a vote. The node must not vote again (P3, P5)."""


class CommitsLost(JournalCorrupt):
    """The journal lacks a commit that was durable (P86)."""


class VoteDamaged(StorageError):
    """The row of a chosen slot was intact at startup but is now unreadable. It must be rewritten (P5).

    slot: the slot whose row is damaged or missing.
    """

    def __init__(self, message: str, slot: int) -> None:
        super().__init__(message)
        self.slot = slot


class JournalFailed(StorageError):
    """The disk has failed. The outcome of the last write is unknown, so the process must exit (P6)."""


class DiskFull(StorageError):
    """The journal cannot grow; nothing was written, and the same write may be tried again (P9)."""


class Shortage(DiskFull):
    """The system is out of file descriptors or memory. The node waits, as it does on a full disk (R24)."""


class DirectoryInUse(StorageError):
    """Another process holds the directory.

    pid: of the holder, or None if unknown.
    """

    def __init__(self, message: str, pid: int | None) -> None:
        super().__init__(message)
        self.pid = pid


class DirectoryUnusable(StorageError):
    """The directory cannot be created, read or written, because of its permissions or its file system."""


class SQLiteTooOld(StorageError):
    """The SQLite of this Python lacks what the journal needs."""
