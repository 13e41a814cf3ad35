"""Lets work choose a function and limits for each item, as the tasks of a queue do."""

from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import NamedTuple

from paxoskv.client.arguments import to_seconds
from paxoskv.errors import BadRequest, Park, Retry
from paxoskv.recipes.queue.items import Item, Retries


class CannotRun(Retry):
    """The worker does not understand an item, but a worker of another release may."""


class NoCall(Park):
    """No worker of any release could understand an item."""


class Plan(NamedTuple):
    """How one item is run. max_attempts, time_limit_s: if they are None, those of the queue and its worker apply.

    is_foreign: the worker does not know the item's task, so it cannot tell how many attempts the item has.
    """

    work: Callable[[Item], object]
    max_attempts: int | None = None
    time_limit_s: float | None = None
    is_foreign: bool = False

    def retries(self, usual: Retries) -> Retries:
        """Return the queue's rules for failed attempts as they apply to this item."""
        if self.max_attempts is None and not self.is_foreign:
            return usual
        return Retries(usual.first_s, self.max_attempts, usual.backoff)


class Planner(ABC):
    """Work that has a plan for each item."""

    @abstractmethod
    def plan(self, value: bytes) -> Plan:
        """Return how to run the item with this value. The loop calls this, so it runs none of the user's code."""

    @abstractmethod
    def check(self) -> None:
        """Refuse work that could never run. Raises: TypeError."""

    def __call__(self, item: Item) -> object:
        """Call the function for an item."""
        return self.plan(item.value).work(item)


def plan_of(work: Callable[[Item], object], value: bytes) -> Plan:
    """Return how any work runs the item with this value."""
    return work.plan(value) if isinstance(work, Planner) else Plan(work)


def check_time_limit(time_limit_s: float | None) -> None:
    """Raises: TypeError, BadRequest."""
    if time_limit_s is not None and not to_seconds("time limit", time_limit_s) > 0:
        raise BadRequest(f"time_limit_s is {time_limit_s}: it must be more than 0, or None for no limit")
