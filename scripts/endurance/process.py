"""A worker process, with a thread for each workload. It reads orders from stdin, and writes events to stdout."""

from __future__ import annotations

import faulthandler
import logging
import os
import random
import signal
import sys
import threading
from contextlib import ExitStack

import click
import msgspec

from paxoskv import sync
from scripts.endurance.bad_work import BAD_WORK
from scripts.endurance.events import Event
from scripts.endurance.worker import LoggedErrors, Worker, is_unplanned
from scripts.endurance.workloads import WORKLOADS, idle_twins

READY = b"ready\n"
"""The line that tells that all clients are connected. The time until then is no stall of a recipe."""
USER, PASSWORD_VARIABLE = "worker", "ENDURANCE_PASSWORD"
"""The clients log in if this variable is set."""

_WRITING = threading.Lock()


def report(event: Event) -> None:
    """Send an event to the run. Any thread may call this."""
    with _WRITING:
        click.echo(msgspec.json.encode(event))


def report_troubles(place: int) -> None:
    """Print and report the errors that this process logs."""
    faulthandler.register(signal.SIGTERM, chain=True)  # After a stall, this shows where each thread waits.
    handlers = [logging.StreamHandler(), LoggedErrors(report)]
    for handler in handlers:
        handler.addFilter(is_unplanned)
    logging.basicConfig(format=f"%(asctime)s worker {place}: %(message)s", handlers=handlers)


def main(endpoints: list[str], place: int, seed: int, names: list[str]) -> None:
    """Work until stdin ends. Each of its lines gives the units of one round, by workload."""
    report_troubles(place)
    chance = random.Random(seed)
    password = os.environ.get(PASSWORD_VARIABLE)
    with ExitStack() as clients:

        def connect() -> sync.Client:
            """List the nodes in any order, as a host name with several addresses does."""
            nodes = chance.sample(endpoints, len(endpoints))
            return clients.enter_context(sync.connect(nodes, user=USER if password else None, password=password))

        shared, workers = connect(), {}
        for name, work in ({name: (WORKLOADS | BAD_WORK)[name] for name in names} | idle_twins(names)).items():
            workers[name] = Worker(shared if name in names else connect(), name, place, report)
            threading.Thread(target=workers[name].run, args=(work,), name=name, daemon=True).start()
        with _WRITING:
            click.echo(READY, nl=False)
        for line in sys.stdin:
            for name, units in msgspec.json.decode(line, type=dict[str, int]).items():
                workers[name].orders.put(units)


if __name__ == "__main__":
    main(sys.argv[1].split(","), int(sys.argv[2]), int(sys.argv[3]), sys.argv[4:])
