"""Cuts the power of a cluster that is installed as docs/deployment.md says, with systemd and TLS, while it is busy."""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from random import Random

import click

import paxoskv
from scripts.cluster import wait_for
from scripts.deploy.files import manual_block
from scripts.deploy.guest import agent
from scripts.deploy.machine import TRIAL, before_boot
from scripts.deploy.power import layout, workload
from scripts.deploy.power.disk import BLOCK_BYTES, Loss, loss_under
from scripts.deploy.power.layout import FOUNDERS
from scripts.deploy.power.machines import HOSTS, Machine, on_each
from scripts.deploy.power.remote import PATIENCE_S
from scripts.deploy.power.timeline import Acknowledged
from scripts.deploy.systemd import FROM_THE_MANUAL
from scripts.etcd.tools import output

ENDPOINTS = {node: f"{host}:7301" for node, host in HOSTS.items()}
STATE = "/var/lib/private"
"""systemd keeps the directories of temporary users here."""
WRITERS = 4
WRITES = 100
"""So many writes are acknowledged before each cut, and by the two nodes that outlive the leader."""


def install(trial: Path) -> None:
    """Put the certificates, the unit and the settings of all nodes into the root image. Raises: ClickException."""
    for words in ("init --name prod", "client admin", *(f"node {n} --host {HOSTS[n]}" for n in FOUNDERS)):
        output(sys.executable, "-m", "paxoskv", "certs", *words.split(), "--dir", trial / "certs")
    # The package is installed already, and all machines share the image, so the group may exist.
    commands = manual_block(*FROM_THE_MANUAL["install.sh"]).partition(".whl\n")[2].replace("groupadd", "groupadd -f")
    for node in FOUNDERS:
        before_boot(trial, f"N={node}; cd /{TRIAL}/certs\n{commands}")
        with (trial.parent / f"etc/paxoskv/node{node}.toml").open("a") as settings:
            settings.writelines(f"{key} = {value}\n" for key, value in layout.SLOW_TIMERS.items())


def cut_twice(machines: Sequence[Machine], trial: Path) -> None:
    """Cut the leader's power, and then that of all machines. Raises: ClickException, PaxoskvError."""
    click.echo("starting the units")
    on_each(machines, _enable)
    cluster = _Cluster(trial / "certs")
    cluster.check()
    with cluster.writing():
        cluster.wait_for_writes()
        leader = machines[cluster.leader() - 1]
        _cut([leader])
        cluster.wait_for_writes()
    _boot([leader])
    cluster.check()
    with cluster.writing():
        cluster.wait_for_writes()
        _cut(machines)
        _boot(machines)
    cluster.check()


def _enable(machine: Machine) -> None:
    machine.mount_new_disk(STATE)
    start = manual_block(*FROM_THE_MANUAL["start.sh"])
    machine.call(agent.shell, f"chmod 700 {STATE}; sync; N={machine.number}\n{start}")


def _cut(machines: Sequence[Machine]) -> None:
    """Turn machines off at the next flush at which there is something to tear."""
    is_cut = threading.Event()

    def cut() -> None:
        # A single block is usually the file system's own commit record, and leaves a node's write whole.
        if any(machine.drive.disk.unflushed_bytes > BLOCK_BYTES for machine in machines):
            for machine in machines:
                machine.drive.has_power = False
            is_cut.set()

    for machine in machines:
        machine.drive.before_flush = cut
    if not is_cut.wait(PATIENCE_S):
        raise click.ClickException(f"no disk was flushed for {PATIENCE_S:g} s, although clients were writing")
    for machine in machines:
        machine.turn_off()
        click.echo(f"machine {machine.number} has lost power with {machine.drive.disk.unflushed_bytes} unflushed bytes")


def _boot(machines: Sequence[Machine]) -> None:
    for machine in machines:
        click.echo(f"booting machine {machine.number}")
        disk = machine.drive.disk
        machine.boot(disk.after_cut(disk.survivors(loss_under(machine.file_system, Loss.SECTORS), Random())))


class _Cluster:
    """The clients' view. It reaches the nodes only through their ports."""

    def __init__(self, certs: Path) -> None:
        self._ssl = paxoskv.tls_context(certs / "ca.pem", certs / "client-admin.pem", certs / "client-admin.key")
        self._writes: list[Acknowledged] = []

    def leader(self) -> int:
        def look() -> int | None:
            return next(
                (node for node in FOUNDERS if workload.status(ENDPOINTS[node], self._ssl).get("role") == "leader"), None
            )

        return wait_for("a leader", look, PATIENCE_S, pause_s=1)

    @contextmanager
    def writing(self) -> Iterator[None]:
        """Write during the block. Then wait for the open writes, which have to succeed even across a cut."""
        is_over = threading.Event()

        def write() -> None:
            while not is_over.is_set():
                self._writes.append(workload.write(kv))

        with ThreadPoolExecutor(WRITERS) as pool, self._connect() as kv:
            writers = [pool.submit(write) for _ in range(WRITERS)]
            try:
                yield
            finally:
                is_over.set()
            for writer in writers:
                writer.result()

    def wait_for_writes(self) -> None:
        goal = len(self._writes) + WRITES
        wait_for(f"{WRITES} more writes", lambda: len(self._writes) >= goal, PATIENCE_S)

    def check(self) -> None:
        """Require that the cluster has all writes, and that each node applies a new one."""
        with self._connect() as kv:
            self._writes.append(latest := workload.write(kv))
            if lost := workload.count_lost(self._writes, kv.scan(workload.PREFIX)):
                raise click.ClickException(f"{lost} of {len(self._writes)} acknowledged writes are lost")
        for node in FOUNDERS:
            workload.wait_for_revision(ENDPOINTS[node], latest.revision, PATIENCE_S, self._ssl)
        click.echo(f"all three nodes serve, and none of {len(self._writes)} acknowledged writes is lost")

    def _connect(self) -> paxoskv.sync.Client:
        return paxoskv.sync.connect(list(ENDPOINTS.values()), ssl=self._ssl, timeout_s=PATIENCE_S)
