"""Measure what paxoskv promises, on this machine: python -m scripts.measure --help

    compare    ten kinds of work beside etcd, round by round, so that a noisy machine disturbs both alike
    etcd       the same Go program against etcd and against paxoskv's port for etcd's clients, in turns
    cost       processor time or instructions per put and per get, also in turns with another checkout
    idle       processor time of nodes without requests, and their failover; also with another checkout, and mixed
    start      processor time of a node's start and of a command; also with another checkout
    serve      from a program's call of paxoskv.serve until its first write, on an existing directory
    overload   elections while the machine stalls or is busy; also with another checkout, and mixed
    latency    one client's puts beside etcd's, in turns of a tenth of a second
    failover   the longest gap in writes after kill -9 of the leader, try by try
    size       resident memory, throughput and elections as the keys grow
    burden     transactions, watchers and leases beside plain puts, round by round
    queues     values out of a full queue, with 1, 8 and 64 consumers in turn
    links      large values on slow links between the nodes: what gets through, elections, small puts beside and after
    restart    from the start of a killed node until it serves, with more and more keys
    checkpoint puts at half load, memory and event loops while a checkpoint is written, beside those while none is
    replace    the same while a member is replaced by a new one
    security   put and get with TLS and permissions beside those without, round by round
    life       disk and memory over an hour of overwrites, with a kill -9 every minute, as a page with a picture

Each starts throwaway clusters below --dir, prints one JSON document with medians and spreads, and removes everything.
"""

from __future__ import annotations

import json
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any

import click
import uvloop

from scripts.etcd.load import WORKLOADS, run_load
from scripts.measure import (
    checkpoints,
    clusters,
    cost,
    embedded,
    idle,
    life,
    links,
    overload,
    queues,
    replacements,
    start,
)
from scripts.measure.clusters import cluster, require_proc, secured, standstill
from scripts.measure.compare import WORKS, load_etcd, load_paxoskv
from scripts.measure.life_page import page
from scripts.measure.restarts import Nodes
from scripts.measure.trio import Trio, trio
from scripts.measure.turns import put_in_turns

LOADS = (("put", 64), ("get", 64))
BURDENS: dict[str, tuple[str, int, tuple[str, ...]]] = {
    "txn": ("txn", 64, ()),
    "put_beside_1000_watchers": ("put", 64, ("--watchers", "1000")),
    "put_beside_10000_leases": ("put", 64, ("--leases", "10000")),
    "events_to_100_watchers": ("watch", 8, ("--watchers", "100")),
}
KILL_AFTER_S = 1.5
GAP_RUN_S = 5.0


def spread(numbers: list[float]) -> dict[str, float]:
    """Return the median and the extremes of several runs."""
    return {
        "median": round(statistics.median(numbers), 3),
        "least": round(min(numbers), 3),
        "most": round(max(numbers), 3),
    }


@click.group()
@click.option("--dir", "parent", type=click.Path(file_okay=False, exists=True, path_type=Path), default=Path("."))
@click.option("--ports", type=click.IntRange(1024, 65535), nargs=2, metavar="FIRST LAST", help="Where nodes listen.")
@click.pass_context
def main(context: click.Context, parent: Path, ports: tuple[int, int] | None) -> None:
    """Measure paxoskv on this machine."""
    require_proc()
    context.obj = parent
    if ports is not None:
        clusters.ports = range(*ports)
        if len(clusters.ports) <= clusters.PORTS_PER_CLUSTER:
            raise click.UsageError(f"--ports needs a range of more than {clusters.PORTS_PER_CLUSTER} ports.")


beside_option = click.option(
    "--beside",
    type=click.Path(exists=True, dir_okay=False, executable=True, path_type=Path),
    metavar="PYTHON",
    help="The interpreter of another checkout, which is measured in turns with this one.",
)


def in_turns(
    parent: Path, beside: Path | None, rounds: int, measure: Callable[[Trio], Awaitable[dict[str, float]]], mixed: bool
) -> None:
    """Measure fresh nodes of each checkout in each round. mixed: also a cluster whose node 2 is of the other one."""
    kinds = {"paxoskv": [sys.executable]} | ({"beside": [str(beside.absolute())]} if beside else {})
    if beside and mixed:
        kinds["mixed"] = kinds["paxoskv"] + kinds["beside"]

    async def once(pythons: list[str]) -> dict[str, float]:
        async with trio(parent, pythons) as nodes:
            return await measure(nodes)

    runs = [{kind: uvloop.run(once(pythons)) for kind, pythons in kinds.items()} for _ in range(rounds)]
    document = {kind: {name: spread([run[kind][name] for run in runs]) for name in runs[0][kind]} for kind in kinds}
    click.echo(json.dumps(document))


