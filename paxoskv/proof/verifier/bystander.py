"""An ordinary program with a lock, a watch and small reads. The large answers of other clients must not harm it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

from paxoskv import Lock, connect
from paxoskv.errors import PaxoskvError

KEY = "bystander"
VALUE = bytes(70_000)
"""An answer of this size needs room in a node's budget. The key has to exist before the store is full."""
PATIENCE_S = 15.0
"""Even a busy machine answers within this time. A slow watcher keeps its memory for much longer."""
_PAUSE_S = 0.1


class Suffered(Exception):
    """The bystander has lost its lock, or has not got an answer or an event in time."""


@asynccontextmanager
async def bystander(endpoints: Sequence[str]) -> AsyncIterator[None]:
    """Run the program during a block, and for one more round at its end. Raises: Suffered."""
    is_over = asyncio.Event()
    task = asyncio.create_task(_run(endpoints, is_over), name="bystander")
    try:
        yield
        is_over.set()
        await task
    finally:
        task.cancel()
        await asyncio.wait([task])


async def _run(endpoints: Sequence[str], is_over: asyncio.Event) -> None:
    try:
        async with connect(endpoints, timeout_s=PATIENCE_S) as kv, Lock(kv, KEY) as lock, kv.watch(KEY) as watch:
            events = aiter(watch)
            is_last = False
            while not is_last:
                is_last = is_over.is_set()
                written = await kv.guarded(lock.guard).put(KEY, VALUE)
                found = await kv.get(KEY)
                event = await asyncio.wait_for(anext(events), PATIENCE_S)
                if (found.value, event.revision) != (VALUE, written.revision):
                    raise Suffered(f"the bystander has not seen its write of revision {written.revision}")
                await asyncio.sleep(_PAUSE_S)
    except (PaxoskvError, TimeoutError) as error:
        raise Suffered(f"the bystander got {error!r}") from error
