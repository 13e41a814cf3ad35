"""Decides what becomes of an item that is not done: whether it is parked, how long it waits, and what its start costs.

Each function takes the `Retries` that apply to this item, so a caller may give a single item its own `max_attempts`.
"""

from typing import Final

from paxoskv.client.lease_arguments import to_ttl_ms
from paxoskv.errors import Park, Retry
from paxoskv.kv.command_schema import End
from paxoskv.kv.operations import EXPIRED, FAILED, NOT_BEGUN, PARK, RETURN, RETURNED, STOPPED
from paxoskv.kv.queues.tallies import SUSPECT_EXPIRIES
from paxoskv.recipes.base import clock_periods
from paxoskv.recipes.queue.items import Retries, Taken

REASON_CHARS_MAX: Final = 1000
EXPIRIES_MAX: Final = 5
CRON_ATTEMPTS: Final = 3
"""Without `max_attempts`, the item of a cron key gives way to the next time after so many attempts."""

_WORKER_GONE = "its worker has died, was stopped, or has lost its claim"


def if_spent(taken: Taken, retries: Retries) -> End | None:
    """Return the end that parks an item which must not start again, or None if it may."""
    tally = taken.tally
    if tally.expired >= EXPIRIES_MAX:
        return _parked(taken, retries, f"its claim has expired {tally.expired} times: {_WORKER_GONE}", NOT_BEGUN)
    has_had_its_only_start = retries.max_attempts == 1 and taken.attempts - 1 > tally.returned
    if has_had_its_only_start or retries.are_used_up(_used(taken) - 1):
        return _parked(taken, retries, _WORKER_GONE, NOT_BEGUN)
    return None


def failed(taken: Taken, retries: Retries, reason: str, error: BaseException | None = None) -> End:
    """Return the end of an item whose work has raised an error, which may be its own decision."""
    if isinstance(error, Park):
        return _parked(taken, retries, str(error) or reason, FAILED)
    used = _used(taken)
    gives_way = used + taken.tally.returned >= (retries.max_attempts or CRON_ATTEMPTS)
    if isinstance(error, Retry):
        delay_s = retries.with_delay().delay_s(taken.tally.returned + 1) if error.after_s is None else error.after_s
        return _end(taken, RETURN, RETURNED, str(error) or reason, delay_s, gives_way)
    if retries.are_used_up(used):
        return _parked(taken, retries, reason, FAILED)
    return _end(taken, RETURN, FAILED, reason, retries.delay_s(used), gives_way and retries.max_attempts is None)


def interrupted(taken: Taken, retries: Retries, reason: str) -> End:
    """Return the end of an item whose work was hit by Ctrl-C or `sys.exit`. Its delay spares the other replicas."""
    return _end(taken, RETURN, EXPIRED, reason, retries.delay_s(taken.attempts))


def cancelled(taken: Taken, delay_s: float) -> End:
    """Return the end of an item whose `claim` block was cancelled. That may be a timeout, so it is a failure."""
    return _end(taken, RETURN, FAILED, "its block was cancelled", delay_s)


def cut_off(taken: Taken, *, is_lost: bool) -> End:
    """Return the end of an item whose work was told to stop. The item is not to blame, so it gets no delay."""
    return _end(taken, RETURN, EXPIRED if is_lost else STOPPED)


def not_begun(taken: Taken) -> End:
    """Return the end that takes back the start of an item."""
    return _end(taken, RETURN, NOT_BEGUN)


def _used(taken: Taken) -> int:
    """Return how many attempts an item has used up if its present start fails."""
    return taken.tally.failed(taken.attempts) + max(taken.tally.expired - SUSPECT_EXPIRIES, 0)


def _parked(taken: Taken, retries: Retries, reason: str, counts_as: int) -> End:
    return _end(taken, PARK, counts_as, reason, gives_way=retries.max_attempts is None)


def _end(taken: Taken, how: int, counts_as: int, reason: str = "", delay_s: float = 0, gives_way: bool = False) -> End:
    return End(
        taken.number,
        taken.claimed,
        how,
        counts_as,
        to_ttl_ms(max(delay_s, 0.001)) if delay_s else 0,
        reason[:REASON_CHARS_MAX].encode(errors="backslashreplace"),
        gives_way and taken.origin is not None and taken.origin.is_repeated and not taken.origin.has_left,
        max(int(clock_periods.now_s() * 1000), 0) if counts_as == RETURNED else 0,
    )
