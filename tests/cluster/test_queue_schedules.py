"""Customers change 10,000 schedules while workers are killed, paused and deployed, and leaders die.

Some workers run the previous release.
"""

import asyncio
import math
import random
import signal
import subprocess
import sys
import time
from collections import defaultdict
from contextlib import ExitStack
from datetime import UTC, datetime
from typing import NamedTuple

from paxoskv import Queue
from scripts.upgrade import PREVIOUS_RELEASE
from tests.cluster.clusters import Cluster, environment, mortal
from tests.released.history import earlier_release
from tests.support import eventually

SCHEDULES, FREQUENT = 10_000, 200
"""Only the frequent ones are due during the test. The others are due once a year, a day ago."""
PERIOD_S = 20
TTL_S = 3

WORKER = f"""
import asyncio, sys, time, paxoskv

def work(item):
    run = f"{{item.key}} {{item.due.timestamp()}}" if item.key else f"{{item.value.decode()}} 0"
    began_s = time.time()
    time.sleep(0.3)
    if item.value == b"flaky" and item.attempts == 1:
        raise ValueError("the first attempt fails")
    item.then += [paxoskv.ops.incr(f"stored/{{run}}"), paxoskv.ops.put(f"began/{{run}}", str(began_s))]

async def main():
    async with paxoskv.connect(sys.argv[1], wait=False) as kv:
        await paxoskv.Queue(kv, "tasks", ttl_s={TTL_S}).run_forever(work, limit=16)

if sys.argv[2] == "asyncio":
    asyncio.run(main())
else:
    kv = paxoskv.sync.connect(sys.argv[1], wait=False)
    paxoskv.sync.Queue(kv, "tasks", ttl_s={TTL_S}).run_forever(work, limit=16)
"""


class Term(NamedTuple):
    """What a customer has ordered for a key. second: of each period, or None after a removal."""

    second: int | None
    asked_s: float
    answered_s: float

    def first_due_s(self):
        return self.second + PERIOD_S * (math.floor((self.answered_s - self.second) / PERIOD_S) + 1)


class Customers:
    def __init__(self, queue):
        self.terms = defaultdict(list)
        self.singles = {}
        self._queue = queue
        self._random = random.Random(1)

    async def add_all(self):
        yearly = datetime.fromtimestamp(time.time() - 86400, UTC).strftime("%M %H %d %m *")
        numbers = iter(range(SCHEDULES - FREQUENT))

        async def add():
            for number in numbers:
                await self._queue.put("", key=f"yearly/{number}", cron=yearly)

        await asyncio.gather(*(add() for _ in range(100)))
        await asyncio.gather(*(self._order(f"frequent/{number}", number % PERIOD_S) for number in range(FREQUENT)))

    async def keep_changing(self, faults):
        while not faults.done():
            key, second = f"frequent/{self._random.randrange(FREQUENT)}", self._random.randrange(PERIOD_S)
            await self._order(key, None if second % 3 == 0 else second)
            key, at = f"single/{len(self.singles)}", datetime.fromtimestamp(round(time.time()) + 2, UTC)
            await self._queue.put(self._random.choice(["", "flaky"]), key=key, at=at)
            self.singles[key] = at.timestamp()
            await self._queue.put(key := f"plain/{len(self.singles)}")
            self.singles[key] = 0
            await asyncio.sleep(0.05)

    def promised(self):
        """A later change may withdraw a run, so only the last order of a key promises one."""
        last = {key: terms[-1] for key, terms in self.terms.items() if terms[-1].second is not None}
        return {*self.singles.items(), *((key, term.first_due_s()) for key, term in last.items())}

    def has_ordered(self, key, due_s):
        terms = self.terms.get(key, [])
        ends_s = [*(term.answered_s for term in terms[1:]), math.inf]
        return self.singles.get(key) == due_s or any(
            term.second == due_s % PERIOD_S and term.asked_s <= due_s <= end_s
            for term, end_s in zip(terms, ends_s, strict=False)
        )

    async def _order(self, key, second):
        asked_s = time.time()
        if second is None:
            await self._queue.remove(key)
        else:
            await self._queue.put("", key=key, cron=f"{second}-59/{PERIOD_S} * * * * *")
        self.terms[key].append(Term(second, asked_s, time.time()))


async def runs_in(kv, folder):
    entries = [entry async for entry in kv.scoped(folder).scan("")]
    return {(key, float(due_s)): float(one.value) for one in entries for key, due_s in [one.key.decode().split()]}


async def test_no_promised_run_is_missed_early_or_stored_twice(cluster: Cluster, tmp_path):
    async def disturb():
        await eventually(lambda: kv.range("stored/", limit=1), 60)
        workers[0].kill()
        workers[0] = start("blocking")
        workers[3].kill()
        workers[3] = start("asyncio", released)
        for _ in range(2):
            leader = await cluster.leader()
            leader.kill()
            await asyncio.sleep(1)
            leader.start()
            await cluster.all_serve()
        workers[1].send_signal(signal.SIGSTOP)
        await asyncio.sleep(2 * TTL_S)
        workers[1].send_signal(signal.SIGCONT)
        workers[2].terminate()
        assert await asyncio.to_thread(workers[2].wait, 60) == 0
        workers[2] = start("asyncio")

    def start(kind, package=None):
        command = [*mortal(), sys.executable, "-P", "-c", WORKER, cluster.endpoints, kind]
        path = {"PYTHONPATH": str(package)} if package else {}
        worker = stack.enter_context(subprocess.Popen(command, env=environment() | path))
        stack.callback(worker.kill)
        return worker

    async def has_all_run():
        await asyncio.sleep(0.5)
        return customers.promised() <= (await runs_in(kv, "stored/")).keys()

    earlier_release(PREVIOUS_RELEASE, released := tmp_path / "released")
    async with cluster.connect() as kv:
        customers = Customers(queue := Queue(kv, "tasks"))
        with ExitStack() as stack:
            workers = [start(kind) for kind in ("asyncio", "blocking", "asyncio")] + [start("blocking", released)]
            await customers.add_all()
            faults = asyncio.create_task(disturb())
            await asyncio.gather(faults, customers.keep_changing(faults))
            await eventually(has_all_run, PERIOD_S)
            assert [worker.poll() for worker in workers] == [None] * 4
        assert set((await runs_in(kv, "stored/")).values()) == {1}
        for (key, due_s), began_s in (await runs_in(kv, "began/")).items():
            assert began_s >= due_s
            assert customers.has_ordered(key, due_s)
        removed = [key for key, terms in customers.terms.items() if terms[-1].second is None]
        assert len([key async for key, _ in queue.scheduled()]) == SCHEDULES - len(removed) < SCHEDULES
