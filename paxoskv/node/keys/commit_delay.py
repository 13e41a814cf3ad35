"""Group commit: a short wait that lets more commands share a slot."""

from __future__ import annotations

from collections.abc import Callable

from paxoskv.scheduler import Loop, Timer

COMMANDS_MIN = 16
"""With fewer concurrent commands than this, batches are not delayed."""

WAIT_S = 0.006
SLOTS_SKIPPED_MAX = 64


class CommitDelay:
    """Delays a batch, for at most WAIT_S, until about as many commands are queued as were active a moment ago.

    A slot costs the cluster as much as a few dozen commands in it, and most clients send their next request as soon as
    they are answered. Without a delay they split into two groups, one in flight while the other queues, which doubles
    the slots for the same commands. PostgreSQL's commit_delay and commit_siblings use the same idea.

    The delay is wasted if clients do not send again at once. Each time that happens, it is skipped for the next 1, 2, 4
    ... slots, up to SLOTS_SKIPPED_MAX. The first successful delay resets this backoff.
    on_late: called when a delay times out.
    """

    def __init__(self, loop: Loop, on_late: Callable[[], None]) -> None:
        self._call_later = loop.call_later
        self._on_late = on_late
        self._wanted = 0
        self._timer: Timer | None = None
        self._skip = 0
        self._skipped_next = 1

    def begin(self, commands: int) -> None:
        """Start a delay after a slot was chosen. commands: the number in that slot plus those already queued."""
        self.end()
        if self._skip:
            self._skip -= 1
        elif commands >= COMMANDS_MIN:
            self._wanted = commands - commands // 8
            self._timer = self._call_later(WAIT_S, self._give_up)

    def wants_more(self, queued: int) -> bool:
        """Whether to hold back the `queued` commands."""
        if self._wanted > queued:
            return True
        if self._wanted:
            self._skipped_next = 1
        return False

    def end(self) -> None:
        """Stop waiting, however many commands are queued."""
        self._wanted = 0
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _give_up(self) -> None:
        self.end()
        self._skip = self._skipped_next
        self._skipped_next = min(2 * self._skipped_next, SLOTS_SKIPPED_MAX)
        self._on_late()
