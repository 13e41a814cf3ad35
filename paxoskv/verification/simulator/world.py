"""The simulated clock and the queue of events. Everything else in the simulator is built on them."""

from __future__ import annotations

import heapq
from collections.abc import Callable
from hashlib import blake2b
from random import Random

from paxoskv.verification.simulator.checks.clock_drift_allowance import ClockGains

Act = Callable[[], None]


class Violation(Exception):
    """Something that must never happen has happened.

    rule: the invariant of docs/rules.md that it breaks, such as "I1", or "bug" for an error of production code.
    """

    def __init__(self, rule: str, message: str) -> None:
        super().__init__(f"{rule}: {message}")
        self.rule = rule


class EventsExhausted(Violation):
    """A run has not ended within any sensible number of events, so it is in an endless loop."""

    def __init__(self, events: int, now: float) -> None:
        super().__init__("endless", f"{events} events did not finish the run; the simulated time is {now:.3f} s")


class World:
    """Simulated time, in seconds, and the events in it, ordered by (time, order of scheduling).

    Events run one after the other, and two runs of one seed run the same events. `note` adds what distinguishes runs to
    a hash. `tell` adds a line to the trace.
    telling: whether a trace is wanted, so that other runs do not pay for it. speaker: the running process.
    gains: how far the clocks of the processes have run ahead of this one.
    """

    def __init__(self, seed: int, events_max: int = 5_000_000) -> None:
        self.seed = seed
        self.now = 0.0
        self.events = 0
        self.violation: Violation | None = None
        self.telling = False
        self.gains = ClockGains()
        self.speaker = ""
        self._story: Callable[[float, str], None] | None = None
        self._events_max = events_max
        self._heap: list[tuple[float, int, Act]] = []
        self._count = 0
        self._hash = blake2b(digest_size=8)

    def rng(self, name: str) -> Random:
        """Return the random generator of one subsystem, which is independent of all others."""
        return Random(f"{self.seed}/{name}")

    def at(self, time: float, act: Act) -> None:
        """Let `act` happen at a time, now at the earliest."""
        self._count += 1
        heapq.heappush(self._heap, (time, self._count, act))

    def after(self, delay_s: float, act: Act) -> None:
        """Let `act` happen after a delay."""
        self.at(self.now + delay_s, act)

    def run_until(self, end: float) -> None:
        """Run all events up to the time `end`. Raises: Violation, the first one."""
        heap, pop = self._heap, heapq.heappop
        while heap and heap[0][0] <= end:
            self.now, _, act = pop(heap)
            act()
            self.events += 1
            if self.violation is not None:
                raise self.violation
            if self.events > self._events_max:
                raise EventsExhausted(self.events, self.now)
        self.now = max(self.now, end)

    def fail(self, rule: str, message: str) -> None:
        """Note a violation; the run ends after this event. Only the first one counts: later ones follow from it."""
        if self.violation is None:
            self.violation = Violation(rule, message)

    # The hash and the trace of a run

    def note(self, data: bytes) -> None:
        """Let the trace hash depend on `data`."""
        self._hash.update(data)

    def trace_hash(self) -> str:
        """Return the hash of all that was noted, as 16 hex digits."""
        return self._hash.hexdigest()

    def listen(self, story: Callable[[float, str], None]) -> None:
        """Send the trace to `story`, line by line, with its time."""
        self._story = story
        self.telling = True

    def tell(self, line: str) -> None:
        """Add a line to the trace. Callers check `telling` first if the line is costly to build."""
        if self._story is not None:
            self._story(self.now, line)
