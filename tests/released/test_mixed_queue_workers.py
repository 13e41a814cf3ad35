"""Workers of both releases share a queue while they are killed, and its node is upgraded, rolled back and finished."""

import asyncio
import os
import subprocess
import sys
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta

import pytest

from paxoskv import Queue
from paxoskv.launcher.process import THIS
from paxoskv.recipes.queue import fallback
from scripts.upgrade import PATIENCE_S, PREVIOUS_RELEASE
from tests.released.history import earlier_release
from tests.released.only_node import OnlyNode

pytestmark = pytest.mark.cluster

WORKER = """
import asyncio, sys, time
import paxoskv
from paxoskv import ops

async def work(item):
    if item.due is not None and item.due.timestamp() > time.time():
        await kv.put("early", item.value)
    await asyncio.sleep(0.05)
    if item.value.endswith(b"hopeless") or (item.value.endswith(b"retried") and item.attempts == 1):
        raise ValueError("on purpose")
    item.then.append(ops.incr(b"done/" + item.value))

async def main():
    async with kv:
        print(flush=True)
        await paxoskv.Queue(kv, "q", ttl_s=2, retry_delay_s=0.05, max_attempts=10).run_forever(work, limit=4)

kv = paxoskv.connect(sys.argv[1], timeout_s=60)
asyncio.run(main())
"""


async def until(holds):
    async with asyncio.timeout(PATIENCE_S):
        while not await holds():  # noqa: ASYNC110 - other processes do the work
            await asyncio.sleep(0.05)


async def test_each_result_is_stored_once_and_nothing_starts_early(tmp_path, ports):
    node, released = OnlyNode(tmp_path, ports), earlier_release(PREVIOUS_RELEASE, package := tmp_path / "released")
    environments = os.environ | {"PYTHONPATH": str(package)}, os.environ
    expected, stack, workers = set(), ExitStack(), []

    def start(environment):
        command = sys.executable, "-P", "-c", WORKER, node.endpoint
        worker = stack.enter_context(subprocess.Popen(command, env=environment, stdout=subprocess.PIPE))
        stack.callback(worker.kill)
        assert worker.stdout.readline()
        return worker

    async def load(kv, stage):
        """Put items of every kind, and kill the earlier workers once some are done."""
        queue, earlier = Queue(kv, "q"), workers.copy()
        workers[:] = await asyncio.gather(*(asyncio.to_thread(start, one) for one in environments))
        await queue.put(f"{stage}/hopeless", key=stage)
        for number in range(10):
            plain, retried, keyed, timed = values = [
                f"{stage}/{number}/{kind}" for kind in ("plain", "retried", "keyed", "timed")
            ]
            expected.update(values)
            await queue.put_all([plain, retried])
            await queue.put(keyed, key=keyed)
            await queue.put(timed, at=datetime.now(UTC) + timedelta(seconds=number / 10))
        await until(lambda: kv.get(f"done/{stage}/0/timed"))
        for worker in earlier:
            worker.kill()

    stages = ("old", released, ["--bootstrap"]), ("new", THIS, []), ("back", released, [])
    with stack:
        for stage, build, flags in stages:
            async with node.running(build, *flags) as kv:
                await load(kv, stage)
        async with node.running(THIS) as kv:
            await load(kv, "again")
            assert await fallback.is_needed(kv)
            finishing = await asyncio.create_subprocess_exec(*THIS, "upgrade", "finish", "--endpoints", node.endpoint)
            await load(kv, "finishing")
            assert await finishing.wait() == 0
            await load(kv, "finished")
            queue = Queue(kv, "q")

            async def is_drained():
                return (await kv.count("done/")).key_count == len(expected) and not await queue.size()

            await until(is_drained)
            done = {entry.key.decode().removeprefix("done/"): entry.value async for entry in kv.scan("done/")}
            assert done == dict.fromkeys(expected, b"1")
            # Every start counts, but the first two that a killed worker has made use up none of the ten attempts.
            assert [10 <= item.attempts <= 12 async for item in queue.parked()] == [True] * 6
            assert [key async for key, _ in queue.scheduled()] == []
            assert not await kv.get("early")
