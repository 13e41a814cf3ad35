"""One run: starts a cluster and clients, injects faults, heals them, and reads everything back."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TextIO

from paxoskv import BadRequest, Client, PaxoskvError, connect
from paxoskv.launcher.process import THIS, Build
from paxoskv.verification.checker import HistoryWriter
from paxoskv.verification.testbed.cluster import Cluster
from paxoskv.verification.testbed.node_versions import NEXT
from paxoskv.verification.testbed.shim.library import prepare
from paxoskv.verification.verifier.cluster_under_test import ClusterUnderTest, Observer
from paxoskv.verification.verifier.etcd_workload import EtcdWatch, EtcdWorkload
from paxoskv.verification.verifier.expiry_workload import ExpiryWorkload
from paxoskv.verification.verifier.faults import Fault
from paxoskv.verification.verifier.faults.base import in_background
from paxoskv.verification.verifier.nemesis import Nemesis, mend, unavailable
from paxoskv.verification.verifier.recipe_workload import RecipeWorkers
from paxoskv.verification.verifier.status_accuracy import StatusAccuracyCheck
from paxoskv.verification.verifier.verdict import Counter, Evidence, Final
from paxoskv.verification.verifier.watch_recorder import WatchRecorder, last_changes
from paxoskv.verification.verifier.workload import CONNECT_TIMEOUT_S, Workload

START_TIMEOUT_S = 120.0
AGREE_TIMEOUT_S = 120.0
PEACE_S = 0.5
"""The clients run for this long before the first fault and after the last one."""

READERS = 8
_POLL_S = 0.1


class CannotRun(Exception):
    """The cluster did not start, or no client could use it."""


@dataclass(frozen=True, slots=True)
class Options:
    """The options of a run.

    root: an empty directory for all files. settings: those of every node, apart from its addresses. build: the version
    that the nodes start with. etcd_clients: how many of the clients use etcd's API. has_recipes: workers use
    locks, an election and queues meanwhile. certificates: see `Cluster.found`.
    """

    root: Path
    nodes: int
    seconds: float
    clients: int
    seed: int
    faults: Sequence[Fault]
    settings: Mapping[str, object]
    build: Build = THIS
    etcd_clients: int = 0
    has_recipes: bool = False
    certificates: Path | None = None


@dataclass(frozen=True, slots=True)
class Progress:
    """The progress of a run. faults: describes the current faults."""

    elapsed_s: float
    operations: int
    unknown: int
    leader: int | None
    faults: str


class Run:
    """One run. make_client: `paxoskv.connect`, unless a test substitutes a faulty client."""

    def __init__(self, options: Options, history: TextIO, make_client: Callable[..., Client] = connect) -> None:
        self._options = options
        self._history = HistoryWriter(history)
        self._workload = Workload(self._history, options.seed, make_client)
        self._make_client = make_client
        self._watch_recorder = WatchRecorder(make_client, CONNECT_TIMEOUT_S)
        self._etcd = EtcdWorkload(self._workload, options.seed)
        shared = (self._workload.keys, self._workload.banks) if options.etcd_clients else ()
        self._etcd_watches = [EtcdWatch(keys.prefix, options.seed) for keys in shared]
        self._began_s = 0.0
        self._nemesis: Nemesis | None = None
        self._observer: Observer | None = None

    async def evidence(self) -> Evidence:
        """Perform the run and return what was recorded. Raises: CannotRun."""
        options = self._options
        shim = await asyncio.to_thread(prepare, options.root)
        cluster = await Cluster.found(
            options.root,
            options.nodes,
            shim,
            options.seed,
            options.settings,
            options.build,
            has_http=options.etcd_clients > 0 or any(fault.name == "memory" for fault in options.faults),
            certificates=options.certificates,
        )
        not_run = {
            one.name: unavailable(one, options.nodes, shim.trouble, options.has_recipes) for one in options.faults
        }
        workers = RecipeWorkers(cluster, options.root, options.seed) if options.has_recipes else None
        try:
            faults = [fault for fault in options.faults if not_run[fault.name] is None]
            reasons = {name: reason for name, reason in not_run.items() if reason is not None}
            return await self._run_on(cluster, workers, faults, reasons)
        finally:
            if workers is not None:
                workers.kill(*workers.processes)
            await cluster.close()

    def progress(self) -> Progress:
        """Return the current progress."""
        tallies = self._workload.recorder
        leader = self._observer.leader if self._observer else None
        faults = ", ".join(self._nemesis.current.values()) if self._nemesis else ""
        elapsed_s = time.monotonic() - self._began_s if self._began_s else 0.0
        return Progress(elapsed_s, tallies.operations, tallies.unknown, leader, faults)

    async def _run_on(
        self, cluster: Cluster, workers: RecipeWorkers | None, faults: list[Fault], reasons: dict[str, str]
    ) -> Evidence:
        await start_all(cluster)
        self._observer = observer = Observer(cluster)
        stage = ClusterUnderTest(cluster, observer, workers)
        self._nemesis = nemesis = Nemesis(stage, faults, self._options.seed)
        expiring = ExpiryWorkload(lambda: cluster.endpoints)
        async with in_background(
            observer.run(),
            self._watch_recorder.run(cluster.endpoints, lambda: self._workload.every_key),
            *(watch.run(lambda: cluster.http_ports) for watch in self._etcd_watches),
        ):
            began_ns, ended_ns = await self._load(stage, nemesis, expiring)
            if workers is not None:
                await workers.finish()
            finals = await self._read_back(cluster, stage)
            modified = {key: final.modified for key, final in finals.items()}
            await self._watch_recorder.settled(last_changes(self._history.operations(), modified), stage.churn)
            etcd_unseen = await self._etcd_unseen(stage)
            states = await agree(cluster)
        operations = self._history.operations()
        if not operations:
            raise CannotRun("no client could begin a single operation")
        injected = {injection.fault for injection in nemesis.injections}
        short = {fault.name: "not enough time" for fault in faults if fault.name not in injected}
        counters = self._workload.counters.all
        return Evidence(
            nodes=self._options.nodes,
            clients=self._options.clients,
            seed=self._options.seed,
            settings=self._options.settings,
            began_ns=began_ns,
            ended_ns=ended_ns,
            operations=operations,
            injections=nemesis.injections,
            samples=observer.samples,
            states=states,
            disagreements=observer.disagreements,
            surprises=[
                *stage.surprises,
                *self._watch_recorder.troubles,
                *self._etcd.surprises,
                *self._errors(expiring),
            ],
            finals=finals,
            counters={key: self._counter(key) for key in counters},
            not_run={**reasons, **short},
            links=await cluster.network.counts(),
            news=self._watch_recorder.told,
            compacted=self._watch_recorder.compacted,
            unbalanced=self._workload.unbalanced,
            etcd_operations=self._etcd.answered,
            etcd_unseen=etcd_unseen,
            recipe_writes=workers.writes if workers else None,
            recipe_flaws=workers.flaws if workers else (),
            lives=expiring.lives,
            skews=stage.skews,
        )

    def _errors(self, expiring: ExpiryWorkload) -> list[str]:
        """Return each error that no fault explains, once. An older version may refuse a command as unknown."""
        errors = [*self._workload.unexplained, *expiring.unexplained]
        if self._options.build != THIS:
            errors = [error for error in errors if not isinstance(error, BadRequest)]
        return list(dict.fromkeys(f"a client received {type(error).__name__}: {error}" for error in errors))

    async def _etcd_unseen(self, stage: ClusterUnderTest) -> list[str]:
        if stage.cluster.build not in (THIS, NEXT) and not self._etcd.answered:  # an older version lacks that API
            return []
        ours = self._watch_recorder.told
        return [line for watch in self._etcd_watches for line in await watch.compare(ours, stage.churn)]

    async def _load(self, stage: ClusterUnderTest, nemesis: Nemesis, expiring: ExpiryWorkload) -> tuple[int, int]:
        """Run the clients while faults are injected. Return when the faults began and ended."""
        cluster, stop = stage.cluster, asyncio.Event()
        if stage.workers is not None:
            await stage.workers.start()
        async with asyncio.TaskGroup() as group:
            group.create_task(expiring.run(stop))
            group.create_task(StatusAccuracyCheck().run(stage, stop))
            for number in range(self._options.clients):
                if number < self._options.clients - self._options.etcd_clients:
                    group.create_task(self._workload.run_client(number, lambda: cluster.endpoints, stop))
                else:
                    group.create_task(self._etcd.run_client(number, lambda: cluster.http_ports, stop))
            await asyncio.sleep(PEACE_S)
            began_ns = time.monotonic_ns()
            self._began_s = time.monotonic()
            await nemesis.run(asyncio.get_running_loop().time() + self._options.seconds)
            await mend(stage)
            ended_ns = time.monotonic_ns()
            await asyncio.sleep(PEACE_S)
            stop.set()
        return began_ns, ended_ns

    async def _read_back(self, cluster: Cluster, stage: ClusterUnderTest) -> dict[bytes, Final]:
        """Read every key that was ever used, as part of the history."""
        finals: dict[bytes, Final] = {}
        keys = iter(self._workload.every_key)

        async def read_some() -> None:
            process = self._history.new_process()
            async with self._make_client(cluster.endpoints, timeout_s=CONNECT_TIMEOUT_S) as kv:
                for key in keys:
                    result = await self._workload.recorder.get(process, kv, key)
                    finals[key] = Final(result.value, 0 if result.entry is None else result.entry.modified)

        try:
            async with asyncio.TaskGroup() as group:
                for _ in range(READERS):
                    group.create_task(read_some())
        except* PaxoskvError as errors:
            stage.surprise(f"the healed cluster cannot be read: {errors.exceptions[0]}")
        return finals

    def _counter(self, key: bytes) -> Counter:
        return Counter(self._workload.added.get(key, 0), self._workload.perhaps_added.get(key, 0))


async def start_all(cluster: Cluster) -> None:
    """Start all nodes, and wait for a leader. Raises: CannotRun if a node does not answer, or none is elected."""
    for node in cluster.nodes:
        await cluster.start(node)
    for node in cluster.nodes:
        if not await cluster.wait_until_it_answers(node, START_TIMEOUT_S):
            raise CannotRun(f"node {node} does not start: {cluster.member(node).last_words()}")
    if await cluster.wait_for_leader(START_TIMEOUT_S) is None:
        raise CannotRun(f"the nodes have not elected a leader within {START_TIMEOUT_S:g} s")


async def agree(cluster: Cluster, within_s: float = AGREE_TIMEOUT_S) -> dict[int, tuple[int, str]] | None:
    """Wait until all nodes are healthy and at the same slot. Return node -> (slot, digest), or None on a timeout."""
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + within_s
    while loop.time() < deadline_s:
        told = {node: status for node, status in (await cluster.statuses()).items() if status and status["healthy"]}
        slots = {status[pointer] for status in told.values() for pointer in ("applied_slot", "commit_slot")}
        if len(told) == len(cluster.nodes) and len(slots) == 1:
            return {node: (status["applied_slot"], status["digest"]) for node, status in told.items()}
        await asyncio.sleep(_POLL_S)
    return None
