"""What a client knows of a lease that it keeps alive: its owner, its stage, and until when it is certain to live."""

import asyncio
import math
import threading
import weakref
from collections.abc import Awaitable, Callable
from enum import Enum, auto

from paxoskv.client.renewal.grantor import Grantor
from paxoskv.client.renewal.hold_limit import HoldLimit
from paxoskv.client_process.caller_identity import has_exited
from paxoskv.client_process.safe_logging import Log

RENEWALS_PER_TTL = 3
"""A lease is renewed after a third of its TTL. The renewal is retried until it succeeds or the lease expires.

The next renewal does not wait for its answer. So a lease survives writes that take up to two thirds of its TTL.
"""

log = Log(__name__)


class LeaseOwner:
    """The object for which a lease is kept alive.

    what: its name in the log. thread: the thread that acquired it through the blocking client, if any.
    undo: takes back what was written under the lease but would outlast it. `revoke` awaits it first, with the number.
    """

    __slots__ = ("_owner", "_thread", "_warned", "undo", "what")

    def __init__(self, owner: object, what: str, thread: threading.Thread | None) -> None:
        self._owner = weakref.ref(owner)
        self.what = what
        self.undo: Callable[[int], Awaitable[None]] | None = None
        self._thread = thread
        self._warned = ""

    def is_gone(self) -> bool:
        """Whether the lease can never be released: the owner is garbage-collected and the acquiring thread has ended.

        If only one of these is true, the program may still rely on the lease, so this only logs a warning.
        """
        is_forgotten = self._owner() is None
        has_ended = self._thread is not None and has_exited(self._thread)
        if is_forgotten and has_ended:
            self._warn_once("is no longer renewed: the thread that acquired it exited without releasing it")
        elif is_forgotten:
            self._warn_once("is kept until the client is closed, although nothing refers to it any more")
        elif has_ended:
            self._warn_once("is kept until it is released, although the thread that acquired it has exited")
        return is_forgotten and has_ended

    def _warn_once(self, warning: str) -> None:
        if warning != self._warned:
            self._warned = warning
            log.warning("%s %s", self.what, warning)


class LeaseStage(Enum):
    """How far a lease has come. At any stage, it can also be lost by the clock."""

    ASKED = auto()  # ACQUIRE has had no answer, and may still be under way.
    GRANTED = auto()
    HAS_KEY = auto()  # Its owner holds something only while the lease has a key.
    LOST_KEY = auto()  # That key was deleted.
    RELEASED = auto()  # RELEASE has ended it, and it does not count as lost.


REPLACED = "another cluster has replaced its own, perhaps a restored or wiped one"
"""Why a lease was lost that `was_replaced`."""


class KeptLease:
    """A lease that is kept alive.

    expires_s: the lease is certainly alive until this time of our clock. It counts from just before the last successful
    renewal was sent (P24, P26). renew_s: when the next renewal is due.
    awaited_s: what `expires_s` will be if the unanswered renewals succeed.
    lost: set permanently when the lease has ended, or may have. problem: why the last renewal failed, or "".
    on_end: called when it is no longer kept. grantor: its cluster, which `LeaseKeepalive.keep` sets.
    limit: its `max_hold_s`, if any, unless something else has ended it first.
    describe_loss: returns the warning about its loss. None while no holder relies on it.
    was_refused: its key has joined a waiting line for a caller that will not wait, and was blocked there.
    was_resigned: its holder was told of a loss because the program has asked for that.
    was_replaced: it was lost because another cluster has taken the place of its own.
    """

    grantor: Grantor
    limit: HoldLimit | None = None
    describe_loss: Callable[[KeptLease], str] | None = None
    is_loss_logged = was_refused = was_resigned = was_replaced = False

    def __init__(
        self, id: int, ttl_s: float, sent_s: float, clock: Callable[[], float], lease_owner: LeaseOwner
    ) -> None:
        self.id = id
        self.ttl_s = ttl_s
        self.lease_owner = lease_owner
        self.lost = asyncio.Event()
        self.stage = LeaseStage.GRANTED
        self.was_lost_by_closing = False
        self.expires_s = self.awaited_s = self.renew_s = -math.inf
        self.on_end: Callable[[], None] = _nothing
        self._clock = clock
        self.renew(sent_s)

    @property
    def is_lost(self) -> bool:
        """Whether it may have ended. This reads the clock, so it is accurate right after a pause."""
        return self.lost.is_set() or self._clock() >= self.expires_s or (self.limit is not None and self.is_overdue)

    @property
    def is_overdue(self) -> bool:
        """Whether its limit has passed while it was still alive."""
        limit = self.limit
        return limit is not None and not limit.left_s and limit.ends_s <= self.expires_s

    @property
    def is_revoked(self) -> bool:
        """Whether the end of its work or the closing of its client has already ended it in the cluster."""
        return self.stage is LeaseStage.RELEASED or self.id in self.grantor.ended_by_closing

    @property
    def left_s(self) -> float:
        """Seconds for which it is certain to live without another renewal. 0 once it is lost."""
        left_s, limit = 0.0 if self.is_lost else max(self.expires_s - self._clock(), 0.0), self.limit
        return left_s if limit is None else min(left_s, limit.left_s)

    def renew(self, sent_s: float) -> None:
        """Record a successful grant or renewal that was sent at `sent_s`."""
        self.problem = ""
        self.expires_s = max(self.expires_s, sent_s + self.ttl_s)
        self.on_sent(sent_s)

    def on_sent(self, sent_s: float) -> None:
        """Record that a grant or renewal was sent at `sent_s`."""
        self.awaited_s = max(self.awaited_s, sent_s + self.ttl_s)
        self.renew_s = max(self.renew_s, sent_s + self.ttl_s / RENEWALS_PER_TTL)

    def report_end(self) -> None:
        """Call `on_end`, and let go of it."""
        self.on_end()
        self.on_end = _nothing


def _nothing() -> None:
    """The default of `KeptLease.on_end`."""
