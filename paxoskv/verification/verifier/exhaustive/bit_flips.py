"""Flips a bit in every byte of every file of a stopped node, one at a time.

A small cluster takes a few writes. Then node 1 is killed or stopped gracefully, and the others are stopped. Each flip
is tested by opening the directory without starting a node (`bit_flip_worker`). A sample of the flips of each outcome is
also tested with real nodes. Either node 1 must exit with code 5, or all three must reach the same state with all the
written data.
"""

from __future__ import annotations

import asyncio
import os
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

from paxoskv import PaxoskvError, connect
from paxoskv.node.runtime.exits import QUARANTINED
from paxoskv.storage.startup_checks import MARK_NAME
from paxoskv.verification.testbed.cluster import Cluster
from paxoskv.verification.testbed.shim.library import Shim
from paxoskv.verification.verifier.exhaustive.bit_flip_worker import Batch, Flip, Found, Outcome
from paxoskv.verification.verifier.exhaustive.power_failure import Files, read_files, write_files
from paxoskv.verification.verifier.run import agree, start_all
from paxoskv.verification.workers import in_workers

VICTIM = 1
WRITES = 8
QUIET_S = 1.0
"""Long enough for the peers to learn of everything that is durable."""

REAL_STARTS_PER_KIND = 6
"""The real starts per outcome and file, spread evenly over its flips."""

BATCH = 200
READ_TIMEOUT_S = 60.0
AGREE_TIMEOUT_S = 300.0
"""A correct cluster needs a second. The timeout is long so that an overloaded machine causes no violation."""

BALLAST_BYTES = 4096
"""The ballast's content is meaningless. It is kept small, because its bytes are flipped too."""

_CLUSTER_SEED = 2
_NO_SHIM = Shim(Path(), "not used here")


@dataclass(slots=True)
class FlipResults:
    """The results so far. real: the outcomes of real starts. violations: messages."""

    bytes_in_all: int = 0
    flips: int = 0
    outcomes: Counter[str] = field(default_factory=Counter)
    by_file: dict[str, Counter[str]] = field(default_factory=dict)
    real_starts: int = 0
    real: Counter[str] = field(default_factory=Counter)
    violations: list[str] = field(default_factory=list)


