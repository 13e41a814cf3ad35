"""Takes a cluster on the machines through its life, and records the timeline."""

from __future__ import annotations

import signal
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from typing import NamedTuple

import click

import paxoskv
from scripts.cluster import wait_for
from scripts.deploy.guest import agent
from scripts.deploy.power import layout, workload
from scripts.deploy.power.layout import ALONE, FIRST, FOUNDERS, NEW, OLD, RESTORED, SUCCESSORS
from scripts.deploy.power.machines import Machine, on_each
from scripts.deploy.power.remote import PATIENCE_S
from scripts.deploy.power.timeline import Completed, Event, Flush, Step, Write

VOLUME = "/mnt"
LOG = "/dev/console"


class Recording(NamedTuple):
    """backups: the content of each file, by its name. The last one was restored."""

    events: list[Event]
    backups: dict[str, bytes]


def record(machines: Sequence[Machine]) -> Recording:
    """Run all steps on new disks, and leave them unmounted. Raises: ClickException, PaxoskvError."""
    life = _Life(machines)
    on_each(machines, life.prepare)
    life.first_cluster()
    life.restored_cluster()
    life.clusters_of_one()
    for machine in machines:
        machine.drive.stop_watching()
    life.everywhere(f"umount {VOLUME}")
    return Recording(life.events, life.backups)


