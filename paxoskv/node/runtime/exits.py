"""The reasons why a node's process exits, and their exit codes."""

from __future__ import annotations

from paxoskv.errors import PaxoskvError
from paxoskv.kv.commands import BadBatch
from paxoskv.storage.errors import (
    DirectoryInUse,
    DirectoryUnusable,
    DiskFull,
    JournalFailed,
    NotBootstrapped,
    SQLiteTooOld,
    StorageError,
)

OK = 0
USAGE = 2
"""The operator has to change a flag, a file or the Python installation."""
QUARANTINED = 5
"""The directory is damaged or belongs to another node, so the node must not vote. The message names the remedy."""
JOURNAL_FAILED = 6
"""The journal's disk failed (P6). Nothing was promised after the failure, and a restart checks the journal."""
NOT_YET = 75
"""Something that the node needs is missing or in use: an address, a port, a host name, the data directory, a
certificate, the correct time or disk space. The same start may succeed later, so a service manager should retry
(EX_TEMPFAIL of sysexits)."""
OUT_OF_MEMORY = 71
"""The node has reached a limit on its memory (EX_OSERR of sysexits)."""
BUG = 70
"""A task failed with an unexpected error (P38). The node stops instead of running with a part missing."""


class NodeFailure(PaxoskvError):
    """The node has to exit with `code`. The message is for the operator."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(message)
        self.code = code


class Quarantined(NodeFailure):
    """Peers know that this node has lost data that it had acknowledged. It stays out, even after a restart (P3, P4)."""

    def __init__(self, message: str) -> None:
        super().__init__(QUARANTINED, message)


class Removed(NodeFailure):
    """This node was removed from the cluster and is no longer needed. It must not be restarted."""

    def __init__(self, message: str) -> None:
        super().__init__(OK, message)


def as_failure(error: StorageError | BadBatch) -> NodeFailure:
    """Translate an error of the storage or the log, at startup or in any task, into an exit code."""
    match error:
        case BadBatch() | SQLiteTooOld():
            return NodeFailure(USAGE, str(error))
        case DirectoryInUse() | DiskFull() | DirectoryUnusable() | NotBootstrapped():  # perhaps it is not mounted yet
            return NodeFailure(NOT_YET, str(error))
        case JournalFailed():
            return NodeFailure(JOURNAL_FAILED, str(error))
        case _:
            return NodeFailure(QUARANTINED, str(error))
