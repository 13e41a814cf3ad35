"""The short simulation of `make test`: five seeds with every kind of fault."""

from __future__ import annotations

import pytest

from paxoskv.verification.simulator import CATALOGUE, MARKS, run_seeds

pytestmark = pytest.mark.core


def test_nothing_is_broken_by_any_fault_and_faults_happen() -> None:
    """A simulator whose clients never succeeded, or whose nodes never failed, would prove nothing."""
    totals = run_seeds(range(15, 20), None, tuple(CATALOGUE), jobs=1)
    assert not totals.failed, totals.failed
    assert totals.operations > 200
    assert len(totals.faults) > 20
    assert len([mark for mark in MARKS if totals.marks[mark]]) > 30
