"""Feeds the watches of a node from its applied log: in order, without gaps or duplicates, and at little cost to writes.

Most watches are *synced*: they are at the end of the history, and together receive the events of each turn of the loop.
The others catch up with them, see `UnsyncedWatches`. A compaction by a client does not affect a watch that is open. If
a change of its keys leaves the history for lack of room before it was sent, the watch ends with COMPACTED (P29).

No memory is spent on clients that do not read (P33). Sending leaves half of the loop's time to writes, see
`LoopScheduler`. A connection gets one message for all its watches of the same keys, see `Group`.
"""

from __future__ import annotations

from collections.abc import Callable

from paxoskv.internal.memory_budget import MemoryBudget
from paxoskv.internal.time_budget import LoopScheduler
from paxoskv.kv.history.recent_changes import Compacted
from paxoskv.kv.permissions import READ, Interval
from paxoskv.kv.snapshots.snapshot import EVENT_BYTES_MAX, EVENTS_MAX
from paxoskv.kv.state_machine import Machine
from paxoskv.net import protocol
from paxoskv.net.protocol import ProtocolError
from paxoskv.node.config import NodeConfig
from paxoskv.node.replication.staleness import Freshness
from paxoskv.node.request_types import Caller, Refusal
from paxoskv.node.watches.catch_up import UnsyncedWatches
from paxoskv.node.watches.groups import Position, Subscriber, Subscription, Watch, WatchCohort

PROGRESS_S = 2.0
PROGRESS_REVISIONS_MIN = 64
"""The fewest revisions between two progress messages, however short the history is."""
SYNC_PROGRESS_S = 0.25
"""A client that waits for a sync considers a node dead if it is silent for a second."""
RECENT_S = 1.0
"""A change stays in memory for at least this long, for watches that are about to start."""
STALLED_S = 10.0
"""A connection that has had no room for this long is not up to date, and the history stops waiting for it."""

BOUNDS_BYTES_MIN = 8 << 20
BOUNDS_SHARE = 16
"""The bounds of all watches together may take 1/BOUNDS_SHARE of the node's quota, or BOUNDS_BYTES_MIN (P33)."""

MISSED = "the watch is too far behind, and its keys may have changed"


