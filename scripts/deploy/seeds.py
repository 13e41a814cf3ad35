"""Simulate deploys of embedded replicas with fresh seeds: python -m scripts.deploy.seeds --help"""

from __future__ import annotations

import os
import random
from concurrent.futures import ProcessPoolExecutor

import click

from paxoskv.verification.simulator import run_plan
from paxoskv.verification.simulator.plans.swarm import draw_deploys

REPLACEMENTS = 12


def violation_of(seed: int) -> str:
    """Return the rule that a seed's deploys violate, or ""."""
    return run_plan(draw_deploys(seed, REPLACEMENTS)).violation


@click.command()
@click.argument("count", type=click.IntRange(1))
@click.option("--first-seed", type=int, default=lambda: random.randrange(10**7, 10**9), help="Random by default.")
@click.option("--jobs", type=click.IntRange(1), default=os.cpu_count(), help="The number of processes.")
def main(count: int, first_seed: int, jobs: int) -> None:
    """Run COUNT seeds, in which replicas are replaced while processes die and links fail."""
    seeds, failed = range(first_seed, first_seed + count), []
    with ProcessPoolExecutor(jobs) as pool:
        for seed, violation in zip(seeds, pool.map(violation_of, seeds), strict=True):
            click.echo(f"seed {seed}: {violation or 'ok'}")
            if violation:
                failed.append(seed)
    if failed:
        again = f"python -m scripts.deploy.seeds 1 --first-seed {failed[0]}"
        raise click.ClickException(f"{len(failed)} of {count} seeds failed. To repeat the first: {again}")
    click.echo(f"{count} of {count} seeds passed")


if __name__ == "__main__":
    main()
