"""Checks that `status`, `doctor` and the metrics tell whether writes succeed. The clients write all the time."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from paxoskv.diagnosis import quota
from paxoskv.diagnosis.survey import Survey, answered, silent
from paxoskv.verification.verifier.cluster_under_test import ClusterUnderTest, Status

CHECK_S = 0.5
FALSE_CALM_S = 10.0
FALSE_ALARM_S = 5.0
"""How long the reports may be wrong in either way."""


class StatusAccuracyCheck:
    """Compares the reports with the store. It counts checks, because a busy verifier's clients cannot write."""

    def __init__(self) -> None:
        self._slot = 0
        self._contents = (0, 0)
        self._calm_s = self._alarm_s = 0.0

    def check(self, statuses: Mapping[int, Status]) -> str | None:
        """Call this every CHECK_S. Return a complaint when the reports have been wrong for too long."""
        survey = Survey(tuple(answered("", told) if told else silent(None, "") for told in statuses.values()))
        has_written = self._has_written(survey)
        are_metrics_calm = all(row["healthy"] and row.get("leader") for row in survey.rows)
        is_calm = (survey.serves or are_metrics_calm) and not quota.is_full(survey)
        self._calm_s = self._calm_s + CHECK_S if is_calm and not has_written else 0.0
        self._alarm_s = self._alarm_s + CHECK_S if has_written and not survey.serves else 0.0
        if self._calm_s == FALSE_CALM_S:
            return f"no write succeeded for {FALSE_CALM_S:g} s, but `status` or the metrics did not say so"
        if self._alarm_s == FALSE_ALARM_S:
            return f"writes succeeded for {FALSE_ALARM_S:g} s, but `status` said that the cluster takes none"
        return None

    def _has_written(self, survey: Survey) -> bool:
        """Whether the store has changed since the last call. A node that is behind shows only old changes."""
        newest = max(survey.rows, key=lambda row: row["applied_slot"] or 0)
        if (slot := newest["applied_slot"] or 0) <= self._slot:
            return False
        before = self._contents
        # Granting or revoking a lease without keys raises no revision.
        self._slot, self._contents = slot, (newest["revision"] or 0, newest.get("leases") or 0)
        return self._contents != before

    async def run(self, stage: ClusterUnderTest, stop: asyncio.Event) -> None:
        """Check until the clients stop."""
        while not stop.is_set():
            if complaint := self.check({node: stage.observer.latest.get(node) for node in stage.cluster.nodes}):
                stage.surprise(complaint)
            await asyncio.sleep(CHECK_S)
