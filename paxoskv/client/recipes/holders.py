"""Tracks which task or thread owns which acquisition of a shared recipe object."""

from __future__ import annotations

import threading
from collections.abc import Iterable
from weakref import WeakSet

from paxoskv.client.caller import BLOCKED, Holder, caller, present_holder, present_holders
from paxoskv.client.recipes.line import Place


class Holders:
    """The places of all holders that share an object. held: those that have their turn.

    Other threads may read `held` while the event loop changes it, so each change makes a new tuple.
    """

    def __init__(self) -> None:
        self.held: tuple[Place, ...] = ()
        self._places: dict[Place, None] = {}
        self._former: WeakSet[Holder] = WeakSet()

    @property
    def places(self) -> tuple[Place, ...]:
        """All places, in the order in which they were taken. The usual paths avoid this, because a line can be long."""
        return tuple(self._places.copy())

    def add(self, place: Place) -> None:
        """Add a place."""
        place.holder.held += 1
        self._places[place] = None

    def give_turn(self, place: Place) -> None:
        """Record that the wait of a place is over."""
        place.has_turn = True
        self.held += (place,)

    def remove(self, place: Place) -> Place:
        """Remove a place, and return it."""
        if place in self._places:
            del self._places[place]
            place.holder.held -= 1
            if place.has_turn:
                self.held = tuple(other for other in self.held if other is not place)
                self._former.add(place.holder)
        return place

    def ours(self, places: Iterable[Place], *, or_any: bool = False) -> Place | None:
        """Return the caller's place among these, or None.

        That is the place of the current holder, or of a holder that it works for. If there is none, a helper acquired
        it: a pool thread, or a task that has finished. Several such places cannot be told apart. The oldest is the safe
        choice, because its guard fails if it was lost, and the next holder's guard is never handed out. A caller that
        has released its place gets none of the later ones, unless `or_any` is true.
        """
        in_order = sorted(places, key=lambda place: not place.has_turn)
        for holder in present_holders():
            for place in in_order:
                if place.holder is holder:
                    return place
        me = present_holder()
        if me is not None and me in self._former and not or_any:
            in_order = [place for place in in_order if place.holder.may_help(me)]
        return in_order[0] if in_order else None

    def waits_for_itself(self, me: Holder) -> Place | None:
        """Return a place that the caller already has, if waiting for another one would deadlock.

        A pool thread may have acquired its place for code that releases it from another thread. Only the main thread,
        and a thread inside a `with` block, are certain to deadlock.
        """
        who = caller()
        if not me.held or not me.is_caller(who):
            return None
        for place in self.places:
            is_surely_ours = BLOCKED.get() is None or place.is_in_block or who is threading.main_thread()
            if place.holder is me and is_surely_ours:
                return place
        return None
