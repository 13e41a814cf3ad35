"""Decides what becomes of an item that is not done: whether it is parked, how long it waits, and what its start costs.

Each function takes the `Retries` that apply to this item, so a caller may give a single item its own `max_attempts`.
"""

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from paxoskv.client.lease_arguments import to_ttl_ms
from paxoskv.errors import Park, Retry
from paxoskv.internal.untrusted_input import cut
from paxoskv.kv.command_schema import End
from paxoskv.kv.operations import EXPIRED, FAILED, NOT_BEGUN, PARK, RETURN, RETURNED, STOPPED
from paxoskv.kv.queues.tallies import SUSPECT_EXPIRIES
from paxoskv.recipes.base import clock_periods
from paxoskv.recipes.base.endings import failure_of, text_of
from paxoskv.recipes.queue.items import Retries, Taken

REASON_CHARS_MAX: Final = 1000
EXPIRIES_MAX: Final = 5
CRON_ATTEMPTS: Final = 3
"""Without `max_attempts`, the item of a cron key gives way to the next time after so many attempts."""

_WORKER_GONE = "its worker has died, was stopped, or has lost its claim"


def if_spent(taken: Taken, retries: Retries) -> End | None:
    """Return the end that parks an item which must not start again, or None if it may."""
    if not _is_spent(taken, retries):
        return None
    tally = taken.tally
    reason = _WORKER_GONE
    if tally.expired >= EXPIRIES_MAX:
        reason = f"its claim has expired {tally.expired} times: {reason}"
    if taken.reason:
        reason = f"{reason}. Its last error: {taken.reason}" if tally.expired or tally.stopped else taken.reason
    return _parked(taken, retries, reason, NOT_BEGUN)


def is_last_chance(taken: Taken, retries: Retries) -> bool:
    """Whether an item is a suspect that may start, but would be parked if this claim expired too."""
    return taken.tally.is_suspect and not _is_spent(taken, retries) and _is_spent(_after_expiry(taken), retries)


def decision_in(error: BaseException | None) -> Retry | Park | None:
    """Return what the work has decided by an error, which may be the group of a TaskGroup.

    `Park` holds whatever else has happened. `Retry` must hide no failure, and the longest of several delays applies.
    """
    leaves = list(_leaves(error))
    if parks := [leaf for leaf in leaves if isinstance(leaf, Park)]:
        return parks[0]
    asked = [leaf for leaf in leaves if isinstance(leaf, Retry)]
    return max(asked, key=lambda retry: retry.after_s or 0) if len(asked) == len(leaves) else None


def failed(taken: Taken, retries: Retries, reason: str, error: BaseException | None = None) -> End:
    """Return the end of an item whose work has raised an error, which may be its own decision."""
    if (decision := decision_in(error)) is not None:
        reason = text_of(decision) or failure_of(decision)
    if isinstance(decision, Retry):
        if (delay_s := decision.after_s) is None:
            delay_s = retries.with_delay().delay_s(taken.tally.returned + 1)
        return _end(taken, RETURN, RETURNED, reason, delay_s, _has_had_its_turns(taken, retries))
    if decision is not None or retries.are_used_up(_used(taken)):
        return _parked(taken, retries, reason, FAILED)
    return _tried_again(taken, retries, reason, retries.delay_s(_used(taken)))


def interrupted(taken: Taken, retries: Retries, reason: str) -> End:
    """Return the end of an item whose work was hit by Ctrl-C or `sys.exit`. Its delay spares the other replicas."""
    if _is_spent(_after_expiry(taken), retries):
        return _parked(taken, retries, reason, EXPIRED)
    tally = taken.tally
    return _end(taken, RETURN, EXPIRED, reason, retries.delay_s(tally.failed(taken.attempts) + tally.expired))


def cancelled(taken: Taken, retries: Retries, delay_s: float) -> End:
    """Return the end of an item whose `claim` block was cancelled. That may be a timeout, so it is a failure."""
    return _tried_again(taken, retries, "its block was cancelled", delay_s)


def cut_off(taken: Taken, retries: Retries, *, is_lost: bool) -> End:
    """Return the end of an item whose work was told to stop. The item is not to blame, so it gets no delay."""
    counts_as = EXPIRED if is_lost else STOPPED
    if retries.max_attempts == 1:  # A full store would forget a start that is to cost no attempt.
        return _parked(taken, retries, _WORKER_GONE, counts_as)
    return _end(taken, RETURN, counts_as)


def not_begun(taken: Taken) -> End:
    """Return the end that takes back the start of an item."""
    return _end(taken, RETURN, NOT_BEGUN)


def _is_spent(taken: Taken, retries: Retries) -> bool:
    has_had_its_only_start = retries.max_attempts == 1 and taken.attempts - 1 > taken.tally.returned
    return has_had_its_only_start or taken.tally.expired >= EXPIRIES_MAX or retries.are_used_up(_used(taken) - 1)


def _after_expiry(taken: Taken) -> Taken:
    """Return an item as its next consumer would get it, if its present claim expired."""
    return taken._replace(attempts=taken.attempts + 1, tally=replace(taken.tally, is_open=True).unclaimed())


def _used(taken: Taken) -> int:
    """Return how many attempts an item has used up if its present start fails."""
    return taken.tally.failed(taken.attempts) + max(taken.tally.expired - SUSPECT_EXPIRIES, 0)


def _has_had_its_turns(taken: Taken, retries: Retries) -> bool:
    """Whether the item of a cron key has failed or returned so often that its schedule is to go on without it."""
    return _used(taken) + taken.tally.returned >= (retries.max_attempts or CRON_ATTEMPTS)


def _leaves(error: BaseException | None) -> Iterator[BaseException | None]:
    left = [error]
    while left:
        if isinstance(one := left.pop(), BaseExceptionGroup):
            left += reversed(one.exceptions)
        else:
            yield one


def _tried_again(taken: Taken, retries: Retries, reason: str, delay_s: float) -> End:
    gives_way = retries.max_attempts is None and _has_had_its_turns(taken, retries)
    return _end(taken, RETURN, FAILED, reason, delay_s, gives_way)


def _parked(taken: Taken, retries: Retries, reason: str, counts_as: int) -> End:
    return _end(taken, PARK, counts_as, reason, gives_way=retries.max_attempts is None)


def _end(taken: Taken, how: int, counts_as: int, reason: str = "", delay_s: float = 0, gives_way: bool = False) -> End:
    return End(
        taken.number,
        taken.claimed,
        how,
        counts_as,
        to_ttl_ms(max(delay_s, 0.001)) if delay_s else 0,
        cut(reason, REASON_CHARS_MAX).encode(errors="backslashreplace"),
        gives_way and taken.origin is not None and taken.origin.is_repeated and not taken.origin.has_left,
        max(int(clock_periods.now_s() * 1000), 0) if counts_as == RETURNED else 0,
    )
