"""A search over sets of configurations. It quickly proves that a history is not linearizable, and shows where.

Source: Lowe's just-in-time linearization. The search follows the events and keeps every possible configuration: the set
of open operations that have taken effect, and the state. Operations take effect only when an open one has to complete.
If no configuration allows the outcome of the completing operation, no order explains the history up to that point. A
read takes effect as soon as it agrees with the state.
"""

from __future__ import annotations

from typing import NamedTuple

from paxoskv.verification.checker.history import Operation
from paxoskv.verification.checker.model import REFUSED, Group, Outcome, State, model_for
from paxoskv.verification.checker.unknown_outcomes import Frontier, KeyHistory

_Place = tuple[int, State | Group]
"""A bit mask of the open operations that have taken effect, and the state of the key or group of keys."""


class SearchResult(NamedTuple):
    """The result of a search.

    linearizable: None if the budget ran out. culprit: if the history is not linearizable, the operation whose
    completion no configuration explains. steps: the cost.
    """

    linearizable: bool | None
    culprit: Operation | None
    steps: int


def search(history: KeyHistory, budget: int) -> SearchResult:
    """Follow all configurations through the history, for at most `budget` steps. A step tries one operation."""
    return _Sweep(history, budget, exact=False).run()


def held_during(history: KeyHistory, operation: Operation, budget: int) -> frozenset[State | Group]:
    """Return the values that the key may have held while the required `operation` was open, within the budget.

    The result may include values from which no configuration reaches the operation's completion.
    """
    sweep = _Sweep(history, budget, exact=True)
    sweep.watched = operation
    sweep.run()
    return frozenset(sweep.met)


class _Sweep:
    """The set of configurations as it advances through the events.

    open: the open required operations, by bit. A bit is reused after a completion. optional: the optional operations
    invoked so far, by their permanent bit, each with the bit of its twin. met: the states while `watched` was open.
    """

    watched: Operation | None = None

    def __init__(self, history: KeyHistory, budget: int, exact: bool) -> None:
        self._history = history
        self._budget = budget
        model = model_for((*history.required, *history.optional), exact)
        self._step, self._spend = model.step, model.spend
        self.met: set[State | Group] = set()
        self._steps = 0
        self._open: dict[int, Operation] = {}
        self._optional: dict[int, tuple[Operation, int]] = {}
        self._configurations: Frontier[_Place] = Frontier()
        self._configurations.add((0, model.initial), 0)

    def run(self) -> SearchResult:
        bits: dict[int, int] = {}
        for _, is_completion, number in self._events():
            if number >= len(self._history.required):
                self._offer(number - len(self._history.required), not is_completion)
                continue
            operation = self._history.required[number]
            if not is_completion:
                bits[number] = self._call(operation)
                continue
            bit = bits.pop(number)
            visited = self._complete(bit)
            if self.watched in self._open.values():
                self.met.update(state for (_, state), _ in visited)
            if self._steps > self._budget:
                return SearchResult(None, None, self._steps)
            del self._open[bit]
            if not len(self._configurations):
                return SearchResult(False, operation, self._steps)
        return SearchResult(True, None, self._steps)

    def _events(self) -> list[tuple[int, bool, int]]:
        """Return (position, is a completion, number of the operation), in order.

        Optional operations have the highest numbers. They complete when they expire, after their last possible
        observer.
        """
        required, optional, expires, _ = self._history
        events = [(op.began, False, number) for number, op in enumerate((*required, *optional))]
        events += [(place, True, number) for number, place in enumerate(expires, len(required))]
        for number, op in enumerate(required):
            assert op.ended is not None, f"a required operation has an end: {op}"
            events.append((op.ended, True, number))
        return sorted(events)

    def _offer(self, number: int, is_call: bool) -> None:
        """Start or stop considering an optional operation."""
        bit = 1 << number
        if is_call:
            self._optional[bit] = self._history.optional[number], self._history.twins[number]
            return
        self._optional.pop(bit, None)
        before, self._configurations = self._configurations, Frontier()
        for place, spent in before:
            self._configurations.add(place, spent & ~bit)

    def _call(self, operation: Operation) -> int:
        """Open an operation and return its bit."""
        bit = 1
        while bit in self._open:
            bit <<= 1
        self._open[bit] = operation
        if operation.is_observer:
            before, self._configurations = self._configurations, Frontier()
            for (mask, state), spent in before:
                fits = self._step(operation, state) is not REFUSED
                self._configurations.add((mask | bit if fits else mask, state), spent)
        return bit

    def _complete(self, bit: int) -> Frontier[_Place]:
        """Keep the configurations in which the operation of `bit` has taken effect, after any other operations.

        Return all configurations visited on the way.
        """
        visited, kept = self._configurations, Frontier[_Place]()
        waiting = list(visited)
        while waiting and self._steps <= self._budget:
            (mask, state), spent = waiting.pop()
            self._steps += 1
            if mask & bit:
                kept.add((mask ^ bit, state), spent)
                continue
            for taken, operation in self._open.items():
                if not mask & taken:
                    self._reach(mask | taken, self._step(operation, state), spent, visited, waiting)
            for taken, (operation, twin) in self._optional.items():
                if not spent & taken and not twin & ~spent:
                    self._reach(mask, self._spend(operation, state), spent | taken, visited, waiting)
        self._configurations = kept
        return visited

    def _reach(
        self,
        mask: int,
        state: Outcome | Group,
        spent: int,
        visited: Frontier[_Place],
        waiting: list[tuple[_Place, int]],
    ) -> None:
        """Queue a configuration if it is possible and new. Reads that agree with it take effect in it."""
        self._steps += 1
        if state is REFUSED:
            return
        for bit, operation in self._open.items():
            if operation.is_observer and not mask & bit and self._step(operation, state) is not REFUSED:
                mask |= bit
        if visited.add((mask, state), spent):
            waiting.append(((mask, state), spent))
