"""Tracks which task or thread owns which acquisition of a recipe object.

An acquisition belongs to the task or thread that has made it, its holder. The tasks and the calls of
`asyncio.to_thread` that the holder then starts are its helpers. Any other caller is a stranger, which can only have
been given the object. That is unambiguous until the object is asked for again. Afterwards nothing says for which
acquisition a stranger works, and the object refuses it. A helper of an earlier acquisition counts as a stranger.

While somebody holds the object, its members give these results:

    The caller                 is_held       guard         check()       release()
    holds it                   True          its own       passes        releases
    has lost it                False         its own       LeaseLost     LeaseLost
    waits                      False         NotHeld       NotHeld       ends the wait
    was refused, or released   False         NotHeld       NotHeld       NotHeld
    is a helper                RuntimeError  the holder's  as for it     as for it, but RuntimeError in its block
    is a stranger, first use   RuntimeError  the holder's  as for it     as for it, but RuntimeError in its block
    is a stranger, later       RuntimeError  RuntimeError  RuntimeError  RuntimeError

`token`, `key`, `lost` and `left_s` behave like `guard`, and `extend` like `check`. So does `is_lost`, except that it is
True where `guard` raises NotHeld.

An election or a job stands for its whole process, so there a helper or a stranger is treated like the present holder.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from weakref import WeakSet, ref

from paxoskv.client_process.caller_identity import LAST_REQUEST, Holder, caller, present_holders
from paxoskv.recipes.base.wait_queue import QueuePosition


class Holders:
    """The places of all holders that share an object. held: those that have their turn.

    Other threads may read `held` while the event loop changes it, so each change makes a new tuple.
    """

    def __init__(self) -> None:
        self.held: tuple[QueuePosition, ...] = ()
        self._was_acquired = False
        self._is_reused = False  # Somebody has asked while it had a place, or after it had been acquired.
        self._places: dict[QueuePosition, None] = {}
        self._asked: WeakSet[Holder] = WeakSet()

    @property
    def places(self) -> tuple[QueuePosition, ...]:
        """All places, in the order in which they were taken. The usual paths avoid this, because a line can be long."""
        return tuple(self._places.copy())

    def add(self, place: QueuePosition) -> None:
        """Add a place."""
        self._is_reused |= self._was_acquired or bool(self._places)  # first, because other threads read the places
        place.holder.held.add(ref(place))
        self._asked.add(place.holder)
        self._places[place] = None

    def give_turn(self, place: QueuePosition) -> None:
        """Record that the wait of a place is over."""
        place.has_turn = self._was_acquired = True
        self.held += (place,)

    def remove(self, place: QueuePosition) -> QueuePosition:
        """Remove a place, and return it."""
        if place in self._places:
            del self._places[place]
            place.holder.held.remove(ref(place))
            self.held = tuple(other for other in self.held if other is not place)
        return place

    def ours(self, places: Iterable[QueuePosition], *, is_for_all: bool = False) -> QueuePosition | None:
        """Return the place among these that the caller owns or works for, or None.

        is_for_all: a stranger gets the oldest place even if the object is reused. Raises: RuntimeError otherwise.
        """
        held_first = sorted(places, key=lambda place: not place.has_turn)
        last_known_request = LAST_REQUEST.get()
        for holder in present_holders():
            if own := _first_of(holder, held_first):
                if own.request <= last_known_request or holder.is_calling:
                    return own
                break  # The caller was started before this acquisition, and so may work for an earlier one.
            if holder in self._asked:
                return None
            last_known_request = holder.inherited
        if not held_first:
            return None
        if self._is_reused and not is_for_all:
            raise RuntimeError(
                f"this object for {held_first[0].what} has been asked for more than once, and cannot tell for which"
                " acquisition this thread or task works. Create a new object for each use, or pass on its `guard`."
                " For a health check, let the worker enter `with Lock(kv, name) as latest` each time, and ask"
                " `latest.is_lost`, which raises NotHeld while the worker is idle: see `paxoskv docs recipes`"
            )
        return held_first[0]

    def of_block(self, places: Sequence[QueuePosition]) -> QueuePosition | None:
        """Return the place that the end of a block releases. An interrupted `acquire` is undone in the same way.

        A framework may leave a block in another thread, and nothing then says which block has ended. The oldest place
        goes, so that as many stay as there are blocks. If one of them is lost, any of these blocks may have lost it.
        """
        in_blocks = [place for place in places if place.is_in_block]
        for holder in present_holders():
            if own := _first_of(holder, in_blocks):
                return own
            if holder.is_calling and (own := _first_of(holder, places)):
                return own
        if not in_blocks:
            return self.ours(places)
        if any(place.lease.is_lost for place in in_blocks):
            for place in in_blocks:
                place.is_in_doubt = True
        return in_blocks[0]

    def lost_by(self, me: Holder) -> QueuePosition | None:
        """Return a lost place that a new acquisition replaces."""
        return next((place for place in self.held if place.holder is me and place.lease.is_lost), None)

    def waits_for_itself(self, me: Holder) -> bool:
        """Whether the caller already has a place, so that waiting for another one would deadlock."""
        return bool(me.held) and me.is_caller(caller()) and any(place.holder is me for place in self.places)


def _first_of(holder: Holder, places: Iterable[QueuePosition]) -> QueuePosition | None:
    return next((place for place in places if place.holder is holder), None)


def is_behind_itself(place: QueuePosition) -> bool:
    """Whether the holder of a waiting place already holds the same name, through any object."""
    others = (reference() for reference in place.holder.held.copy())
    here = (one for one in others if one and one.pid == place.pid)  # A forked child inherits its parent's places.
    return any(one.has_turn and one.line == place.line and not one.lease.is_lost for one in here)
