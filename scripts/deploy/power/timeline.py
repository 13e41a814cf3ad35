"""What the disks did and what users were told, in one order, and the cuts that can be replayed from that.

A request to a disk is noted before its reply, and a promise after it was given. So each beginning of the timeline is a
moment at which all three machines could have lost power.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from enum import Enum
from itertools import cycle, islice
from random import Random
from typing import NamedTuple

from scripts.deploy.power.disk import Disk, Loss


class Step(Enum):
    """A part of the cluster's life. As an event, it is the beginning of that part."""

    BOOTSTRAP = "bootstrap"
    WRITES = "writes"
    CHECKPOINTS = "checkpoints"
    RESTART = "restart"
    REPLACE = "member replace"
    BACKUP = "backup"
    RESTORE = "restore"
    ALONE = "clusters of one node"
    CONTROL = "control without syncs"


class Write(NamedTuple):
    """A machine has sent data to its disk."""

    machine: int
    offset: int
    data: bytes


class Flush(NamedTuple):
    """A machine has asked its disk for a flush."""

    machine: int


class Acknowledged(NamedTuple):
    """A client's write has succeeded."""

    key: bytes
    revision: int


class Completed(NamedTuple):
    """A command has reported that the data directory or the backup with this name is ready."""

    name: str


Event = Step | Write | Flush | Acknowledged | Completed | None
"""None ends a step. What follows only prepares the next one, and gets no cuts."""


class Cut(NamedTuple):
    """A loss of power after the first `moment` events."""

    moment: int
    step: Step
    loss: Loss


class Promises(NamedTuple):
    """What has to outlast a cut."""

    writes: list[Acknowledged]
    completed: set[str]


def choose_cuts(events: Sequence[Event], count: int, dice: Random) -> list[Cut]:
    """Return `count` cuts in each step, in the order of time. Raises: ValueError if a step has no moment for one.

    A missing sync shows best right after a promise, so everything unflushed is lost after each command, and after the
    step's last write. The other cuts come just before flushes, when there is most to tear. If a step has too few
    flushes, they are used again. The control's nodes do not flush, so it gets only the first kind, after each write.
    """
    cuts: list[Cut] = []
    for step in Step:
        own = list(_events_of(step, events))
        writes = [at + 1 for at, event in own if isinstance(event, Acknowledged)]
        commands = [at + 1 for at, event in own if isinstance(event, Completed)]
        flushes = [at for at, event in own if isinstance(event, Flush)]
        if not writes or not (flushes or step is Step.CONTROL):
            raise ValueError(f"the step {step.value!r} has recorded no write or no flush")
        promised = writes if step is Step.CONTROL else [*commands, writes[-1]]
        cuts += [Cut(moment, step, Loss.ALL) for moment in promised]
        if step is not Step.CONTROL:
            dice.shuffle(flushes)
            cuts += [Cut(at, step, dice.choice(list(Loss))) for at in islice(cycle(flushes), count - len(promised))]
    return sorted(cuts, key=lambda cut: cut.moment)


def _events_of(step: Step, events: Sequence[Event]) -> Iterator[tuple[int, Event]]:
    is_inside = False
    for at, event in enumerate(events):
        if event is None or isinstance(event, Step):
            is_inside = event is step
        elif is_inside:
            yield at, event


def promises(events: Sequence[Event], cut: Cut) -> Promises:
    """Return what users were told before a cut."""
    past = events[: cut.moment]
    writes = [event for event in past if isinstance(event, Acknowledged)]
    return Promises(writes, {event.name for event in past if isinstance(event, Completed)})


def disks_after(
    events: Sequence[Event], cuts: Sequence[Cut], machine: int, dice: Random
) -> Iterator[tuple[Disk | None, bool]]:
    """Yield what each cut leaves of a machine's disk, and whether any unflushed data is in it.

    The disk is None if it is the same as after the previous cut. cuts: in the order of time.
    """
    disk, reached, previous = Disk(), 0, None
    for cut in cuts:
        for event in events[reached : cut.moment]:
            if isinstance(event, Write) and event.machine == machine:
                disk.write(event.offset, event.data)
            elif isinstance(event, Flush) and event.machine == machine:
                disk.flush()
                previous = None
        survivors = disk.survivors(cut.loss, dice)
        yield None if survivors == previous else disk.after_cut(survivors), bool(survivors)
        reached, previous = cut.moment, survivors
