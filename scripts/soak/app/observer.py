"""Watches everything that the application does in the store, and checks each step against the previous one."""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import suppress

import paxoskv
from scripts.soak.app.service import CALL_S, LIMIT_S, TTL_S

GRACE_S = 4.0
"""The delay that a busy machine may add to anything."""

HELD_S_MAX = LIMIT_S + CALL_S + GRACE_S
"""The longest time that one request holds or waits for a lock, including all its calls."""

LEADERLESS_S_MAX = 2 * TTL_S + GRACE_S
"""The bound without an outage. A leader may die just after renewing its lease."""

_LEAD = b"sweeper/.election"
_CANARY_S = 0.25
_OUTAGE_S = 0.5


class Troubles:
    """The periods in which something was broken, on one clock.

    outages: the store accepted no writes. workers: process -> when it was paused, or since when it is gone.
    deserted: no worker served at all, because uvicorn was restarting one while others died.
    """

    def __init__(self) -> None:
        self.outages: list[tuple[float, float]] = []
        self.workers: dict[str, tuple[float, float]] = {}
        self.deserted: list[tuple[float, float]] = []

    def outage_s(self, begin_s: float, end_s: float) -> float:
        """Return for how much of this period the store accepted no writes."""
        return _shared_s(self.outages, begin_s, end_s)

    def leaderless_s(self, begin_s: float, end_s: float) -> float:
        """Return the longest acceptable time without a leader in this period."""
        return LEADERLESS_S_MAX + self.outage_s(begin_s, end_s) + _shared_s(self.deserted, begin_s, end_s)

    def allowed_s(self, worker: str, begin_s: float, end_s: float) -> float:
        """Return the longest time for which a worker may hold something in this period."""
        outage_s = self.outage_s(begin_s, end_s)
        allowed_s = HELD_S_MAX + outage_s
        if worker in self.workers and self.workers[worker][1] > begin_s:
            began_s, ended_s = self.workers[worker]
            still_s = min(ended_s, end_s) - max(began_s, begin_s)
            allowed_s += TTL_S * (2 if outage_s else 1) + (still_s if ended_s != float("inf") else 0.0)
        return allowed_s

    async def watch_outages(self, kv: paxoskv.Store) -> None:
        """Write continuously, and record slow writes as outages."""
        while True:
            began_s = time.monotonic()
            with suppress(paxoskv.Unavailable, paxoskv.OutcomeUnknown, paxoskv.Overloaded):
                await kv.put("canary", "")
            ended_s = time.monotonic()
            if ended_s - began_s > _OUTAGE_S:
                if self.outages and began_s - self.outages[-1][1] < 2 * _CANARY_S:
                    began_s, _ = self.outages.pop()  # the last outage continues
                self.outages.append((began_s, ended_s))
            await asyncio.sleep(_CANARY_S)


def _shared_s(times: list[tuple[float, float]], begin_s: float, end_s: float) -> float:
    return sum(max(0.0, min(end_s, end) - max(begin_s, begin)) for begin, end in times)


class Place:
    """A key for something that is held or waited for. worker: its owner, or "" if the key does not name one."""

    def __init__(self, event: paxoskv.Event) -> None:
        self.token = event.revision
        self.worker = (event.value or b"").decode()
        self.seen_s = time.monotonic()


class Observer:
    """Checks the events of the store.

    complain: called with each violation. longest_s: the longest time that anything was held or waited for.
    leaderless_s: the longest time between two steps of the leader.
    """

    def __init__(self, troubles: Troubles, complain: Callable[[str], None]) -> None:
        self.longest_s = 0.0
        self.bookings = 0
        self.revision = 0
        self.leaderless_s = 0.0
        self._swept_s = time.monotonic()
        self._troubles = troubles
        self._complain = complain
        self._lines: defaultdict[bytes, dict[bytes, Place]] = defaultdict(dict)

    async def follow(self, kv: paxoskv.Store, revision: int) -> None:
        """See every revision from this one on."""
        async with kv.watch("", revision=revision) as watch:
            async for event in watch:
                self.see(event)
                self.revision = event.revision

    async def reach(self, revision: int) -> None:
        """Wait until everything up to a revision was seen."""
        while True:
            if self.revision >= revision:
                return
            await asyncio.sleep(0.05)

    def held(self) -> Iterator[str]:
        """Yield what is held or waited for now, except the leadership, which is always held."""
        for directory, line in self._lines.items():
            if directory != _LEAD:
                yield from (f"{key!r} of worker {place.worker or '?'}" for key, place in line.items())

    def see(self, event: paxoskv.Event) -> None:
        """Check one change. It must be given all changes, in order."""
        directory, _, _ = event.key.rpartition(b"/")
        if directory == _LEAD:
            self._see_candidate(self._lines[directory], event)
        elif directory.endswith((b"/.lock", b"/claims")):
            self._see_place(self._lines[directory], event)
        elif event.key.startswith(b"bookings/"):
            self.bookings += 1
            account, _, token = (event.value or b"").split()
            self._see_guarded(event, self._lines[b"accounts/" + account + b"/.lock"], int(token))
        elif event.key == b"swept":
            self._see_leader(event)

    def _see_candidate(self, line: dict[bytes, Place], event: paxoskv.Event) -> None:
        if event.is_delete:
            del line[event.key]
        else:
            line[event.key] = Place(event)

    def _see_leader(self, event: paxoskv.Event) -> None:
        """Check a step of the leader: it must hold the leadership, and the previous step must be recent enough."""
        self._see_guarded(event, self._lines[_LEAD], int((event.value or b"").split()[1]))
        before_s, self._swept_s = self._swept_s, time.monotonic()
        leaderless_s = self._swept_s - before_s
        self.leaderless_s = max(self.leaderless_s, leaderless_s)
        allowed_s = self._troubles.leaderless_s(before_s, self._swept_s)
        if leaderless_s > allowed_s:
            self._complain(f"nobody led for {leaderless_s:.1f} s, and {allowed_s:.1f} s are explained")

    def _see_place(self, line: dict[bytes, Place], event: paxoskv.Event) -> None:
        if not event.is_delete:
            line[event.key] = Place(event)
            return
        place = line.pop(event.key)
        now_s = time.monotonic()
        held_s = now_s - place.seen_s
        self.longest_s = max(self.longest_s, held_s)
        allowed_s = self._troubles.allowed_s(place.worker, place.seen_s, now_s)
        if held_s > allowed_s:
            self._complain(
                f"{event.key!r} of worker {place.worker or '?'} was there for {held_s:.1f} s, "
                f"and {allowed_s:.1f} s are explained"
            )

    def _see_guarded(self, event: paxoskv.Event, line: dict[bytes, Place], token: int) -> None:
        """Check a guarded write: its lock must be the first in its queue at this revision."""
        tokens = [place.token for place in line.values()]
        if token not in tokens:
            self._complain(f"{event.key!r} was written at revision {event.revision} under lock {token}, which was lost")
        elif token != min(tokens):
            self._complain(f"{event.key!r} was written under lock {token}, whose turn it was not: {tokens}")
