"""Counts all queues for the metrics and the page's overview. Those need no login, so they get sums, not names."""

import glob
from collections.abc import Callable
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import NamedTuple

from paxoskv.internal.time_budget import Steps
from paxoskv.kv.recipe_keys.queue_keys import DIRECTORY, end_of
from paxoskv.kv.recipe_keys.queue_reports import ALARMS, NOUNS, QueueReport, Trouble
from paxoskv.kv.state_machine import Machine
from paxoskv.node.keys.revision_times import Timekeeper
from paxoskv.node.reads.queue_inspection import Inspection, queue_names

_VISITS_PER_QUEUE = 10
"""To look at this many items costs about as much as to report on a small queue."""


class Backlog(NamedTuple):
    """What consumers could take now. A paused queue has nothing of that, so no autoscaler adds workers for it."""

    ready: int = 0
    oldest_s: float = 0.0


@dataclass
class QueueCensus:
    """backlogs: by the name that the metrics show, which is empty for all queues that they may not name.

    troubled: the reports of the queues that are in trouble. work: the cost of counting, in small queues.
    """

    backlogs: dict[str, Backlog] = field(default_factory=lambda: {"": Backlog()})
    troubled: list[QueueReport] = field(default_factory=list)
    work: int = 0

    def alarms(self) -> dict[Trouble, int]:
        """Return for how many queues each alert is to fire."""
        return {trouble: sum(report.is_alarming(trouble) for report in self.troubled) for trouble in ALARMS}

    def troubles(self, may_read: Callable[[bytes, bytes], bool]) -> dict[Trouble, int]:
        """Return how many of the queues that a reader's list shows have each kind of trouble."""
        shown = [one.troubles for one in self.troubled if may_read(one.name + DIRECTORY, end_of(one.name + DIRECTORY))]
        return {trouble: sum(trouble in troubles for troubles in shown) for trouble in NOUNS}


def count(machine: Machine, timekeeper: Timekeeper, named: str) -> Steps[QueueCensus]:
    """Look at every queue. named: the setting `metrics_queues`."""
    census = QueueCensus()
    patterns = ["*".join(map(glob.escape, one.strip().split("*"))) for one in named.split(",")]  # Only * is special.
    for name in queue_names(machine, b"", b""):
        inspection = Inspection(machine, timekeeper, name)
        report = yield from inspection.report()
        census.work += 1 + inspection.visits // _VISITS_PER_QUEUE
        if report.troubles:
            census.troubled.append(report)
        text = name.decode(errors="backslashreplace")
        label = text if any(fnmatchcase(text, pattern) for pattern in patterns) else ""
        ready, oldest_s = census.backlogs.setdefault(label, Backlog())
        if not report.is_paused:
            census.backlogs[label] = Backlog(ready + report.ready, max(oldest_s, inspection.waited_s))
        yield
    return census
