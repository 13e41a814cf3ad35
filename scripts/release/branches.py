"""Print the share of branches that the tests took, by package. `make coverage` runs this with coverage.py's JSON.

coverage.py's own percentage counts statements too, which hides missed branches.
"""

from __future__ import annotations

import json
from collections import Counter
from typing import TextIO

import click

GOAL = 0.98


@click.command()
@click.argument("report", type=click.File())
def main(report: TextIO) -> None:
    """Exit with 1 if fewer than 98 % of the branches in REPORT were taken."""
    taken: Counter[str] = Counter()
    branches: Counter[str] = Counter()
    for path, file in json.load(report)["files"].items():
        for package in ("all", path.split("/")[1]):
            taken[package] += file["summary"]["covered_branches"]
            branches[package] += file["summary"]["num_branches"]
    for package, count in branches.items():
        click.echo(f"{package}: {taken[package]} of {count} branches, {taken[package] / count:.1%}")
    if taken["all"] < GOAL * branches["all"]:
        raise click.ClickException(f"the goal is {GOAL:.0%}. Delete what cannot happen, and test the rest")


if __name__ == "__main__":
    main()
