"""The calls of `width` from Python: python width_load.py SIDE ENDPOINTS KEYS

It reads the name of a call from each line of its input, and answers with the seconds that the call took.
"""

from __future__ import annotations

import asyncio
import importlib
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass, field
from itertools import count, islice
from typing import Any

import click

import paxoskv

CUSTOMERS = 8000
ETCD_OPERATIONS = 100
"""In one transaction. etcd allows 128."""

Calls = dict[str, Callable[[], Awaitable[object]]]


@dataclass(frozen=True)
class Flags:
    """The settings of one customer."""

    beta: bool = False
    limit: int = 600


@dataclass(frozen=True)
class Config:
    """The settings of a service."""

    customers: dict[str, Flags] = field(default_factory=dict)


def pairs(folder: str, keys: int) -> Iterator[tuple[bytes, bytes]]:
    """Yield keys with values of 100 bytes."""
    return ((f"{folder}/{number:07}".encode(), b"%0100d" % number) for number in range(keys))


def _spread(keys: int, wanted: int) -> list[bytes]:
    return [b"big/%07d" % (number * keys // wanted) for number in range(wanted)]


async def _serve(calls: Calls) -> None:
    while name := (await asyncio.to_thread(sys.stdin.readline)).strip():
        began_s = time.perf_counter()
        await calls[name]()
        click.echo(time.perf_counter() - began_s)


async def with_paxoskv(endpoints: str, keys: int) -> None:
    """Serve the calls with the asyncio client."""
    few, many, limits = _spread(keys, 100), _spread(keys, 10_000), count(1)

    async def open_settings() -> None:
        await kv.put_all((f"web/customers/c{number}/limit", "0") for number in range(CUSTOMERS))
        await settings.open()

    async def change_flag() -> None:
        await kv.put("web/customers/c7/limit", str(limit := next(limits)))
        await settings.refreshed()
        assert settings.current.customers["c7"].limit == limit

    async with paxoskv.connect(endpoints, timeout_s=120) as kv:
        settings = paxoskv.Settings(kv, "web/", Config)
        await _serve(
            {
                "fill": lambda: kv.put_all(pairs("big", keys)),
                "lock": paxoskv.Lock(kv, "deploy", ttl_s=600).acquire,
                "get 100": lambda: kv.get_many(few),
                "get 10,000": lambda: kv.get_many(many),
                "open settings": open_settings,
                "change a flag": change_flag,
            }
        )


async def with_etcd(endpoint: str, keys: int) -> None:
    """Serve them with aetcd, as transactions that run at once. Unlike `get_many`, those read different revisions."""
    few, many = _spread(keys, 100), _spread(keys, 10_000)
    host, _, port = endpoint.rpartition(":")

    async def run(operations: Iterator[Any], at_once: int) -> None:
        async def run_some() -> None:
            while some := list(islice(operations, ETCD_OPERATIONS)):
                await etcd.transaction([], some, [])

        await asyncio.gather(*(run_some() for _ in range(at_once)))

    async with importlib.import_module("aetcd").Client(host, int(port)) as etcd:
        put, get = etcd.transactions.put, etcd.transactions.get
        await _serve(
            {
                "fill": lambda: run((put(*pair) for pair in pairs("big", keys)), 8),
                "get 100": lambda: run(map(get, few), 1),
                "get 10,000": lambda: run(map(get, many), len(many) // ETCD_OPERATIONS),
            }
        )


if __name__ == "__main__":
    asyncio.run((with_etcd if sys.argv[1] == "etcd" else with_paxoskv)(sys.argv[2], int(sys.argv[3])))
