"""Decides what may follow when a node refuses to start after a cut, and whether the replays have passed."""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum, auto
from typing import NamedTuple

from paxoskv.cli.common.output import table
from scripts.deploy.power.timeline import Step


class Remedy(Enum):
    """What the trial does about a refusal."""

    BOOTSTRAP = auto()
    RESTORE = auto()
    LEAVE_DOWN = auto()
    """The node cannot tell its torn commit from a damaged one (P5). The others have to serve without it."""


class Verdict(NamedTuple):
    """The result of one cut.

    state: a hash of the files of all machines. was_repeated: an interrupted command was run again.
    refusals: the nodes that were left down. lost: the acknowledged writes that are gone. problem: why it has failed.
    """

    step: Step
    state: int
    was_repeated: bool = False
    refusals: int = 0
    lost: int = 0
    problem: str = ""


def remedy(error: str, step: Step, *, is_completed: bool, is_torn: bool) -> Remedy | None:
    """Return the remedy for a node's error, or None if the node had to start.

    is_completed: its directory was reported as ready. is_torn: its disk has kept unflushed data.
    """
    if is_torn and "a durable commit before frame" in error:
        return Remedy.LEAVE_DOWN
    if is_completed:
        return None
    if step is Step.BOOTSTRAP and "start it once with --bootstrap" in error:
        return Remedy.BOOTSTRAP
    if step is Step.RESTORE and ("restore it from the same backup" in error or "and run it again" in error):
        return Remedy.RESTORE
    return None


def objection(verdicts: Sequence[Verdict]) -> str | None:
    """Return why the replays have not passed, or None."""
    if failed := sum(bool(one.problem) for one in verdicts if one.step is not Step.CONTROL):
        return f"{failed} of the replayed cuts have failed"
    if not any(one.lost for one in verdicts if one.step is Step.CONTROL):
        return "nodes without syncs have lost no write, so this run could not have noticed a missing sync"
    return None


def summary(verdicts: Sequence[Verdict]) -> str:
    """Return a table that counts the cuts of each step."""
    rows = [["STEP", "CUTS", "DISTINCT", "COMMAND REPEATED", "REFUSALS", "WITH LOST WRITES", "FAILED"]]
    for step in Step:
        own = [one for one in verdicts if one.step is step]
        marks = [(one.was_repeated, one.refusals, one.lost > 0, bool(one.problem)) for one in own]
        counts = [len(own), len({one.state for one in own}), *map(sum, zip(*marks, strict=True))]
        rows.append([step.value, *map(str, counts)])
    return table(rows)
