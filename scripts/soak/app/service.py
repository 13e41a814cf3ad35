"""The application under test: FastAPI as a user would write it, with one client per worker process.

A request is cancelled at its time limit, or when its visitor disconnects. The response header `written` says whether
its write happened: yes, no or maybe.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from typing import Annotated, Any

import anyio
from fastapi import Depends, FastAPI, Request, Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

import paxoskv
from paxoskv import ops
from scripts.soak.app.journal import Journal

ENDPOINTS = "SOAK_ENDPOINTS"
DIRECTORY = "SOAK_DIRECTORY"
"""Variables of the environment: where the cluster is, and where each worker writes its journal."""

ACCOUNTS = 2
TTL_S = 4.0
"""Of locks and claims: shorter than the longest pause of a worker, so that some of them are lost."""

CALL_S = 4.0
LIMIT_S = 8.0
"""The timeouts of a call to the store, and of a request that sets no shorter limit."""

SWEEP_S = 1.0
"""The interval of the background work that the leading worker does."""

START_S = 120.0
"""A worker that starts during an outage waits for its end, because uvicorn gives up when a worker cannot start."""


class Limits:
    """Cancels a request through anyio when its time is up or its visitor has disconnected."""

    def __init__(self, app: ASGIApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve one request."""
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        limit_s = float(dict(scope["headers"]).get(b"limit", LIMIT_S))
        has_answered = False

        async def answer(message: Message) -> None:
            nonlocal has_answered
            has_answered = True
            await send(message)

        async with anyio.create_task_group() as tasks:
            tasks.start_soon(_hang_up, receive, tasks.cancel_scope)
            with anyio.move_on_after(limit_s) as limit:
                await self._app(scope, _no_body, answer)
            if limit.cancelled_caught and not has_answered:
                written = scope.get("state", {}).get("written", "no")
                await Response(status_code=504, headers={"written": written})(scope, receive, send)
            tasks.cancel_scope.cancel()


async def _hang_up(receive: Receive, scope: anyio.CancelScope) -> None:
    while (await receive())["type"] != "http.disconnect":
        pass
    scope.cancel()


async def _no_body() -> Message:
    return {"type": "http.request", "body": b"", "more_body": False}


async def _sweep(kv: paxoskv.Store, leadership: paxoskv.Election) -> None:
    while True:
        await kv.guarded(leadership.guard).put("swept", f"sweeper {leadership.token}")
        await asyncio.sleep(SWEEP_S)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    """Connect in each worker, with both clients, and share what all requests use."""
    endpoints = os.environ[ENDPOINTS]
    with Journal.of_this_process(os.environ[DIRECTORY]) as journal:
        logging.getLogger("paxoskv").addHandler(journal.handler)
        async with paxoskv.connect(endpoints, timeout_s=START_S) as client:
            blocking = await asyncio.to_thread(paxoskv.sync.connect(endpoints, timeout_s=START_S).open)
            kv, worker = client.with_timeout(CALL_S), str(os.getpid())
            app.state.kv, app.state.journal = kv, journal
            app.state.blocking = blocking.with_timeout(CALL_S)
            app.state.locks = [
                paxoskv.Lock(kv, f"accounts/{one}", ttl_s=TTL_S, value=worker) for one in range(ACCOUNTS)
            ]
            app.state.jobs = paxoskv.Queue(kv, "jobs", ttl_s=TTL_S)
            app.state.orders = paxoskv.Queue(kv, "orders", ttl_s=TTL_S)
            leadership = paxoskv.Election(kv, "sweeper", ttl_s=TTL_S, value=worker)
            sweeping = asyncio.create_task(leadership.lead(lambda: _sweep(kv, leadership)))
            try:
                yield
            finally:
                sweeping.cancel()
                await asyncio.wait([sweeping])
                await asyncio.to_thread(blocking.close)


app = FastAPI(lifespan=lifespan)
app.add_middleware(Limits)


