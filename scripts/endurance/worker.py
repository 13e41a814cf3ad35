"""One thread's part in a workload: it takes orders, and reports its units and exceptions."""

from __future__ import annotations

import logging
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from queue import SimpleQueue

from paxoskv import LeaseLost, NotHeld, OutcomeUnknown, Overloaded, Unavailable, sync
from paxoskv.client.renewal.keepalive import LOSS_LOGGER
from scripts.endurance.events import MESSAGE, Done, Event, Raised, Rested

WORKERS = 4
"""Each workload has one worker in each of this many processes."""
DEFAULT_TTL_S = 10.0
RETRY_S = 0.1

Report = Callable[[Event], None]


class BadWork(Exception):
    """An item or a job fails on purpose."""


class StillListed(Exception):
    """A service is listed after its block. In an outage, it may stay listed until its lease ends."""


def raised(workload: str, began_s: float, error: BaseException) -> Raised:
    """Return the event for an exception that was raised just now."""
    expected = Unavailable | Overloaded | OutcomeUnknown | LeaseLost | StillListed
    return Raised(
        workload,
        began_s,
        time.monotonic(),
        type(error).__name__,
        "".join(traceback.format_exception(error)),
        is_documented=isinstance(error, expected) and not isinstance(error, NotHeld),
        is_in_doubt=isinstance(error, OutcomeUnknown),
    )


class Worker:
    """name: that of the workload. place: from 0 to `WORKERS` - 1. orders: the units of each round, and 0 at the end."""

    def __init__(self, kv: sync.Store, name: str, place: int, report: Report) -> None:
        self.kv, self.name, self.place, self.report = kv.scoped(f"{name}/"), name, place, report
        self.orders: SimpleQueue[int] = SimpleQueue()

    def run(self, work: Callable[[Worker], None]) -> None:
        """Do this worker's part of all rounds."""
        with self.attempt():
            work(self)
        self.report(Rested(self.name))

    def rounds(self) -> Iterator[range]:
        """Wait for each round, and yield the numbers of its units. All workers get the same numbers."""
        first = 0
        while units := self.orders.get():
            yield range(first, first + units)
            first += units
            self.report(Rested(self.name))

    def numbers(self) -> Iterator[int]:
        """Yield the numbers of the units of all rounds."""
        for numbers in self.rounds():
            yield from numbers

    def repeat(self, unit: Callable[[], None]) -> None:
        """Work without rest until the last order. Only units that begin in a round count, and they must succeed."""
        missing = 0
        while True:
            if not missing and not self.orders.empty() and not (missing := self.orders.get()):
                return
            with self.attempt():
                unit()
                if missing:
                    self.report(Done(self.name, time.monotonic()))
                    missing -= 1
                    if not missing:
                        self.report(Rested(self.name))
                time.sleep(RETRY_S)

    @contextmanager
    def attempt(self) -> Iterator[None]:
        """Report an exception of the block, and go on after a pause."""
        began_s = time.monotonic()
        try:
            yield
        except Exception as error:  # noqa: BLE001 - the judge decides
            self.report(raised(self.name, began_s, error))
            time.sleep(RETRY_S)

    @contextmanager
    def unit(self) -> Iterator[None]:
        """Like `attempt`, and count the block as a unit of work if it succeeds."""
        with self.attempt():
            yield
            self.report(Done(self.name, time.monotonic()))


def is_unplanned(record: logging.LogRecord) -> bool:
    """Whether a line of the log tells of anything but the failures that the workloads cause on purpose."""
    return BadWork not in (record.exc_info or ()) and "is parked after" not in record.getMessage()


class LoggedErrors(logging.Handler):
    """Reports what is only logged: lost leases, and the errors of schedulers, of `lead` and of background tasks."""

    def __init__(self, report: Report) -> None:
        super().__init__(logging.WARNING)
        self._report = report

    def emit(self, record: logging.LogRecord) -> None:
        now_s = time.monotonic()
        began_s = now_s - DEFAULT_TTL_S  # A lease is lost this long after its last renewal.
        carried = [*(record.exc_info or ()), *(record.args or ())]
        is_loss = record.name == LOSS_LOGGER
        if errors := [one for one in carried if isinstance(one, BaseException)]:
            self._report(raised("log", began_s, errors[0]))
        elif is_loss or record.levelno >= logging.ERROR:
            self._report(Raised("log", began_s, now_s, f"{MESSAGE}{record.name}", record.getMessage(), is_loss))
