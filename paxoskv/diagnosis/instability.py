"""Notes on recent changes of the leader, and on stalls.

They are no problems, because a planned restart causes them too, and scripts then wait until `doctor` finds none.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from msgspec import Struct, ValidationError, convert

from paxoskv.diagnosis.suggested_commands import Row
from paxoskv.diagnosis.survey import Survey


class _Recent(Struct):
    """The events of one kind in a node's status."""

    period_s: int
    count: int
    last_ago_s: float

    def __str__(self) -> str:
        period = f"in the last {self.period_s // 60} minutes"
        times = f"once {period}," if self.count == 1 else f"{self.count:,} times {period}, most recently"
        return f"{times} {self.last_ago_s:.0f} s ago"


def notes(survey: Survey) -> Iterator[str]:
    """Yield a note if the leader has changed lately, and one for each node that has stalled."""
    if changes := _leader_changes(survey):
        yield f"the leader has changed {changes}"
    for row in survey.rows:
        if stalls := _recent(row, "recent_stalls"):
            yield f"node {row['node']} has stalled {stalls}"


def _leader_changes(survey: Survey) -> _Recent | None:
    """Combine what the nodes have seen. One that was down or cut off has missed changes, and learned of one late."""
    seen = [changes for row in survey.rows if (changes := _recent(row, "recent_leader_changes"))]
    if not seen:
        return None
    reported = (row.get("leader_for_s") for row in survey.rows if row["node"] == survey.leader)
    led_s = next((seconds for seconds in reported if type(seconds) is float), 0.0)
    last_ago_s, period_s = max(led_s, min(one.last_ago_s for one in seen)), seen[0].period_s
    return _Recent(period_s, max(one.count for one in seen), last_ago_s) if last_ago_s <= period_s else None


def _recent(row: Row, field: str) -> _Recent | None:
    with suppress(ValidationError):  # Without events there is no last one.
        return convert(row.get(field), _Recent)
    return None
