"""Lives with users: what a guest is told is looked at."""

from __future__ import annotations

import itertools

import pytest

from paxoskv.kv.permissions import Permissions
from paxoskv.verification.simulator import run_seed
from paxoskv.verification.simulator.workloads.restricted_users import are_wanted

SEED = next(filter(are_wanted, itertools.count(1)))


def test_a_guest_is_denied_what_no_role_allows() -> None:
    result = run_seed(SEED, nodes=3)
    assert result.passed, result.violation
    assert result.marks["denied"]
    assert result.marks["renewal without rights"]


def test_a_guest_that_gets_what_no_role_allows_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Permissions, "allows", lambda *question: True)
    assert run_seed(SEED, nodes=3).rule in ("rights", "I6")
