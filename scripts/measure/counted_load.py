"""The client process of `scripts.measure cost`: python counted_load.py ENDPOINTS VALUE_BYTES [new]

It reads lines like "put 6400", carries out that many operations with 64 clients, and answers with the number of the
leader. It uses only the public API, so the interpreter of any checkout can run it. With "new", every put creates a
key.
"""

from __future__ import annotations

import asyncio
import gc
import os
import sys
from collections.abc import Iterator
from contextlib import AsyncExitStack
from itertools import cycle, islice

import uvloop

from paxoskv import Client, connect

CLIENTS = 64
CONNECTIONS = 8
KEYS = [b"bench/%08d" % number for number in range(1024)]
EXPIRING_KEYS = [b"brief/%08d" % number for number in range(len(KEYS))]
TIMEOUT_S = 300.0
TTL_S = 3600


async def _work(kv: Client, op: str, keys: Iterator[bytes], value: bytes) -> None:
    if op == "put_with_ttl":
        for key in keys:
            await kv.put(key, value, ttl_s=TTL_S)
    else:
        for key in keys:
            await (kv.put(key, value) if op == "put" else kv.get(key))


async def main(endpoints: str, value: bytes, creates_keys: bool) -> None:
    """Obey the lines on stdin until it ends."""
    new_keys = map(b"bench/%08d".__mod__, range(sys.maxsize))
    async with AsyncExitStack() as stack:
        shared = [await stack.enter_async_context(connect(endpoints, timeout_s=TIMEOUT_S)) for _ in range(CONNECTIONS)]
        while line := await asyncio.to_thread(sys.stdin.readline):
            op, count = line.split()
            pool = EXPIRING_KEYS if op == "put_with_ttl" else KEYS
            keys = islice(new_keys if creates_keys and op != "get" else cycle(pool), int(count))
            await asyncio.gather(*(_work(kv, op, keys, value) for kv in islice(cycle(shared), CLIENTS)))
            _, leader = (await shared[0].get(KEYS[0])).ballot
            os.write(sys.stdout.fileno(), b"%d\n" % leader)


if __name__ == "__main__":
    gc.set_threshold(50_000, 20, 50)  # as `paxoskv bench` does
    uvloop.run(main(sys.argv[1], os.urandom(int(sys.argv[2])), sys.argv[3:] == ["new"]))
