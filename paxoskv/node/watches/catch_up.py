"""Brings the watches that are behind up to date: those that start in the past, and those that are read slowly."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial

from paxoskv.internal.memory_budget import Reservation
from paxoskv.kv.history.recent_changes import unpack_event
from paxoskv.kv.history.watch_skippable_revisions import GapSearch
from paxoskv.kv.key_records import VERSION
from paxoskv.kv.state_machine import Machine
from paxoskv.net import protocol
from paxoskv.node.watches.groups import Position, Subscription, Watch, WatchCohort

FAR_REVISIONS = 50_000
"""Watches that are further behind have a pass of their own, so that they do not hold up those that just reconnected."""
_SEARCH_STEPS_MAX = 16
"""The steps of `GapSearch` in one turn, which take some milliseconds (P42)."""


@dataclass(slots=True)
class _Pass:
    """One pass over the history for all watches of its cohort. The waiting ones take part in the next."""

    cohort: WatchCohort = field(default_factory=lambda: WatchCohort(Position(1)))
    waiting: dict[Watch, None] = field(default_factory=dict)


@dataclass(slots=True)
class _Search:
    """The watches of the same keys whose next revision has left the history."""

    gap: GapSearch
    watches: dict[Watch, None] = field(default_factory=dict)


class UnsyncedWatches:
    """Sends these watches one page after the other, until they can join the synced ones.

    A watch waits while its connection or the node's budget has no room, and holds no memory but its position (P33). A
    watch whose next revision has left the history skips to the next change of its keys, unless it would miss one (P29).
    """

    def __init__(
        self, machine: Machine, synced: WatchCohort, clock: Callable[[], float], wake: Callable[[], None]
    ) -> None:
        """wake: schedules a call of `step`."""
        self._machine = machine
        self._synced = synced
        self._clock = clock
        self._wake = wake
        self._near, self._far = _Pass(), _Pass()
        self._searches: dict[tuple[bytes, bytes], _Search] = {}

    @property
    def is_idle(self) -> bool:
        """Whether there is nothing to do until a watch falls behind or a connection becomes writable."""
        return not (self._searches or self._near.cohort or self._near.waiting or self._far.cohort or self._far.waiting)

    def add(self, watches: Iterable[Watch]) -> None:
        """Add watches that are in no cohort. Those that are not behind join the synced ones."""
        dropped = self._machine.store.history.dropped_revision
        if not self._synced:
            self._synced.position = Position(self._machine.revision + 1)
        for watch in watches:
            if watch.position >= self._synced.position and watch.position.revision > dropped:
                self.remove(watch)
                self._synced.join(watch)
                continue
            watch.subscription.unsynced[watch] = None
            if watch.lacking_bytes:
                self._starve(watch)
            elif not watch.subscriber.is_writable:
                self._stall(watch)
            elif watch.position.revision <= dropped:
                if (keys := (watch.start, watch.end)) not in self._searches:
                    self._searches[keys] = _Search(GapSearch(self._machine, *keys))
                self._searches[keys].watches[watch] = None
            else:
                is_far = self._machine.revision - watch.position.revision > FAR_REVISIONS
                (self._far if is_far else self._near).waiting[watch] = None

    def remove(self, watch: Watch) -> None:
        """Forget a watch that is in no cohort, if it is here."""
        its = watch.subscription
        for watches in (its.unsynced, its.stalled, its.starved, self._near.waiting, self._far.waiting):
            watches.pop(watch, None)
        its.give_back(watch)
        if (search := self._searches.get((watch.start, watch.end))) is not None:
            search.watches.pop(watch, None)

    def step(self) -> list[Watch]:
        """Send a page in each pass, and go on with the searches. Return the watches that may have missed a change."""
        self._send(self._near)
        self._send(self._far)
        lost: list[Watch] = []
        for _ in range(_SEARCH_STEPS_MAX):
            if not self._searches:
                break
            search = self._searches.pop(keys := next(iter(self._searches)))
            if not search.watches:
                continue
            has_time = search.gap.step()
            if search.gap.is_done:
                lost += self._skip(search)
            else:
                self._searches[keys] = search  # at the end, so that a large prefix delays no other
            if not has_time:
                break
        return lost

    def _send(self, one: _Pass) -> None:
        if not one.cohort:
            if not one.waiting:
                return
            one.cohort.position = Position(min(watch.position.revision for watch in one.waiting))
            for watch in one.waiting:
                one.cohort.join(watch)
            one.waiting.clear()
        self.add(one.cohort.advance(self._machine, self._synced.position.revision - 1))
        if one.cohort.position >= self._synced.position:
            self.add(one.cohort.dissolve())

    def _skip(self, search: _Search) -> list[Watch]:
        """Move watches to the end of their gap. Return those that begin before it."""
        gap, events, lost = search.gap, list(map(unpack_event, search.gap.events)), []
        cohort = WatchCohort(Position(gap.after))
        lacks_previous = any(one.record is None or one.record[VERSION] > 1 for one in events)
        for watch in search.watches:
            is_whole = events and not (lacks_previous and watch.options & protocol.PREVIOUS)
            can_repeat = is_whole and watch.options & protocol.REPEATS_FIRST and watch.position == cohort.position
            if watch.position.revision > gap.after or can_repeat:
                cohort.join(watch)
            elif watch.position.revision > self._machine.store.history.dropped_revision:
                self.add([watch])  # a state with a longer history was loaded meanwhile
            else:
                lost.append(watch)
        self.add(cohort.skip(events, max(gap.after, gap.last)) + cohort.dissolve())
        return lost

    def _stall(self, watch: Watch) -> None:
        subscription = watch.subscription
        subscription.give_back(watch)
        if not subscription.stalled:
            subscription.stalled_s = self._clock()
            subscription.subscriber.hold(partial(self._on_room, subscription))
        subscription.stalled[watch] = None

    def _on_room(self, subscription: Subscription) -> None:
        stalled, subscription.stalled = subscription.stalled, {}
        self.add(stalled)
        self._wake()

    def _starve(self, watch: Watch) -> None:
        subscription = watch.subscription
        if not subscription.starved:
            subscription.backlog.hold(
                watch.lacking_bytes, partial(self._on_memory, watch), partial(self._give_up, watch)
            )
        subscription.starved[watch] = None

    def _give_up(self, first: Watch) -> bool:
        """End the wait of a watch that was closed, and return whether it was."""
        if is_closed := first not in first.subscription.starved:
            self._on_memory(first)
        return is_closed

    def _on_memory(self, first: Watch) -> None:
        """Keep the room for the watch that has waited for it. The others of its connection ask again."""
        subscription = first.subscription
        starved, subscription.starved = subscription.starved, {}
        if first in starved:
            subscription.granted[first] = reservation = Reservation(subscription.backlog)
            reservation.take(first.lacking_bytes)
        for watch in starved:
            watch.lacking_bytes = 0
        self.add(starved)
        self._wake()
