"""The kinds of work that `scripts.measure compare` gives to etcd and, through its own client, to paxoskv."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any, NamedTuple

from scripts.etcd.load import run_load
from scripts.measure.clusters import cluster


class Work(NamedTuple):
    """Options that `paxoskv bench` and load.go have in common. A watch has 100 watchers in both."""

    op: str
    clients: int = 64
    connections: int = 8
    keys: int = 10_000
    value_size: int = 256

    def flags(self) -> list[str]:
        """Return the options as a command line has them."""
        return [f"--{name.replace('_', '-')}={value}" for name, value in self._asdict().items()]


WORKS = {
    "put_64": Work("put"),
    "get_64": Work("get"),
    "txn": Work("txn"),
    "lease": Work("lease"),
    "watch": Work("watch", clients=8),
    "put_1000_clients": Work("put", clients=1000),
    "get_1_client": Work("get", clients=1, connections=1),
    "range_1000_keys": Work("range", clients=8, keys=1000),
    "put_10_kb": Work("put", keys=1000, value_size=10_000),
    "put_1_mb": Work("put", clients=8, keys=50, value_size=1_000_000),
}


def load_etcd(parent: Path, work: Work, seconds: float) -> dict[str, Any]:
    """Load a new cluster of etcd.

    Plain puts and gets come from `scripts.bench_etcd`, which leaves etcd more processor time than Go's client does.
    """
    if work not in (WORKS["put_64"], WORKS["get_64"]):
        same = work._replace(op="grant") if work.op == "lease" else work
        return run_load("etcd", " ".join(same.flags()), seconds, parent)
    os.sync()  # the writes of the previous run must not slow this one down
    command = [sys.executable, "-m", "scripts.bench_etcd", f"--dir={parent}", f"--seconds={seconds}", *work.flags()]
    figures: dict[str, Any] = json.loads(subprocess.check_output(command))
    return figures


def load_paxoskv(parent: Path, work: Work, seconds: float) -> dict[str, Any]:
    """Load a new cluster of paxoskv."""
    os.sync()
    with cluster(parent) as made:
        return made.bench(work.op, work.clients, seconds, "--warmup=0.3", *work.flags())
