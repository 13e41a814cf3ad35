"""Decides from the workers' events whether the recipes have kept their promises. It reads no clock and no store."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from scripts.endurance.events import (
    MESSAGE,
    Compared,
    Counted,
    Done,
    Dropped,
    Due,
    Event,
    Held,
    Met,
    Needed,
    Owed,
    Raised,
    Rested,
    Running,
    Served,
    Worked,
)

STALL_S = 30.0
"""Three default TTLs. After a failover, a key that nobody uses any more may block the others for one of them."""


class Unlisted(Exception):
    """A running instance is missing from the list. Only a trouble that lets its lease expire excuses that."""


class Outage(NamedTuple):
    """The time from the kill of a leader until all nodes follow a leader again, or that of another trouble.

    expected: the names of further exceptions, and parts of logged errors, that this trouble may cause.
    stops_calls: whether it excuses the documented exceptions too. The kill of a worker does not.
    kills: how many workers it has killed. Each may have increased a count without reporting that.
    """

    began_s: float
    ended_s: float
    expected: tuple[str, ...] = ()
    stops_calls: bool = True
    kills: int = 0

    def overlaps(self, event: Raised | Due) -> bool:
        """Whether any part of the event lies in this time."""
        return event.began_s <= self.ended_s and self.began_s <= event.ended_s

    def excuses(self, error: Raised) -> bool:
        """Whether programs must expect the error. A traceback is not searched, because it names earlier errors too."""
        said = error.text if error.kind.startswith(MESSAGE) else error.kind
        is_expected = (error.is_documented and self.stops_calls) or any(part in said for part in self.expected)
        return is_expected and self.overlaps(error)


class Ledger:
    """The events of one workload, from all its workers.

    busy: how many workers have not rested yet. pause_s: the longest time in which busy workers finished no unit.
    """

    def __init__(self) -> None:
        self.units = self.busy = 0
        self.pause_s = self._progress_s = 0.0
        self._events: list[Event] = []

    def expect(self, workers: int, now_s: float) -> None:
        """Note that workers were given work."""
        self.busy += workers
        self._progress_s = now_s

    def add(self, event: Event) -> None:
        """Note an event. Those of different workers may arrive in any order."""
        if isinstance(event, Rested):
            self.busy -= 1
        elif isinstance(event, Done):
            self.units += event.units
            self.pause_s = max(self.pause_s, self._paused_s(event.ended_s))
            self._progress_s = max(self._progress_s, event.ended_s)
        else:
            self._events.append(event)

    def of[EventT: Event](self, kind: type[EventT]) -> list[EventT]:
        """Return the events of one kind."""
        return [event for event in self._events if isinstance(event, kind)]

    def has_stalled(self, now_s: float) -> bool:
        """Whether no unit has ended for too long. One stuck worker shows as soon as the others rest."""
        return max(self.pause_s, self._paused_s(now_s)) > STALL_S

    def faults_so_far(self, outages: Sequence[Outage], now_s: float) -> Iterator[str]:
        """Yield the faults that no later event can excuse."""
        if self.has_stalled(now_s):
            errors = [one.kind for one in self.of(Raised) if one.ended_s > self._progress_s]
            since = f". Exceptions since the last unit: {some_of(errors)}" if errors else ""
            yield f"stalled: no unit has ended for more than {STALL_S:g} s{since}"
        yield from self._exceptions(outages)
        if twice := [one.piece for one, times in Counter(self.of(Served)).items() if times > 1]:
            yield f"doubled work: served more than once: {some_of(twice)}"
        if twice := [f"{one.series}={one.number}" for one, times in Counter(self.of(Counted)).items() if times > 1]:
            yield f"lost work: a count has reached the same number again: {some_of(twice)}"
        yield from self._overlaps()
        yield from self._early_parties()
        yield from self._unlisted(outages)
        for one in self.of(Compared):
            if one.found != one.expected:
                yield f"a wrong end: {one.subject} should be {one.expected}, but an observer has {one.found}"

    def faults_at_end(self, outages: Sequence[Outage]) -> Iterator[str]:
        """Yield what is missing after all workers have ended. Each write in doubt excuses one item or count."""
        doubts = sum(one.is_in_doubt for one in self.of(Raised))
        served = {one.piece for one in self.of(Served)}
        if missed := sorted({one.piece for one in self.of(Due) if _is_healthy(one, outages)} - served):
            yield f"lost work: never served, although the cluster was healthy: {some_of(missed)}"
        unserved = [one for one in self.of(Owed) if one.piece not in served]
        if len(lost := sorted({one.piece for one in unserved})) > doubts or any(one.is_observed for one in unserved):
            yield f"lost work: never served, with {doubts} writes in doubt: {some_of(lost)}"
        counts = defaultdict(set)
        for one in self.of(Counted):
            counts[one.series].add(one.number)
        skipped = [f"{name}={at}" for name, seen in counts.items() for at in range(1, max(seen)) if at not in seen]
        if len(skipped) > (doubts := doubts + sum(outage.kills for outage in outages)):
            yield f"doubled work: a count has skipped numbers, with {doubts} writes in doubt: {some_of(skipped)}"
        yield from self._unmet_needs()

    def _paused_s(self, now_s: float) -> float:
        return now_s - self._progress_s if self.busy else 0.0

    def _exceptions(self, outages: Sequence[Outage]) -> Iterator[str]:
        texts = defaultdict(list)
        for one in self.of(Raised):
            if not any(outage.excuses(one) for outage in outages):
                what = f"{one.kind} on a healthy cluster" if one.is_documented else f"undocumented {one.kind}"
                texts[what].append(one.text)
        for what, alike in texts.items():
            yield f"{what} ({len(alike):,} in all). The first:\n{alike[0]}"

    def _overlaps(self) -> Iterator[str]:
        holds, taken = self.of(Held), 0
        steps = [step for one in holds for step in ((one.began_s, one.places), (one.ended_s, -one.places))]
        for at_s, places in sorted(steps):
            taken += places
            if taken > holds[0].limit:
                yield f"too many holders: {taken} of {holds[0].limit} places were taken at {at_s:.3f} s"
                return

    def _early_parties(self) -> Iterator[str]:
        complete_s: defaultdict[str, float] = defaultdict(float)
        for one in self.of(Met):
            complete_s[one.meeting] = max(complete_s[one.meeting], one.began_s)
        if early := [one.meeting for one in self.of(Met) if one.ended_s < complete_s[one.meeting]]:
            yield f"a party went on before all had arrived: {some_of(early)}"

    def _unlisted(self, outages: Sequence[Outage]) -> Iterator[str]:
        last_s = {one.instance: one.at_s for one in self.of(Running)}  # One worker reports these, and so in order.
        excusing = [outage for outage in outages if Unlisted.__name__ in outage.expected]
        if dropped := [
            one.instance
            for one in self.of(Dropped)
            if one.at_s < last_s.get(one.instance, 0)
            and not any(outage.began_s <= one.at_s <= outage.ended_s for outage in excusing)
        ]:
            yield f"a running instance has dropped off the list: {some_of(dropped)}"

    def _unmet_needs(self) -> Iterator[str]:
        times = defaultdict(list)
        for work in sorted(self.of(Worked), key=lambda work: work.at_s):
            times[work.subject].append(work.at_s)
        if unmet := [
            f"{one.subject} by {one.ended_s:.3f} s"
            for one in self.of(Needed)
            if bisect_left(times[one.subject], one.began_s) >= bisect_right(times[one.subject], one.ended_s)
        ]:
            yield f"missing work: relied on, but not done in time: {some_of(unmet)}"


def _is_healthy(during: Due, outages: Sequence[Outage]) -> bool:
    return not any(outage.overlaps(during) for outage in outages)


def some_of(names: Sequence[str]) -> str:
    """Return the first few names, and their number."""
    return f"{', '.join(names[:5])} ({len(names):,} in all)"
