"""Gives the calls of the blocking client their spans. See `paxoskv.client.tracing`.

Each span begins and ends on the caller's thread. The loop's thread renews all leases, so no exporter may run there.
"""

from __future__ import annotations

import threading
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any

from paxoskv import client as aio
from paxoskv.client.arguments import TracerProvider
from paxoskv.client.caller_identity import acting_holder
from paxoskv.client.native_threads import is_main_thread
from paxoskv.client.recipes.job_attempt_runner import outcome_of
from paxoskv.client.recipes.work import Ending, Work, call_blocking
from paxoskv.client.tracing.operations import (
    CLIENT,
    HOLDING,
    ITERATORS,
    JOB,
    MEMBERS,
    OPERATIONS,
    Method,
    Operations,
    wrap,
)
from paxoskv.client.tracing.spans import IN_CALL, Span, Tracer
from paxoskv.errors import LeaseLost, PaxoskvError
from paxoskv.sync import mirrors, queue, recipes, store
from paxoskv.sync.loop_thread import SHARED, left

_CLASSES = {**vars(mirrors), **vars(store), **vars(recipes), **vars(queue)}

_BLOCKING_NAMES = {
    "__aenter__": "__enter__",
    "__aexit__": "__exit__",
    "_acquire": "acquire",
    "_enter_without_block": "enter",
}

_OWN_METHODS = (
    (recipes.Holding, HOLDING, "__enter__", "acquire"),
    (recipes.Election, HOLDING, "campaign", "acquire"),
    (recipes.Election, HOLDING, "resign", "release"),
    (recipes.PeriodicJob, HOLDING, "__enter__", "acquire"),
    (recipes.Registration, MEMBERS, "members", "members"),
)
"""The methods that reach a traced method in the asyncio client, but go straight to the loop in this one."""

_GIVE_BACK: dict[str, Callable[[Any, Any], Awaitable[None]]] = {
    "__enter__": left,
    "_connect": left,
    "enter": left,
    "acquire": recipes._given_back,
    "campaign": recipes._given_back,
    "_pop": aio.Queue._put_back,
}
"""How to undo each method that acquires something, as in `Acquisition`."""


def trace(client: store.Store, provider: TracerProvider) -> None:
    """Let a new client make spans. Raises: TypeError."""
    client._aio._tracer = Tracer(provider, _is_on_loop_thread)
    tables = [(_CLASSES[owner.__name__], operations) for owner, operations in OPERATIONS.items()]
    methods = [
        (owner, operations, _BLOCKING_NAMES.get(name, name), operation)
        for owner, operations in (*tables, (type(client), CLIENT))
        for name, operation in operations.methods()
    ]
    for owner, operations, name, operation in (*methods, *_OWN_METHODS):
        if owner is mirrors.Settings and name == "__enter__":  # Settings also open at their first use.
            name = "_connect"
        wrap(owner, name, partial(_iterator if name in ITERATORS else partial(_call, name), operations, operation))
    wrap(aio.PeriodicJob, "_as_attempt", _attempt)


def _is_on_loop_thread() -> bool:
    thread = SHARED._thread
    return thread is not None and thread._thread_id == threading.get_ident() and not thread.is_inherited


def _span_of(operations: Operations, operation: str, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Span | None:
    """Return the span for a call, or None if it gets none."""
    wrapped = getattr(args[0] if args else kwargs.get("kv"), "_aio", None)
    if IN_CALL.get() or (tracer := operations.tracer(wrapped)) is None or _is_on_loop_thread():
        return None
    return operations.span(tracer, operation, wrapped, args[1:], kwargs)


def _is_acquired(holding: recipes.Holding[Any]) -> bool:
    """Whether the caller has acquired it for a block. A forked child still sees its parent's places here."""
    is_inherited = holding._link is not None and holding._link.is_inherited
    return not is_inherited and holding._aio._acquired_by(acting_holder(threading.current_thread())) is not None


def _call(name: str, operations: Operations, operation: str, method: Method) -> Method:
    give_back = _GIVE_BACK.get(name)
    may_be_held = operations is HOLDING and give_back is left

    def call(*args: Any, **kwargs: Any) -> Any:
        span = _span_of(operations, operation, args, kwargs)
        if span is None or (may_be_held and _is_acquired(args[0])):  # A block after `acquire` waits for nothing.
            return method(*args, **kwargs)
        results, has_begun = [], False
        try:
            with span, span.around():
                has_begun = True
                results.append(method(*args, **kwargs))
                return span.noting(results[0])
        except BaseException as error:
            if name == "__exit__" and not has_begun:  # An interrupt has hit the start of the span.
                method(args[0], type(error), error, error.__traceback__)
            if results and give_back is not None:  # An interrupt has hit the exporter, and the caller gets nothing.
                with suppress(RuntimeError, PaxoskvError):  # The client is closed, or goes on trying by itself.
                    args[0]._running().call(give_back(args[0]._aio, results[0]))
            raise

    return call


def _iterator(operations: Operations, operation: str, method: Method) -> Method:
    def within(span: Span, items: Iterator[Any]) -> Iterator[Any]:
        with span:
            yield from items

    def iterate(*args: Any, **kwargs: Any) -> Any:
        span, items = _span_of(operations, operation, args, kwargs), method(*args, **kwargs)
        return items if span is None else within(span, items)

    return iterate


def _attempt(method: Method) -> Method:
    def as_attempt(job: aio.PeriodicJob, work: Work) -> Any:
        tracer = JOB.tracer(job)
        return method(job, work) if tracer is None else partial(_call_work, tracer, job, work)

    return as_attempt


def _call_work(tracer: Tracer, job: aio.PeriodicJob, work: Work) -> None:
    """Call the work of a job in a span that fails if the attempt does."""
    running, ending = job._running(), Ending()
    with JOB.span(tracer, "attempt", job, (), {}) as span:
        try:
            with span.around():
                call_blocking(work)
        except BaseException as error:  # noqa: BLE001 - it is raised below, because it need not be a failure
            ending = Ending(error, is_main_thread())
        told = (running.reason or LeaseLost()) if running is not None and running.notice.was_seen else None
        outcome = outcome_of(ending, told)
        span.failure = outcome.error if outcome.failure else None
    if ending.error is not None:
        raise ending.error
