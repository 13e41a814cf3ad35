"""Good items share their workers with items that raise, exit, hang, block the loop and kill their process."""

import asyncio
import re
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

# Nothing kills this process, so its trouble lasts for the minute after which it is reported.
STUCK_WORKER = """
import sys, threading, paxoskv

kv = paxoskv.sync.connect(sys.argv[1], timeout_s=60)
paxoskv.sync.Queue(kv, "fails", ttl_s=60).start(lambda item: 1 / 0)
paxoskv.sync.Queue(kv, "hangs", ttl_s=60).run_forever(lambda item: threading.Event().wait(), time_limit_s=0.1)
"""
REPORTED = {"parked items": "tasks", "failing items": "fails", "hung runs": "hangs", "overdue items": "hangs"}


async def test_each_good_item_stores_its_result_once_and_the_bad_ones_are_parked_and_reported(
    cluster: Cluster, tmp_path
):
    def start(program=WORKER):
        command = [*mortal(), sys.executable, "-P", "-c", program, cluster.endpoints]
        worker = stack.enter_context(subprocess.Popen(command, env=environment(), stderr=log))
        stack.callback(worker.kill)
        return worker

    async def is_drained():
        workers[:] = [worker if worker.poll() is None else start() for worker in workers]
        await asyncio.sleep(0.1)
        return not await queue.size()

    async def is_reported():
        await asyncio.sleep(2)
        command = [sys.executable, "-m", "paxoskv", "doctor", "-o", "json", "--endpoints", cluster.endpoints]
        doctor = await asyncio.to_thread(subprocess.run, command, env=environment(), capture_output=True, text=True)
        return dict(re.findall(r"queues with ([a-z ]+): '(\w+)'\.", doctor.stdout)) == REPORTED

    async with connect(cluster.endpoints) as kv:
        await Queue(kv, "fails").put("bad")
        await Queue(kv, "hangs").put_all(["bad", "waits behind it"])
        queue = Queue(kv, "tasks")
        await queue.put_all(BAD + GOOD)
        with ExitStack() as stack:
            log = stack.enter_context((tmp_path / "workers.log").open("a"))
            start(STUCK_WORKER)
            workers = [start() for _ in range(3)]
            await eventually(is_drained, 180)
            await eventually(is_reported, 180)
        stored = {entry.key.decode(): entry.value async for entry in kv.scoped("stored/").scan("")}
        reasons = {item.value.decode(): item.error async for item in queue.parked()}
    assert stored == dict.fromkeys(GOOD, b"1")
    assert list(reasons) == BAD
    assert reasons["raise"].startswith("ValueError: bad data")
    assert "expired 5 times" in reasons["kill"]
    assert "its event loop was blocked" in (tmp_path / "workers.log").read_text()
