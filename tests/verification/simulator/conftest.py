"""Fixtures for whole simulated runs."""

from __future__ import annotations

import pytest

from paxoskv.verification.simulator.plans import swarm


@pytest.fixture
def short_lives(monkeypatch):
    """Inject faults for one second only, in tests that do not depend on how much happens."""
    monkeypatch.setattr(swarm, "SAFETY_S", (1.0,))
