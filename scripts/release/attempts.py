"""The record of all attempts at the steps of a release, and what each step still needs."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Literal

import click
import msgspec


class Attempt(msgspec.Struct, frozen=True, omit_defaults=True):
    """One line of the record. A run gets a line when it starts, when it ends, and when it is explained or accepted.

    log: the name of the run's log, which no other run has.
    previous_release: tells releases apart, because the number of the next one may still change.
    accepted_at: a later commit for which somebody has accepted the pass.
    command: a pass counts only while its step has this command.
    """

    step: str
    commit: str
    seed: int
    result: Literal["started", "passed", "failed"]
    log: str
    previous_release: str = ""
    began: str = ""
    seconds: int = 0
    cause: str = ""
    accepted_at: str = ""
    command: str = ""


def append(record: Path, attempt: Attempt) -> None:
    """Add a line with one write, because steps run side by side."""
    with record.open("ab") as file:
        file.write(msgspec.json.encode(attempt) + b"\n")


def read(record: Path, previous_release: str, step: str) -> list[Attempt]:
    """Return the last line of each run of a step, in the order in which the runs started."""
    runs = {}
    for number, line in enumerate(record.read_bytes().splitlines() if record.exists() else [], 1):
        try:
            attempt = msgspec.json.decode(line, type=Attempt)
        except msgspec.DecodeError as error:
            raise click.ClickException(f"line {number} of {record} is damaged ({error}); correct it") from None
        if (attempt.previous_release, attempt.step) == (previous_release, step):
            runs[attempt.log] = attempt
    return list(runs.values())


def has_passed(runs: Sequence[Attempt]) -> bool:
    """Return whether the last run has passed. A full run draws no new seed before then."""
    return bool(runs) and runs[-1].result == "passed"


def seed_to_repeat(runs: Sequence[Attempt]) -> int | None:
    """Return the seed that has failed, or whose run was interrupted, perhaps because it hung."""
    return runs[-1].seed if runs and not has_passed(runs) else None


def unexplained(runs: Sequence[Attempt]) -> list[Attempt]:
    """Return the failures without a known cause. With real processes, the same seed can fail and then pass."""
    return [run for run in runs if run.result == "failed" and not run.cause]
