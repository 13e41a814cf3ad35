"""Writes the warnings of a client's background work, but never on the thread of the blocking client's loop.

A log handler may call the blocking client, which is impossible on that thread. A slow handler would also delay the
renewals of all clients there. An asyncio client writes its warnings at once, as the rest of its program does.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from contextvars import Context
from functools import partial

from paxoskv.client.transport.background_tasks import Cleanups
from paxoskv.client_process.caller_identity import BLOCKED
from paxoskv.client_process.native_threads import in_thread, patched_eventlet, start_thread
from paxoskv.client_process.safe_logging import Log, diverting_lines, printing_errors


class BackgroundWarnings:
    """The warnings of one client, in order. One short-lived thread writes all that wait, and closing waits for it.

    staying_awake: returns a block in which that thread may still call a blocking client during the exit.
    """

    def __init__(self, cleanups: Cleanups) -> None:
        self.staying_awake: Callable[[], AbstractContextManager[None]] = nullcontext
        self._cleanups = cleanups
        self._needs_thread = BLOCKED.get() is not None
        self._waiting: deque[Callable[[], None]] = deque()
        self._is_writing = False

    def warn(self, log: Log, message: str, *args: object) -> None:
        """Write a warning, now or soon. Call this in the client's event loop."""
        if not self._needs_thread:
            log.warning(message, *args)
            return
        self._waiting.append(partial(log.warning, message, *args))
        if not self._is_writing:
            self._is_writing = True
            Context().run(self._cleanups.begin, self._write_in_thread)  # A handler works for none of the holders.

    async def _write_in_thread(self) -> None:
        # A handler keeps its lock while it calls the client. If the loop waited for that lock, neither would go on.
        with diverting_lines(self._waiting.append), printing_errors():  # The process may be unable to start a thread.
            while self._waiting:
                # Starting one of eventlet's threads would switch to other greenlets while they can see the loop.
                await in_thread(self._write, getattr(patched_eventlet(), "spawn", start_thread))
        self._is_writing = False

    def _write(self) -> None:
        with self.staying_awake():
            while self._waiting:
                self._waiting.popleft()()
