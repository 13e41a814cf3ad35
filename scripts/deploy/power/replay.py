"""Starts a cluster from the files that a cut has left, and checks it. Its nodes run on the host, which is faster."""

from __future__ import annotations

import random
import shutil
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import closing
from pathlib import Path

import click

import paxoskv
from scripts.cluster import PATIENCE_S, wait_for
from scripts.deploy.guest import agent
from scripts.deploy.power import layout, workload
from scripts.deploy.power.layout import ALONE, FIRST, FOUNDERS, NEW, OLD, RESTORED, SUCCESSORS
from scripts.deploy.power.life import Recording
from scripts.deploy.power.machines import ip
from scripts.deploy.power.recovery import Remains
from scripts.deploy.power.remote import Remote
from scripts.deploy.power.timeline import Cut, Promises, Step, promises
from scripts.deploy.power.verdicts import Remedy, Verdict, remedy


def judge(recording: Recording, remains: Sequence[tuple[Cut, Sequence[Remains]]], logs: Path) -> list[Verdict]:
    """Replay each cut. The host takes the addresses of the recorded nodes.

    A cut with a failure or a refusal keeps a folder in `logs`. Its subfolder `found` has the files before any start.
    """
    ip(*(f"address add {layout.host(node)} dev lo" for node in FOUNDERS))
    verdicts = []
    with subprocess.Popen([sys.executable, "-m", agent.__name__, "127.0.0.1"]), closing(Remote("127.0.0.1")) as call:
        for number, (cut, disks) in enumerate(remains, start=1):
            folder = logs / f"cut{number}"
            _unpack(disks, folder)
            replay = _Replay(call, folder, cut.step, disks, promises(recording.events, cut), recording.backups)
            verdicts.append(verdict := replay.run())
            if verdict.problem or verdict.refusals:
                _unpack(disks, folder / "found")
                result = verdict.problem or "a node has refused its torn log"
                click.echo(f"{folder.name} ({cut.step.value}, the caches lose {cut.loss.value}): {result}")
            else:
                shutil.rmtree(folder)
            if number % 20 == 0:
                click.echo(f"replayed {number} of {len(remains)} cuts")
    return verdicts


def _unpack(disks: Sequence[Remains], folder: Path) -> None:
    folder.mkdir()
    for disk in disks:
        agent.write_files(folder, disk.files)


