"""Steps that get a queue into trouble."""

from contextlib import suppress

import paxoskv


async def fail_one(queue):
    with suppress(OSError):
        async with queue.claim():
            raise OSError("\x1b[2Jfull")


async def park(kv, name, value="bad", key=None):
    queue = paxoskv.Queue(kv, name, max_attempts=1)
    await queue.put(value, key=key)
    await fail_one(queue)
    return queue
