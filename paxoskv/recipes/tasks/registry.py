"""Finds the function for each item. A call that this worker does not know may be one of another release, and waits."""

import inspect
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, NoReturn

import msgspec

from paxoskv.errors import BadRequest
from paxoskv.internal.untrusted_input import prose, shown
from paxoskv.recipes.base.work import check_work, is_plain
from paxoskv.recipes.queue.items import Item, Retries
from paxoskv.recipes.queue.plans import CannotRun, NoCall, Plan, Planner, check_time_limit
from paxoskv.recipes.tasks.task import Task


class _Named(msgspec.Struct):
    task: str


_DECODER = msgspec.json.Decoder(_Named)


class Registry(Planner):
    """The tasks of one queue. is_blocking: they are for the blocking client."""

    def __init__(self, *, is_blocking: bool) -> None:
        self._is_blocking = is_blocking
        self._tasks: dict[str, Task[..., Any]] = {}
        self._plans: dict[str, Plan] = {}

    def decorator(
        self,
        function: Callable[..., Any] | None,
        name: str | None,
        max_attempts: int | None,
        time_limit_s: float | None,
    ) -> Any:
        """Do what `Tasks.task` does. Raises: TypeError, BadRequest."""
        Retries.of(0.0, max_attempts, backoff=False)
        check_time_limit(time_limit_s)
        add = partial(self._add, name=name, max_attempts=max_attempts, time_limit_s=time_limit_s)
        return add if function is None else add(function)

    def check(self) -> None:
        """Refuse a task that no item could call. Raises: TypeError."""
        for task in list(self._tasks.values()):
            task._arguments  # noqa: B018 - reading the annotations raises the error

    def plan(self, value: bytes) -> Plan:
        """Return how to run an item. The work reads the arguments, because that runs the program's validators."""
        try:
            name = _DECODER.decode(value).task
        except (ValueError, RecursionError) as error:
            return _refusal(NoCall(f"the item is no call of a task, as `TASK.call(...)` makes it: {prose(str(error))}"))
        return self._plans.get(name) or _refusal(CannotRun(f"this worker has no task {shown(name)}"))

    def _add(
        self, function: Callable[..., Any], name: str | None, max_attempts: int | None, time_limit_s: float | None
    ) -> Task[..., Any]:
        if isinstance(function, str):
            raise TypeError(f"a task's name is a keyword argument: write `task(name={function!r})`")
        if isinstance(function, Task):  # It is offered under a second name, or in a second queue.
            name, function = function.name if name is None else name, function._function
        check_work(function, is_blocking=self._is_blocking)
        name = _name_of(function, name)
        if name in self._tasks:
            raise BadRequest(f"this queue already has a task {name!r}: give one of the two another `name=`")
        self._tasks[name] = task = Task(function, name)
        self._plans[name] = Plan(partial(_call if is_plain(function) else _await, task), max_attempts, time_limit_s)
        return task


def _name_of(function: Callable[..., Any], given: str | None) -> str:
    if given is None:
        own = getattr(function, "__name__", "")
        if not own.isidentifier() or not inspect.isroutine(inspect.unwrap(function)):
            raise TypeError(f"{function!r} has no name of its own for its items: pass `name=`")
        return str(own)
    if not isinstance(given, str):
        raise TypeError(f"the name of a task must be a str, not {shown(given)}")
    if not given or not given.isprintable():
        raise BadRequest(f"the name of a task must be printable text, not {shown(given)}")
    return given


def _call[R](task: Task[..., R], item: Item) -> R:
    args, kwargs = task._read(item.value)
    return task._function(*args, **kwargs)


async def _await(task: Task[..., Awaitable[object]], item: Item) -> None:
    await _call(task, item)


def _refusal(error: Exception) -> Plan:
    return Plan(partial(_raise, error), is_foreign=True)


def _raise(error: Exception, _: Item) -> NoReturn:
    raise error
