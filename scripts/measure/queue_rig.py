"""New servers of one queue, and what can be measured with producers and workers on them."""

import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from itertools import count
from pathlib import Path
from typing import NamedTuple

import click
import msgspec

import paxoskv.sync
from scripts.cluster import NODES, PATIENCE_S, Cluster, cluster
from scripts.measure.growth import counts_in, metrics_of
from scripts.measure.meters import settle
from scripts.measure.postgres_cluster import ask, postgres_cluster
from scripts.measure.queue_load import ASYNCIO, BLOCKING, PGQUEUER, PLACES, START, Crew, Order
from scripts.measure.results import Figures
from scripts.measure.rigs import HERE, _process, _read_line

WORKERS = 3
BULK = 1000
ITEM_BYTES = 10_000
_PREFIX = "measure/"
_STAMP_BYTES = 20
_LATENCY_PAUSE_S = 0.02
_COST_PAUSE_S = 0.04
_POLL_S = 0.01


class Start(NamedTuple):
    """When an item has started, and when it was put, if its value says so."""

    at_s: float
    put_s: float


def drain_rate(starts_s: Sequence[float], skipped: int, backlog: int, seconds: float) -> float:
    """Return the starts per second after the `skipped` first ones, for `seconds` or until the backlog is gone.

    Workers that stall before the end are charged the whole time.
    """
    began_s = starts_s[skipped - 1]
    timely = [at_s for at_s in starts_s[skipped:] if at_s <= began_s + seconds]
    return len(timely) / (timely[-1] - began_s if skipped + len(timely) >= backlog else seconds)


class Workers:
    """The running workers of a crew. notes: the file in which they note their starts."""

    def __init__(self, process: subprocess.Popen[str], workers: int, notes: int) -> None:
        self._process, self._notes = process, notes
        self.pids = [int(_read_line(process)) for _ in range(workers)]

    def starts(self) -> list[Start]:
        """Return the starts so far, in their order."""
        return sorted(map(Start._make, START.iter_unpack(os.pread(self._notes, self._count() * START.size, 0))))

    def wait(self, starts: int, until_s: float | None = None) -> None:
        """Wait for so many starts in all, or until a time. Raises: ClickException, if the workers stall or end."""
        seen, seen_s = 0, time.monotonic()
        while (started := self._count()) < starts and (until_s is None or time.time() < until_s):
            if started > seen:
                seen, seen_s = started, time.monotonic()
            if self._process.poll() is not None or time.monotonic() - seen_s > PATIENCE_S:
                raise click.ClickException(f"the workers have stopped after {started:,} of {starts:,} items")
            time.sleep(_POLL_S)

    def _count(self) -> int:
        return os.fstat(self._notes).st_size // START.size


