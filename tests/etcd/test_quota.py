"""A full store, as recipes, etcd's clients, the page and Prometheus see it."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from itertools import count

import pytest

from paxoskv import (
    Barrier,
    Election,
    Lock,
    Partitioner,
    PeriodicJob,
    Queue,
    QuotaExceeded,
    RateLimiter,
    RWLock,
    Semaphore,
)
from paxoskv.etcd import messages as m, methods
from tests.etcd.conftest import error_of
from tests.web.nodes import config_in


@pytest.fixture
def config(tmp_path, ports):
    return replace(config_in(tmp_path, ports), quota_bytes=1_000_000)


async def test_a_full_store_has_etcds_error_and_alarm_until_keys_are_deleted(etcd, kv, http):
    lease = await etcd.grant()
    with suppress(QuotaExceeded):
        for at in count():
            await kv.put(f"k{at}", bytes(100_000))
    assert await error_of(etcd.put(b"new")) == "RESOURCE_EXHAUSTED mvcc: database space exceeded"
    assert (await etcd(methods.KEEP_ALIVE, lease)).TTL == 600
    await etcd(methods.ALARM, m.AlarmAction.DEACTIVATE, 1, m.AlarmType.NOSPACE)
    assert list((await etcd(methods.ALARM)).alarms) == [m.AlarmMember(1, m.AlarmType.NOSPACE)]
    status = await etcd(methods.STATUS)
    assert (status.dbSize, list(status.errors)) == (1_000_000, ["memberID:1 alarm:NOSPACE "])

    metrics = await (await http.get("/metrics")).text()
    assert "paxoskv_server_quota_used_bytes 1e+06" in metrics
    assert 'paxoskv_server_client_requests_total{kind="write",outcome="quota_exceeded"} 2.0' in metrics

    await etcd(methods.DELETE_RANGE, b"k0")
    await etcd.put(b"new")
    assert not (await etcd(methods.ALARM)).alarms


async def test_recipes_work_in_a_full_store_and_consumers_empty_a_queue_that_has_filled_it(kv):
    queue, claimed = Queue(kv, "jobs"), []
    with suppress(QuotaExceeded):
        while True:
            await queue.put(bytes(100_000))

    async def consume():
        with suppress(TimeoutError):
            while True:
                async with queue.claim(0) as item:
                    claimed.append(item.number)

    for recipe in (
        Lock(kv, "a"),
        RWLock(kv, "b").read(),
        Semaphore(kv, "c", 2),
        Election(kv, "d"),
        Barrier(kv, "e", 1),
    ):
        async with recipe:
            pass
    async with Partitioner(kv, "f", ["part"]) as parts:
        assert await parts.share() == ["part"]
    assert await PeriodicJob(kv, "g", 1e6).run(kv.sync)
    with pytest.raises(QuotaExceeded):
        await RateLimiter(kv, "h", 1, 60).hit()
    size = await queue.size()
    await asyncio.gather(consume(), consume(), consume())
    assert sorted(claimed) == list(range(1, size + 1))
    await queue.put("again")
