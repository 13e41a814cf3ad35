"""The timer of a node. It ticks every few milliseconds while there is work, and a few times a second otherwise (P58).

Waking the process is most of what an idle node costs. Periodic jobs therefore share this timer.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from paxoskv.internal.time_budget import Loop, Timer
from paxoskv.node.replication.engine import Engine
from paxoskv.node.runtime.loop_lag import Watchdog

SLEEP_S_MAX = 0.2
"""The longest time between two ticks. The timeout of a request may be this late."""

STALL_S = 0.05
"""A tick that is later than this is reported to the core as a stall (P57)."""


class Tickable(Protocol):
    """The service, as the timer sees it."""

    def on_timer(self) -> None:
        """Do what is due."""

    def idle_s(self) -> float:
        """Return how long nothing urgent will be due, unless the engine gets work."""


@dataclass(slots=True)
class _Job:
    run: Callable[[], None]
    period_s: float
    due_s: float


class Ticker:
    """Lets time pass in the engine and the service. tick_s: the time between two ticks while there is work."""

    def __init__(self, engine: Engine, service: Tickable, watchdog: Watchdog, loop: Loop, tick_s: float) -> None:
        self._engine = engine
        self._service = service
        self._watchdog = watchdog
        self._call_later = loop.call_later
        self._tick_s = tick_s
        self._jobs: list[_Job] = []
        self._timer: Timer | None = None
        self._set_s = self._due_s = 0.0
        engine.on_busy = self._wake

    def every(self, period_s: float, run: Callable[[], None]) -> None:
        """Call `run` at the last tick of each period, or at every tick if they are further apart."""
        self._jobs.append(_Job(run, period_s, self._engine.clock() + period_s))

    def start(self) -> None:
        """Tick now, and keep ticking until `stop`."""
        self._watchdog.expect(0.0)
        self._due_s = self._engine.clock()
        self._tick()

    def stop(self) -> None:
        """Cancel the next tick."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _tick(self) -> None:
        """Do what is due. An error here ends the node."""
        engine, self._timer = self._engine, None
        self._watchdog.measure()
        now = engine.clock()
        if now - self._due_s > STALL_S:
            # The stall may have begun during the sleep. A slightly late tick must not count the whole sleep, though.
            engine.replica.on_stall(min(now - self._set_s, 2 * (now - self._due_s)), now)
        engine.on_timer()
        self._service.on_timer()
        idle_s = engine.idle_s()
        if idle_s > self._tick_s:
            idle_s = min(idle_s, self._service.idle_s(), SLEEP_S_MAX)
        self._set(now, max(self._tick_s, idle_s))
        for job in self._jobs:
            if job.due_s < self._due_s:
                job.due_s = now + job.period_s
                job.run()

    def _wake(self) -> None:
        """Shorten the sleep, because the engine has work. A tick that is overdue stays, so its lateness is seen."""
        now = self._engine.clock()
        if self._timer is not None and now + self._tick_s < self._due_s:
            self._timer.cancel()
            self._set(now, self._tick_s)

    def _set(self, now: float, delay_s: float) -> None:
        self._set_s, self._due_s = now, now + delay_s
        self._watchdog.expect(self._due_s - self._engine.clock())  # the work since `now` may have been a stall
        self._timer = self._call_later(delay_s, self._tick)
