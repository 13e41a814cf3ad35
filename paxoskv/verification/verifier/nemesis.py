"""The nemesis, as Jepsen calls it: injects one fault after another in each lane, and heals everything at the end."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from random import Random

from paxoskv.verification.verifier.cluster_under_test import ClusterUnderTest
from paxoskv.verification.verifier.faults import Fault, Lane, Need

REST_S = (0.1, 0.8)


@dataclass(frozen=True, slots=True)
class Injection:
    """A fault that was injected. It was in effect from `stood_ns` to `healing_ns`.

    Injecting and healing take time as well. hit: describes its target.
    """

    fault: str
    lane: str
    hit: str
    began_ns: int
    stood_ns: int
    healing_ns: int
    ended_ns: int


def unavailable(fault: Fault, nodes: int, shim_trouble: str | None, has_workers: bool = False) -> str | None:
    """Return why a fault cannot be injected here, None if it can."""
    if Need.FIVE_NODES in fault.needs and nodes < 5:
        return f"needs {Need.FIVE_NODES.value}"
    if fault.lane is Lane.WORKERS and not has_workers:
        return "needs --recipes"
    if Need.SHIM in fault.needs and shim_trouble is not None:
        return f"needs {Need.SHIM.value}: {shim_trouble}"
    return None


class Nemesis:
    """Injects the faults of one run. injections: those that are over. current: those in effect, by lane."""

    def __init__(self, stage: ClusterUnderTest, faults: list[Fault], seed: int) -> None:
        self.injections: list[Injection] = []
        self.current: dict[Lane, str] = {}
        self._stage = stage
        self._plans: dict[Lane, Iterator[Episode]] = {
            lane: plan(seed, [fault for fault in faults if fault.lane is lane]) for lane in Lane
        }

    async def run(self, until_s: float) -> None:
        """Inject faults until `until_s`, in loop time. Faults in effect then are healed before this returns."""
        async with asyncio.TaskGroup() as group:
            for episodes in self._plans.values():
                group.create_task(self._run_lane(episodes, until_s))

    async def _run_lane(self, episodes: Iterator[Episode], until_s: float) -> None:
        loop = asyncio.get_running_loop()
        for episode in episodes:
            await asyncio.sleep(min(episode.rest_s, max(0.0, until_s - loop.time())))
            if loop.time() >= until_s:
                return
            await self._inject(episode)

    async def _inject(self, episode: Episode) -> None:
        fault = episode.fault
        began_ns = time.monotonic_ns()
        self.current[fault.lane] = fault.name
        async with fault.inject(self._stage, Random(episode.seed)) as hit:
            stood_ns = time.monotonic_ns()
            self.current[fault.lane] = f"{fault.name} ({hit})"
            await asyncio.sleep(episode.hold_s)
            healing_ns = time.monotonic_ns()
        del self.current[fault.lane]
        if not hit:
            return
        injection = Injection(fault.name, fault.lane.value, hit, began_ns, stood_ns, healing_ns, time.monotonic_ns())
        self.injections.append(injection)


async def mend(stage: ClusterUnderTest) -> None:
    """Heal every link, disk and clock, resume every paused node, and start every node that is down."""
    await stage.cluster.heal()
    await stage.bring_back_all(stage.cluster.nodes)


# Derives from a seed an endless schedule of faults, and the settings of the nodes


@dataclass(frozen=True, slots=True)
class Episode:
    """One planned fault. rest_s: the pause before it. hold_s: its duration. seed: for its own random choices."""

    fault: Fault
    hold_s: float
    rest_s: float
    seed: int


def tuning(seed: int) -> dict[str, object]:
    """Return the settings of all nodes. Limits are often tiny, so that rare cases occur frequently."""
    random = Random(f"{seed} tuning")
    return {
        "window": random.choice((1, 2, 16)),
        "batch_commands_max": random.choice((1, 4, 4096)),
        "session_idle_s": random.choice((2.0, 600.0)),
        "scrub_s": random.choice((1.0, 3600.0)),
    }


def plan(seed: int, faults: Sequence[Fault]) -> Iterator[Episode]:
    """Yield episodes forever, or none without faults. Each round has every kind once, in random order."""
    random = Random(f"{seed} {' '.join(fault.name for fault in faults)}")
    while faults:
        for fault in random.sample(faults, len(faults)):
            hold_s, rest_s = random.uniform(*fault.hold_s), random.uniform(*REST_S)
            yield Episode(fault, hold_s, rest_s, random.getrandbits(32))
