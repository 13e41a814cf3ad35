"""The work that a troubled worker does while it holds something. The run can make that work raise or hang."""

from __future__ import annotations

import time

from paxoskv import ops
from scripts.endurance.events import Began, Needed
from scripts.endurance.worker import DEFAULT_TTL_S, BadWork, Worker

WORK_S = 0.25
MAX_HOLD_S = DEFAULT_TTL_S
HANG_S = 2 * MAX_HOLD_S

MISHAP = "mishap"
"""The run puts `RAISE` or `HANG` under this key. It befalls the one worker that deletes the key."""
RAISE, HANG = b"raise", b"hang"

COUNTS = "counts/"
"""The prefix of the counts that holders increase. An observer watches it."""


def work(worker: Worker, taken_over: str | None = None) -> None:
    """taken_over: what others must work on while this hangs, because the recipe has a `max_hold_s`."""
    worker.report(Began(worker.name, worker.place))
    mishap = worker.kv.get(MISHAP).value
    if mishap is None or not worker.kv.delete(MISHAP).deleted:
        time.sleep(WORK_S)
    elif mishap == RAISE:
        raise BadWork
    else:
        began_s = time.monotonic()
        time.sleep(HANG_S)
        if taken_over is not None:
            worker.report(Needed(worker.name, taken_over, began_s + MAX_HOLD_S, time.monotonic()))


def increase(worker: Worker, guard: ops.Compare, count: str, *, is_alone: bool = True, is_limited: bool = True) -> None:
    """Read a count, work, and write it back increased. Only the guard stops a worker that has hung or was paused.

    is_alone: False if others may increase the count meanwhile. is_limited: whether the recipe has a `max_hold_s`.
    """
    key, guarded = COUNTS + count, worker.kv.guarded(guard)
    number = int(worker.kv.get(key).value or 0) + 1
    work(worker, key if is_limited else None)
    if is_alone:
        guarded.put(key, str(number))
    else:
        guarded.incr(key)