@main.command("idle")
@beside_option
@click.option("--rounds", type=click.IntRange(1, 100), default=5)
@click.option("--seconds", type=click.FloatRange(0.5), default=10.0)
@click.pass_obj
def idle_command(parent: Path, beside: Path | None, rounds: int, seconds: float) -> None:
    """Measure nodes without requests, then stop their leader, and kill the next one."""
    in_turns(parent, beside, rounds, lambda nodes: idle.measure(nodes, seconds), mixed=True)


@main.command("start")
@beside_option
@click.option("--rounds", type=click.IntRange(1, 100), default=5)
@click.pass_obj
def start_command(parent: Path, beside: Path | None, rounds: int) -> None:
    """Measure the processor time of a node's start, and of `paxoskv get`."""
    in_turns(parent, beside, rounds, start.measure, mixed=False)


@main.command("serve")
@click.option("--keys", type=click.IntRange(0, 1_000_000), default=1000)
@click.option("--rounds", type=click.IntRange(1, 100), default=9)
@click.pass_obj
def serve_command(parent: Path, keys: int, rounds: int) -> None:
    """Measure how soon `paxoskv.serve` is ready on a directory with --keys keys of 256 bytes."""
    runs = embedded.measure(parent, keys, rounds)
    click.echo(json.dumps({"keys": keys, **{name: spread([run[name] for run in runs]) for name in runs[0]}}))


@main.command("overload")
@beside_option
@click.option("--rounds", type=click.IntRange(1, 100), default=3)
@click.option("--seconds", type=click.FloatRange(0.5), default=20.0)
@click.option("--busy", type=click.IntRange(0, 100), default=0, help="Busy processes beside the nodes.")
@click.option("--stall", type=click.FloatRange(0, 10), default=1.0, help="The longest stall in seconds; 0 for none.")
@click.pass_obj
def overload_command(parent: Path, beside: Path | None, rounds: int, seconds: float, busy: int, stall: float) -> None:
    """Count the elections among healthy nodes on an overloaded machine."""
    in_turns(parent, beside, rounds, lambda nodes: overload.measure(nodes, seconds, busy, stall), mixed=True)


@main.command("cost")
@beside_option
@click.option("--instructions", is_flag=True, help="Count instructions with callgrind, instead of microseconds.")
@click.option("--rounds", type=click.IntRange(1, 100), help="Default: 9, or 1 with --instructions.")
@click.option("--operations", type=click.IntRange(64), help="In each round. Default: 12800, or 2560.")
@click.option("--value-bytes", type=click.IntRange(0, 1 << 17), default=256)
@click.option("--new-keys", is_flag=True, help="Create a key with each put, instead of overwriting one.")
@click.pass_obj
def cost_command(
    parent: Path,
    beside: Path | None,
    instructions: bool,
    rounds: int | None,
    operations: int | None,
    value_bytes: int,
    new_keys: bool,
) -> None:
    """Measure the cost of a put and of a get at 64 clients; `ratio` is this checkout's over that of --beside.

    `put_with_ttl` is measured in this checkout alone, and its `ratio` is over a plain put.
    """
    meter, usual_rounds, usual_count = (cost.Callgrind, 1, 2_560) if instructions else (cost.Stopwatch, 9, 12_800)
    count = operations or usual_count
    pythons = {"paxoskv": sys.executable} | ({"beside": str(beside.absolute())} if beside else {})
    document: dict[str, Any] = {"unit": "instructions" if instructions else "microseconds"}
    with ExitStack() as stack:
        rigs = {
            name: stack.enter_context(cost.rig(parent, one, meter, value_bytes, new_keys))
            for name, one in pythons.items()
        }
        rows = {op: {name: (rig, op) for name, rig in rigs.items()} for op, _ in LOADS}
        rigs["paxoskv"].cost("put_with_ttl", len(cost.KEYS))  # creates the keys that are overwritten
        rows["put_with_ttl"] = {"paxoskv": (rigs["paxoskv"], "put_with_ttl"), "beside": (rigs["paxoskv"], "put")}
        for row, turns in rows.items():
            runs = [
                {name: rig.cost(op, count) for name, (rig, op) in turns.items()} for _ in range(rounds or usual_rounds)
            ]
            document[row] = {
                name: {part: round(statistics.median(run[name][part] for run in runs), 1) for part in parts}
                for name, parts in runs[0].items()
            }
            if "beside" in turns:
                document[row]["ratio"] = spread([run["paxoskv"]["all"] / run["beside"]["all"] for run in runs])
    click.echo(json.dumps(document))


