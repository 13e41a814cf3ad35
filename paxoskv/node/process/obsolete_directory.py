"""Recognizes the directory of a member that another number has replaced, and moves its files out of the way.

Such a directory appears when a disk is mounted after its node has rejoined without it.
"""

from __future__ import annotations

import shutil
from pathlib import Path

from paxoskv.net.wire_error_strings import OTHER_INCARNATION, REMOVED
from paxoskv.storage.data_directory import QUARANTINE_NAME, make_directory, reason_of_quarantine, sync, usable
from paxoskv.storage.startup_checks import JOURNAL_NAME

FOLDER_NAME = "obsolete"

_OWN_FILES = ("journal.*", "checkpoint", "checkpoint.*", "joined.json")
"""The directory may also hold files of the operator, such as certificates."""


def is_final(reason: str) -> bool:
    """Return whether a reason for a quarantine means that the node can only come back under a new number.

    A new node is in another incarnation if a member of an earlier release has given out its number twice.
    """
    return REMOVED in reason or OTHER_INCARNATION in reason


def is_obsolete(directory: Path) -> bool:
    """Return whether the cluster has refused this directory for good. Raises: DirectoryUnusable."""
    with usable(directory):
        return is_final(reason_of_quarantine(directory) or "")


def set_aside(directory: Path) -> None:
    """Move the files of an obsolete directory into a folder, where they replace those of an earlier time.

    The journal is moved first and the quarantine last, so that the next start finishes an interrupted move.
    Raises: DirectoryUnusable, DiskFull.
    """
    folder = directory / FOLDER_NAME
    with usable(directory):
        if (directory / JOURNAL_NAME).exists() and folder.exists():
            shutil.rmtree(folder)
        make_directory(folder)
        for pattern in (JOURNAL_NAME, *_OWN_FILES, QUARANTINE_NAME):
            for file in sorted(directory.glob(pattern)):
                file.replace(folder / file.name)
            sync(folder)
            sync(directory)
