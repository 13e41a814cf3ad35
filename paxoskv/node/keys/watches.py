"""Feeds the watches of a node from its applied log: in order, without gaps or duplicates, and at little cost to writes.

Most watches are *level*: they are at the end of the history, and together receive the events of each turn of the loop.
The others catch up with them, see `UnsyncedWatches`. If the history is compacted before a watch has received it, the
watch ends with COMPACTED (P29). No memory is spent on clients that do not read (P33). Sending leaves half of the loop's
time to writes, see `Scheduler`. A connection gets one message for all its watches of the same keys, see `Group`.
"""

from __future__ import annotations

from collections.abc import Callable

from paxoskv.kv.history import Compacted
from paxoskv.kv.machine import Machine
from paxoskv.kv.rights import READ
from paxoskv.kv.snapshot import EVENT_BYTES_MAX, EVENTS_MAX
from paxoskv.net import protocol
from paxoskv.net.protocol import ProtocolError
from paxoskv.node.answers import Refusal
from paxoskv.node.config import NodeConfig
from paxoskv.node.keys.watch_groups import Cohort, Subscriber, Subscription, UnsyncedWatches, Watch
from paxoskv.node.replication.freshness import Freshness
from paxoskv.scheduler import Scheduler

PROGRESS_S = 2.0
PROGRESS_REVISIONS_MIN = 64
"""The fewest revisions between two progress messages, however short the history is."""
SYNC_PROGRESS_S = 0.25
"""A client that waits for a sync considers a node dead if it is silent for a second."""


