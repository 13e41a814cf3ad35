"""Rows of a survey, for nodes that answer and nodes that do not."""

from __future__ import annotations

from typing import Any

from paxoskv.diagnosis.survey import REFUSED, answered, silent

LEADER = 1


def answering(node: int, **fields: Any) -> dict[str, Any]:
    """Return the row of a node that answers and is well, but for `fields`."""
    status = {"node": node, "role": "leader" if node == LEADER else "follower", "leader": LEADER, "ballot": (1, 1)}
    state = {"cluster": "c1", "commit_slot": 5000, "applied_slot": 5000, "digest": "same", "clock_ahead_s": 0.2}
    return answered(f"127.0.0.1:730{node}", {**status, **state, **fields})


def gone(port: int, unreachable: str = REFUSED, **fields: Any) -> dict[str, Any]:
    """Return the row of a node that tells nothing, for a reason."""
    return {**silent(f"127.0.0.1:730{port}", "the reason", unreachable), **fields}
