"""Good items share their workers with items that raise, exit, hang, block the loop and kill their process."""

import asyncio
import subprocess
import sys
from contextlib import ExitStack

from paxoskv import Queue, connect
from tests.cluster.clusters import Cluster, environment, mortal
from tests.support import eventually

BAD = ["raise", "exit", "hang", "block", "kill"]
GOOD = [f"good {number:02}" for number in range(30)]

WORKER = """
import asyncio, os, signal, sys, time, paxoskv

async def work(item):
    await asyncio.sleep(0.1)
    match item.value:
        case b"raise":
            raise ExceptionGroup("several", [ValueError("bad data")])
        case b"exit":
            sys.exit(3)
        case b"hang":
            await asyncio.Event().wait()
        case b"block":
            time.sleep(3)
            await asyncio.Event().wait()
        case b"kill":
            os.kill(os.getpid(), signal.SIGKILL)
    item.then.append(paxoskv.ops.incr(b"stored/" + item.value))

async def main():
    async with paxoskv.connect(sys.argv[1]) as kv:
        await paxoskv.Queue(kv, "tasks", ttl_s=2, max_attempts=3).run_forever(work, limit=8, time_limit_s=4)

asyncio.run(main())
"""


async def test_each_good_item_stores_its_result_once_and_only_bad_ones_are_parked(cluster: Cluster, tmp_path):
    def start():
        command = [*mortal(), sys.executable, "-P", "-c", WORKER, cluster.endpoints]
        worker = stack.enter_context(subprocess.Popen(command, env=environment(), stderr=log))
        stack.callback(worker.kill)
        return worker

    async def is_drained():
        workers[:] = [worker if worker.poll() is None else start() for worker in workers]
        await asyncio.sleep(0.1)
        return not await queue.size()

    async with connect(cluster.endpoints) as kv:
        queue = Queue(kv, "tasks")
        await queue.put_all(BAD + GOOD)
        with ExitStack() as stack:
            log = stack.enter_context((tmp_path / "workers.log").open("a"))
            workers = [start() for _ in range(3)]
            await eventually(is_drained, 180)
        stored = {entry.key.decode(): entry.value async for entry in kv.scoped("stored/").scan("")}
        reasons = {item.value.decode(): item.error async for item in queue.parked()}
    assert stored == dict.fromkeys(GOOD, b"1")
    assert list(reasons) == BAD
    assert reasons["raise"].startswith("ValueError: bad data")
    assert "expired 5 times" in reasons["kill"]
    assert "its event loop was blocked" in (tmp_path / "workers.log").read_text()
