"""Large reads neither hold up other calls nor fill the memory (H5, P42)."""

import asyncio
import json
import tracemalloc
from contextlib import closing
from random import Random
from types import SimpleNamespace

import pytest

from paxoskv.etcd.methods import COMPACT
from paxoskv.internal.time_budget import SLICE_S
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.state.range_queries import Query, select
from paxoskv.kv.state.store import Store
from paxoskv.node.reads import executor, view
from paxoskv.node.settings import parse_address
from tests.etcd.conftest import error_of
from tests.node.lab import Lab
from tests.support import eventually


def test_a_page_of_the_past_is_counted_without_looking_at_every_key():
    store, random = Store(KvLimits()), Random(1)
    for number in range(0, 1000, 2):
        store.put(b"%03d" % number, b"")

    def disturb():
        key = b"%03d" % random.randrange(1000)
        return store.delete(key) or store.put(key, b"")

    for _ in range(60):
        disturb()
    steps = [step or disturb() for step in select(store, Query(b"100", b"900", limit=2, revision=500, scan_max=7))]
    assert (steps[-1].total, len(steps) < 12) == (400, True)


@pytest.fixture
async def paused(etcd, monkeypatch):
    """Reads of all keys count as large. They pause while they are in the returned list."""
    queries = []

    def pausing(store, query, totals):
        if not query.end:
            queries.append(query)
        while query in queries:
            yield None
        yield from select(store, query, totals)

    monkeypatch.setattr(view, "select", pausing)
    monkeypatch.setattr(executor, "LARGE_KEYS", 1)
    await asyncio.gather(etcd.put(b"a"), etcd.put(b"b"))
    return queries


async def test_a_small_read_passes_large_ones(etcd, paused):
    large = asyncio.gather(*(etcd.keys() for _ in range(executor.READINGS_MAX)))
    await eventually(lambda: len(paused) == executor.READINGS_MAX, 20)
    assert await asyncio.wait_for(etcd.keys(b"a", b"b"), 20) == [b"a"]
    paused.clear()
    await large


async def test_a_running_read_outlasts_a_compaction(etcd, paused):
    """The read that names its revision has not begun when the compaction comes."""
    read, error = asyncio.ensure_future(etcd.keys()), asyncio.ensure_future(error_of(etcd.keys(revision=3)))
    await eventually(lambda: len(paused) == 2, 20)
    await etcd.put(b"a")
    await etcd(COMPACT, await etcd.put(b"c"))
    paused.clear()
    assert (await read, (await error).split()[0]) == ([b"a", b"b"], "OUT_OF_RANGE")


EVERYTHING = {"key": "AA==", "range_end": "AA=="}


@pytest.mark.parametrize(
    ("path", "request_", "copies"),
    [("range", EVERYTHING, 1), ("txn", {"success": [{"request_range": EVERYTHING}]}, 2)],
    ids=["range", "txn"],
)
async def test_a_large_response_is_not_copied_on_its_way(kv, http, path, request_, copies):
    """The node holds the encoded response, and never all of its JSON."""
    keys, value = 2000, bytes(10_000)
    await kv.put_all({f"{number}": value for number in range(keys)})
    received_bytes = 0
    tracemalloc.start()
    try:
        async with http.post(f"/v3/kv/{path}", json=request_) as answer:
            async for chunk in answer.content.iter_any():
                received_bytes += len(chunk)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert received_bytes > keys * len(value) * 4 / 3
    assert peak_bytes < (copies + 0.6) * keys * len(value)


@pytest.mark.parametrize(
    ("path", "request_", "field"),
    [("kv/range", EVERYTHING, "kvs"), ("lease/keepalive", {"ID": 1}, "result")],
    ids=["large", "stream"],
)
async def test_a_response_without_a_length_ends_an_http_1_0_connection(config, kv, path, request_, field):
    """HTTP/1.0 has no chunks, so only the end of the connection marks the end of the response."""
    await kv.put("large", bytes(1 << 20))
    body = json.dumps(request_)
    head = f"POST /v3/{path} HTTP/1.0\r\nHost: localhost\r\nConnection: keep-alive\r\nContent-Length: {len(body)}"
    reader, writer = await asyncio.open_connection(*parse_address(config.http_address))
    with closing(writer):
        writer.write(f"{head}\r\n\r\n{body}".encode())
        async with asyncio.timeout(20):
            answer = await reader.read()
    assert field in json.loads(answer.partition(b"\r\n\r\n")[2])


async def test_a_long_read_shares_the_time_for_scans_and_a_short_one_does_not_wait_for_it():
    """P42."""
    lab = Lab()
    owner = SimpleNamespace(source=SimpleNamespace(machine=None, backlog=None), scheduler=lab.scheduler)
    lab.scheduler.scans.spend(SLICE_S)
    short, long = (asyncio.create_task(executor.Reading(owner, None, None).spend(keys)) for keys in (10, 3_000))
    await short
    assert not long.done()
    lab.end_turn()
    await long
