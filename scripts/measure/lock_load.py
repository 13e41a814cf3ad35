"""One caller of one store, through its usual Python client: python lock_load.py STORE ENDPOINTS

Each line on stdin is `OPERATION SECONDS`. The answer is a line with the number of calls per second.
"""

from __future__ import annotations

import asyncio
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from contextlib import AbstractAsyncContextManager, AbstractContextManager, asynccontextmanager, nullcontext, suppress
from functools import partial
from importlib import import_module
from typing import Any, NamedTuple

VALUE = b"v" * 256
TTL_S = 10
POLL_S = 0.1
"""How long a waiter for a lock in NATS sleeps between its attempts. redis-py's lock sleeps as long."""


class Calls(NamedTuple):
    """What is measured of a blocking client. new_lock: returns an object that has `acquire(blocking=False)`."""

    put: Callable[[], object]
    get: Callable[[], object]
    new_lock: Callable[[], Any]


def _taking(lock: AbstractContextManager[Any]) -> Callable[[], None]:
    def take() -> None:
        with lock:
            pass

    return take


def _expect_refusal(is_acquired: object) -> None:
    if is_acquired:
        raise RuntimeError("a lock that should be taken was acquired: a turn must be shorter than its TTL")


def _paxoskv(endpoints: str) -> Calls:
    sync = import_module("paxoskv.sync")
    kv = sync.connect(endpoints, timeout_s=60).open()
    return Calls(lambda: kv.put("key", VALUE), lambda: kv.get("key"), lambda: sync.Lock(kv, "lock", ttl_s=TTL_S))


def _zookeeper(endpoint: str) -> Calls:
    zk = import_module("kazoo.client").KazooClient(endpoint)
    zk.start(60)
    zk.ensure_path("/key")
    return Calls(lambda: zk.set("/key", VALUE), lambda: zk.get("/key"), lambda: zk.Lock("/lock"))


def _redis(endpoint: str) -> Calls:
    redis = import_module("redis").Redis.from_url(f"redis://{endpoint}")
    return Calls(lambda: redis.set("key", VALUE), lambda: redis.get("key"), lambda: redis.lock("lock", timeout=TTL_S))


def _answer(line: object) -> None:
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


def _turns() -> Iterator[tuple[str, Iterator[None]]]:
    """Yield each operation, with an iterator that ends with its turn and then prints the rate."""

    def calls(seconds: float) -> Iterator[None]:
        began_s, count = time.monotonic(), 0
        while time.monotonic() - began_s < seconds:
            yield
            count += 1
        _answer(count / (time.monotonic() - began_s))

    _answer("ready")
    for line in sys.stdin:
        operation, seconds = line.split()
        yield operation, calls(float(seconds))


async def _paxoskv_asyncio(endpoints: str) -> None:
    async with import_module("paxoskv").connect(endpoints, timeout_s=60) as kv:
        await _take_turns({"put": lambda: kv.put("key", VALUE), "get": lambda: kv.get("key")}, nullcontext)


async def _etcd(endpoint: str) -> None:
    host, port = endpoint.split(":")
    async with import_module("aetcd").Client(host, int(port)) as etcd:

        async def lock() -> None:
            held = etcd.lock(b"lock", ttl=TTL_S)
            if not await held.acquire(timeout=60):
                raise TimeoutError("etcd's lock was not acquired")
            await held.release()

        async def refuse() -> None:
            # aetcd leaves a lease behind for each refusal. A longer one would expire in another store's turn.
            _expect_refusal(await etcd.lock(b"lock", ttl=1).acquire(timeout=0))

        calls = {"put": lambda: etcd.put(b"key", VALUE), "get": lambda: etcd.get(b"key")}
        await _take_turns(calls | {"lock": lock, "refuse": refuse}, lambda: etcd.lock(b"lock", ttl=TTL_S))


_NATS_WRITE_IN_FLIGHT = 10164
"""NATS refuses a conditional write with this code while an earlier write of the key is still under way."""


async def take_nats_lock(bucket: Any, taken: type[Exception]) -> None:
    """Take and release a lock. nats-py has none, so this creates a key, which raises `taken` if it exists.

    Polling gives NATS a high rate: the last holder takes the lock again while the others sleep.
    """
    while True:
        try:
            revision = await bucket.create("lock", b"holder")
        except taken:
            await asyncio.sleep(POLL_S)
        else:
            break
    while True:
        try:
            await bucket.delete("lock", last=revision)
        except Exception as error:
            if getattr(error, "err_code", None) != _NATS_WRITE_IN_FLIGHT:
                raise
        else:
            return


async def _nats(endpoints: str) -> None:
    """endpoints: the leaders of the buckets `values` and `locks`."""
    nats = import_module("nats")
    values_url, locks_url = (f"nats://{endpoint}" for endpoint in endpoints.split(","))
    async with await nats.connect(values_url) as for_values, await nats.connect(locks_url) as for_locks:
        values = await for_values.jetstream(timeout=60).key_value("values")
        locks = await for_locks.jetstream(timeout=60).key_value("locks")
        taken = nats.js.errors.KeyWrongLastSequenceError

        @asynccontextmanager
        async def holding() -> AsyncIterator[None]:
            await locks.create("lock", b"holder")
            yield
            await locks.delete("lock")

        async def refuse() -> None:
            with suppress(taken):
                _expect_refusal(await locks.create("lock", b"holder"))

        calls = {"put": lambda: values.put("key", VALUE), "get": lambda: values.get("key")}
        await _take_turns(calls | {"lock": partial(take_nats_lock, locks, taken), "refuse": refuse}, holding)


async def _take_turns(
    calls: Mapping[str, Callable[[], Awaitable[object]]], holding: Callable[[], AbstractAsyncContextManager[Any]]
) -> None:
    for operation, turn in _turns():
        async with holding() if operation == "refuse" else nullcontext():
            for _ in turn:
                await calls[operation]()


def main(store: str, endpoints: str) -> None:
    """Take turns until stdin ends."""
    if asynchronous := {"paxoskv-asyncio": _paxoskv_asyncio, "etcd": _etcd, "nats": _nats}.get(store):
        asyncio.run(asynchronous(endpoints))
        return
    put, get, new_lock = {"paxoskv": _paxoskv, "zookeeper": _zookeeper, "redis": _redis}[store](endpoints)
    lock = new_lock()
    calls = {"put": put, "get": get, "lock": _taking(lock)}
    calls["refuse"] = lambda: _expect_refusal(lock.acquire(blocking=False))
    for operation, turn in _turns():
        with new_lock() if operation == "refuse" else nullcontext():
            for _ in turn:
                calls[operation]()


if __name__ == "__main__":
    main(*sys.argv[1:])
