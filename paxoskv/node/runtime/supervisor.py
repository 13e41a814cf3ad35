"""Supervises the node's tasks, so that none can fail unnoticed (P38)."""

from __future__ import annotations

import asyncio
import errno
import logging
import ssl
from collections.abc import Callable, Coroutine
from typing import Any

from paxoskv.kv.commands import BadBatch
from paxoskv.node.runtime.exits import BUG, NodeFailure, as_failure
from paxoskv.node.runtime.memory import out_of_memory
from paxoskv.storage.errors import StorageError

log = logging.getLogger(__name__)

INFORM_AGAIN_S = 5.0
"""The delay before a failed monitoring task is restarted."""

_SHORTAGES = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)


class Supervisor:
    """Holds every task of the node. The first failure of any task stops the node."""

    def __init__(self) -> None:
        # A dict keeps the tasks in their starting order, which makes simulations repeatable.
        self._tasks: dict[asyncio.Task[Any], None] = {}
        self._failure: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def spawn(self, work: Coroutine[Any, Any, None], name: str) -> None:
        """Run `work` as a task; if it raises, the node ends."""
        task = asyncio.create_task(work, name=name)
        self._tasks[task] = None
        task.add_done_callback(self._done)

    def inform(self, run: Callable[[], Coroutine[Any, Any, None]], name: str) -> None:
        """Run a monitoring task. If it fails, it is logged and restarted, and the node keeps running."""
        self.spawn(_again_and_again(run, name), name)

    def fail(self, error: BaseException) -> None:
        """Stop the node because of `error`. Only the first error counts."""
        if not self._failure.done():
            self._failure.set_exception(_reason(error))

    def on_loop_error(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """Handle an exception of the event loop. An error in a callback is a bug, like one in a task.

        Three kinds are only logged. One is a connection that cannot be accepted for lack of file descriptors or memory,
        which asyncio retries. Another is a failed TLS handshake, which asyncio reports in debug mode. The third is the
        result of an abandoned future, such as a name lookup that outlasted the connect timeout.
        """
        error = context.get("exception")
        is_shortage = isinstance(error, OSError) and error.errno in _SHORTAGES
        is_stranger = isinstance(error, ssl.SSLError | ConnectionError)
        future = context.get("future")
        is_forsaken = future is not None and not isinstance(future, asyncio.Task)
        if isinstance(error, Exception) and not (is_shortage or is_stranger) and not is_forsaken:
            self.fail(error)
        else:
            log.error("event loop error", extra={"reason": f"{context.get('message')}: {error}"})

    async def wait(self, stop: asyncio.Event) -> None:
        """Return when `stop` is set. Raises: NodeFailure when something failed."""
        stopped = asyncio.create_task(stop.wait(), name="stop")
        either: set[asyncio.Future[Any]] = {stopped, self._failure}
        try:
            await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
        finally:
            stopped.cancel()
        if self._failure.done():
            self._failure.result()

    async def cancel(self) -> None:
        """Cancel every task and wait for their end."""
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        if self._failure.done() and not self._failure.cancelled():
            self._failure.exception()

    def _done(self, task: asyncio.Task[Any]) -> None:
        del self._tasks[task]
        if not task.cancelled() and (error := task.exception()) is not None:
            self.fail(error)


async def _again_and_again(run: Callable[[], Coroutine[Any, Any, None]], name: str) -> None:
    while True:
        try:
            await run()
        except Exception as error:  # noqa: BLE001 - the node keeps serving after any error in monitoring
            log.error(
                "a monitoring task failed and will be restarted",
                extra={"by": name, "reason": f"{type(error).__name__}: {error}"},
            )
        await asyncio.sleep(INFORM_AGAIN_S)


def _reason(error: BaseException) -> NodeFailure:
    """Return the failure with the exit code for `error`. For a bug, keep the traceback for the log."""
    if isinstance(error, NodeFailure):
        return error
    if isinstance(error, StorageError | BadBatch):
        return as_failure(error)
    if isinstance(error, MemoryError):
        return out_of_memory("an allocation has failed")
    failure = NodeFailure(BUG, f"{type(error).__name__}: {error}")
    failure.__cause__ = error
    return failure
