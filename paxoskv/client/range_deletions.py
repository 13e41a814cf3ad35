"""Deletions of ranges, and the slips for which a client refuses them before anything is sent."""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Iterable
from typing import Any

from paxoskv.client.arguments import UNBOUNDED, Interval, within
from paxoskv.client.steps import Operation
from paxoskv.errors import BadRequest
from paxoskv.kv import operations


class RangeDeletion[T](Operation[T]):
    """A deletion, with what its caller has said to mean. Only the view that sends it can tell whether it is a slip."""

    everything = with_locks = False


class EmptyDeletion[T](Operation[T]):
    """A deletion with a limit of 0. In the log, that limit means no limit, so this only counts the range for `more`."""

    __slots__ = ()


class HeldLocks:
    """The full keys through which a client holds locks, claims and the like, each with the name of what it holds."""

    def __init__(self) -> None:
        self._sorted: list[tuple[bytes, str]] = []

    def add(self, key: bytes, what: str) -> None:
        """Record a key."""
        insort(self._sorted, (key, what))

    def remove(self, key: bytes, what: str) -> None:
        """Undo one call of `add`."""
        del self._sorted[bisect_left(self._sorted, (key, what))]

    def first_in(self, where: Interval) -> str | None:
        """Return the name of something that is held through a key of the interval, or None."""
        at = bisect_left(self._sorted, (where.start, ""))
        if at == len(self._sorted):
            return None
        key, what = self._sorted[at]
        return what if where.end == UNBOUNDED or key < where.end else None


def refuse_slips(steps: Iterable[Operation[Any]], scope: bytes, held: HeldLocks) -> None:
    """Check each deletion of a range, also in nested transactions. Raises: BadRequest."""
    for step in steps:
        if type(step) is RangeDeletion:
            _refuse_slip(step, scope, held)
        elif step[0] == operations.TXN:
            _, _, then, otherwise = step
            refuse_slips(then + otherwise, scope, held)


def _refuse_slip(deletion: RangeDeletion[Any], scope: bytes, held: HeldLocks) -> None:
    _, start, end, *_ = deletion
    where = within(scope, start, end)
    if where == (b"", UNBOUNDED) and not deletion.everything:
        raise BadRequest(
            "nothing was deleted: the prefix or the bounds are empty, so the range has every key of the store. If you"
            " mean that, pass everything=True to `delete_range`"
        )
    if not deletion.with_locks and (what := held.first_in(where)):
        raise BadRequest(
            f"nothing was deleted: the range has the key of {what}, which this client holds and would lose. Keep your"
            " data under another prefix than that name, or pass with_locks=True to `delete_range`"
        )