@main.command()
@click.option("--rounds", type=click.IntRange(1, 100), default=5)
@click.option("--seconds", type=click.FloatRange(0.5, 600), default=4.0)
@click.option("--work", type=click.Choice(list(WORKS)), multiple=True, help="Repeatable. Default: all.")
@click.pass_obj
def compare(parent: Path, work: tuple[str, ...], rounds: int, seconds: float) -> None:
    """Load etcd and paxoskv in turn; `ratio` is of operations per second, paxoskv's over etcd's."""
    document = {}
    for kind in work or WORKS:
        theirs, ours = [], []
        for number in range(rounds):
            click.echo(f"{kind}: round {number + 1} of {rounds}", err=True)
            theirs.append(load_etcd(parent, WORKS[kind], seconds))
            ours.append(load_paxoskv(parent, WORKS[kind], seconds))
        document[kind] = {
            "ratio": spread([our["ops_per_s"] / their["ops_per_s"] for our, their in zip(ours, theirs, strict=True)]),
            **{f"etcd_{name}": spread([run[name] for run in theirs]) for name in ("ops_per_s", "p50_ms", "p99_ms")},
            **{f"paxoskv_{name}": spread([run[name] for run in ours]) for name in ("ops_per_s", "p50_ms", "p99_ms")},
        }
    click.echo(json.dumps(document))


@main.command("etcd")
@click.option("--work", type=click.Choice(list(WORKLOADS)), multiple=True, default=("put", "get"), help="Repeatable.")
@click.option("--rounds", type=click.IntRange(1, 100), default=5)
@click.option("--seconds", type=click.FloatRange(0.5, 600), default=4.0)
@click.option("--base-port", type=click.IntRange(1024, 65_000), help="Default: one that is free.")
@click.pass_obj
def etcd_command(parent: Path, work: tuple[str, ...], rounds: int, seconds: float, base_port: int | None) -> None:
    """Load etcd and paxoskv in turn with etcd's Go client; each `ratio` is paxoskv's figure over etcd's."""
    document = {}
    for name in work:
        theirs, ours = [], []
        for number in range(rounds):
            click.echo(f"{name}: round {number + 1} of {rounds}", err=True)
            theirs.append(run_load("etcd", WORKLOADS[name], seconds, parent, base_port))
            ours.append(run_load("paxoskv", WORKLOADS[name], seconds, parent, base_port))
        document[name] = {
            figure: {
                "ratio": spread([our[figure] / their[figure] for our, their in zip(ours, theirs, strict=True)]),
                "etcd": spread([run[figure] for run in theirs]),
                "paxoskv": spread([run[figure] for run in ours]),
            }
            for figure in ("ops_per_s", "p50_ms", "p99_ms", "server_us_per_op", "client_us_per_op")
        }
    click.echo(json.dumps(document))


@main.command()
@click.option("--rounds", type=click.IntRange(1, 100), default=5, help="Fresh clusters.")
@click.option("--turns", type=click.IntRange(1, 10_000), default=100, help="Turns in each round.")
@click.pass_obj
def latency(parent: Path, rounds: int, turns: int) -> None:
    """Put from one client, to etcd and paxoskv in turn; `ratio` is of median latencies, paxoskv's over etcd's."""
    taken = []
    for number in range(rounds):
        click.echo(f"round {number + 1} of {rounds}", err=True)
        taken.append(put_in_turns(parent, turns))
    document = {
        "ratio": spread([statistics.median(turn.paxoskv_ms / turn.etcd_ms for turn in one) for one in taken]),
        "etcd_p50_ms": spread([statistics.median(turn.etcd_ms for turn in one) for one in taken]),
        "paxoskv_p50_ms": spread([statistics.median(turn.paxoskv_ms for turn in one) for one in taken]),
    }
    click.echo(json.dumps(document))


