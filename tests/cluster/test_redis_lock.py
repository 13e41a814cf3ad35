"""Several processes take turns with the lock of redis-py while the leader is killed, and none loses an update (P27)."""

import subprocess
import sys
from contextlib import ExitStack

from paxoskv import testing
from tests.support import wait_for

BLOCKING = """
import sys, paxoskv
from paxoskv.compat.redis import Lock
with paxoskv.sync.connect(sys.argv[1], timeout_s=60) as kv:
    while not kv.get("stop"):
        with Lock(kv, "lock", timeout=600, sleep=0.005) as lock:
            count = int(kv.get("count").value or 0)
            lock.extend(1)
            kv.put("count", str(count + 1))
            kv.put(f"turns/{count:08}", f"{lock.fencing_token} {sys.argv[2]}")
"""
ASYNCIO = """
import asyncio, sys, paxoskv
from paxoskv.compat.redis import AsyncLock
async def main():
    async with paxoskv.connect(sys.argv[1], timeout_s=60) as kv:
        while not await kv.get("stop"):
            async with AsyncLock(kv, "lock", timeout=600, sleep=0.005) as lock:
                count = int((await kv.get("count")).value or 0)
                await lock.reacquire()
                await kv.put("count", str(count + 1))
                await kv.put(f"turns/{count:08}", f"{lock.fencing_token} {sys.argv[2]}")
asyncio.run(main())
"""
PROGRAMS = (BLOCKING, BLOCKING, ASYNCIO)


def test_processes_exclude_each_other_through_the_death_of_the_leader():
    with testing.cluster() as cluster, cluster.client(timeout_s=60) as kv, ExitStack() as stack:

        def turns():
            return [tuple(map(int, entry.value.split())) for entry in kv.scan("turns/")]

        def wait_for_a_turn_of_each():
            done = len(turns())
            wait_for(lambda: len({worker for _, worker in turns()[done:]}) == len(PROGRAMS))

        workers = []
        for number, program in enumerate(PROGRAMS):
            command = [sys.executable, "-c", program, cluster.endpoints, str(number)]
            workers.append(stack.enter_context(subprocess.Popen(command)))
            stack.callback(workers[-1].kill)
        wait_for_a_turn_of_each()
        cluster.kill(cluster.leader())
        wait_for_a_turn_of_each()
        kv.put("stop", "")
        assert [worker.wait(60) for worker in workers] == [0] * len(PROGRAMS)
        tokens = [token for token, _ in turns()]
        assert tokens == sorted(set(tokens))
        assert kv.get("count").entry.version == len(tokens)  # Two holders at once would have written the same count.
        assert not kv.get("lock")
