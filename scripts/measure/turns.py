"""One client that writes to etcd and to paxoskv in turns of a tenth of a second.

The speed of a small virtual machine changes from one second to the next. Consecutive runs of several seconds would
measure the machine more than the servers. Turns this short see nearly the same machine.
"""

from __future__ import annotations

import asyncio
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

import uvloop

from paxoskv import connect
from paxoskv.cli.proof.bench_worker import Job, Tally, run_client
from paxoskv.client import Client
from paxoskv.grpc import client as grpc
from scripts.bench_etcd import HOST, Load, Plan, etcd_cluster, find_leader, quantile_ms
from scripts.measure.clusters import cluster

TURN_S = 0.1
WARMUP_S = 1.0
VALUE_BYTES = 256
KEYS = 10_000


class Turn(NamedTuple):
    """The median latency of a put, theirs and ours, in one turn each."""

    etcd_ms: float
    paxoskv_ms: float


def put_in_turns(parent: Path, turns: int) -> list[Turn]:
    """Run both clusters at once, with their data below `parent`, and load one while the other waits."""
    with (
        tempfile.TemporaryDirectory(prefix=".turns-", dir=parent) as directory,
        etcd_cluster(3, Path(directory)) as (_, ports),
        cluster(parent) as made,
    ):
        leader = asyncio.run(find_leader(ports, Path(directory)))
        return uvloop.run(_take_turns(leader, made.endpoints, turns))


async def _take_turns(etcd_port: int, endpoints: str, turns: int) -> list[Turn]:
    async with await grpc.connect(HOST, etcd_port) as etcd, connect(endpoints) as kv:
        await _etcd_ms(etcd, etcd_port, WARMUP_S)
        await _paxoskv_ms(kv, WARMUP_S)
        taken = []
        for _ in range(turns):
            taken.append(Turn(await _etcd_ms(etcd, etcd_port, TURN_S), await _paxoskv_ms(kv, TURN_S)))
    return taken


async def _etcd_ms(connection: grpc.Channel, port: int, seconds: float) -> float:
    """Return the median latency of puts to etcd, one after the other."""
    plan = Plan("put", port, 1, 1, seconds, VALUE_BYTES, KEYS, start_at=0.0)
    outcome = await Load(plan, [connection]).run()
    assert not outcome.errors, "etcd refused a put"
    return quantile_ms(sorted(outcome.latencies_ns), 0.5) or 0.0


async def _paxoskv_ms(kv: Client, seconds: float) -> float:
    """Return the median latency of puts to paxoskv, one after the other, as `paxoskv bench` measures them."""
    job = Job("", "put", 1, 1, seconds, 0.0, VALUE_BYTES, KEYS, 0.0, seed=0)
    tally = Tally()
    await run_client(job, 0, kv, time.monotonic(), tally)
    assert not tally.errors, f"paxoskv refused puts: {tally.errors}"
    return tally.histogram.percentile_ms(50)