@app.exception_handler(paxoskv.PaxoskvError)
@app.exception_handler(TimeoutError)
async def failed(request: Request, error: Exception) -> Response:
    """Answer a request that the store could not serve."""
    is_open = isinstance(error, (paxoskv.OutcomeUnknown, paxoskv.SessionExpired))
    if request.state.written == "maybe" and not is_open and isinstance(error, paxoskv.PaxoskvError):
        request.state.written = "no"
    return Response(type(error).__name__, 503, {"written": request.state.written})


def begun(request: Request) -> Any:
    """Note that nothing was written yet; return what all requests share."""
    request.state.written = "no"
    return request.app.state


Shared = Annotated[Any, Depends(begun)]


def _done(request: Request, content: str | bytes = "") -> Response:
    return Response(content, headers={"written": request.state.written})


def _booking(order: str, account: int, count: int, token: int) -> dict[str, str]:
    """Return what a booking writes in one step: the account's new state, and which one it was."""
    return {f"accounts/{account}/count": str(count), f"bookings/{order}": f"{account} {count} {token}"}


@app.post("/book/{account}/{order}")
async def book(account: int, order: str, request: Request, shared: Shared, work_s: float = 0.0) -> Response:
    """Read, compute and write under a lock that all requests of this worker share."""
    kv: paxoskv.Store = shared.kv
    async with shared.locks[account] as lock:
        count = int((await kv.get(f"accounts/{account}/count")).value or 0) + 1
        await asyncio.sleep(work_s)
        request.state.written = "maybe"
        await kv.guarded(lock.guard).put_many(_booking(order, account, count, lock.token))
        request.state.written = "yes"
    return _done(request)


def exclusive(account: int, shared: Shared) -> Iterator[paxoskv.sync.Lock]:
    """Hold the lock of an account during a request, on the threads that FastAPI has for this."""
    with paxoskv.sync.Lock(
        shared.blocking, f"accounts/{account}", ttl_s=TTL_S, value=str(os.getpid()), timeout_s=2.0
    ) as lock:
        yield lock


@app.post("/book-blocking/{account}/{order}")
def book_blocking(
    account: int, order: str, request: Request, shared: Shared, lock: Annotated[paxoskv.sync.Lock, Depends(exclusive)]
) -> Response:
    """Do the same with the blocking client, and the lock as a dependency."""
    kv: paxoskv.sync.Store = shared.blocking
    count = int(kv.get(f"accounts/{account}/count").value or 0) + 1
    request.state.written = "maybe"
    kv.guarded(lock.guard).put_many(_booking(order, account, count, lock.token))
    request.state.written = "yes"
    return _done(request)


@app.post("/{queue}/put/{order}")
async def put(queue: str, order: str, request: Request, shared: Shared) -> Response:
    """Put an order into one of the queues."""
    request.state.written = "maybe"
    await getattr(shared, queue).put(order)
    request.state.written = "yes"
    return _done(request)


@app.post("/jobs/take/{visit}")
async def take(visit: str, request: Request, shared: Shared) -> Response:
    """Take a job. The value is recorded before anything else can happen, except the death of the worker."""
    with shared.journal.attempt(visit) as attempt:
        value = await shared.jobs.get(timeout_s=1.0)
        attempt.got(value.decode())
    return _done(request, value)


@app.post("/orders/handle/{visit}")
async def work(visit: str, request: Request, shared: Shared, work_s: float = 0.0) -> Response:
    """Work on an order; its effect is stored in the step that takes it out."""
    kv: paxoskv.Store = shared.kv
    claim = shared.orders.claim(timeout_s=1.0)
    async with claim as item:
        order = item.value.decode()
        await kv.guarded(claim.guard).put(f"begun/{order}", visit)
        await asyncio.sleep(work_s)
        await claim.finish([ops.incr(f"sold/{order}"), ops.incr("sold")])
    return _done(request, item.value)
