"""Tracks which task or thread owns which acquisition of a shared recipe object.

A caller that has asked through the object sees only its own place. One that has never asked works for the holder, as a
health check or a thread of a pool does. docs/recipes.md has the table of a caller's states.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from types import FrameType
from typing import NamedTuple
from weakref import WeakKeyDictionary, ref

from paxoskv.client.caller import Holder, caller, present_holders
from paxoskv.client.recipes.line import Place


class _Refusal(NamedTuple):
    """When a wait has failed. newest: the number of the object's newest place. call: see `Holder.pool_call`."""

    newest: int
    call: FrameType | None


class Holders:
    """The places of all holders that share an object. held: those that have their turn.

    Other threads may read `held` while the event loop changes it, so each change makes a new tuple.
    """

    def __init__(self) -> None:
        self.held: tuple[Place, ...] = ()
        self._places: dict[Place, None] = {}
        self._asked: WeakKeyDictionary[Holder, _Refusal | None] = WeakKeyDictionary()
        self._newest = 0

    @property
    def places(self) -> tuple[Place, ...]:
        """All places, in the order in which they were taken. The usual paths avoid this, because a line can be long."""
        return tuple(self._places.copy())

    def add(self, place: Place) -> None:
        """Add a place."""
        place.number = self._newest = self._newest + 1
        place.holder.held.add(ref(place))
        self._asked[place.holder] = None
        self._places[place] = None

    def give_turn(self, place: Place) -> None:
        """Record that the wait of a place is over."""
        place.has_turn = True
        self.held += (place,)

    def remove(self, place: Place) -> Place:
        """Remove a place, and return it."""
        if place in self._places:
            del self._places[place]
            place.holder.held.remove(ref(place))
            if place.has_turn:
                self.held = tuple(other for other in self.held if other is not place)
            else:
                self._asked[place.holder] = _Refusal(self._newest, place.holder.pool_call())
        return place

    def ours(self, places: Iterable[Place]) -> Place | None:
        """Return the caller's place among these, or None.

        That is the place of the current holder, or of a holder that it works for. If there is none, a helper acquired
        it: a pool thread, or a task that has finished. Several such places cannot be told apart. The oldest is the safe
        choice, because its guard fails if it was lost, and the next holder's guard is never handed out. A caller that
        has asked for itself gets only the place of a helper that it is known to have started.
        """
        in_order = sorted(places, key=lambda place: not place.has_turn)
        for holder in present_holders():
            for place in in_order:
                if place.holder is holder:
                    return place
            if holder in self._asked:
                return next((one for one in in_order if any(map(one.holder.may_help, present_holders()))), None)
        return in_order[0] if in_order else None

    def to_release(self, places: Sequence[Place], *, ends_block: bool = False) -> Place | None:
        """Return the caller's place among these, or else one that may have been handed over to it, or None."""
        if place := self.ours(places):
            return place
        held = (place for place in places if place.has_turn and place.is_in_block == ends_block)
        return next(filter(self._may_be_handed_over, held), None)

    def _may_be_handed_over(self, place: Place) -> bool:
        """Whether a caller that has asked before, and has no place now, may be releasing this one for its user."""
        me = next(holder for holder in present_holders() if holder in self._asked)
        refusal = self._asked[me]
        if place.holder.has_ended:
            return True
        if refusal is None:
            return place.holder.worker is not None
        # A pool runs `acquire` and `release` on any of its threads, even on one that was refused in an earlier call.
        if not place.holder.pool or (refusal.call is not None and refusal.call is me.pool_call()):
            return False
        return place.holder.pool == me.pool or place.number > refusal.newest

    def lost_by(self, me: Holder) -> Place | None:
        """Return a lost place that a new acquisition replaces. One that other code may use keeps its failing guard."""
        own = (place for place in self.held if place.holder is me and (place.is_used or _is_for_itself(place)))
        return next((place for place in own if place.lease.is_lost), None)

    def waits_for_itself(self, me: Holder) -> bool:
        """Whether the caller already has a place, so that waiting for another one would deadlock."""
        if not me.held or not me.is_caller(caller()):
            return False
        return any(place.holder is me and _is_for_itself(place) for place in self.places)


def is_behind_itself(place: Place) -> bool:
    """Whether the holder of a waiting place already holds the same name, through any object."""
    others = (reference() for reference in place.holder.held.copy())
    return any(one and one.has_turn and one.line == place.line and not one.lease.is_lost for one in others)


def _is_for_itself(place: Place) -> bool:
    """Outside a block, a thread of a pool may have acquired its place for code that releases it elsewhere."""
    return place.is_in_block or place.holder.worker is None