class QueueRig:
    """The servers and producers of paxoskv, or of PgQueuer if `nodes` is None. python: runs producers and workers.

    is_blocking, in the methods: use our blocking client. PgQueuer then runs its items in threads.
    """

    def __init__(self, stack: ExitStack, python: str, address: str, nodes: Cluster | None) -> None:
        self._stack, self._python, self._address, self._nodes = stack, python, address, nodes
        self._producers: dict[str, subprocess.Popen[str]] = {}
        self._numbers = count()
        self._notice_s = 1.0

    @property
    def servers(self) -> list[int]:
        """The processes of paxoskv's nodes."""
        return [self._nodes.pid(node) for node in NODES] if self._nodes else []

    def new_queues(self, number: int = 1) -> list[str]:
        """Return the names of queues that have not been used."""
        return [f"{_PREFIX}{next(self._numbers)}" for _ in range(number)]

    @contextmanager
    def queues(self) -> Iterator[list[str]]:
        """Yield the name of a new queue in a list, and delete all items afterward."""
        yield self.new_queues()
        if self._nodes:
            with paxoskv.sync.connect(self._address, timeout_s=PATIENCE_S) as kv:
                kv.delete_range(_PREFIX)
        else:
            ask(self._address, "TRUNCATE pgqueuer, pgqueuer_log")

    def put(self, order: Order, is_blocking: bool = False) -> float:
        """Have a producer carry out an order, and return the items per second. Raises: ClickException."""
        client = self._client(is_blocking)
        if client not in self._producers:
            self._producers[client] = self._stack.enter_context(_process(*self._command(client)))
        print(msgspec.json.encode(order).decode(), file=self._producers[client].stdin, flush=True)
        return float(_read_line(self._producers[client]))

    def fill(self, queues: list[str], items: int, due_s: float | None = None) -> float:
        """Spread items over queues, and return how many were put per second."""
        rate = self.put(Order(queues, items, per_call=min(BULK, items // len(queues)), due_s=due_s))
        if not self._nodes:
            ask(self._address, "ANALYZE pgqueuer")  # Without this, PostgreSQL would plan for an empty table.
        self._rest()
        return rate

    @contextmanager
    def workers(
        self, queues: list[str], workers: int, places: int = PLACES, is_blocking: bool = False, fails: bool = False
    ) -> Iterator[Workers]:
        """Run workers, as `Crew` describes them. Raises: ClickException, if one ends by itself."""
        with tempfile.NamedTemporaryFile(dir="/dev/shm") as notes:  # A file on disk could wait for the servers' syncs.
            crew = Crew(queues, notes.name, workers, places, is_blocking, fails)
            with _process(*self._command(self._client(is_blocking)), msgspec.json.encode(crew).decode()) as process:
                try:
                    yield Workers(process, workers, notes.fileno())
                finally:
                    process.communicate()  # The end of its input makes it kill the workers.
        if process.returncode:
            raise click.ClickException("a worker has ended during its turn. Its message is above.")

    def put_rate(self, per_call: int, seconds: float, is_blocking: bool = False) -> float:
        """Return the items per second of a producer that makes one call at a time."""
        with self.queues() as queues:
            self.put(Order(queues, per_call, per_call), is_blocking)
            self._rest()
            return self.put(Order(queues, per_call=per_call, seconds=seconds), is_blocking)

    def drain(
        self,
        queues: list[str],
        backlog: int,
        seconds: float,
        workers: int = WORKERS,
        places: int = PLACES,
        is_blocking: bool = False,
    ) -> float:
        """Return the starts per second of new workers on filled queues, once they could have filled their places."""
        skipped = min(workers * places * len(queues), backlog // 2)
        with self.workers(queues, workers, places, is_blocking) as running:
            running.wait(skipped)
            running.wait(backlog, until_s=running.starts()[skipped - 1].at_s + seconds)
            return drain_rate([start.at_s for start in running.starts()], skipped, backlog, seconds)

    def burst(self, items: int, workers: int) -> float:
        """Return the starts per second of items that are due at once, from that time until the last has started."""
        while True:
            with self.queues() as queues, self._idle_workers(queues, workers) as running:
                began_s = time.time()
                self.fill(queues, items, due_s := began_s + self._notice_s)
                if time.time() < due_s:
                    running.wait(1 + items)
                    return items / (running.starts()[items].at_s - due_s)
                # The items were due before all had been put, so this attempt does not count.
                self._notice_s = 1.5 * (time.time() - began_s)

    def latency_ms(self, queues: list[str], items: int, is_blocking: bool = False) -> float:
        """Return the median time from the call of a put to the start of its item, among idle workers."""
        with self._idle_workers(queues, WORKERS, is_blocking) as running:
            self.put(Order(queues, items, value_bytes=_STAMP_BYTES, pause_s=_LATENCY_PAUSE_S), is_blocking)
            running.wait(1 + items)
            return 1000 * statistics.median(start.at_s - start.put_s for start in running.starts() if start.put_s)

    def cost(self, items: int, workers: int) -> Figures:
        """Return what paxoskv's nodes count for a put and its item, with all that idle workers do meanwhile."""
        assert self._nodes is not None, "only paxoskv has these metrics"
        with self.queues() as queues, self._idle_workers(queues, workers) as running:
            before = counts_in("".join(metrics_of(self._nodes).values()))
            self.put(Order(queues, items, value_bytes=ITEM_BYTES, pause_s=_COST_PAUSE_S))
            running.wait(1 + items)
            settle([*running.pids, *self.servers])
            after = counts_in("".join(metrics_of(self._nodes).values()))
        return {name: (after[name] - before[name]) / items for name in after}

    @contextmanager
    def _idle_workers(self, queues: list[str], workers: int, is_blocking: bool = False) -> Iterator[Workers]:
        """Run workers that have started one item, and now wait for more."""
        self.put(Order(queues, 1), is_blocking)
        with self.workers(queues, workers, is_blocking=is_blocking) as running:
            running.wait(1)
            self._rest(running.pids)
            yield running

    def _rest(self, workers: Sequence[int] = ()) -> None:
        """Let earlier work end, so that it does not slow down what is measured next."""
        os.sync()
        settle([*workers, *self.servers])

    def _client(self, is_blocking: bool) -> str:
        return PGQUEUER if not self._nodes else BLOCKING if is_blocking else ASYNCIO

    def _command(self, client: str) -> tuple[str, ...]:
        return self._python, str(HERE / "queue_load.py"), client, self._address


@contextmanager
def paxoskv_queue(parent: Path, python: str) -> Iterator[QueueRig]:
    """Run the paxoskv that `python` has installed."""
    python = str(Path(python).absolute())
    with cluster(parent, build=(python, "-P", "-m", "paxoskv")) as nodes, ExitStack() as stack:
        yield QueueRig(stack, python, nodes.endpoints, nodes)


@contextmanager
def pgqueuer_queue(parent: Path) -> Iterator[QueueRig]:
    """Run PgQueuer."""
    with postgres_cluster(parent) as url, ExitStack() as stack:
        yield QueueRig(stack, sys.executable, url, None)
