"""What a queue's consumer receives, and what becomes of an item whose attempt has failed."""

from __future__ import annotations

import sys
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Any, NamedTuple, Self
from urllib.parse import quote

from paxoskv.client.admin.queue_listing import ListedItem, State
from paxoskv.client.arguments import to_int, to_seconds
from paxoskv.client.lease_arguments import attachment
from paxoskv.client.ops import Compare
from paxoskv.errors import BadRequest
from paxoskv.kv.command_schema import End
from paxoskv.kv.operations import DONE
from paxoskv.kv.queues.records import Origin, to_ms
from paxoskv.kv.queues.tallies import Tally
from paxoskv.recipes.base.retry import BACKOFF_S_MAX
from paxoskv.recipes.queue.operations import Writes

_FIRST_BACKOFF_S = 1.0


class Taken(NamedTuple):
    """An item that the store has handed out. attempts: its starts, including this one. tally: of the earlier ones.

    claimed: the revision of its claim, or 0 if it was removed. origin: None unless it was put with a key or a time.
    reason: its last error, if it has one.
    """

    number: int
    value: bytes
    attempts: int
    claimed: int
    origin: Origin | None
    tally: Tally
    reason: str

    def done(self) -> End:
        """Return the end that removes the item. `verdicts` has the other ends."""
        return End(self.number, self.claimed, DONE)


class _Pair(NamedTuple):
    number: int
    value: bytes


@dataclass(slots=True)
class RunControls:
    """What the work of `run_forever` reaches through its item. then: None once the work has ended."""

    guard: Callable[[], Compare]
    lost: Any
    is_lost: Callable[[], bool]
    then: Writes | None = field(default_factory=list)


class Item(_Pair):
    """An item from a queue. number: increases with each item. value: the value that was put.

    The other attributes are no part of the tuple, which unpacks as a pair.
    id: text that no other item of the cluster has, also after a restore. It is the same for every attempt.
    attempts: how often it was started, 1 the first time.
    key, due: what it was put with, and the time that it is for, in UTC. Both are None after a plain `put`.
    An item from `items` or `parked` also has these. state: "ready", "claimed", "retrying" or "parked". error: why its
    last attempt has failed. next_attempt: when a retrying item is ready again. earlier: how many parked items of its
    cron key were deleted in its favor.
    Only the work of `run_forever` gets an item with `guard`, `lost`, `is_lost` and `then`.
    """

    id = ""
    attempts = 1
    key: str | None = None
    due: datetime | None = None
    state: State = "claimed"
    error: str | None = None
    next_attempt: datetime | None = None
    earlier = 0
    _controls: RunControls | None = None

    def __new__(cls, number: int, value: bytes, attempts: int = 1) -> Self:
        item = super().__new__(cls, number, value)
        item.attempts = attempts
        return item

    def __getstate__(self) -> dict[str, Any]:
        """Leave out what belongs to this process, so that the work can pass its item to a pool of processes."""
        return {name: value for name, value in vars(self).items() if name != "_controls"}

    @property
    def guard(self) -> Compare:
        """A comparison for transactions and `guarded`. It is true until the claim is lost (P27)."""
        return self._of_run("guard").guard()

    @property
    def lost(self) -> Any:
        """An event that is set once the work is to stop. Work that sees this does not count as done."""
        return self._of_run("lost").lost

    @property
    def is_lost(self) -> bool:
        """Whether the work is to stop. This is accurate even right after a pause."""
        return self._of_run("is_lost").is_lost()

    @property
    def then(self) -> Writes:
        """A list for operations. If the work succeeds, they are applied in one transaction with the item's removal."""
        then = self._of_run("finish").then
        if then is None:
            raise AttributeError("the work on this item has ended, so `then` would not be applied: add to it earlier")
        return then

    @then.setter
    def then(self, operations: Writes) -> None:
        self.then[:] = operations

    def _of_run(self, name_in_claim: str) -> RunControls:
        if self._controls is None:
            raise AttributeError(f"only `run_forever` gives its items that: use `{name_in_claim}` of the claim instead")
        return self._controls


def item_of(queue: str, number: int, value: bytes, attempts: int, origin: Origin | None) -> Item:
    """Return an item with its id, and with the key and the time of its origin. queue: see `Claims.name`."""
    item = Item(number, value, attempts)
    item.id = f"{queue}:{number if origin is None else _serial_of(number, origin)}"
    if origin is not None:
        item.key, item.due = origin.key, datetime.fromtimestamp(origin.due_s, UTC)
    return item


def item_from_list(queue: str, listed: ListedItem) -> Item:
    """Like `item_of`, with all that a listing knows."""
    item = item_of(queue, listed.number, listed.value, listed.attempts, listed.origin)
    item.state, item.error, item.earlier = listed.state, listed.error, listed.earlier
    if listed.next_s is not None:
        item.next_attempt = datetime.fromtimestamp(listed.next_s, UTC)
    return item


def _serial_of(number: int, origin: Origin) -> str:
    """Name the put of an item's value, and the time of a cron expression. A put of 0.17.0 has drawn no serial."""
    if not origin.is_repeated:
        return str(origin.serial or number)
    return f"{origin.serial or '~' + quote(origin.key)}@{to_ms(origin.due_s)}"


@dataclass(frozen=True)
class Retries:
    """The arguments of `Queue` about failed attempts."""

    first_s: float
    max_attempts: int | None
    backoff: bool

    @classmethod
    def of(cls, retry_delay_s: float, max_attempts: int | None, backoff: bool) -> Self:
        """Check the arguments. Raises: TypeError, BadRequest."""
        if not to_seconds("delay for retries", retry_delay_s) >= 0:
            raise BadRequest(f"retry_delay_s is {retry_delay_s}: it must be 0 or more")
        if retry_delay_s:
            attachment(None, retry_delay_s)  # refuses now what no key could have as its TTL
        if max_attempts is not None and to_int("number of attempts", max_attempts) < 1:
            raise BadRequest(f"max_attempts is {max_attempts}: it must be at least 1, or None for no limit")
        return cls(retry_delay_s or (_FIRST_BACKOFF_S if backoff else 0.0), max_attempts, backoff)

    def with_delay(self) -> Self:
        """Back off if there is no delay. Otherwise an item that always fails would keep a worker busy."""
        return self if self.first_s else replace(self, first_s=_FIRST_BACKOFF_S, backoff=True)

    def are_used_up(self, attempts: int) -> bool:
        """Whether an item is parked after this many attempts have failed."""
        return self.max_attempts is not None and attempts >= self.max_attempts

    def delay_s(self, attempts: int) -> float:
        """Return how long an item waits after this many failed attempts. The doubling ends as that of jobs does."""
        doublings = min(attempts - 1, sys.float_info.mant_dig) if self.backoff else 0  # Any more could overflow.
        return max(self.first_s, min(self.first_s * 2.0**doublings, BACKOFF_S_MAX))
