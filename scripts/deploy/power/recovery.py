"""Lets each machine's kernel recover what the cuts leave of its disk. A mount does that, so a cut needs no reboot."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import NamedTuple

import click

from scripts.deploy.guest import agent
from scripts.deploy.power.disk import loss_under
from scripts.deploy.power.life import VOLUME
from scripts.deploy.power.machines import Machine, on_each
from scripts.deploy.power.timeline import Cut, Event, disks_after


class Remains(NamedTuple):
    """The files of one machine after a cut. is_torn: its disk has kept unflushed data."""

    files: agent.Files
    is_torn: bool


def recover(machines: Sequence[Machine], events: Sequence[Event], cuts: Sequence[Cut]) -> list[tuple[Remains, ...]]:
    """Return the remains of all machines for each cut. Raises: ClickException if a disk cannot be mounted or read."""

    def of_machine(machine: Machine) -> list[Remains]:
        found: list[Remains] = []
        own = [cut._replace(loss=loss_under(machine.file_system, cut.loss)) for cut in cuts]
        for disk, is_torn in disks_after(events, own, machine.number, Random()):
            if disk is None:
                found.append(found[-1])
            else:
                machine.drive.disk = disk
                machine.call(agent.shell, f"exec mount -o noatime {VOLUME}")
                found.append(Remains(machine.call(agent.read_files, VOLUME), is_torn))
                machine.call(agent.shell, f"exec umount {VOLUME}")
            if len(found) % 50 == 0:
                click.echo(f"{machine.file_system} has recovered from {len(found)} of {len(cuts)} cuts")
        return found

    return list(zip(*on_each(machines, of_machine), strict=True))
