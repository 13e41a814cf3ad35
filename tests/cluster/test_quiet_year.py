"""Nothing in a quiet cluster grows with its age. Real nodes get a day's events, and then their log time skips a day."""

import gc
from collections import Counter, deque
from contextlib import AsyncExitStack

import pytest

import paxoskv
from paxoskv.kv.history import deleted_ranges, recent_changes
from paxoskv.node.config import NodeConfig
from paxoskv.node.keys import revision_times
from paxoskv.node.replication.log_time import LogClock
from paxoskv.node.state import checkpoint_schedule, checkpointer
from paxoskv.paxos import log
from tests.nodes import PATIENCE_S, Running, config_in
from tests.support import LOOPBACK, eventually

pytestmark = [pytest.mark.cluster, pytest.mark.long]

HALF_DAYS = 183
DAY_MS = 86_400_000
BOUNDED = {"Histogram._counts", "Histogram._noted", "_Increase._seen", "Connectivity._began_s"}
"""Histograms fill slowly, up to a fixed length. The rounds of one election timeout vary with the machine's speed."""


def count_items():
    """Return the number of our objects by class, and of the items in their containers by attribute."""
    gc.collect()
    counts = Counter()
    for one in gc.get_objects():
        kind = type(one)
        if str(kind.__module__).startswith("paxoskv."):
            counts[kind.__name__] += 1
            for name in (*getattr(one, "__dict__", ()), *getattr(kind, "__slots__", ())):
                value = getattr(one, name, None)
                if isinstance(value, dict | list | set | deque) and not getattr(value, "maxlen", None):
                    counts[f"{kind.__name__}.{name}"] += len(value)
    return counts


async def live_a_day(endpoints, day):
    async with paxoskv.connect(endpoints, timeout_s=PATIENCE_S) as kv, kv.watch(f"report/{day}") as watch:
        async with paxoskv.Lock(kv, f"lock/{day}", ttl_s=600):
            await kv.put(f"report/{day}", "done", ttl_s=3_600)
        async for _ in watch:
            break
        await paxoskv.PeriodicJob(kv, "job", 0.001, ttl_s=600).run(list)


async def test_the_second_half_of_a_year_adds_nothing(tmp_path, ports, monkeypatch):
    """The limits of the history and of the logs are lowered, so that the first half reaches them."""
    skips_ms = []
    advance = LogClock.advance
    monkeypatch.setattr(LogClock, "advance", lambda clock: advance(clock) + (skips_ms.pop() if skips_ms else 0))
    monkeypatch.setattr(checkpoint_schedule, "START_S_MIN", 300 * checkpoint_schedule.SLOT_S)
    monkeypatch.setattr(checkpointer, "REST_FACTOR", 0)
    monkeypatch.setattr(recent_changes, "OLD_EVENTS_MAX", 64)
    monkeypatch.setattr(recent_changes, "_SEGMENT_EVENTS_MAX", 4)
    monkeypatch.setattr(deleted_ranges, "SPANS_MAX", 16)
    monkeypatch.setattr(log, "TAIL_SLOTS", 16)
    monkeypatch.setattr(revision_times, "THIN_EVERY", 8)  # A node takes a sample in each real second.
    monkeypatch.setattr(revision_times, "PRECISION", 2)
    cluster = config_in(tmp_path, ports, 3).cluster
    endpoints = [f"{LOOPBACK}:{port}" for port in ports.take(3)]
    counts = []
    nodes = []

    async def are_histories_trimmed():
        statuses = [await node.status() for node in nodes]
        return all(status["revision"] - status["compacted_revision"] <= 64 for status in statuses)

    async with AsyncExitStack() as stack:
        for number, endpoint in enumerate(endpoints, 1):
            config = NodeConfig(
                node=number,
                directory=tmp_path / str(number),
                cluster=cluster,
                listen_client=endpoint,
                bootstrap=True,
                election_timeout_s=5.0,
            )
            nodes.append(await stack.enter_async_context(Running(config)))
        for half in range(2):
            for day in range(HALF_DAYS):
                skips_ms.append(DAY_MS)
                await live_a_day(endpoints, half * HALF_DAYS + day)
            await eventually(are_histories_trimmed, PATIENCE_S)
            counts.append(count_items())
        status = await nodes[0].status()
    grown = {name: more for name, more in (counts[1] - counts[0]).items() if more >= HALF_DAYS}
    assert set(grown) <= BOUNDED, grown
    assert status["compacted_slot"] > status["applied_slot"] / 2
