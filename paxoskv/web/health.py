"""Liveness and readiness checks."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import NamedTuple

from paxoskv.node.api import NodeApi
from paxoskv.node.request_types import Refusal

READ_TIMEOUT_S = 0.8
"""Shorter than the default probe timeout of Kubernetes, one second, so that the probe receives the reason."""


class Check(NamedTuple):
    """The result of one check, with an optional explanation."""

    name: str
    is_ok: bool
    detail: str = ""


def report(probe: str, checks: Iterable[Check], is_verbose: bool) -> tuple[bool, str]:
    """Return whether all checks passed, and a report in the format of Kubernetes and etcd."""
    checks = list(checks)
    passed = all(check.is_ok for check in checks)
    if passed and not is_verbose:
        return True, "ok\n"
    lines = [f"[{'+' if check.is_ok else '-'}]{check.name} {'ok' if check.is_ok else 'failed'}" for check in checks]
    lines = [f"{line}: {check.detail}" if check.detail else line for line, check in zip(lines, checks, strict=True)]
    return passed, "\n".join([*lines, f"{probe} check {'passed' if passed else 'failed'}", ""])


async def readiness(node: NodeApi | None) -> list[Check]:
    """Check whether this node can serve clients. node: None while it loads its state."""
    if node is None:
        return [Check("started", False, "the node is loading its state from disk")]
    read = await _linearizable_read(node)
    status = node.report()  # after the read, which brings the members up to date
    leader = status["leader"]
    found = (
        f"node {leader} leads" if leader else "no leader is known: there is no quorum, or an election is in progress"
    )
    return [
        Check("started", True),
        Check("leader", leader != 0, found),
        read,
        *_rejoined(status["predecessor"]),
        *([Check("arrived", False, why_not)] if (why_not := status["why_not_arrived"]) else []),
        Check("failure_tolerance", True, tolerated(status["failure_tolerance"], status["failure_tolerance_max"])),
    ]


def _rejoined(lost: int | None) -> list[Check]:
    """Fail while the node replaces a lost directory. Whoever waits for it may take the next node down."""
    return [] if lost is None else [Check("rejoined", False, f"this node has not taken the place of node {lost} yet")]


def tolerated(now: int, at_best: int) -> str:
    """Describe how many nodes may fail. This does not affect readiness."""
    may_fail = f"{now} more {'node' if now == 1 else 'nodes'} may fail"
    return may_fail if now == at_best else f"{may_fail}; {at_best} if all were healthy and connected"


async def _linearizable_read(node: NodeApi) -> Check:
    """Run a linearizable read that needs no permission."""
    name = "linearizable_read"
    try:
        async with asyncio.timeout(READ_TIMEOUT_S):
            await node.probe()
    except TimeoutError:
        return Check(name, False, f"no quorum has confirmed it within {READ_TIMEOUT_S:g} s")
    except Refusal as refusal:
        return Check(name, False, refusal.message)
    return Check(name, True)