@main.command()
@click.option("--rounds", type=click.IntRange(1, 100), default=3)
@click.option("--seconds", type=click.FloatRange(0.5, 3600), default=5.0)
@click.pass_obj
def burden(parent: Path, rounds: int, seconds: float) -> None:
    """Run transactions, watchers and leases; `ratio` is of operations per second to plain puts just before."""
    alone: list[float] = []
    beside: dict[str, list[tuple[float, float]]] = {name: [] for name in BURDENS}
    for number in range(rounds):
        for name, (op, clients, more) in BURDENS.items():
            click.echo(f"{name}: round {number + 1} of {rounds}", err=True)
            with cluster(parent) as made:
                os.sync()  # the writes of the previous run must not slow this one down
                alone.append(made.bench("put", 64, seconds)["ops_per_s"])
                beside[name].append((made.bench(op, clients, seconds, *more)["ops_per_s"], alone[-1]))
    document: dict[str, Any] = {"put_per_s": spread(alone)}
    for name, runs in beside.items():
        ratios = [ops / put for ops, put in runs]
        document[name] = {"ops_per_s": spread([ops for ops, _ in runs]), "ratio": spread(ratios)}
    click.echo(json.dumps(document))


@main.command()
@click.option("--tries", type=click.IntRange(1, 1000), default=10)
@click.option("--clients", type=click.IntRange(1, 1000), default=8)
@click.pass_obj
def failover(parent: Path, tries: int, clients: int) -> None:
    """Kill the leader under writers, again and again; a gap is the longest latency that any writer saw."""
    gaps_ms = []
    with cluster(parent) as made:
        for number in range(tries):
            command = [sys.executable, "-m", "paxoskv", *made.bench_arguments("put", clients, GAP_RUN_S), "-o", "json"]
            with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as load:
                time.sleep(1.0 + KILL_AFTER_S)
                leader = made.verb("status")["leader"]
                made.verb("kill", str(leader))
                assert load.stdout is not None, "the load was started with a pipe"
                gaps_ms.append(json.loads(load.stdout.read())["max_ms"])
            made.verb("start", str(leader))
            click.echo(f"try {number + 1} of {tries}: node {leader} killed, gap {gaps_ms[-1]:.0f} ms", err=True)
    under_1_s = sum(gap < 1000 for gap in gaps_ms)
    click.echo(json.dumps({"tries": tries, "gap_ms": spread(gaps_ms), "under_1_s": under_1_s, "gaps_ms": gaps_ms}))


@main.command()
@click.option("--keys", type=click.IntRange(1, 1_000_000), multiple=True, default=(1_000, 100_000, 1_000_000))
@click.option("--rounds", type=click.IntRange(1, 100), default=5)
@click.option("--seconds", type=click.FloatRange(0.5, 3600), default=4.0)
@click.option("--clients", type=click.IntRange(1, 1000), default=64)
@click.pass_obj
def size(parent: Path, keys: tuple[int, ...], rounds: int, seconds: float, clients: int) -> None:
    """Load clusters that hold more and more keys of 256 bytes in turn; `ratio` is to the first one, round by round.

    The other clusters are paused meanwhile. Also reports memory. With a single --keys, no cluster is paused, and the
    result says whether there was an election.
    """
    with ExitStack() as stack:
        made = [stack.enter_context(cluster(parent)) for _ in keys]
        for one, count in zip(made, keys, strict=True):
            click.echo(f"filling {count} keys", err=True)
            one.bench("get", clients, 0.5, "--keys", str(count))
        resident, born = [one.resident_mb() for one in made], made[0].ballot()
        os.sync()  # otherwise the first load waits for the filling to reach the disk
        loads: list[list[dict[str, Any]]] = []
        for number in range(rounds):
            click.echo(f"round {number + 1} of {rounds}", err=True)
            loads.append([])
            for one, count in zip(made, keys, strict=True):
                with standstill([other for other in made if other is not one]):
                    loads[-1].append(one.bench("put", clients, seconds, "--keys", str(count)))
        elections = {"elections": made[0].ballot() != born} if len(keys) == 1 else {}
    rows = []
    for count, resident_mb, *runs in zip(keys, resident, *loads, strict=True):
        rates = [run["ops_per_s"] for run in runs]
        ratio = spread([rate / load[0]["ops_per_s"] for rate, load in zip(rates, loads, strict=True)])
        row = {"keys": count, "ratio": ratio, "put_per_s": spread(rates), "resident_mb": resident_mb}
        rows.append({**row, "errors": sum(run["errors"] for run in runs), **elections})
    click.echo(json.dumps({"rows": rows}))


