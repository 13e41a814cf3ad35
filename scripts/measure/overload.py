"""How often a leader is elected on an overloaded machine, although no node fails.

What busy processes do to a node depends on the scheduler and on the host. Signals give the same stalls everywhere: they
stop all nodes, as a host does with a virtual machine, and continue them one after the other.
"""

from __future__ import annotations

import asyncio
import signal
import sys
import time
from contextlib import AsyncExitStack, suppress
from random import Random

from paxoskv import OutcomeUnknown, Unavailable, connect
from scripts.measure.trio import Trio

_SPIN = "import time\nend = time.monotonic() + {}\nwhile time.monotonic() < end: pass"


async def measure(nodes: Trio, seconds: float, busy: int, stall_s: float) -> dict[str, float]:
    """Write for `seconds`, beside `busy` processes and with stalls of up to `stall_s`; count elections and puts."""
    before, puts = _elections(nodes), 0
    async with AsyncExitStack() as stack, connect(list(nodes.endpoints.values())) as kv, asyncio.TaskGroup() as tasks:
        for _ in range(busy):  # each in its own session, because Linux may share the processors among sessions
            command = (sys.executable, "-c", _SPIN.format(seconds))
            stack.push_async_callback((await asyncio.create_subprocess_exec(*command, start_new_session=True)).wait)
        end_s = time.monotonic() + seconds
        if stall_s:
            tasks.create_task(_stall(nodes, stall_s, end_s))
        while time.monotonic() < end_s:
            with suppress(OutcomeUnknown, Unavailable):  # such a put is not counted
                await kv.put("key", "value")
                puts += 1
    await nodes.leader()
    return {"elections": _elections(nodes) - before, "puts": puts}


async def _stall(nodes: Trio, stall_s: float, end_s: float) -> None:
    random, processes = Random(1), list(nodes.processes.values())
    while time.monotonic() < end_s:
        for process in processes:
            process.send(signal.SIGSTOP)
        await asyncio.sleep(random.uniform(0.3, 0.7) * stall_s)
        for process in random.sample(processes, len(processes)):
            await asyncio.sleep(random.uniform(0, 0.1) * stall_s)
            process.send(signal.SIGCONT)
        await asyncio.sleep(random.uniform(0.5, 1.5))


def _elections(nodes: Trio) -> int:
    return sum(process.output().count("role=leader") for process in nodes.processes.values())
