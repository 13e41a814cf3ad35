"""Run load.go, a program with etcd's own Go client, against a new cluster."""

from __future__ import annotations

import json
import os
from pathlib import Path

from scripts.etcd.servers import servers
from scripts.etcd.tools import HERE, compile_go, output

WORKLOADS = {
    "put": "-op put",
    "get": "-op get",
    "txn": "-op txn",
    "lease": "-op lease",
    "watch": "-op watch -clients 8 -watchers 100",
    "put_1000_clients": "-op put -clients 1000",
    "get_1_client": "-op get -clients 1 -connections 1",
    "range_1000_keys": "-op range -clients 8 -keys 1000",
    "put_10_kb": "-op put -value-size 10000 -keys 1000",
    "put_1_mb": "-op put -value-size 1000000 -clients 8 -keys 50",
}
"""Flags of load.go. Its defaults are 64 clients on 8 connections, and 10,000 keys with values of 256 bytes."""


def run_load(kind: str, flags: str, seconds: float, parent: Path, base_port: int | None = None) -> dict[str, float]:
    """Start three nodes of paxoskv or etcd below `parent`, load the leader, and return the figures of load.go."""
    load = compile_go(HERE / "load.go", "build")
    os.sync()  # the writes of the previous run must not slow this one down
    with servers(kind, parent, base_port) as running:
        target = ["-endpoint", running.leader, "-pids", ",".join(map(str, running.pids))]
        figures: dict[str, float] = json.loads(output(load, *target, "-seconds", str(seconds), *flags.split()))
    return figures
