"""The operations of `paxoskv bench`, and their keys and values.

`scripts.measure` runs this file in earlier releases too, so it imports nothing of paxoskv but the public client.
"""

from __future__ import annotations

import os
import re
import time
from collections.abc import Awaitable, Callable
from functools import partial
from random import Random
from typing import Any

from paxoskv import Client, ops

Call = Callable[[], Awaitable[Any]]
Make = Callable[[Client, "Keys", Random, int], Call]
"""Makes the call that one client repeats. The number is the size of a value, in bytes."""

STAMP_BYTES = 8
"""Each value begins with the time of its write, in nanoseconds of the machine's monotonic clock."""

TXN_KEYS = 3
PREFIX = b"bench/"
_KEY = PREFIX + b"%08d"
ANY_KEY = re.compile(rb"bench/00[0-9]{6}")
"""Matches the keys of every run, and no others."""
_BRIEFLY_S = 60.0
_NEVER = 2**62


class Keys:
    """The keys of a run."""

    def __init__(self, count: int) -> None:
        self._count = count

    def key(self, number: int) -> bytes:
        """Return one of the keys."""
        return _KEY % (number % self._count)

    def any(self, random: Random) -> bytes:
        """Return a random one."""
        return _KEY % int(random.random() * self._count)  # randrange would take longer than all else here


def put(kv: Client, keys: Keys, random: Random, value_bytes: int) -> Call:
    """Set a key."""
    filler = _filler(value_bytes)
    return lambda: kv.put(keys.any(random), _value(filler, value_bytes))


def get(kv: Client, keys: Keys, random: Random, value_bytes: int) -> Call:
    """Read a key."""
    return lambda: kv.get(keys.any(random))


def read_all(kv: Client, keys: Keys, random: Random, value_bytes: int) -> Call:
    """Read all keys, in pages. The call returns how many there were."""
    read = partial(kv.range, start=keys.key(0), end=keys.key(-1) + b"\0")

    async def pages() -> int:
        page = await read()
        count = len(page.entries)
        while page.more:
            page = await read(continuation=page.continuation)
            count += len(page.entries)
        return count

    return pages


def txn(kv: Client, keys: Keys, random: Random, value_bytes: int) -> Call:
    """Compare three keys with conditions that are always true, and set them."""
    filler = _filler(value_bytes)

    def transaction() -> Awaitable[Any]:
        names = [keys.any(random) for _ in range(TXN_KEYS)]
        value = _value(filler, value_bytes)
        return kv.txn(
            compare=[ops.modified(name, "<", _NEVER) for name in names], then=[ops.put(name, value) for name in names]
        )

    return transaction


def lease(kv: Client, keys: Keys, random: Random, value_bytes: int) -> Call:
    """Grant a lease and revoke it: two writes."""

    async def grant_and_revoke() -> None:
        granted = await kv.grant(_BRIEFLY_S)
        await kv.revoke(granted.lease)

    return grant_and_revoke


OPERATIONS: dict[str, Make] = {"put": put, "get": get, "range": read_all, "txn": txn, "lease": lease}

VALUES = {"put": 1, "get": 1, "txn": TXN_KEYS, "lease": 0, "watch": 1}
"""The number of values in one operation or event. A range carries all keys."""


def written_ns(value: bytes) -> int:
    """Return when a value was written."""
    return int.from_bytes(value[:STAMP_BYTES], "big")


def _filler(value_bytes: int) -> bytes:
    return os.urandom(value_bytes)[STAMP_BYTES:]


def _value(filler: bytes, value_bytes: int) -> bytes:
    return time.monotonic_ns().to_bytes(STAMP_BYTES, "big")[:value_bytes] + filler
