"""The run with bad work. It has its own cluster, so that its troubles excuse nothing in the long run."""

from __future__ import annotations

import asyncio
import os
import secrets
import signal
import sys
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from functools import partial

import click

import paxoskv
from paxoskv.client.admin.users import govern
from paxoskv.kv.permissions import ADMIN, ALLOW, ENFORCE, GIVE, READ, SET_USER, TAKE, WRITE, Action
from paxoskv.net.passwords import make_verifier
from paxoskv.recipes.jobs.decisions import VANISHED
from scripts.cluster import NODES, PATIENCE_S, Cluster, wait_for
from scripts.endurance.bad_work import HOLDERS, RanAgain, finished_items
from scripts.endurance.events import Began
from scripts.endurance.judge import STALL_S, Outage, Unlisted
from scripts.endurance.mishaps import HANG, HANG_S, MISHAP, RAISE
from scripts.endurance.process import PASSWORD_VARIABLE, USER
from scripts.endurance.recipe_run import RecipeRun
from scripts.endurance.worker import DEFAULT_TTL_S, BadWork

ROLE = "work"
REFUSALS_S = (2.0, DEFAULT_TTL_S + 2.0)
"""Leases can outlast the first refusal, but not the second."""
OUTAGE_S = 1.5 * DEFAULT_TTL_S
"""For how long the whole cluster is down, or a worker is paused."""

_BROKEN_ROUND = ("BrokenBarrier", "TimeoutError")
AFTER_RAISE = (BadWork.__name__, "BrokenBarrier")
AFTER_HANG = (*_BROKEN_ROUND, "GuardFailed", "LeaseLost", "max_hold_s")
AFTER_FAILOVER = ("TimeoutError", VANISHED, RanAgain.__name__)
AFTER_KILL = (*AFTER_FAILOVER, "BrokenBarrier")
AFTER_OUTAGE = (*AFTER_KILL, "that was not recorded")  # An outage outlasts the timeout of the workers' barrier.
AFTER_PAUSE = (*AFTER_OUTAGE, Unlisted.__name__)
AFTER_REFUSAL = (*AFTER_PAUSE, "PermissionDenied", "the last good settings stay in use")
"""The exceptions and logged errors that a trouble may cause, as in `Outage.expected`."""


