"""The table of results that a release prints for docs/proof.md."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from scripts.release.attempts import Attempt
from scripts.release.steps import STEPS, size_of, step_of


def lines(passes: Sequence[Attempt]) -> Iterator[str]:
    """Yield a row for the pass of each step and of each full run, and then the time that the steps take together."""
    yield "| Check | Result | Run | Duration |"
    yield "|---|---|---|---|"
    for passed in passes:
        size = f": `{size_of(passed.step)}`" if size_of(passed.step) else ""
        run = "release" if passed.step in STEPS else f"longer, seed {passed.seed}"
        commit = passed.commit[:8] + (f", accepted for {passed.accepted_at[:8]}" if passed.accepted_at else "")
        yield f"| {STEPS[step_of(passed.step)].check}{size} | passed at {commit} | {run} | {passed.seconds:,} s |"
    yield ""
    minutes = seconds_together(passed for passed in passes if passed.step in STEPS) / 60
    yield f"The release's steps take {minutes:.0f} minutes together, because the simulations run beside other steps."


def seconds_together(passes: Iterable[Attempt]) -> int:
    """Return how long these steps take in one run of the release."""
    seconds: dict[str, list[int]] = {"simulated": [], "waiting": [], "busy": []}
    for passed in passes:
        seconds[STEPS[passed.step].kind].append(passed.seconds)
    return max([*seconds["simulated"], sum(seconds["waiting"])]) + sum(seconds["busy"])
