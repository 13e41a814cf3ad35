"""Reads from the status of a replica's node whether a deploy may count on it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

ANSWER_S = 0.8
"""How long the node has to answer. Kubernetes gives a probe one second by default."""
SILENT_S = 15.0
"""A worker warns of a node that has not answered for this long. A node that knows why has said so by then."""


def why_not_ready(status: Mapping[str, Any]) -> str | None:
    """Return why the node does not vote or is not current, or None."""
    if "why_not_ready" in status:
        why_not: str | None = status["why_not_ready"]
        return why_not
    # The node runs 0.3.0, because workers of that version have started it.
    if status["error"] or not status["leader"]:
        return status["error"] or "no leader is known"
    if not any(member["node"] == status["node"] and member["part"] == "voter" for member in status["members"]):
        return "this node has no vote"
    return None if status.get("predecessor") is None else "this node is still replacing a lost directory"
