"""What a cluster does with 1, 3 and 10 times as many writers as keep it fully busy, and how a neighbour fares."""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from itertools import product
from pathlib import Path

import click

from scripts.etcd.servers import call
from scripts.measure.loads import NO_LIMIT, etcd_label
from scripts.measure.meters import written_bytes
from scripts.measure.results import OURS, Figures, Table, shortened
from scripts.measure.rigs import Rig, Work, etcd_rig, paxoskv_rig

ROWS = (Work("put", 1_000), Work("put", 32, 1_000_000))
TIMES = (1, 3, 10)
ROUNDS = 3
SECONDS = 10.0
TIMEOUT_S = 5.0
"""Of each put. It is the default of paxoskv's client."""
LEASE_TTL_S, RENEWAL_PAUSE_S = 600, 0.2


def measure(
    parent: Path,
    rounds: int,
    etcd: str | None,
    rows: Sequence[Work] = ROWS,
    times: Sequence[int] = TIMES,
    seconds: float = SECONDS,
) -> Table:
    """Take each turn on a new cluster, so that none inherits a backlog. Raises: ClickException."""
    if any(work.op != "put" or work.is_secured for work in rows):
        raise click.UsageError("Overload is measured only with puts, without TLS.")
    table = Table({OURS: OURS} | ({"etcd": etcd_label(etcd)} if etcd else {}))
    for full, _, factor, side in product(rows, range(rounds), times, table.labels):
        work = full._replace(clients=factor * full.clients, timeout_s=TIMEOUT_S)
        click.echo(f"measuring {work.title()} on {side}", err=True)
        with _rig(parent, work, None if side == OURS else etcd) as rig:
            table.rows.setdefault(str(work), {}).setdefault(side, []).append(_turn(rig, seconds))
    return table


def _rig(parent: Path, work: Work, etcd: str | None) -> AbstractContextManager[Rig]:
    if etcd:
        return etcd_rig(parent, work, etcd, spreads=False)
    return paxoskv_rig(parent, work, sys.executable, uses_etcd_api=False, counts=False)


def _turn(rig: Rig, seconds: float) -> Figures:
    lease, is_over = call(rig.leader_http, "lease/grant", TTL=LEASE_TTL_S)["ID"], threading.Event()
    before_bytes = written_bytes(rig.load.pid)
    with ThreadPoolExecutor(1) as neighbour:
        slowest_s = neighbour.submit(_slowest_renewal_s, rig.leader_http, lease, is_over)
        try:
            seen = rig.run(seconds, NO_LIMIT)
        finally:
            is_over.set()
    succeeded = seen["ops"] - seen["failed"]
    return shortened(
        {
            "ops_per_s": succeeded / seen["seconds"],
            "failed": seen["failed"],
            "sent_kb": (written_bytes(rig.load.pid) - before_bytes) / 1000 / max(1, succeeded),
            "renewal_ms": 1000 * slowest_s.result(),
        }
    )


def _slowest_renewal_s(endpoint: str, lease: str, is_over: threading.Event) -> float:
    """Renew a lease again and again, through etcd's JSON gateway. A renewal lasts until an attempt succeeds."""
    slowest_s, began_s = 0.0, time.monotonic()
    while True:
        try:
            is_renewed = "result" in call(endpoint, "lease/keepalive", ID=lease)
        except OSError:
            is_renewed = False
        slowest_s = max(slowest_s, time.monotonic() - began_s)
        if is_over.wait(RENEWAL_PAUSE_S):
            return slowest_s
        if is_renewed:
            began_s = time.monotonic()