class Watches:
    """All watches of a node."""

    def __init__(self, config: NodeConfig, machine: Machine, freshness: Freshness, scheduler: Scheduler) -> None:
        self._watches_max = config.watches_max
        self._own_watches_max = config.watches_per_connection_max
        self._machine = machine
        self._freshness = freshness
        self._clock = scheduler.clock
        self._budget = scheduler.watches
        self._subscriptions: dict[Subscriber, Subscription] = {}
        self._syncing: dict[Subscription, None] = {}
        self._level = Cohort((1, 0))
        self._is_due = False
        self._late = UnsyncedWatches(machine, self._step_soon)
        self._count = 0
        self._marked = self._marked_bytes = 0
        self._marked_s = 0.0
        self._reassured_s = 0.0

    def __len__(self) -> int:
        return self._count

    @property
    def behind(self) -> int:
        """The number of watches that have not caught up with the state."""
        return sum(subscription.behind for subscription in self._subscriptions.values())

    @property
    def most_on_a_connection(self) -> int:
        """The number of watches on the connection that has the most."""
        return max((len(subscription.watches) for subscription in self._subscriptions.values()), default=0)

    # Requests from connections

    def begin(self, sink: Subscriber, number: int, start: bytes, end: bytes, from_revision: int, options: int) -> None:
        """Start a watch of start <= key < end at a revision. 0 means the revision after the current one.

        Raises: Refusal; ProtocolError if the connection has a watch with this number.
        """
        subscription = self._subscriptions.get(sink) or Subscription(sink)
        self._check_room(subscription, number)
        present = self._machine.revision
        position = (from_revision or present + 1, 0)
        if position[0] <= self._machine.compacted_revision:
            raise Refusal.of_revision(Compacted(position[0], self._machine.compacted_revision))
        self._subscriptions[sink] = subscription
        watch = subscription.watches[number] = Watch(subscription, number, start, end, options, position)
        self._count += 1
        if not self._level:
            self._level.position = (present + 1, 0)
        if position >= self._level.position:
            self._level.join(watch)
        else:
            self._late.add(watch)
        self._step_soon()

    def cancel(self, sink: Subscriber, number: int) -> bool:
        """End a watch; return whether there was one of this number."""
        subscription = self._subscriptions.get(sink)
        watch = subscription.watches.get(number) if subscription else None
        if watch is not None:
            self._end(watch)
        return watch is not None

    def sync(self, sink: Subscriber, revision: int, answer: Callable[[], None]) -> None:
        """Call `answer` once the watches of a connection have received everything up to `revision`."""
        subscription = self._subscriptions.get(sink)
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
            user = subscription.sink.caller.user_in(rights)
            for watch in list(subscription.watches.values()):
                if not rights.allows(user, READ, watch.start, watch.end):
                    self._end(watch)
                    subscription.sink.on_watch_ended(watch.number, Refusal.denied(user))

    def forget(self, sink: Subscriber) -> None:
        """End the watches of a connection that has closed."""
        subscription = self._subscriptions.get(sink)
        if subscription is not None:
            self._syncing.pop(subscription, None)
            subscription.syncs.clear()
            for watch in list(subscription.watches.values()):
                self._end(watch)
            self._subscriptions.pop(sink, None)

    def _check_room(self, subscription: Subscription, number: int) -> None:
        if number in subscription.watches:
            raise ProtocolError(f"watch number {number} is already in use")
        if len(subscription.watches) >= self._own_watches_max:
            text = f"a connection may have at most {self._own_watches_max} watches: close some"
            raise Refusal(protocol.TOO_MANY_WATCHES, text)
        if self._count >= self._watches_max:
            text = f"this node serves at most {self._watches_max} watches: try another one"
            raise Refusal(protocol.TOO_MANY_WATCHES, text)

    def _end(self, watch: Watch) -> None:
        if watch.is_behind:
            self._late.remove(watch)
        elif watch.cohort is not None:
            watch.cohort.leave(watch)
        subscription = watch.subscription
        del subscription.watches[watch.number]
        self._count -= 1
        if not subscription.watches and not subscription.syncs:
            del self._subscriptions[subscription.sink]

    # Sending events

    def on_applied(self) -> None:
        """A slot was applied."""
        if self._count and self._level:
            self._step_soon()

    def on_timer(self) -> None:
        """Some milliseconds have passed."""
        if self._subscriptions and self._clock() - self._marked_s >= PROGRESS_S:
            self._mark()
        if self._syncing and self._clock() - self._reassured_s >= SYNC_PROGRESS_S:
            self._reassure()

    def _step_soon(self) -> None:
        """Request a step. All that happens until it has time is sent in one larger and cheaper step."""
        if not self._is_due:
            self._is_due = True
            self._budget.defer(self._step)

    def _step(self) -> None:
        """Send one page to the level watches, and one to those that are behind."""
        self._is_due, began_s = False, self._clock()
        if self._level:
            self._tell_level()
        else:
            self._level.position = (self._machine.revision + 1, 0)
        if not self._late.is_idle:
            self._tell_late()
        for subscription in list(self._syncing):
            self._answer_syncs(subscription)
        if self._is_mark_due():
            self._mark()
        if not self._late.is_idle or (self._level and self._level.position[0] <= self._machine.revision):
            self._step_soon()
        self._budget.spend(self._clock() - began_s)

    def _tell_level(self) -> None:
        try:
            for watch in self._level.tell(self._machine, self._machine.revision):
                self._late.add(watch)
        except Compacted as compacted:
            self._end_overtaken(self._level, compacted)

    def _tell_late(self) -> None:
        try:
            self._late.tell(self._level)
        except Compacted as compacted:
            assert self._late.cohort is not None, "nobody was told of anything"
            self._end_overtaken(self._late.cohort, compacted)

    def _end_overtaken(self, cohort: Cohort, compacted: Compacted) -> None:
        """End the watches of a cohort that would miss compacted events, and send them COMPACTED."""
        revision = compacted.compacted_revision
        refusal = Refusal(protocol.COMPACTED, f"the watch was too slow: {compacted}", 0, revision)
        for watch in cohort.overtaken(revision):
            self._end(watch)
            watch.sink.on_watch_ended(watch.number, refusal)
        cohort.position = (revision + 1, 0)

    # Progress messages

    def _is_told(self, subscription: Subscription, revision: int) -> bool:
        return not subscription.behind and (not subscription.watches or self._level.position[0] > revision)

    def _answer_syncs(self, subscription: Subscription) -> None:
        syncs, subscription.syncs = subscription.syncs, []
        for revision, answer in syncs:
            if self._is_told(subscription, revision):
                answer()
            else:
                subscription.syncs.append((revision, answer))
        if not subscription.syncs:
            del self._syncing[subscription]

    def _is_mark_due(self) -> bool:
        """Return whether the last progress message is as close to the oldest revision in the history as to the newest.

        A client that resumes from it would soon find it compacted, although none of its keys has changed (P29). A
        restarted node has only the history that is in its snapshot.
        """
        if self._machine.told_bytes - self._marked_bytes >= EVENT_BYTES_MAX // 4:
            return True
        told, compacted = self._level.position[0] - 1, self._machine.compacted_revision
        return told - self._marked >= max(PROGRESS_REVISIONS_MIN, min(self._marked - compacted, EVENTS_MAX // 4))

    def _mark(self) -> None:
        """Send a progress message to the connections that are level."""
        self._marked, self._marked_s = self._level.position[0] - 1, self._clock()
        self._marked_bytes = self._machine.told_bytes
        age_ms = self._freshness.age_ms()
        for sink, subscription in self._subscriptions.items():
            if subscription.watches and not subscription.behind and sink.is_writable:
                sink.on_progress(self._marked, age_ms)

    def _reassure(self) -> None:
        """Send a progress message to the connections that wait for a sync.

        A connection that is catching up through a long history with few matching events would otherwise receive
        nothing.
        """
        self._reassured_s, age_ms = self._clock(), self._freshness.age_ms()
        for subscription in self._syncing:
            if subscription.watches and subscription.sink.is_writable:
                next_revision, _ = min(
                    [self._level.position, *[watch.place for watch in subscription.watches.values()]]
                )
                subscription.sink.on_progress(next_revision - 1, age_ms)
