"""Fixtures for whole simulated runs."""

from __future__ import annotations

import pytest

from paxoskv.verification.simulator.plans import random_plans


@pytest.fixture
def short_lives(monkeypatch):
    """Inject faults for one second only, in tests that do not depend on how much happens."""
    monkeypatch.setattr(random_plans, "SAFETY_S", (1.0,))
