"""Simulate deploys of embedded replicas with fresh seeds: python -m scripts.deploy.seeds --help"""

from __future__ import annotations

import os
import random
from concurrent.futures import ProcessPoolExecutor

import click

from paxoskv.verification.simulator import run_plan
from paxoskv.verification.simulator.plans.knobs import TICK, TICKS_S
from paxoskv.verification.simulator.plans.plan import FaultEvent, Plan

REPLACEMENTS = 12
_BESIDE_DEPLOYS = ("kill", "power loss", "isolate", "one way")


def draw_deploys(seed: int, replacements: int) -> Plan:
    """Return the plan of a run in which embedded replicas are deployed, while processes die and links fail.

    All waits are short, so that a run with hundreds of replacements is too.
    """
    rng = random.Random(f"{seed}/deploys")
    faults = [rng.choice(_BESIDE_DEPLOYS) for _ in range(replacements // 4)]
    events = [FaultEvent(round(rng.uniform(0.0, replacements), 6), kind, rng.getrandbits(32)) for kind in faults]
    knobs = {
        TICK: max(TICKS_S),
        "paxoskv.kv.members.ALPHA": rng.choice((2, 4)),
        "paxoskv.node.process.joining.RETRY_S": 0.05,
        "paxoskv.node.members.auto_resize_rules.GONE_S": 2.0,
        "paxoskv.node.state.checkpoint_schedule.GROWTH_BYTES_MIN": 2_000,
    }
    return Plan(
        seed=seed,
        nodes=3,
        safety_s=1.0,
        settings={"election_timeout_s": 0.4, "heartbeat_s": 0.1, "election_jitter_s": 0.2, "history_events_max": 64},
        knobs=knobs,
        mood={"base_s": 0.0005, "delay_s": 0.001},
        habits={"workers": 1, "think_s": 0.2, "keys": 2, "reads": 0.4},
        programs=1,
        ending=rng.getrandbits(32),
        replacements=replacements,
        events=tuple(sorted(events)),
    )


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
