"""Data directories with a journal and checkpoints."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from paxoskv.internal.time_budget import LoopScheduler
from paxoskv.kv.commands import encode_batch
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.state_machine import Machine
from paxoskv.node.state.checkpointer import Checkpointer
from paxoskv.paxos.ballot import Ballot
from paxoskv.storage.async_files import Folder
from paxoskv.storage.checkpoint_framing import Head
from paxoskv.storage.checkpoints import Checkpoints
from tests.node.lab import OPEN, FakeMesh, configured
from tests.storage.journals import B1, opened, vote, written

new = partial(Machine, KvLimits())
HIGH = Ballot(9, 3)


async def state_at(slot: int) -> AsyncIterator[bytes]:
    """The pieces of a state after so many slots."""
    machine = new()
    for one in range(1, slot + 1):
        machine.apply(one, encode_batch(0, [OPEN]), None)
    snapshot = machine.snapshot()
    for piece in snapshot:
        yield piece
    snapshot.close()


async def directory(path: Path, *, states: tuple[int, ...], trimmed: int = 0) -> Checkpoints:
    """Slots 1 to 9 are chosen, 10 is open, and `states` were written, one after the other."""
    checkpoints = Checkpoints(Folder(path))
    await written(path, *(vote(slot, encode_batch(0, [OPEN]), commit_slot=slot - 1) for slot in range(1, 11)))
    for slot in states:
        await checkpoints.save(Head(slot, HIGH), state_at(slot))
    async with opened(path) as journal:
        if trimmed:
            await journal.trim(trimmed)
    return checkpoints


def checkpointer_of(checkpoints, journal, machine, mesh=None, scheduler=None) -> Checkpointer:
    """One of a node that has nobody to ask."""
    replica = SimpleNamespace(node=1, members=[1], promised=HIGH, log=SimpleNamespace(chosen_ballot=B1))
    replica.damaged_slots = []
    engine: Any = SimpleNamespace(machine=machine, replica=replica, on_trim=lambda slot: None)
    scheduler = scheduler or LoopScheduler(asyncio.get_running_loop(), lambda: 0.0)
    return Checkpointer(configured(scrub_s=0), engine, mesh or FakeMesh(), journal, checkpoints, scheduler)