class _Life:
    def __init__(self, machines: Sequence[Machine]) -> None:
        self.events: list[Event] = []
        self.backups: dict[str, bytes] = {}
        self._machines = machines
        self._pids: dict[int, int] = {}

    def prepare(self, machine: Machine) -> None:
        machine.drive.before_write = lambda offset, data: self.events.append(Write(machine.number, offset, data))
        machine.drive.before_flush = lambda: self.events.append(Flush(machine.number))
        machine.mount_new_disk(VOLUME)
        machine.call(agent.shell, f"ip address add {layout.host(machine.number)}/16 dev eth0")

    def everywhere(self, script: str, given: bytes = b"") -> None:
        on_each(self._machines, lambda machine: machine.call(agent.shell, script, given))

    def first_cluster(self) -> None:
        with self._step(Step.BOOTSTRAP):
            self._start(FIRST, FOUNDERS, "--bootstrap")
            for node in FOUNDERS:
                workload.wait_for_revision(layout.endpoints(node), 0, PATIENCE_S)
                self.events.append(Completed(layout.directory(FIRST, node)))
            self._write(1)
        with self._step(Step.WRITES):
            self._write(120)
        with self._step(Step.CHECKPOINTS):
            self._write_checkpoints(self._write)
        with self._step(Step.RESTART):
            self._stop(*FOUNDERS)
            self._start(FIRST, FOUNDERS)
            self._write(1)
        with self._step(Step.REPLACE):
            self._start(FIRST, [NEW])
            self._run(1, layout.replace_command(PATIENCE_S), layout.directory(FIRST, NEW))
            self._finish(OLD, self._pids.pop(OLD), "the replaced node")
            self._write(2)
        with self._step(Step.BACKUP):
            for node in SUCCESSORS:
                self._write(1)
                name = f"backup{node}.db"
                self._run(node, f"backup {name} --endpoints {layout.endpoints(node)} --timeout {PATIENCE_S}", name)
                self.backups[name] = self._machine(node).call(agent.shell, f"cat {VOLUME}/{name}")
        self._stop(*SUCCESSORS)

    def restored_cluster(self) -> None:
        self.everywhere(f"cat >/run/backup.db; rm -r {VOLUME}/*; sync", [*self.backups.values()][-1])
        with self._step(Step.RESTORE):
            for node in FOUNDERS:
                self._run(node, layout.restore_command("/run/backup.db", node), layout.directory(RESTORED, node))
            self._start(RESTORED, FOUNDERS)
            self._write(1)
        self._stop(*FOUNDERS)
        self._start(RESTORED, FOUNDERS, has_syncs=False)
        self._write(1)
        self.everywhere("sync")  # The control has to fail for its writes, and not for its start.
        with self._step(Step.CONTROL):
            self._write(5)
        self._stop(*FOUNDERS)

    def clusters_of_one(self) -> None:
        """Run a node without peers on each machine. Nobody could give it back a commit that it has lost (P86)."""
        self.everywhere(f"rm -r {VOLUME}/*; sync")
        self._start(ALONE, FOUNDERS, "--bootstrap")
        self._write_to_each(1)
        with self._step(Step.ALONE):
            self._write_to_each(40)
            self._write_checkpoints(self._write_to_each)
            self._stop(*FOUNDERS)
            self._start(ALONE, FOUNDERS)
            self._write_to_each(10)
        self._stop(*FOUNDERS)

    @contextmanager
    def _step(self, step: Step) -> Iterator[None]:
        click.echo(f"recording: {step.value}")
        self.events.append(step)
        yield
        self.events.append(None)

    def _write(self, count: int) -> None:
        self._write_to(list(self._pids), workload.PREFIX, count)

    def _write_to_each(self, count: int) -> None:
        on_each(self._machines, lambda one: self._write_to([one.number], layout.own_prefix(one.number), count))

    def _write_to(self, cluster: Sequence[int], prefix: bytes, count: int) -> None:
        """Write some keys, two at a time, and wait until each node of the cluster has them."""
        with paxoskv.sync.connect(layout.endpoints(*cluster), timeout_s=PATIENCE_S) as kv:

            def write(_: int) -> int:
                self.events.append(written := workload.write(kv, prefix))
                return written.revision

            with ThreadPoolExecutor(2) as pool:
                revision = max(pool.map(write, range(count)))
        for node in cluster:
            workload.wait_for_revision(layout.endpoints(node), revision, PATIENCE_S)

    def _write_checkpoints(self, write: Callable[[int], None]) -> None:
        """Have each node write three. The second lets it trim its journal, and the third replaces the first."""

        def has_saved(node: int, slot: int) -> bool:
            return bool(workload.status(layout.endpoints(node)).get("checkpoint_slot", 0) > slot)

        self.everywhere(f"touch {agent.WANTS_CHECKPOINTS}")
        for _ in range(3):
            before = {node: workload.wait_for_revision(layout.endpoints(node), 0, PATIENCE_S) for node in FOUNDERS}
            write(1)
            for node, status in before.items():
                is_saved = partial(has_saved, node, status["applied_slot"])
                wait_for(f"a checkpoint of node {node}", is_saved, PATIENCE_S, pause_s=1)
        self.everywhere(f"rm {agent.WANTS_CHECKPOINTS}")

    def _machine(self, node: int) -> Machine:
        return self._machines[layout.machine_of(node) - 1]

    def _start(self, token: str, nodes: Sequence[int], flags: str = "", has_syncs: bool = True) -> None:
        for node in nodes:
            words = f"{layout.node_command(token, node, layout.SLOW_TIMERS)} {flags}"
            call = self._machine(node).call
            self._pids[node] = call(agent.start, words, VOLUME, LOG, is_hurried=True, has_syncs=has_syncs)

    def _stop(self, *nodes: int) -> None:
        for node in nodes:
            self._finish(node, self._pids.pop(node), f"node {node}", signal.SIGTERM)

    def _run(self, node: int, words: str, result: str) -> None:
        """Run a command on the machine of a node. result: the name of what it completes."""
        self._finish(node, self._machine(node).call(agent.start, words, VOLUME, LOG), f"`paxoskv {words}`")
        self.events.append(Completed(result))

    def _finish(self, node: int, pid: int, what: str, signal_number: int = 0) -> None:
        if code := self._machine(node).call(agent.finish, pid, signal_number):
            raise click.ClickException(f"{what} has ended with {code} on machine {layout.machine_of(node)}")
