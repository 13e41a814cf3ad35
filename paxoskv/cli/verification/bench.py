"""`bench`: run a closed-loop load from several processes, and report throughput and latency."""

from __future__ import annotations

import asyncio
import json
import os
import sys
import time
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from itertools import batched
from typing import Any

import click
from click.core import ParameterSource

from paxoskv.aio import Client, Lease
from paxoskv.cli.common.async_runner import perform
from paxoskv.cli.common.failures import BUG, DENIED, DONE, UNAVAILABLE, Failure, failure_of
from paxoskv.cli.common.options import ClientOptions, Seconds, client_options
from paxoskv.cli.common.output import count_text, print_message, print_result
from paxoskv.cli.common.progress import ProgressLine
from paxoskv.cli.common.relayed_advice import message_of
from paxoskv.cli.verification.bench_operations import ANY_KEY, OPERATIONS, PREFIX, STAMP_BYTES, VALUES, Keys
from paxoskv.cli.verification.bench_worker import Job, job_line
from paxoskv.client import ops
from paxoskv.client.arguments import parse_endpoints
from paxoskv.errors import LoginFailed, PaxoskvError, PermissionDenied
from paxoskv.internal.advice import advice
from paxoskv.internal.histogram import Histogram
from paxoskv.internal.python_command import module_command

CLIENTS_PER_PROCESS = 64
CLIENTS_PER_CONNECTION = 8
"""Like a program with many tasks and one client object."""

WATCHERS = 100
WATCHERS_PER_CONNECTION = 100

HEAD_START_S = 0.1
"""Time for the start signal to reach every process."""

PRELOADING_MAX = 256
DELETES_PER_TXN = 100
_LINE_BYTES_MAX = 1 << 22
_OF_MEASUREMENTS = (
    "clients",
    "connections",
    "seconds",
    "value_size",
    "keys",
    "processes",
    "warmup",
    "watchers",
    "leases",
)


@dataclass(frozen=True, slots=True)
class Plan:
    """A run. loads: one job per load process. watching: the job of the watchers' process, if there is one.

    leases: the number of background leases. measures_events: the result describes the watchers' events, not the load.
    """

    loads: Sequence[Job]
    watching: Job | None
    leases: int
    measures_events: bool


