"""What a range asks for, and what the answer has to be."""

from __future__ import annotations

from typing import NamedTuple

from paxoskv.proof.simulator.model_history import EVERYTHING, Interval, Past, Record


class Question(NamedTuple):
    """A range. revision: of the past, None for the present. created, modified: first and last, 0 for no end."""

    interval: Interval = EVERYTHING
    revision: int | None = None
    limit: int = 1000
    descending: bool = False
    keys_only: bool = False
    created: tuple[int, int] = (0, 0)
    modified: tuple[int, int] = (0, 0)
    by: str = "key"

    @property
    def is_plain(self) -> bool:
        """Whether every scanned key is returned, so that more keys must follow a page that is not the last one."""
        return self.revision is None and self.created == self.modified == (0, 0)

    def answer(self, past: Past, revision: int) -> list[tuple[bytes, Record]]:
        """Return all matching entries at a revision, in order."""
        found = past.range_in(revision, self.interval)
        matching = [(key, record) for key, record in found if self._matches(record)]
        place = ("key", "value", "created", "modified", "version").index(self.by)
        matching.sort(key=lambda one: (one[0], *one[1])[place], reverse=self.descending)
        if self.keys_only:
            matching = [(key, (b"", *record[1:])) for key, record in matching]
        return matching

    def _matches(self, record: Record) -> bool:
        return _within(record[1], self.created) and _within(record[2], self.modified)


def _within(revision: int, bounds: tuple[int, int]) -> bool:
    first, last = bounds
    return first <= revision and (not last or revision <= last)