class _Replay:
    def __init__(
        self,
        call: Remote,
        folder: Path,
        step: Step,
        disks: Sequence[Remains],
        promised: Promises,
        backups: Mapping[str, bytes],
    ) -> None:
        self._call, self._folder, self._step, self._disks = call, folder, step, disks
        self._promised, self._backups = promised, backups
        self._token = {Step.RESTORE: RESTORED, Step.CONTROL: RESTORED, Step.ALONE: ALONE}.get(step, FIRST)
        self._pids: dict[int, int] = {}
        self._was_repeated, self._refusals, self._lost = False, 0, 0

    def run(self) -> Verdict:
        problem = ""
        try:
            if self._step is Step.ALONE:
                self._check_clusters_of_one()
            else:
                self._check_cluster()
        except (click.ClickException, paxoskv.PaxoskvError) as error:
            problem = str(error)
        finally:
            for pid in self._pids.values():
                self._call(agent.finish, pid, signal.SIGKILL)
        state = hash(tuple(disk.files for disk in self._disks))
        return Verdict(self._step, state, self._was_repeated, self._refusals, self._lost, problem)

    def _check_cluster(self) -> None:
        if self._step is Step.BACKUP:
            self._check_backups()
        if self._step is Step.REPLACE and not self._is_completed(NEW):
            self._resume_replacement()
        else:
            self._start_members(SUCCESSORS if self._is_completed(NEW) else FOUNDERS)
        self._check_each_node()

    def _check_clusters_of_one(self) -> None:
        """Require that each node that starts has all its writes, and takes a new one."""
        self._start(*FOUNDERS)
        for node in self._pids:
            self._check_writes_of([node], layout.own_prefix(node))
            with paxoskv.sync.connect(layout.endpoints(node), timeout_s=PATIENCE_S) as kv:
                workload.write(kv)

    def _check_backups(self) -> None:
        for name, content in self._backups.items():
            if (file := self._folder / name).exists():
                if file.read_bytes() != content:
                    raise click.ClickException(f"{name} has its final name, but is incomplete")
            elif name in self._promised.completed:
                raise click.ClickException(f"{name} was reported as saved, but is missing")

    def _start_members(self, members: Sequence[int]) -> None:
        """Check two random members before the third starts. It could hide that a write is on only one disk."""
        *two, third = random.sample(members, len(members))
        self._start(*two)
        if not self._refusals:
            self._check_writes()
        self._start(third)

    def _resume_replacement(self) -> None:
        """Start all four nodes. They have to serve before the command is repeated."""
        self._launch(NEW)  # It answers nobody until it has been added.
        self._start(*FOUNDERS)
        self._check_writes()
        # The cluster rightly refuses to replace a healthy node while another one is down.
        can_finish = self._pids.keys() >= set(SUCCESSORS)
        if can_finish:
            self._repeat(layout.replace_command(PATIENCE_S))
        if pid := self._pids.pop(OLD if can_finish else NEW, None):
            self._call(agent.finish, pid, signal.SIGKILL)

    def _start(self, *nodes: int) -> None:
        for node in nodes:
            self._launch(node)
        for node in nodes:
            if (error := self._wait_for_start(node)) is not None:
                self._handle_refusal(node, error)

    def _handle_refusal(self, node: int, error: str) -> None:
        is_torn = self._disks[layout.machine_of(node) - 1].is_torn
        match remedy(error, self._step, is_completed=self._is_completed(node), is_torn=is_torn):
            case Remedy.LEAVE_DOWN:
                self._refusals += 1
                return
            case Remedy.BOOTSTRAP:
                self._was_repeated = True
                self._launch(node, "--bootstrap")
            case Remedy.RESTORE:
                if (directory := self._folder / layout.directory(RESTORED, node)).exists():
                    shutil.rmtree(directory)
                (self._folder / "backup.db").write_bytes([*self._backups.values()][-1])
                self._repeat(layout.restore_command("backup.db", node))
                self._launch(node)
            case None:
                raise click.ClickException(f"node {node} does not start: {error}")
        if (again := self._wait_for_start(node)) is not None:
            raise click.ClickException(f"node {node} does not start, although its advice was followed: {again}")

    def _launch(self, node: int, flags: str = "") -> None:
        words = f"{layout.node_command(self._token, node, {})} {flags}"
        self._pids[node] = self._call(agent.start, words, str(self._folder), f"node{node}.log")

    def _wait_for_start(self, node: int) -> str | None:
        """Wait until a node answers. Return its last words if it ends instead."""

        def has_ended() -> bool:
            return self._call(agent.exit_code, self._pids[node]) is not None

        wait_for(f"the start of node {node}", lambda: has_ended() or bool(workload.status(layout.endpoints(node))))
        if not has_ended():
            return None
        code = self._call(agent.finish, self._pids.pop(node))
        has_retired = (code, node, self._step) == (0, OLD, Step.REPLACE)
        return None if has_retired else self._last_line(f"node{node}.log")

    def _repeat(self, words: str) -> None:
        self._was_repeated = True
        if self._call(agent.finish, self._call(agent.start, words, str(self._folder), "command.log")):
            raise click.ClickException(f"`paxoskv {words}` has failed: {self._last_line('command.log')}")

    def _check_writes(self) -> None:
        self._check_writes_of(list(self._pids), workload.PREFIX)

    def _check_writes_of(self, cluster: Sequence[int], prefix: bytes) -> None:
        writes = [write for write in self._promised.writes if write.key.startswith(prefix)]
        assert writes or self._step is Step.BOOTSTRAP, f"no write under {prefix!r} was recorded"
        with paxoskv.sync.connect(layout.endpoints(*cluster), timeout_s=PATIENCE_S) as kv:
            self._lost = workload.count_lost(writes, kv.scan(prefix))
        if self._lost:
            raise click.ClickException(f"{self._lost} of {len(writes)} acknowledged writes are lost")

    def _check_each_node(self) -> None:
        """Require that each running node applies a new write, and that they then have the same state."""
        if len(self._pids) < 2:
            raise click.ClickException("most nodes have refused their torn logs")
        with paxoskv.sync.connect(layout.endpoints(*self._pids), timeout_s=PATIENCE_S) as kv:
            revision = workload.write(kv).revision

        def agree() -> bool:
            return (
                len(
                    {
                        workload.wait_for_revision(layout.endpoints(node), revision, PATIENCE_S)["digest"]
                        for node in self._pids
                    }
                )
                == 1
            )

        wait_for("equal states on all nodes", agree)
        self._check_writes()

    def _is_completed(self, node: int) -> bool:
        return layout.directory(self._token, node) in self._promised.completed

    def _last_line(self, log: str) -> str:
        return (self._folder / log).read_text().rstrip().rpartition("\n")[2]
