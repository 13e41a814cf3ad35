"""Eight processes empty a queue while some items fail and the leader is killed.

`python -m tests.cluster.used_queue 100000` is the long form of the test, and prints the requests for each tenth.
"""

import asyncio
import multiprocessing
import sys
from contextlib import suppress

import click

import paxoskv
from paxoskv import ops, testing

WORKERS = 8
PATIENCE_S = 60
FAILS_ONE_IN = 50


def work(endpoints, items):
    """Count each finished item under its number, and add the requests that it took to those of its tenth."""
    with paxoskv.sync.connect(endpoints, timeout_s=PATIENCE_S) as kv:
        queue = paxoskv.sync.Queue(kv, "queue", ttl_s=PATIENCE_S, retry_delay_s=0.2)
        channel, counted = kv._aio._state.channel, 0
        while True:
            claim = queue.claim()
            with suppress(ZeroDivisionError), claim as item:
                if item.number % FAILS_ONE_IN == 0 and item.attempts == 1:
                    raise ZeroDivisionError
                requests, counted = channel._number - counted, channel._number
                tenth = 10 * (item.number - 1) // items
                claim.finish([ops.incr(f"done/{item.number}"), ops.incr(f"requests/{tenth}", requests)])


async def drain(queue, workers, size):
    """Wait until the queue has at most this size. Fail if a worker crashes, or if nothing gets done."""
    before = None
    async with asyncio.timeout(None) as stall:
        while (left := await queue.size()) > size:
            assert all(worker.is_alive() for worker in workers), f"a worker crashed with {left} items left"
            if left != before:
                stall.reschedule(asyncio.get_running_loop().time() + PATIENCE_S)
            before = left
            await asyncio.sleep(0.1)


async def run(items):
    """Check that each item is finished once, and return the requests for one item in each tenth of them."""
    async with testing.cluster() as cluster, cluster.client(timeout_s=PATIENCE_S) as kv:
        queue, context = paxoskv.Queue(kv, "queue"), multiprocessing.get_context("spawn")
        for first in range(0, items, 500):
            await asyncio.gather(*(queue.put("x") for _ in range(min(500, items - first))))
        workers = [context.Process(target=work, args=(cluster.endpoints, items)) for _ in range(WORKERS)]
        for worker in workers:
            worker.start()
        try:
            await drain(queue, workers, items // 2)
            await cluster.kill(leader := await cluster.leader())
            await cluster.leader()
            await cluster.restart(leader)
            await drain(queue, workers, 0)
        finally:
            for worker in workers:
                worker.kill()
                worker.join()
        done = {entry.key: entry.value async for entry in kv.scan("done/")}
        assert done == {b"done/%d" % (number + 1): b"1" for number in range(items)}
        return [10 * int(entry.value) / items async for entry in kv.scan("requests/")]


if __name__ == "__main__":
    tenths = asyncio.run(run(int(sys.argv[1])))
    click.echo(f"Each item was finished once. Requests for one item: {[round(one, 2) for one in tenths]}")
    sys.exit(tenths[-1] > 1.2 * tenths[0])