class FlipRun:
    """The exhaustive run. root: an empty directory, preferably in memory. every: the distance between flipped bytes.

    on_progress: called repeatedly.
    """

    def __init__(self, root: Path, every: int, on_progress: Callable[[FlipResults], None]) -> None:
        self.tally = FlipResults()
        self._root = root
        self._every = every
        self._on_progress = on_progress
        self._left: dict[str, Files] = {}
        self._others: dict[str, dict[int, Files]] = {}
        self._cluster: Cluster

    async def run(self) -> FlipResults:
        """Flip every byte and count. Raises: CannotRun if the cluster does not start."""
        small = {"ballast_bytes": BALLAST_BYTES}
        self._cluster = cluster = await Cluster.found(self._root, 3, _NO_SHIM, _CLUSTER_SEED, small)
        cluster.on_end = lambda node, code, words: self._violate(f"node {node} ended with exit code {code}: {words}")
        try:
            await self._live()
            found = await self._flip_all()
            for flip, outcome in sample_of(found):
                await self._start_really(flip, outcome)
                self._on_progress(self.tally)
        finally:
            await cluster.close()
        return self.tally

    def _violate(self, what: str) -> None:
        self.tally.violations.append(what)

    # Preparing the directories

    async def _live(self) -> None:
        """Write a few keys, and save the directories after a kill and after a graceful stop of the victim."""
        cluster = self._cluster
        await start_all(cluster)
        async with connect(cluster.endpoints, timeout_s=READ_TIMEOUT_S) as kv:
            for place in range(WRITES):
                await kv.put(f"key-{place}", f"value {place}")
        await asyncio.sleep(QUIET_S)
        await cluster.kill(VICTIM)
        await self._take("killed")
        await start_all(cluster)
        await asyncio.sleep(QUIET_S)
        await cluster.terminate(VICTIM)
        await self._take("stopped")

    async def _take(self, how: str) -> None:
        """Stop the peers, and save the files of all three nodes."""
        cluster = self._cluster
        others = [node for node in cluster.nodes if node != VICTIM]
        for node in others:
            await cluster.terminate(node)
        self._left[how] = files = read_files(cluster.member(VICTIM).directory)
        if MARK_NAME in files:
            files[MARK_NAME] = b""  # its bytes are those of the log, which are flipped anyway
        self._others[how] = {node: read_files(cluster.member(node).directory) for node in others}

    # Flips without a node

    def _batches(self) -> Iterator[Batch]:
        cluster_id = self._cluster.config(VICTIM).cluster_id
        for how, files in self._left.items():
            flips = [Flip(how, name, at) for name in sorted(files) for at in range(0, len(files[name]), self._every)]
            for at in range(0, len(flips), BATCH):
                yield Batch(str(self._root), cluster_id, VICTIM, files, flips[at : at + BATCH])

    async def _flip_all(self) -> list[tuple[Flip, Outcome]]:
        """Try every flip, by as many processes as there are cores."""
        self.tally.bytes_in_all = sum(len(content) for files in self._left.values() for content in files.values())
        found: list[tuple[Flip, Outcome]] = []
        with closing(in_workers(Batch.__module__, self._batches(), list[Found], os.cpu_count() or 1)) as results:
            for result in results:  # blocks the loop, but no node runs now
                for flip, outcome, why in result:
                    self._count(flip, outcome, why)
                    found.append((flip, outcome))
                self._on_progress(self.tally)
                await asyncio.sleep(0)  # a signal cancels the run here
        return sorted(found, key=lambda pair: pair[0])

    def _count(self, flip: Flip, outcome: Outcome, why: str) -> None:
        self.tally.flips += 1
        self.tally.outcomes[outcome.value] += 1
        self.tally.by_file.setdefault(f"{flip.file} ({flip.how})", Counter())[outcome.value] += 1
        if not outcome.is_right:
            self._violate(f"{flip}: {why}")

    # Flips with real nodes

    async def _start_really(self, flip: Flip, expected: Outcome) -> None:
        """Start the three nodes with one bit flipped. The result must agree with that of opening the directory."""
        cluster = self._cluster
        write_files(cluster.member(VICTIM).directory, flip.apply(self._left[flip.how]))
        for node, files in self._others[flip.how].items():
            write_files(cluster.member(node).directory, files)
        victim = await cluster.start(VICTIM, may_end=True)
        for node in self._others[flip.how]:
            await cluster.start(node)
        ended = asyncio.create_task(victim.wait())
        held = asyncio.create_task(self._all_hold_the_same())
        try:
            await asyncio.wait([ended, held], return_when=asyncio.FIRST_COMPLETED)
            if (code := victim.exit_code) is None:
                outcome = held.result()
            else:
                outcome = "quarantined" if code == QUARANTINED else f"ends with exit code {code}"
        finally:
            for task in (ended, held):
                task.cancel()
            await asyncio.wait([ended, held])
        self.tally.real_starts += 1
        self.tally.real[outcome] += 1
        wanted = "quarantined" if expected in (Outcome.REFUSED, Outcome.DISOWNED) else "serves"
        if outcome != wanted:
            words = victim.last_words()
            self._violate(f"{flip}: {expected.value} when opened, but a real node's outcome is '{outcome}': {words}")
        for node in cluster.nodes:
            await cluster.kill(node)

    async def _all_hold_the_same(self) -> str:
        """Return `serves` if all nodes reach the same state and it has the written data, or else the problem."""
        states = await agree(self._cluster, AGREE_TIMEOUT_S)
        if states is None or len(set(states.values())) > 1:
            return f"does not reach the same state: {states}"
        try:
            async with connect(self._cluster.endpoints, timeout_s=READ_TIMEOUT_S) as kv:
                found = {entry.key.decode(): entry.value.decode() async for entry in kv.scan()}
        except PaxoskvError as error:
            return f"does not serve: {error}"
        wanted = {f"key-{place}": f"value {place}" for place in range(WRITES)}
        return "serves" if found == wanted else f"serves data that was never written: {found}"


def sample_of(found: Sequence[tuple[Flip, Outcome]]) -> Iterator[tuple[Flip, Outcome]]:
    """Yield some flips of every outcome in every file."""
    kinds: dict[tuple[str, str, Outcome], list[Flip]] = {}
    for flip, outcome in found:
        kinds.setdefault((flip.how, flip.file, outcome), []).append(flip)
    for (_, _, outcome), flips in kinds.items():
        if outcome.is_right:
            count = min(REAL_STARTS_PER_KIND, len(flips))
            yield from ((flips[place * len(flips) // count], outcome) for place in range(count))