@main.command("queues")
@click.option("--rounds", type=click.IntRange(1, 100), default=5)
@click.option("--seconds", type=click.FloatRange(0.5, 60), default=2.0, help="Of each turn.")
@click.option("--values", type=click.IntRange(1), default=2_000, help="In the queue when a turn begins.")
@click.option("--held", type=click.IntRange(0, 50_000), default=0, help="Claims that are held meanwhile.")
@click.pass_obj
def queues_command(parent: Path, rounds: int, seconds: float, values: int, held: int) -> None:
    """Take values out of a queue, by `get` and by `claim`; `ratio` is to a single consumer, round by round."""
    with cluster(parent) as made:
        rates = uvloop.run(queues.run(made.endpoints, rounds, seconds, values, held))
    rows = []
    for (way, count), found in rates.items():
        ratios = [rate / alone for rate, alone in zip(found, rates[way, 1], strict=True)]
        rows.append({"way": way, "consumers": count, "per_s": spread(found), "ratio": spread(ratios)})
    click.echo(json.dumps({"held": held, "rows": rows}))


@main.command("links")
@click.argument("cases", nargs=-1, type=click.Choice(list(links.CASES)))
@click.option("--seconds", type=click.FloatRange(0.5, 3600), default=20.0, help="Of load in each case.")
@click.option(
    "--amid", type=click.Choice(["pause", "cut", "kill"]), help="In the middle of it, to a follower; kill: the leader."
)
@click.option("--bytes-per-s", type=click.IntRange(1000), help="What each direction between two nodes carries.")
@click.option("--slower", type=click.FloatRange(0.001, 1), help="The part of it that one follower's links carry.")
@click.option("--value-bytes", type=click.IntRange(8, 1 << 20))
@click.option("--writers", type=click.IntRange(1, 1000))
@click.pass_obj
def links_command(
    parent: Path, /, cases: tuple[str, ...], seconds: float, amid: str | None, **changes: int | float | None
) -> None:
    """Put large values through links of a limited speed, in all CASES or those named, each on a fresh cluster.

    `share` is of what the leader's link to one follower allows; `elections` are rounds of ballots during the load;
    `next_put_after_s` is how long after the load a small put of a new client succeeds, null for never.
    """
    document = {}
    for name in cases or links.CASES:
        wishes: dict[str, Any] = {key: value for key, value in changes.items() if value is not None}
        case = replace(links.CASES[name], **wishes)
        document[name] = uvloop.run(links.run(parent, case, seconds, amid))
        click.echo(f"{name}: {json.dumps(document[name])}", err=True)
    click.echo(json.dumps(document))


@main.command()
@click.option("--keys", type=click.IntRange(1, 1_000_000), multiple=True, default=(10_000, 1_000_000))
@click.option("--rounds", type=click.IntRange(1, 100), default=3)
@click.pass_obj
def restart(parent: Path, keys: tuple[int, ...], rounds: int) -> None:
    """Kill every node in turn and start it again, with --keys keys of 256 bytes; seconds until it serves."""
    rows = []
    for count in keys:
        with cluster(parent) as made:
            click.echo(f"filling {count} keys", err=True)
            made.bench("get", 64, 0.5, "--keys", str(count))
            nodes = Nodes(made)
            taken = []
            for node in rounds * nodes.numbers:
                nodes.kill(node)
                os.sync()
                taken.append(nodes.start(node))
                click.echo(f"node {node} served {taken[-1]:.2f} s after its start", err=True)
        rows.append({"keys": count, "serving_s": spread(taken)})
    click.echo(json.dumps({"rows": rows}))