class TroubledRun(RecipeRun):
    """Causes one trouble after another. Each time, every worker must recover, and then work without an exception."""

    def __init__(self, nodes: Cluster, names: Collection[str], seed: int) -> None:
        super().__init__(nodes, names, seed)
        self._password = secrets.token_hex()
        self._environment = os.environ | {PASSWORD_VARIABLE: self._password}
        self._holders = [name for name in self._names if name in HOLDERS]
        self._endured: Counter[str] = Counter()

    def summary(self) -> str:
        return " ".join(f"{kind}: {times}." for kind, times in sorted(self._endured.items()))

    def _work(self) -> None:
        self._enforce_roles()
        with self._observers(), self._lasting_round():
            self._start_workers()
            self._round(self._names, 1)
            troubles = list(self._troubles())
            self._chance.shuffle(troubles)
            for number, (kind, trouble) in enumerate(troubles, 1):
                faults = len(self._faults_so_far())
                click.echo(f"trouble {number} of {len(troubles)} ({kind}), after {faults} faults", err=True)
                self._endure(trouble)
                self._endured[kind] += 1
            self._end(self._names)
        with self._admin() as kv:
            for name in self._names:
                for served in finished_items(kv, name):
                    self.ledgers[name].add(served)

    def _troubles(self) -> Iterator[tuple[str, Callable[[], None]]]:
        """Yield each trouble with its heading in the summary. A trouble adds one outage."""
        yield "Killed leaders", partial(self._kill_leader, AFTER_FAILOVER)
        yield "Killed clusters", self._kill_cluster
        yield "Paused clusters", self._pause_cluster
        for for_s in REFUSALS_S:
            yield "Roles taken away", partial(self._take_role, for_s)
        for name in self._holders:
            yield "Killed workers", partial(self._kill_holder, name)
        if self._holders:
            yield "Paused workers", partial(self._pause_holder, self._chance.choice(self._holders))
            yield "Exceptions in each recipe", partial(self._cause, RAISE, 0, AFTER_RAISE)
            yield "Hangs in each recipe", partial(self._cause, HANG, HANG_S, AFTER_HANG)

    def _endure(self, trouble: Callable[[], None]) -> None:
        trouble()
        try:
            self._round(self._names, 1)
        finally:  # A worker may get errors until it has recovered. If that takes long, it has stalled.
            self.outages[-1] = self.outages[-1]._replace(ended_s=time.monotonic())
        self._round(self._names, 1)

    @contextmanager
    def _observers(self) -> Iterator[None]:
        command = [sys.executable, "-m", "scripts.endurance.observers", self._nodes.endpoints, *self._names]
        with self._process(command, self._environment) as process:
            wait_for("the start of the observers", lambda: self._ready)
            yield
            assert process.stdin
            process.stdin.close()
            wait_for("the end of the observers", lambda: process.poll() is not None)
            if process.returncode:
                raise click.ClickException("an observer has failed; its traceback is above")

    @contextmanager
    def _lasting_round(self) -> Iterator[None]:
        """Stay in a barrier's block through all troubles. None befalls this party, so none may break its round."""
        try:
            with self._admin() as kv, paxoskv.sync.Barrier(kv, "lasting", 1, all_must_finish=True):
                yield
        except paxoskv.BrokenBarrier as error:
            raise click.ClickException(f"a trouble has broken a round whose party was alive: {error}") from None

    @contextmanager
    def _outage(self, expected: tuple[str, ...], *, stops_calls: bool = True) -> Iterator[None]:
        began_s = time.monotonic()
        try:
            yield
        finally:
            self.outages.append(Outage(began_s, time.monotonic(), expected, stops_calls))

    def _kill_cluster(self) -> None:
        with self._outage(AFTER_OUTAGE):
            self._nodes.stop(*NODES)
            time.sleep(OUTAGE_S)
            for node in NODES:
                self._nodes.start(node)
            self._leader()

    def _pause_cluster(self) -> None:
        """Unlike a kill, this leaves the connections open, and the leader wakes up with all its deadlines passed."""
        with self._outage(AFTER_OUTAGE):
            _pause([self._nodes.pid(node) for node in NODES])
            self._leader()

    def _next_holder(self, name: str) -> int:
        """Wait until a worker begins some work of a workload, and return its place."""
        self._collect()
        ledger = self.ledgers[name]
        before, until_s = len(ledger.of(Began)), time.monotonic() + STALL_S
        self._wait(lambda: len(ledger.of(Began)) > before or time.monotonic() > until_s)
        if not (began := ledger.of(Began)[before:]):
            raise click.ClickException(f"no worker of {name} has begun any work for {STALL_S:g} s")
        return began[-1].place

    def _kill_holder(self, name: str) -> None:
        """Kill a process in the middle of its work for a workload, and start a successor."""
        place, now_s = self._next_holder(name), time.monotonic()
        self._processes.pop(place).kill()
        self.outages.append(Outage(now_s, now_s, AFTER_KILL, stops_calls=False, kills=1))
        click.echo(f"killed worker {place} in its work for {name}", err=True)
        self._start_workers()

    def _pause_holder(self, name: str) -> None:
        place = self._next_holder(name)
        with self._outage(AFTER_PAUSE):
            _pause([self._processes[place].pid])

    def _cause(self, mishap: bytes, lasts_s: float, expected: tuple[str, ...]) -> None:
        """Let a mishap befall the next work of each workload."""
        keys = [f"{name}/{MISHAP}" for name in self._holders]
        with self._outage(expected, stops_calls=False), self._admin() as kv:
            for key in keys:
                kv.put(key, mishap)
            wait_for("work in every workload", lambda: all(kv.get(key).value is None for key in keys))
            time.sleep(lasts_s)

    def _take_role(self, for_s: float) -> None:
        click.echo(f"taking the workers' role away for {for_s:g} s", err=True)
        with self._outage(AFTER_REFUSAL):
            self._govern((TAKE, USER, ROLE))
            time.sleep(for_s)
            self._govern((GIVE, USER, ROLE))

    def _admin(self) -> paxoskv.sync.Client:
        """Its first login at a restarted node needs a slow hash, which a busy machine stretches over seconds."""
        return paxoskv.sync.connect(self._nodes.endpoints, user=ADMIN, password=self._password, timeout_s=PATIENCE_S)

    def _enforce_roles(self) -> None:
        verifier = make_verifier(self._password)
        users = [(SET_USER, name, verifier, secrets.token_bytes()) for name in (ADMIN, USER)]
        self._govern(*users, (GIVE, ADMIN, ADMIN), user=None)
        self._govern((ALLOW, ROLE, b"", b"", READ | WRITE), (GIVE, USER, ROLE), (ENFORCE, 1))

    def _govern(self, *actions: Action, user: str | None = ADMIN) -> None:
        async def apply() -> None:
            password = self._password if user else None
            async with paxoskv.connect(self._nodes.endpoints, user=user, password=password, timeout_s=PATIENCE_S) as kv:
                await govern(kv, *actions)

        asyncio.run(apply())


def _pause(pids: Collection[int]) -> None:
    try:
        for pid in pids:
            os.kill(pid, signal.SIGSTOP)
        time.sleep(OUTAGE_S)
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)
