"""Gives the calls of the asyncio client their spans."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import aclosing
from functools import partial
from typing import Any

from paxoskv.client import recipes
from paxoskv.client.arguments import TracerProvider
from paxoskv.client.store import Store
from paxoskv.client.tracing.operations import CLIENT, ITERATORS, JOB, MEMBERS, OPERATIONS, Method, Operations, wrap
from paxoskv.client.tracing.spans import IN_CALL, Span, Tracer, in_call
from paxoskv.client.transaction import Transaction
from paxoskv.client.watch import LastingRead

_WITHOUT_SPANS = (
    (LastingRead, "result"),  # the reads of an observer
    (Transaction, "get"),
    (Transaction, "_entries"),
    (Transaction, "_commit"),
    (recipes.PeriodicJob, "_attempt"),  # a schedule's wait for the job's lock
)
"""Inner requests that are made with the user's own view or recipe, and outside of any traced call."""


def trace(client: Store, provider: TracerProvider) -> None:
    """Let a new client make spans. Raises: TypeError."""
    client._tracer, client._makes_spans = Tracer(provider), True
    for owner, operations in (*OPERATIONS.items(), (type(client), CLIENT), (recipes.Registration, MEMBERS)):
        for name, operation in operations.methods():
            wrap(owner, name, partial(_iterator if name in ITERATORS else _call, operations, operation))
    for owner, name in _WITHOUT_SPANS:
        wrap(owner, name, _without_spans)
    wrap(recipes.PeriodicJob, "_perform", _attempt)


def _span_of(operations: Operations, operation: str, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Span | None:
    """Return the span for a call, or None if it gets none."""
    aio = args[0] if args else kwargs.get("kv")
    if IN_CALL.get() or (tracer := operations.tracer(aio)) is None or tracer.is_blocking:
        return None
    if not operations.is_recipe and not operations.store(aio)._makes_spans:
        return None
    return operations.span(tracer, operation, aio, args[1:], kwargs)


def _call(operations: Operations, operation: str, method: Method) -> Method:
    async def call(*args: Any, **kwargs: Any) -> Any:
        if (span := _span_of(operations, operation, args, kwargs)) is None:
            return await method(*args, **kwargs)
        with span, span.around():
            return span.noting(await method(*args, **kwargs))

    return call


def _iterator(operations: Operations, operation: str, method: Method) -> Method:
    async def iterate(*args: Any, **kwargs: Any) -> AsyncIterator[Any]:
        async with aclosing(method(*args, **kwargs)) as items:
            if (span := _span_of(operations, operation, args, kwargs)) is None:
                async for item in items:
                    yield item
                return
            with span:
                while True:
                    with in_call():  # The caller's code between the steps is no part of the call.
                        item = await anext(items, None)
                    if item is None:
                        return
                    yield item

    return iterate


def _without_spans(method: Method) -> Method:
    async def call(*args: Any, **kwargs: Any) -> Any:
        with in_call():
            return await method(*args, **kwargs)

    return call


def _attempt(method: Method) -> Method:
    async def perform(job: recipes.PeriodicJob, *args: Any) -> Any:
        if (tracer := JOB.tracer(job)) is None or tracer.is_blocking:
            with in_call(False):  # The work may use another client, which is traced.
                return await method(job, *args)
        with JOB.span(tracer, "attempt", job, (), {}) as span, span.around():
            outcome = await method(job, *args)
            span.failure = outcome.error if outcome.failure else None
            return outcome

    return perform
