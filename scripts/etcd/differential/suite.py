"""Sends the same random programs to etcd and to paxoskv, and compares the answers."""

from __future__ import annotations

import asyncio
import os
import re
import shutil
from collections import Counter
from typing import TextIO

import click

from paxoskv.etcd import messages as m, methods
from paxoskv.grpc.client import connect
from paxoskv.grpc.status import RpcError
from paxoskv.launcher.ports import LOOPBACK
from scripts.etcd.differential.allowed import explanation
from scripts.etcd.differential.comparison import Case
from scripts.etcd.differential.generator import ROOT, Generator, Step, Watching
from scripts.etcd.differential.server import Server
from scripts.etcd.run import Outcomes, Run
from scripts.etcd.servers import etcd_cluster
from scripts.etcd.tools import Missing, output

VERSION_MIN = (3, 5, 30)
"""Older versions check fewer permissions."""
SEEDS = 50
STEPS = 300
_PROGRAM_S = 120
_READS = {
    *(methods.RANGE, methods.WATCH, methods.KEEP_ALIVE, methods.TIME_TO_LIVE, methods.LEASES, methods.LEADER),
    *(methods.STATUS, methods.MEMBER_LIST, methods.ALARM, methods.HASH_KV, methods.DEFRAGMENT, methods.AUTH_STATUS),
    *(methods.USER_GET, methods.USER_LIST, methods.ROLE_GET, methods.ROLE_LIST),
}


def suite(run: Run) -> Outcomes:
    """Run each seed with and without authentication. REFERENCE_ETCD is the path of etcd. Raises: Missing."""
    with etcd_cluster(run.directory, _binary(), nodes=1) as etcd, run.servers() as servers:
        ports = (int(endpoint.rpartition(":")[2]) for endpoint in (etcd.leader, servers.follower))
        return asyncio.run(_run_all(run, *ports))


def _binary() -> str:
    name = os.environ.get("REFERENCE_ETCD")
    advice = f"set REFERENCE_ETCD to the path of etcd {'.'.join(map(str, VERSION_MIN))}"
    problem = click.ClickException if name else Missing
    if (path := shutil.which(name or "etcd")) is None:
        raise problem(f"there is no program {name or 'etcd'}; {advice}")
    version = re.match(r"etcd Version: (\d+)\.(\d+)\.(\d+)", output(path, "--version"))
    if version is None or tuple(map(int, version.groups())) < VERSION_MIN:
        raise problem(f"{path} is too old, or is not etcd; {advice}")
    return path


async def _run_all(run: Run, etcd_port: int, paxoskv_port: int) -> Outcomes:
    outcomes: Outcomes = {}
    async with await connect(LOOPBACK, etcd_port) as etcd, await connect(LOOPBACK, paxoskv_port) as paxoskv:
        pair = Pair(Server(etcd), Server(paxoskv), run.log)
        for seed in range(SEEDS):
            for has_auth in (False, True):
                if run.only not in (name := f"seed-{seed}-{'auth' if has_auth else 'open'}"):
                    continue
                print(name, file=run.log, flush=True)
                try:
                    async with asyncio.timeout(_PROGRAM_S):
                        outcomes[name] = "passed" if await pair.agrees_on(seed, has_auth) else "failed"
                except (RpcError, TimeoutError) as error:
                    raise click.ClickException(f"{name} could not be finished: {error!r}") from error
    print(*(f"{count:7} {what}" for what, count in sorted(pair.counts.items())), sep="\n", file=run.log)
    return outcomes


class Pair:
    """Both servers, in the same state. counts: of the calls by outcome, and of the allowed differences."""

    def __init__(self, etcd: Server, paxoskv: Server, log: TextIO) -> None:
        self._etcd = etcd
        self._paxoskv = paxoskv
        self._log = log
        self._revision = self._surprises = 0
        self._has_negative_leases = False
        self.counts: Counter[str] = Counter()

    async def agrees_on(self, seed: int, has_auth: bool) -> bool:
        """Run a program, and return whether all differences are allowed. It ends early if the users differ."""
        await asyncio.gather(self._etcd.remove_users(), self._paxoskv.remove_users())
        await self._level()
        generator = Generator(seed, has_auth, lambda: self._revision)
        self._surprises, self._has_negative_leases = 0, generator.has_negative_leases
        for step in generator.program(STEPS):
            if await (self._watch(step) if isinstance(step, Watching) else self._call(step)):
                continue
            if isinstance(step, Step) and ".Auth/" in step.method.path:
                self.counts["programs that ended early"] += 1
                break
            await self._level()
        return not self._surprises

    async def _level(self) -> None:
        """Remove the keys and leases of both servers, and bring them to one revision without a history."""
        revisions = {server: await server.remove_keys() for server in (self._etcd, self._paxoskv)}
        self._revision = max(revisions.values()) + 3
        for server, revision in revisions.items():
            for _ in range(revision + 2, self._revision):
                await server.as_root(methods.PUT, m.PutRequest(b"filler"))
            await server.remove_keys()
            # The history begins with a put, because etcd's versions differ in whether they keep a delete there.
            await server.as_root(methods.PUT, m.PutRequest(b"a"))
            await server.as_root(methods.COMPACT, m.CompactionRequest(self._revision))

    async def _call(self, step: Step) -> bool:
        """Compare the answers to a call. Return False if the states may differ afterward."""
        answers = await asyncio.gather(self._etcd.answer(step), self._paxoskv.answer(step))
        case = Case(step, *answers, self._has_negative_leases)
        self._judge(case)
        self._revision = max(self._revision, (case.etcd.get("header") or {}).get("revision", 0))
        if step.method in _READS or all("error" in answer for answer in answers):
            return True
        return not any(re.search("^error|^header.revision|succeeded$|responses$", field) for field in case.fields())

    async def _watch(self, watching: Watching) -> bool:
        """Compare what each watch is told. Return False if the states may differ afterward."""
        with self._etcd.watching(watching.user) as etcd, self._paxoskv.watching(watching.user) as paxoskv:
            await asyncio.gather(etcd.create(watching.watches), paxoskv.create(watching.watches))
            # Progress is told only after each watch has begun, and one may begin at the next revision.
            for step in (*watching.steps, Step(ROOT, methods.PUT, m.PutRequest(b"b"))):
                if not await self._call(step):
                    return False
            for request, *answers in zip(watching.watches, await etcd.finish(), await paxoskv.finish(), strict=True):
                case = Case(Step(watching.user, methods.WATCH, request), answers[0], answers[1])
                self._judge(case)
                if "created.canceled" in case.fields():  # the later watches have other ids
                    break
        return True

    def _judge(self, case: Case) -> None:
        self.counts[f"{case.step.method.path} {case.etcd.get('error', 'OK')}"] += 1
        reasons = {field: explanation(case, field) for field in case.fields()}
        self.counts.update({f"allowed: {reason}" for reason in reasons.values() if reason})
        if fields := [field for field, reason in reasons.items() if not reason]:
            self._surprises += 1
            print(
                f"  {case.step.method.path} differs in {', '.join(fields)}",
                f"    {case.step.user}: {case.step.request}",
                f"    etcd:    {case.etcd}",
                f"    paxoskv: {case.paxoskv}",
                sep="\n",
                file=self._log,
            )
