"""An operation: an invocation and its completion, with their positions in the order of all events."""

from __future__ import annotations

from typing import NamedTuple

from paxoskv.proof.checker.events import CAS, DELETE, FAIL, GET, INFO, OK
from paxoskv.proof.checker.txns import Step, Txn, TxnOutcome

Given = bytes | tuple[bytes | None, bytes] | None
"""The argument of a call on a single key. The pair belongs to cas."""


class Operation(NamedTuple):
    """One call of a client and what is known of its outcome.

    value: the argument at the invocation. result: what a get read, or the number after an incr.
    txn, told: the request and answer of a transaction. Its `key` is the first of its keys.
    outcome: ok, fail or info. It is info if the operation never completed.
    began, ended: the positions of its two events in the order of all events. ended is None if the outcome is unknown,
    because the operation may still happen at any later time.
    completed_ns: when its client got the answer or gave up. None if it never completed.
    line: the line of its invocation in the file, or else its number in the history.
    """

    process: int
    f: str
    key: bytes
    value: Given
    outcome: str
    result: bytes | None
    invoked_ns: int
    completed_ns: int | None
    began: int
    ended: int | None
    revision: int | None = None
    slot: int | None = None
    error: str | None = None
    line: int = 0
    txn: Txn | None = None
    told: TxnOutcome | None = None

    @property
    def is_observer(self) -> bool:
        """Whether it only observes: a get, a cas whose comparison failed, or a read-only txn.

        A transaction of unknown outcome counts as a write if any of its steps writes.
        """
        if self.txn is not None:
            return all(step.f == GET for step in self.steps)
        return self.f == GET or (self.f == CAS and self.outcome == FAIL)

    @property
    def surely_changes(self) -> bool:
        """Whether it has certainly changed something if it happened. A delete may change nothing."""
        if self.txn is not None:
            return any(step.f not in (GET, DELETE) for step in self.steps)
        return not self.is_observer and self.f != DELETE

    @property
    def steps(self) -> tuple[Step, ...]:
        """The steps of a transaction that were executed. Without an answer, all steps that may have been."""
        if self.txn is None:
            return ()
        if self.told is None:
            return (*self.txn.then, *self.txn.otherwise)
        return self.txn.then if self.told.succeeded else self.txn.otherwise

    @property
    def keys(self) -> list[bytes]:
        """The keys that it reads or writes."""
        return [self.key] if self.txn is None else self.txn.keys

    @property
    def counts(self) -> bool:
        """Whether it affects the verdict. A get of unknown outcome and an operation that was never executed do not."""
        if self.outcome == OK:
            return True
        if self.outcome == INFO:
            return not self.is_observer
        return self.f == CAS and self.error is None


def end_of(operation: Operation) -> int:
    """Return the position of the completion of an operation whose outcome is known."""
    assert operation.ended is not None, f"the operation has no end: {operation}"
    return operation.ended


def revision_of(operation: Operation) -> int:
    """Return the revision of an operation that has one."""
    assert operation.revision is not None, f"the operation has no revision: {operation}"
    return operation.revision
