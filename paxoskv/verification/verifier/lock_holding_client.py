"""An ordinary program with a lock, a watch and small reads. The large answers of other clients must not harm it.

It is a process of its own, because those answers keep the verifier's event loop busy for seconds.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from select import select
from subprocess import PIPE, STDOUT

from paxoskv import Lock, connect
from paxoskv.internal.python_command import module_command

KEY = "bystander"
VALUE = bytes(70_000)
"""An answer of this size needs room in a node's budget. The key has to exist before the store is full."""
ANSWER_S = 15.0
EVENT_S = 45.0
"""An event follows the earlier ones of all watches, which a busy machine is slow to encode. A slow watcher keeps its
memory for longer still."""
_PAUSE_S = 0.5


class Suffered(Exception):
    """The bystander has lost its lock, or has not got an answer or an event in time."""


@asynccontextmanager
async def bystander(endpoints: Sequence[str]) -> AsyncIterator[None]:
    """Run the program during a block, and for one more round at its end. Raises: Suffered."""
    command = *module_command(__name__), *endpoints
    process = await asyncio.create_subprocess_exec(*command, stdin=PIPE, stdout=PIPE, stderr=STDOUT)
    assert process.stdin is not None, "it is a pipe"
    assert process.stdout is not None, "it is a pipe"
    try:
        await process.stdout.readline()
        yield
        process.stdin.close()  # on uvloop, a write would raise RuntimeError if the program has exited
        said, _ = await process.communicate()
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()
    if process.returncode:
        reason = said.decode(errors="replace").strip().rpartition("\n")[2]
        raise Suffered(f"the bystander exited with {process.returncode}: {reason}")


async def _run(endpoints: Sequence[str]) -> None:
    """Write, read and watch the key until standard input ends."""
    async with connect(endpoints, timeout_s=ANSWER_S) as kv, Lock(kv, KEY) as lock, kv.watch(KEY) as watch:
        print("ready", flush=True)  # noqa: T201 - the verifier waits for it
        events = aiter(watch)
        is_last = False
        while not is_last:
            is_last = any(select([sys.stdin], [], [], 0))
            written = await kv.guarded(lock.guard).put(KEY, VALUE)
            found = await kv.get(KEY)
            event = await asyncio.wait_for(anext(events), EVENT_S)
            if (found.value, event.revision) != (VALUE, written.revision):
                raise Suffered(f"it has not seen its write of revision {written.revision}")
            await asyncio.sleep(_PAUSE_S)


if __name__ == "__main__":
    asyncio.run(_run(sys.argv[1:]))