@click.command("bench")
@click.option("--op", type=click.Choice([*OPERATIONS, "watch"]), help="Operation to measure.")
@click.option(
    "--clients", type=click.IntRange(1, 10_000), default=64, help="Clients, each in a closed loop (default: 64)."
)
@click.option(
    "--connections",
    type=click.IntRange(1, 10_000),
    help="Connections shared by the clients (default: one per 8 clients).",
)
@click.option("--seconds", type=Seconds(0.1, 86_400), default=10.0, help="Duration (default: 10).")
@click.option(
    "--value-size", type=click.IntRange(0, 1 << 20), default=256, metavar="B", help="Bytes per value (default: 256)."
)
@click.option("--processes", type=click.IntRange(1, 64), help="Load processes (default: one per 64 clients).")
@click.option("--keys", type=click.IntRange(1, 1_000_000), default=10_000, help="Distinct keys (default: 10,000).")
@click.option("--warmup", type=Seconds(0, 3600), default=1.0, help="Warm-up time, not measured (default: 1).")
@click.option(
    "--watchers",
    type=click.IntRange(0, 10_000),
    help="Background watchers, one key each. With --op watch they watch all keys (default: 100).",
)
@click.option("--leases", type=click.IntRange(0, 50_000), default=0, help="Background leases (default: 0).")
@click.option("--clean", is_flag=True, help="Delete the keys of this run and of earlier ones. Works without --op too.")
@client_options(timeout_s=30.0)
def bench_command(
    client: ClientOptions,
    op: str | None,
    clients: int,
    connections: int | None,
    seconds: float,
    value_size: int,
    processes: int | None,
    keys: int,
    warmup: float,
    watchers: int | None,
    leases: int,
    clean: bool,
) -> int:
    """Measure operations per second and latencies. Latencies include retries after failures.

    The keys start with bench/, and stay unless --clean is given. max_ms is the longest gap that any client saw. txn
    compares three keys and sets them. lease grants a lease and revokes it. With watch, clients put keys, and each event
    that a watcher receives is one operation, timed from before the put. Use few clients to measure latency, and many to
    measure throughput.

    \b
      paxoskv bench --op put --clients 64
      paxoskv bench --op put --watchers 1000       with background watchers
      paxoskv bench --op put --leases 10000        with background leases
      paxoskv bench --op txn
      paxoskv bench --op range --keys 1000         each operation reads all keys
      paxoskv bench --op watch --watchers 100 --clients 8
    """
    if op is None:
        return _only_clean(client, clean)
    measures_events = op == "watch"
    if measures_events and value_size < STAMP_BYTES:
        raise click.UsageError(f"--op watch needs values of at least {STAMP_BYTES} bytes, to hold a timestamp.")
    endpoints = parse_endpoints(client.endpoints)
    sharing = min(clients, connections or max(processes or 1, -(-clients // CLIENTS_PER_CONNECTION)))
    count = min(sharing, processes or _processes(clients))
    load = "put" if measures_events else op
    target = client.endpoints, load, clients, sharing
    job = Job(*target, seconds, warmup, value_size, keys, client.timeout_s, seed=0, access=client.access)
    watching = _watching(job, measures_events, WATCHERS if watchers is None and measures_events else watchers or 0)
    results = asyncio.run(_run(Plan(_shares(job, count), watching, leases, measures_events)))
    document = {"op": op, "clients": clients, **results, "value_size": value_size, "nodes": len(endpoints)}
    document |= {"processes": count, "connections": sharing, "keys": keys, "leases": leases}
    document["bytes_per_s"] = round(document["ops_per_s"] * VALUES.get(op, keys) * value_size)
    return _finish(client, document, clean)


def _only_clean(client: ClientOptions, clean: bool) -> int:
    """Delete the keys of earlier runs. Raises: UsageError if that was not asked for, or a measurement was too."""
    source = click.get_current_context().get_parameter_source
    if not clean or any(source(name) is ParameterSource.COMMANDLINE for name in _OF_MEASUREMENTS):
        raise click.UsageError(f"Missing option '--op'. Choose from: {', '.join(OPERATIONS)}, watch.")
    counts = perform(client, lambda kv: _leftovers(kv, clean))
    print_result(client.as_json, counts, _leftovers_text(counts))
    return DONE


def _finish(client: ClientOptions, document: dict[str, Any], clean: bool) -> int:
    """Count or delete the keys, print the results, and return the exit code."""
    try:
        counts = perform(client, lambda kv: _leftovers(kv, clean))
    except PaxoskvError as error:  # the measurement must not be lost
        print_result(client.as_json, {**document, "keys_left": None, "keys_deleted": None}, _text(document))
        print_message(
            advice("keys may be left under bench/, and `paxoskv bench --clean` deletes them: {}", message_of(error))
        )
        code = failure_of(type(error).__name__, "").code if clean else DONE
    else:
        print_result(client.as_json, document | counts, advice("{}\n{}", _text(document), _leftovers_text(counts)))
        code = DONE
    if not document["ops"]:
        kinds = ", ".join(document["error_kinds"])
        print_message(f"no operation succeeded, {document['errors']} failed ({kinds or 'none ended'})")
        codes = {failure_of(kind, "").code for kind in document["error_kinds"]}
        return DENIED if codes == {DENIED} else UNAVAILABLE
    return code


async def _leftovers(kv: Client, clean: bool) -> dict[str, int]:
    """Count the keys that runs have written, or delete them. Other keys under the prefix are somebody's own."""
    keys = [entry.key async for entry in kv.scan(PREFIX, keys_only=True) if ANY_KEY.fullmatch(entry.key)]
    if not clean:
        return {"keys_left": len(keys), "keys_deleted": 0}
    for part in batched(keys, DELETES_PER_TXN, strict=False):
        await kv.txn(then=[ops.delete(key) for key in part])
    return {"keys_left": 0, "keys_deleted": len(keys)}


def _leftovers_text(counts: dict[str, int]) -> str:
    if counts["keys_left"]:
        return advice(
            "{} left under bench/: `paxoskv bench --clean` deletes them", count_text(counts["keys_left"], "key")
        )
    return f"{count_text(counts['keys_deleted'], 'key')} deleted" if counts["keys_deleted"] else "no keys left"


def _watching(job: Job, measures_events: bool, watchers: int) -> Job | None:
    """Return the job of the process with the watchers, None if there are none."""
    if not watchers:
        return None
    sharing = -(-watchers // WATCHERS_PER_CONNECTION)
    return replace(job, op="watch" if measures_events else "watch one", clients=watchers, connections=sharing)


def _processes(clients: int) -> int:
    return max(1, min(os.cpu_count() or 1, -(-clients // CLIENTS_PER_PROCESS)))


def _shares(job: Job, count: int) -> list[Job]:
    """Return the jobs of `count` processes, clients and connections spread evenly."""
    return [
        replace(
            job,
            clients=_share(job.clients, count, number),
            connections=_share(job.connections, count, number),
            seed=number,
        )
        for number in range(count)
    ]


def _share(total: int, count: int, number: int) -> int:
    """Return the share of `total` for process `number` of `count`."""
    return total // count + (number < total % count)


async def _run(plan: Plan) -> dict[str, Any]:
    """Run all processes in step; return the merged results."""
    first = plan.loads[0]
    if first.op in ("get", "range"):
        await _preload(first)
    jobs = [*plan.loads, *([plan.watching] if plan.watching else [])]
    async with live_leases(first.client(), plan.leases), _load_processes(jobs) as processes:
        for process in processes:
            await _receive(process)
        start_s = time.monotonic() + HEAD_START_S + first.warmup_s
        for process in processes:
            _send(process, json.dumps(start_s).encode() + b"\n")
        progress = asyncio.create_task(_show_progress(start_s, first.seconds))
        try:
            tallies = [await _receive(process) for process in processes]
        finally:
            progress.cancel()
    return _figures(plan, tallies, start_s)


def _figures(plan: Plan, tallies: Sequence[dict[str, Any]], start_s: float) -> dict[str, Any]:
    """Return the main figures, with the rate of the background load or the background watchers."""
    seconds = plan.loads[0].seconds
    loaded = _merge(tallies[: len(plan.loads)], start_s, seconds)
    if plan.watching is None:
        return {**loaded, "watchers": 0}
    events = _merge(tallies[len(plan.loads) :], start_s, seconds)
    watchers = {"watchers": plan.watching.clients}
    if plan.measures_events:
        return {**events, **watchers, "puts_per_s": loaded["ops_per_s"]}
    return {**loaded, **watchers, "events_per_s": events["ops_per_s"]}


def _merge(tallies: Sequence[dict[str, Any]], start_s: float, seconds: float) -> dict[str, Any]:
    """Return the figures over all processes. `seconds` ends with the last operation, so a long gap lowers the rate."""
    histogram, errors = Histogram(), Counter[str]()
    for tally in tallies:
        histogram.merge({int(bucket): count for bucket, count in tally["counts"].items()}, tally["max_ns"])
        errors.update(tally["errors"])
    elapsed_s = max(seconds, *(tally["ended_s"] - start_s for tally in tallies))
    return {
        "ops": histogram.count,
        "errors": errors.total(),
        "error_kinds": dict(errors),
        "seconds": round(elapsed_s, 3),
        "ops_per_s": round(histogram.count / elapsed_s, 1),
        "p50_ms": round(histogram.percentile_ms(50), 3),
        "p99_ms": round(histogram.percentile_ms(99), 3),
        "p999_ms": round(histogram.percentile_ms(99.9), 3),
        "max_ms": round(histogram.max_ns / 1e6, 3),
    }


async def _preload(job: Job) -> None:
    """Give every key a value, so that gets have something to read. Raises: Failure if that cannot be done."""
    keys, numbers = Keys(job.keys), iter(range(job.keys))
    value = os.urandom(job.value_bytes)
    async with job.client() as kv:

        async def put_some() -> None:
            for number in numbers:
                await kv.put(keys.key(number), value)

        try:
            async with asyncio.TaskGroup() as group:
                for _ in range(PRELOADING_MAX):
                    group.create_task(put_some())
        except ExceptionGroup as errors:
            first = errors.exceptions[0]  # all use the same cluster, so one error is enough
            if not isinstance(first, PaxoskvError):
                raise
            if isinstance(first, LoginFailed | PermissionDenied):
                raise first from None
            raise Failure(UNAVAILABLE, "unavailable", f"the keys to read cannot be written: {first}") from None


@asynccontextmanager
async def _load_processes(jobs: Sequence[Job]) -> AsyncIterator[list[asyncio.subprocess.Process]]:
    """Start one process per job; none of them outlives the block."""
    processes: list[asyncio.subprocess.Process] = []
    try:
        for job in jobs:
            process = await asyncio.create_subprocess_exec(
                *module_command("paxoskv.cli.verification.bench_worker"),
                stdin=asyncio.subprocess.PIPE,
                stdout=asyncio.subprocess.PIPE,
                limit=_LINE_BYTES_MAX,
            )
            processes.append(process)
            _send(process, job_line(job))
        yield processes
    finally:
        for process in processes:
            if process.returncode is None:
                process.kill()
            await process.wait()


def _send(process: asyncio.subprocess.Process, line: bytes) -> None:
    assert process.stdin is not None, "load processes are started with a pipe"
    process.stdin.write(line)


async def _receive(process: asyncio.subprocess.Process) -> Any:
    """Return the next document of a load process. Raises: Failure if it reports one, or ended."""
    assert process.stdout is not None, "load processes are started with a pipe"
    line = await process.stdout.readline()
    if not line:
        raise Failure(BUG, "internal", f"a load process ended with exit code {await process.wait()}")
    document = json.loads(line)
    if isinstance(document, dict) and "error" in document:
        raise failure_of(document["kind"], f"a client cannot connect: {document['error']}")
    return document


async def _show_progress(start_s: float, seconds: float) -> None:
    """Count the seconds on a terminal."""
    progress = ProgressLine()
    while sys.stderr.isatty():
        elapsed_s = time.monotonic() - start_s
        state = f"{elapsed_s:.0f} of {seconds:g} s" if elapsed_s >= 0 else "warming up"
        progress.show(f"bench: {state}")
        try:
            await asyncio.sleep(1)
        finally:
            progress.end()


def _text(document: dict[str, Any]) -> str:
    d = document
    beside = f", {d['watchers']:,} watchers" * bool(d["watchers"]) + f", {d['leases']:,} leases" * bool(d["leases"])
    carried = f", {d['bytes_per_s'] / 1e6:,.3g} MB/s" * bool(d["bytes_per_s"])
    return (
        f"{d['op']}: {d['ops_per_s']:,.0f}/s with {d['clients']} clients{beside}, "
        f"values of {d['value_size']} bytes{carried}\n"
        f"{d['ops']:,} operations in {d['seconds']:g} s, {d['errors']} errors\n"
        f"p50 {d['p50_ms']:g} ms, p99 {d['p99_ms']:g} ms, p99.9 {d['p999_ms']:g} ms, max {d['max_ms']:g} ms"
    )


TTL_S = 60.0
IN_FLIGHT_MAX = 256


@asynccontextmanager
async def live_leases(client: Client, count: int) -> AsyncIterator[None]:
    """Keep `count` leases alive in the block, each with one key, through a new client. Raises: PaxoskvError."""
    if not count:
        yield
        return
    async with client as kv:
        leases = [kv.lease(TTL_S) for _ in range(count)]
        turns = asyncio.Semaphore(IN_FLIGHT_MAX)
        try:
            await asyncio.gather(*(_begin(kv, lease, number, turns) for number, lease in enumerate(leases)))
            yield
        finally:
            await asyncio.gather(*(_end(lease, turns) for lease in leases if lease.is_entered))


async def _begin(kv: Client, lease: Lease, number: int, turns: asyncio.Semaphore) -> None:
    async with turns:
        await lease.__aenter__()
        await kv.put(b"bench-lease/%08d" % number, b"", lease=lease)


async def _end(lease: Lease, turns: asyncio.Semaphore) -> None:
    async with turns:
        await lease.end()