class Watches:
    """All watches of a node. on_denied: receives user, address and keys of a watch that has lost its permission."""

    def __init__(
        self,
        config: NodeConfig,
        machine: Machine,
        freshness: Freshness,
        scheduler: LoopScheduler,
        backlog: MemoryBudget,
        on_denied: Callable[[str | None, str, Interval], None],
    ) -> None:
        self._on_denied = on_denied
        self._backlog = backlog
        self._watches_max = config.watches_max
        self._own_watches_max = config.watches_per_connection_max
        self._spare_bytes = max(BOUNDS_BYTES_MIN, config.kv_limits.quota_bytes // BOUNDS_SHARE)
        self._machine = machine
        self._freshness = freshness
        self._clock = scheduler.clock
        self._budget = scheduler.watches
        self._subscriptions: dict[Subscriber, Subscription] = {}
        self._syncing: dict[Subscription, None] = {}
        self._synced = WatchCohort(Position(1))
        self._is_due = False
        self._unsynced = UnsyncedWatches(machine, self._synced, self._clock, self._step_soon)
        self._count = 0
        self._progress_revision = self._progress_bytes = 0
        self._progress_s = 0.0
        self._sync_progress_s = 0.0
        self._needed = self._recent = 0  # the first revision that must stay in memory, and the next value for it
        self._needed_s = 0.0

    def __len__(self) -> int:
        return self._count

    @property
    def behind(self) -> int:
        """The number of watches that have not caught up with the state."""
        return sum(len(subscription.unsynced) for subscription in self._subscriptions.values())

    @property
    def most_on_a_connection(self) -> int:
        """The number of watches on the connection that has the most."""
        return max((len(subscription.watches) for subscription in self._subscriptions.values()), default=0)

    def by_caller(self) -> list[tuple[Caller, int]]:
        """Return the number of watches of each connection that has any."""
        return [(one.caller, len(its.watches)) for one, its in self._subscriptions.items() if its.watches]

    # Requests from connections

    def begin(
        self, subscriber: Subscriber, number: int, start: bytes, end: bytes, from_revision: int, options: int
    ) -> None:
        """Start a watch of start <= key < end at a revision. 0 means the revision after the current one.

        Raises: Refusal; ProtocolError if the connection has a watch with this number.
        """
        subscription = self._subscriptions.get(subscriber) or Subscription(subscriber, self._backlog)
        self._check_room(subscription, number, len(start) + len(end))
        position = Position(from_revision or self._machine.revision + 1)
        if position.revision <= self._machine.store.history.client_compaction:
            raise Refusal.of_revision(Compacted(position.revision, self._machine.compacted_revision))
        self._subscriptions[subscriber] = subscription
        watch = subscription.watches[number] = Watch(subscription, number, start, end, options, position)
        self._count += 1
        self._spare_bytes -= len(start) + len(end)
        self._needed = min(self._needed, position.revision)
        self._unsynced.add([watch])
        self._step_soon()

    def cancel(self, subscriber: Subscriber, number: int) -> bool:
        """End a watch; return whether there was one of this number."""
        subscription = self._subscriptions.get(subscriber)
        watch = subscription.watches.get(number) if subscription else None
        if watch is not None:
            self._end(watch)
        return watch is not None

    def sync(self, subscriber: Subscriber, revision: int, answer: Callable[[], None]) -> None:
        """Call `answer` once the watches of a connection have received everything up to `revision`."""
        subscription = self._subscriptions.get(subscriber)
        if subscription is None:
            answer()
            return
        subscription.syncs.append((revision, answer))
        self._syncing[subscription] = None
        self._step_soon()

    def end_denied(self) -> None:
        """End the watches whose users may no longer read all their keys. Call this when users or roles have changed."""
        rights = self._machine.rights
        for subscription in list(self._subscriptions.values()):
            caller = subscription.subscriber.caller
            user = caller.user_in(rights)
            for watch in list(subscription.watches.values()):
                if not rights.allows(user, READ, watch.start, watch.end):
                    self._end(watch)
                    self._on_denied(user, caller.address, (watch.start, watch.end))
                    refusal = Refusal.of_caller(caller, rights, (READ, watch.start, watch.end))
                    subscription.subscriber.on_watch_ended(watch.number, refusal)

    def forget(self, subscriber: Subscriber) -> None:
        """End the watches of a connection that has closed."""
        subscription = self._subscriptions.get(subscriber)
        if subscription is not None:
            self._syncing.pop(subscription, None)
            subscription.syncs.clear()
            for watch in list(subscription.watches.values()):
                self._end(watch)
            self._subscriptions.pop(subscriber, None)

    def _check_room(self, subscription: Subscription, number: int, bounds_bytes: int) -> None:
        if number in subscription.watches:
            raise ProtocolError(f"watch number {number} is already in use")
        if len(subscription.watches) >= self._own_watches_max:
            text = f"a connection may have at most {self._own_watches_max} watches: close some"
            raise Refusal(protocol.TOO_MANY_WATCHES, text)
        if self._count >= self._watches_max:
            text = f"this node serves at most {self._watches_max} watches: try another one"
            raise Refusal(protocol.TOO_MANY_WATCHES, text)
        if bounds_bytes > self._spare_bytes:
            text = "the keys of this node's watches have used up their share of its quota: close some"
            raise Refusal(protocol.TOO_MANY_WATCHES, text)

    def _end(self, watch: Watch) -> None:
        if watch.cohort is not None:
            watch.cohort.leave(watch)
        self._unsynced.remove(watch)
        subscription = watch.subscription
        del subscription.watches[watch.number]
        self._count -= 1
        self._spare_bytes += len(watch.start) + len(watch.end)
        if not subscription.watches and not subscription.syncs:
            del self._subscriptions[subscription.subscriber]

    # Sending events

    def on_applied(self) -> None:
        """A slot was applied."""
        if self._count and self._synced:
            self._step_soon()

    def on_state_replaced(self, _reason: str) -> None:
        """The state was dropped or replaced. Open watches go on, because a new one could not pass a compaction."""
        for subscription in self._subscriptions.values():
            for watch in subscription.watches.values():
                watch.has_changed_state = True
        self.on_applied()

    def on_timer(self) -> None:
        """Some milliseconds have passed."""
        if (now_s := self._clock()) - self._needed_s >= RECENT_S:
            self._needed, self._needed_s, self._recent = self._first_needed(now_s), now_s, self._machine.revision + 1
        self._machine.free_memory(self._needed)
        if self._subscriptions and now_s - self._progress_s >= PROGRESS_S:
            self._send_progress()
        if self._syncing and now_s - self._sync_progress_s >= SYNC_PROGRESS_S:
            self._send_sync_progress()

    def _step_soon(self) -> None:
        """Request a step. All that happens until it has time is sent in one larger and cheaper step."""
        if not self._is_due:
            self._is_due = True
            self._budget.defer(self._step)

    def _step(self) -> None:
        """Send one page to the synced watches, and one to those that are behind."""
        self._is_due, began_s = False, self._clock()
        self._unsynced.add(self._synced.advance(self._machine, self._machine.revision) if self._synced else ())
        if not self._unsynced.is_idle:
            for watch in self._unsynced.step():
                self._end(watch)
                watch.subscriber.on_watch_ended(watch.number, self._why_lost(watch))
        for subscription in list(self._syncing):
            self._answer_syncs(subscription)
        if self._is_progress_due():
            self._send_progress()
        if not self._unsynced.is_idle or (self._synced and self._synced.position.revision <= self._machine.revision):
            self._step_soon()
        self._budget.spend(self._clock() - began_s)

    def _why_lost(self, watch: Watch) -> Refusal:
        """Return the end of a watch that may have missed a change. After a state transfer, a peer may have it."""
        revision, history = watch.position.revision, self._machine.store.history
        if watch.has_changed_state and not history.deletions.since < revision <= history.client_compaction:
            return Refusal(protocol.UNAVAILABLE, "this node has replaced its state: resume the watch")
        error = Compacted(revision, history.compacted_revision)
        return Refusal(protocol.COMPACTED, f"{MISSED}: {error}", 0, error.compacted_revision)

    def _first_needed(self, now_s: float) -> int:
        """Return the first revision that a watch has yet to receive, not counting connections that are not read."""
        needed = [self._synced.position.revision] if self._synced else []
        for subscription in self._subscriptions.values():
            if not subscription.stalled or now_s - subscription.stalled_s < STALLED_S:
                needed += [watch.next_position.revision for watch in subscription.unsynced]
        return min([self._recent, *needed])

    # Progress messages

    def _has_received(self, subscription: Subscription, revision: int) -> bool:
        return not subscription.unsynced and (not subscription.watches or self._synced.position.revision > revision)

    def _answer_syncs(self, subscription: Subscription) -> None:
        syncs, subscription.syncs = subscription.syncs, []
        for revision, answer in syncs:
            if self._has_received(subscription, revision):
                answer()
            else:
                subscription.syncs.append((revision, answer))
        if not subscription.syncs:
            del self._syncing[subscription]

    def _is_progress_due(self) -> bool:
        """Return whether a client has compacted the last progress message, or it is halfway out of the history.

        A watch that resumes from it would then fail after a compaction, or if its filter has hidden a change (P29). A
        restarted node has only the history that is in its snapshot.
        """
        machine, sent, progress = self._machine, self._synced.position.revision - 1, self._progress_revision
        if progress < machine.store.history.client_compaction <= sent:
            return True
        if machine.changed_bytes - self._progress_bytes >= EVENT_BYTES_MAX // 4:
            return True
        margin = min(progress - machine.compacted_revision, EVENTS_MAX // 4)
        return sent - progress >= max(PROGRESS_REVISIONS_MIN, margin)

    def _send_progress(self) -> None:
        """Send a progress message to the connections that are synced."""
        self._progress_revision, self._progress_s = self._synced.position.revision - 1, self._clock()
        self._progress_bytes = self._machine.changed_bytes
        age_ms = self._freshness.age_ms()
        for subscriber, subscription in self._subscriptions.items():
            if subscription.watches and not subscription.unsynced and subscriber.is_writable:
                subscriber.on_progress(self._progress_revision, age_ms)

    def _send_sync_progress(self) -> None:
        """Send a progress message to the connections that wait for a sync.

        A connection that is catching up through a long history with few matching events would otherwise receive
        nothing.
        """
        self._sync_progress_s, age_ms = self._clock(), self._freshness.age_ms()
        for subscription in self._syncing:
            if subscription.watches and subscription.subscriber.is_writable:
                first = min([self._synced.position, *[watch.next_position for watch in subscription.unsynced]])
                subscription.subscriber.on_progress(first.revision - 1, age_ms)
