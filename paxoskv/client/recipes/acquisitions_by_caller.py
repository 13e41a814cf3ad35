"""Tracks which task or thread owns which acquisition of a shared recipe object.

A caller that has asked through the object sees only its own place. One that has never asked works for the holder, as a
health check or a thread of a pool does.

These rules are frozen. A hand-over and a mistake can make the same calls, so each change breaks some released program.
An object that has to guess logs a warning instead.

What the object does depends on whether the calling thread or task has asked for the lock, with `acquire` or `with`:

    The caller                is_held  guard                 check()    release()                acquire()
    never asked; object free  False    NotHeld               NotHeld    NotHeld                  waits
    never asked; object held  True     the holder's          passes     releases for the holder  waits
    is waiting                False    NotHeld               NotHeld    ends the wait            not reentrant
    was refused or timed out  False    NotHeld               NotHeld    NotHeld                  waits
    holds the lock            True     its own               passes     releases                 not reentrant
    has lost the lock         False    its own, which fails  LeaseLost  LeaseLost                waits for a new turn
    has released the lock     False    NotHeld               NotHeld    NotHeld                  waits

`token`, `key`, `lost` and `left_s` behave like `guard`, and `extend` like `check`. `is_lost` is the opposite of
`is_held`, but raises `NotHeld` if nobody holds the object or waits for it.

Until a new asyncio task asks for the lock itself, it gets the same results as the task that created it.

A caller that was refused can let a helper thread wait for the lock, as in `loop.run_in_executor(None, lock.acquire)`.
The caller becomes the holder once the helper has acquired the lock, and has ended or returned to its
`ThreadPoolExecutor`.

A call to `release` can be a mistake, such as a `finally` clause that runs after a failed `acquire`. That mistake would
free the lock while its holder is still working. A caller that has asked for the lock before can therefore release it
for another caller only if that holder used `acquire`, and only in these cases:

- The thread or task that acquired the lock has ended. A plain greenlet never counts as ended.
- The caller has released the lock before, and the holder is any thread but the main thread.
- The caller was refused, and the holder is a thread of the same pool, or of a pool to which the caller has then
  submitted `acquire`. The pools of `concurrent.futures`, `multiprocessing` and Twisted count.

Two exceptions apply to a function that runs in a `ThreadPoolExecutor`. If that function was refused the lock, it can
never release the lock for another caller. If it has released the lock before, it cannot release the lock for another
function that is still running.
"""

from __future__ import annotations

import threading
from collections.abc import Iterable, Sequence
from typing import NamedTuple
from weakref import WeakKeyDictionary, ref

from paxoskv.client.caller_identity import Holder, PoolCall, caller, present_holders
from paxoskv.client.recipes.wait_queue import QueuePosition
from paxoskv.client.safe_logging import Log

log = Log("paxoskv.client.recipes.holders")  # Users filter logs by this name.

_REMEDY = "Create a new object for each use. Code that is given an acquired one must end it with `release`, not `with`"


class _Request(NamedTuple):
    """A caller's last request. refused_at: the number of the object's newest place when it was refused, or else 0."""

    call: PoolCall
    refused_at: int = 0

    def was_repeated_by(self, place: QueuePosition) -> bool:
        """Whether a thread has acquired a place since the refusal, and has then left it to other code."""
        if not 0 < self.refused_at < place.number or self.call.is_running or _is_for_itself(place):
            return False
        return place.holder.has_ended or (place.call.has_returned and self.call.pool in ("", place.call.pool))

    def may_release(self, place: QueuePosition) -> bool:
        """Whether the caller, which has no place now, may be releasing this one for its user."""
        if place.holder.has_ended:
            return True
        if not self.refused_at:
            return place.holder.is_worker and not (self.call.is_running and place.call.is_running)
        # A pool runs `acquire` and `release` on any of its threads, even on one that was refused in an earlier call.
        if not place.call.pool or self.call.is_running:
            return False
        return place.call.pool == self.call.pool or (place.number > self.refused_at and not place.call.is_running)


