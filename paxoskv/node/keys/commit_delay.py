"""Group commit: a short wait that lets more commands share a slot."""

from __future__ import annotations

import math
from collections.abc import Callable

from paxoskv.internal.time_budget import Loop, Timer

COMMANDS_MIN = 3
"""Two commands are often those of a lock: one releases it, one joins the line. Delaying the first slows all waiters."""

DELAY_S_MAX = 0.006
COMMAND_S = 0.00025
"""About the time that it takes to answer a command and to read the next one."""
TIMER_S = 0.001
"""The event loop counts whole milliseconds, so a timer may fire this much too early."""
SKIPPED_MAX = 64


class CommitDelay:
    """Delays a batch until about as many commands are queued as were active a moment ago.

    A slot costs the cluster as much as a few dozen commands in it, and most clients send their next request as soon as
    they are answered. Without a delay they split into two groups, one in flight while the other queues, which doubles
    the slots for the same commands. PostgreSQL's commit_delay uses the same idea.

    A delay lasts about as long as a slot at most, since a command that misses the batch would wait that long. It has
    paid if its batch holds most of the commands that were active before it, and few others arrive while that batch is
    in flight. A stream of unrelated clients fails that test. After each failure the next 1, 2, 4 ... delays are
    skipped, up to SKIPPED_MAX, and each success halves that number.
    on_late: called when a delay times out.
    """

    def __init__(self, loop: Loop, clock: Callable[[], float], on_late: Callable[[], None]) -> None:
        self._call_later = loop.call_later
        self._clock = clock
        self._on_late = on_late
        self._active = 0  # the commands for which the latest delay waited, or 0 if there was none
        self._wanted = 0
        self._proposed_s = 0.0
        self._timer: Timer | None = None
        self._skip = 0
        self._skipped_next = 1

    def on_chosen(self, answered: int, queued: int) -> None:
        """The last batch in flight was chosen. Decide whether the next one waits for more commands, and for how many.

        answered: the commands of the chosen batch, whose clients may soon write again. queued: those that wait already.
        """
        active = answered + queued
        if self._timer is not None:
            self.end()
        if self._active:
            self._judge(answered >= 0.75 * max(self._active, active))
        if self._skip and active >= COMMANDS_MIN:
            self._skip -= 1
        elif active >= COMMANDS_MIN:
            # Not every client writes again, so the delay ends when seven eighths of the expected commands are queued.
            self._active, self._wanted = active, active - active // 8
            wait_s = self._clock() - self._proposed_s + active * COMMAND_S + TIMER_S
            self._timer = self._call_later(min(wait_s, DELAY_S_MAX), self._give_up)

    def wants_more(self, queued: int) -> bool:
        """Whether the next batch should wait, because fewer commands are `queued` than the current delay expects."""
        return self._wanted > queued

    def on_proposed(self) -> None:
        """A batch was proposed. End the delay, and note the time, from which the duration of a slot is measured."""
        self._proposed_s = self._clock()
        if self._timer is not None:
            self.end()

    def is_over(self, pause_s: float) -> bool:
        """Whether a pause between two overlapping slots has passed. If not, `on_late` is called at its end."""
        if self._timer is None and TIMER_S / 2 < pause_s < math.inf:
            self._timer = self._call_later(pause_s, self._give_up)
        return pause_s <= TIMER_S / 2

    def end(self) -> None:
        """Stop waiting, however many commands are queued."""
        self._wanted = 0
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _judge(self, has_paid: bool) -> None:
        """Record whether the last delay was worth it. Each failure doubles the number of delays that are skipped."""
        self._active = 0
        if has_paid:
            self._skipped_next = max(1, self._skipped_next // 2)
        else:
            self._skip, self._skipped_next = self._skipped_next, min(2 * self._skipped_next, SKIPPED_MAX)

    def _give_up(self) -> None:
        """The delay has timed out. Let the commands go that have arrived so far."""
        self.end()
        self._on_late()
