"""Keeps the budgets for uploads and for writes in flight within the memory that a node has left (P78).

Their full sizes follow from the quota, which knows nothing of what connections take. If they do not fit together, all
shrink in proportion. Open requests are part of the measured memory, so a burst also lowers the budgets, and copies
of a request need no estimate. No budget falls below its largest request. The gauge keeps room for that.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

UPLOAD_BYTES_MIN = 4 << 20
"""The largest request of any port fits into this, also as JSON."""


class _Budget(NamedTuple):
    resize: Callable[[int], None]
    full_bytes: int
    least_bytes: int
    uses: int


class RequestBudgets:
    """The budgets of one node."""

    def __init__(self) -> None:
        self._budgets: list[_Budget] = []
        self._share = 1.0

    def add(self, resize: Callable[[int], None], full_bytes: int, least_bytes: int, uses: int = 1) -> None:
        """Include a budget. resize: sets its size. uses: how many times that size can be taken at once."""
        self._budgets.append(_Budget(resize, full_bytes, min(least_bytes, full_bytes), uses))
        self._resize(self._budgets[-1])

    def fit(self, left_bytes: float) -> None:
        """Resize the budgets for a new measurement of the memory."""
        share = self._share_of(left_bytes)
        if share != self._share:
            self._share = share
            for budget in self._budgets:
                self._resize(budget)

    def _resize(self, budget: _Budget) -> None:
        budget.resize(budget.least_bytes + int(self._share * (budget.full_bytes - budget.least_bytes)))

    def _share_of(self, left_bytes: float) -> float:
        """Return the part of its size above the least one that each budget keeps."""
        least_bytes = sum(one.uses * one.least_bytes for one in self._budgets)
        full_bytes = sum(one.uses * one.full_bytes for one in self._budgets)
        if left_bytes >= full_bytes:
            return 1.0
        return (left_bytes - least_bytes) / (full_bytes - least_bytes) if left_bytes > least_bytes else 0.0