@main.command("checkpoint")
@click.option("--keys", type=click.IntRange(1, 1_000_000), default=100_000)
@click.option("--value-bytes", type=click.IntRange(0, 1 << 20), default=256)
@click.option("--seconds", type=click.FloatRange(1, 86_400), default=120.0, help="At half load.")
@click.pass_obj
def checkpoint_command(parent: Path, keys: int, value_bytes: int, seconds: float) -> None:
    """Put at half load; `ratio` compares the time during a checkpoint with the rest."""
    with cluster(parent) as made:
        click.echo(f"filling {keys} keys", err=True)
        made.bench("get", 64, 0.5, "--keys", str(keys))
        nodes = Nodes(made)
        for node in nodes.numbers:
            nodes.kill(node)
            nodes.start(node)
        figures = uvloop.run(checkpoints.run(made, nodes, keys, value_bytes, seconds))
    click.echo(json.dumps({"keys": keys, **figures}))


@main.command("replace")
@click.option("--keys", type=click.IntRange(1, 1_000_000), default=10_000)
@click.option("--value-bytes", type=click.IntRange(0, 1 << 20), default=256)
@click.option("--rounds", type=click.IntRange(1, 100), default=3, help="Fresh clusters.")
@click.option("--rest", "rest_s", type=click.FloatRange(1, 3600), default=10.0, help="Seconds before and after it.")
@click.pass_obj
def replace_member(parent: Path, keys: int, value_bytes: int, rounds: int, rest_s: float) -> None:
    """Replace a follower at half load; `ratio` is of the p99 latency during the replacement to that of the rest."""
    runs = []
    for number in range(rounds):
        with cluster(parent) as made:
            made.bench("get", 64, 0.5, "--keys", str(keys))
            runs.append(uvloop.run(replacements.run(made, keys, value_bytes, rest_s)))
        click.echo(f"round {number + 1} of {rounds}: {json.dumps(runs[-1])}", err=True)
    click.echo(json.dumps({"keys": keys, "ratio": spread([run["p99_ratio"] for run in runs]), "runs": runs}))


@main.command()
@click.option("--rounds", type=click.IntRange(1, 100), default=5)
@click.option("--seconds", type=click.FloatRange(0.5, 600), default=4.0)
@click.pass_obj
def security(parent: Path, rounds: int, seconds: float) -> None:
    """Load two clusters in turn, one with TLS and permissions; `ratio` is of its rate to the other's."""
    rates: dict[str, list[tuple[float, float]]] = {op: [] for op, _ in LOADS}
    with secured(parent) as safe, cluster(parent) as plain:
        for number in range(rounds):
            for op, clients in LOADS:
                click.echo(f"{op}, {clients} clients: round {number + 1} of {rounds}", err=True)
                with standstill([plain]):
                    theirs = safe.bench(op, clients, seconds)["ops_per_s"]
                with standstill([safe]):
                    rates[op].append((theirs, plain.bench(op, clients, seconds)["ops_per_s"]))
    document = {}
    for op, runs in rates.items():
        document[op] = {
            "ratio": spread([secure / other for secure, other in runs]),
            "secure_per_s": spread([secure for secure, _ in runs]),
            "plain_per_s": spread([other for _, other in runs]),
        }
    click.echo(json.dumps(document))


@main.command("life")
@click.option("--minutes", type=click.FloatRange(0.1, 100_000), default=60.0)
@click.option("--clients", type=click.IntRange(1, 1000), default=64, help="That overwrite without a pause.")
@click.option(
    "--kill-every",
    type=click.FloatRange(0, min_open=True),
    default=60.0,
    metavar="S",
    help="Seconds between two kills.",
)
@click.option(
    "--html", type=click.Path(dir_okay=False, path_type=Path), default=Path("life.html"), help="The page (life.html)."
)
@click.pass_obj
def life_command(parent: Path, minutes: float, clients: int, kill_every: float, html: Path) -> None:
    """Overwrite 10,000 keys of 256 bytes continuously, and kill a node periodically.

    The exit code is 1 if disk or memory use is not flat, and 3 if too little was written to decide.

    The page is rewritten after every restart, so an interrupted run leaves one too.
    """
    with cluster(parent) as made:
        seen = life.live(made, minutes, clients, kill_every, lambda so_far: _write(html, page(so_far)))
    document = {**seen.document(), "html": str(html)}
    click.echo(json.dumps(document))
    if not document["flat"]:
        raise SystemExit(3 if document["flat"] is None else 1)


def _write(path: Path, text: str) -> None:
    draft = path.with_name(f"{path.name}.new")
    draft.write_text(text)
    draft.replace(path)


if __name__ == "__main__":
    main()
