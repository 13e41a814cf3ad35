"""The run with bad work. It has its own cluster, so that its troubles excuse nothing in the long run."""

from __future__ import annotations

import asyncio
import os
import secrets
import time
from collections.abc import Callable, Collection
from functools import partial

import click

import paxoskv
from paxoskv.client.admin.users import govern
from paxoskv.client.recipes.job_decisions import VANISHED
from paxoskv.kv.permissions import ADMIN, ALLOW, ENFORCE, GIVE, READ, SET_USER, TAKE, WRITE, Action
from paxoskv.net.passwords import make_verifier
from scripts.cluster import PATIENCE_S, Cluster
from scripts.endurance.bad_work import HOLDERS, RanAgain, finished_items
from scripts.endurance.events import Began
from scripts.endurance.judge import STALL_S, Outage
from scripts.endurance.process import PASSWORD_VARIABLE, USER
from scripts.endurance.recipe_run import RecipeRun
from scripts.endurance.worker import DEFAULT_TTL_S

ROLE = "work"
REFUSALS_S = (2.0, DEFAULT_TTL_S + 2.0)
"""Leases can outlast the first refusal, but not the second."""

AFTER_KILL = (VANISHED, RanAgain.__name__)
AFTER_REFUSAL = (*AFTER_KILL, "PermissionDenied", "the last good settings stay in use", "that was not recorded")
"""The exceptions and logged errors that a trouble may cause, as in `Outage.expected`."""


class TroubledRun(RecipeRun):
    """Causes one trouble after another. Each time, every worker must recover, and then work without an exception."""

    def __init__(self, nodes: Cluster, names: Collection[str], seed: int) -> None:
        super().__init__(nodes, names, seed)
        self._password = secrets.token_hex()
        self._environment = os.environ | {PASSWORD_VARIABLE: self._password}

    def summary(self) -> str:
        kills = sum(not outage.stops_calls for outage in self.outages)
        refusals = sum(outage.expected == AFTER_REFUSAL for outage in self.outages)
        return f"Killed workers: {kills}. Roles taken away: {refusals}."

    def _work(self) -> None:
        self._enforce_roles()
        self._start_workers()
        self._round(self._names, 1)
        troubles: list[Callable[[], None]] = [partial(self._kill_leader, AFTER_KILL)]
        troubles += [partial(self._take_role, for_s) for for_s in REFUSALS_S]
        troubles += [partial(self._kill_holder, name) for name in self._names if name in HOLDERS]
        self._chance.shuffle(troubles)
        for number, trouble in enumerate(troubles, 1):
            click.echo(f"trouble {number} of {len(troubles)}, after {len(self._faults_so_far())} faults", err=True)
            trouble()
            try:
                self._round(self._names, 1)
            finally:  # A worker may get errors until it has recovered. If that takes long, it has stalled.
                self.outages[-1] = self.outages[-1]._replace(ended_s=time.monotonic())
            self._round(self._names, 1)
        self._end(self._names)
        with paxoskv.sync.connect(self._nodes.endpoints, user=ADMIN, password=self._password) as kv:
            for name in self._names:
                for served in finished_items(kv, name):
                    self.ledgers[name].add(served)

    def _kill_holder(self, name: str) -> None:
        """Kill the next process that begins some work of a workload, and start a successor."""
        self._collect()
        ledger = self.ledgers[name]
        before, until_s = len(ledger.of(Began)), time.monotonic() + STALL_S
        self._wait(lambda: len(ledger.of(Began)) > before or time.monotonic() > until_s)
        if not (began := ledger.of(Began)[before:]):
            raise click.ClickException(f"no worker of {name} has begun any work for {STALL_S:g} s")
        place, now_s = began[-1].place, time.monotonic()
        self._processes.pop(place).kill()
        self.outages.append(Outage(now_s, now_s, AFTER_KILL, stops_calls=False))
        click.echo(f"killed worker {place} in its work for {name}", err=True)
        self._start_workers()

    def _take_role(self, for_s: float) -> None:
        click.echo(f"taking the workers' role away for {for_s:g} s", err=True)
        began_s = time.monotonic()
        self._govern((TAKE, USER, ROLE))
        time.sleep(for_s)
        self._govern((GIVE, USER, ROLE))
        self.outages.append(Outage(began_s, time.monotonic(), AFTER_REFUSAL))

    def _enforce_roles(self) -> None:
        verifier = make_verifier(self._password, is_hard=False)  # On a busy machine, logins must not time out.
        users = [(SET_USER, name, verifier, secrets.token_bytes()) for name in (ADMIN, USER)]
        self._govern(*users, (GIVE, ADMIN, ADMIN), user=None)
        self._govern((ALLOW, ROLE, b"", b"", READ | WRITE), (GIVE, USER, ROLE), (ENFORCE, 1))

    def _govern(self, *actions: Action, user: str | None = ADMIN) -> None:
        async def apply() -> None:
            password = self._password if user else None
            async with paxoskv.connect(self._nodes.endpoints, user=user, password=password, timeout_s=PATIENCE_S) as kv:
                await govern(kv, *actions)

        asyncio.run(apply())