class Holders:
    """The places of all holders that share an object. held: those that have their turn.

    Other threads may read `held` while the event loop changes it, so each change makes a new tuple.
    """

    _has_replaced_loss = False  # A holder has acquired it again, while other code may still have its lost place.

    def __init__(self) -> None:
        self.held: tuple[QueuePosition, ...] = ()
        self._places: dict[QueuePosition, None] = {}
        self._asked: WeakKeyDictionary[Holder, _Request] = WeakKeyDictionary()
        self._newest = 0
        self._is_shared = self._has_warned = False

    @property
    def places(self) -> tuple[QueuePosition, ...]:
        """All places, in the order in which they were taken. The usual paths avoid this, because a line can be long."""
        return tuple(self._places.copy())

    def add(self, place: QueuePosition) -> None:
        """Add a place."""
        place.number = self._newest = self._newest + 1
        self._is_shared |= place.number > 1 and place.holder not in self._asked
        place.holder.held.add(ref(place))
        self._asked[place.holder] = _Request(place.call)
        self._places[place] = None

    def give_turn(self, place: QueuePosition) -> None:
        """Record that the wait of a place is over."""
        place.has_turn = True
        self._has_replaced_loss |= any(one.holder is place.holder and one.lease.is_lost for one in self.held)
        self.held += (place,)

    def remove(self, place: QueuePosition) -> QueuePosition:
        """Remove a place, and return it."""
        if place in self._places:
            del self._places[place]
            place.holder.held.remove(ref(place))
            if place.has_turn:
                self.held = tuple(other for other in self.held if other is not place)
            else:
                self._asked[place.holder] = _Request(place.call, self._newest)
        return place

    def replace(self, lost: QueuePosition) -> QueuePosition:
        """Remove a lost place that nobody has released, because its holder asks again. Return it."""
        self._has_replaced_loss = True
        return self.remove(lost)

    def ours(self, places: Iterable[QueuePosition]) -> QueuePosition | None:
        """Return the caller's place among these, or None.

        That is the place of the current holder, or of a holder that it works for. If there is none, a helper acquired
        it: a pool thread, or a task that has finished. Several such places cannot be told apart. The oldest is the safe
        choice, because its guard fails if it was lost, and the next holder's guard is never handed out. A caller that
        has asked for itself gets only the place of a helper that it has started, or that has repeated its request.
        """
        in_order = sorted(places, key=lambda place: not place.has_turn)
        request = None
        for holder in present_holders():
            for place in in_order:
                if place.holder is holder:
                    self.warn_if_passed_on(place)
                    return place
            if request := self._asked.get(holder):
                break
        if not in_order:
            return None
        if self._is_shared or self._has_replaced_loss:
            self.warn_of_guess(in_order[0])
        if request is None:
            return in_order[0]
        helped = (one for one in in_order if any(map(one.holder.may_help, (holder, next(present_holders())))))
        return next(helped, None) or next(filter(request.was_repeated_by, in_order), None)

    def warn_of_guess(self, place: QueuePosition) -> None:
        """Log, once for this object, that it cannot know whether a place is the caller's."""
        if not self._has_warned:
            self._has_warned = True
            log.warning("%s cannot tell which of its users is calling. %s", place.what, _REMEDY)

    def warn_if_passed_on(self, place: QueuePosition) -> None:
        """Warn if the caller only works for the place's holder, and so may have been given its lost place instead."""
        if self._has_replaced_loss and not any(map(place.holder.is_caller, (caller(), threading.current_thread()))):
            self.warn_of_guess(place)

    def to_release(self, places: Sequence[QueuePosition], *, ends_block: bool = False) -> QueuePosition | None:
        """Return the caller's place among these, or else one that may have been handed over to it, or None."""
        if place := self.ours(places):
            return place
        held = (place for place in places if place.has_turn and place.is_in_block == ends_block)
        request = next(filter(None, map(self._asked.get, present_holders())), None)
        return next(filter(request.may_release, held), None) if request else None

    def lost_by(self, me: Holder) -> QueuePosition | None:
        """Return a lost place that a new acquisition replaces. One that other code may use keeps its failing guard."""
        lost = (place for place in self.held if place.holder is me and place.lease.is_lost)
        return next((place for place in lost if place.is_used or place.call.is_running or _is_for_itself(place)), None)

    def waits_for_itself(self, me: Holder) -> bool:
        """Whether the caller already has a place, so that waiting for another one would deadlock."""
        if not me.held or not me.is_caller(caller()):
            return False
        return any(place.holder is me and _is_for_itself(place) for place in self.places)


def is_behind_itself(place: QueuePosition) -> bool:
    """Whether the holder of a waiting place already holds the same name, through any object."""
    others = (reference() for reference in place.holder.held.copy())
    here = (one for one in others if one and one.pid == place.pid)  # A forked child inherits its parent's places.
    own = (one for one in here if one.is_in_block or not one.call.has_returned)
    return any(one.has_turn and one.line == place.line and not one.lease.is_lost for one in own)


def _is_for_itself(place: QueuePosition) -> bool:
    """Outside a block, a thread of a pool may have acquired its place for code that releases it elsewhere."""
    return place.is_in_block or not place.holder.is_worker
