"""What a large state costs a cluster."""

from __future__ import annotations

import time
from pathlib import Path

from scripts.cluster import NODES, Cluster, cluster, paxoskv, wait_for
from scripts.measure.meters import resident_mb
from scripts.measure.results import OURS, Figures, Table

KEYS = (20_000, 200_000)
VALUE_BYTES = 5_000
ROUNDS = 3
RESTART_S_MAX = 600.0


def measure(parent: Path, counts: tuple[int, ...], rounds: int) -> Table:
    """Fill a new cluster with each number of keys. A row has one figure, `value`, and its name ends with the unit."""
    table = Table({OURS: OURS})
    for keys in counts:
        with cluster(parent) as made:
            fill = ("bench", "--op=get", "--seconds=0.1", "--warmup=0", f"--keys={keys}", f"--value-size={VALUE_BYTES}")
            paxoskv(*fill, f"--endpoints={made.endpoints}")
            rows: dict[str, list[Figures]] = {
                "memory of a node, MB": [{"value": resident_mb(made.pid(node))} for node in NODES],
                "restart of a follower, s": [{"value": _restart_s(made)} for _ in range(rounds)],
            }
        table.rows |= {f"{keys * VALUE_BYTES / 1e6:,g} MB: {name}": {OURS: turns} for name, turns in rows.items()}
    return table


def _restart_s(made: Cluster) -> float:
    """Kill a follower, and return how long it takes from its start until it has applied what it had before."""
    leader = made.leader()
    node = next(node for node in NODES if node != leader)
    applied_slot = wait_for("a status", lambda: made.node_status(node))["applied_slot"]
    made.stop(node)
    began_s = time.monotonic()
    made.start(node)

    def serves() -> bool:
        status = made.node_status(node)
        return status is not None and status["leader"] > 0 and status["applied_slot"] >= applied_slot

    wait_for(f"node {node} to serve", serves, RESTART_S_MAX, pause_s=0.02)
    return time.monotonic() - began_s
