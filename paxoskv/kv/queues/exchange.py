"""Ends a consumer's claims, and picks its next items.

Ready work is in three lanes, which take turns, so none starves another (P89):

- RETRIES: the items that were tried before. They take turns among themselves too, in the order of their numbers.
- NEW: the other items, oldest first. For a consumer that delays no failed item, this lane has those of RETRIES too, so
  a failed item returns to the head of the queue.
- DUE: the keys whose time has come, earliest first. A key makes its item only when it is picked.

The key `turn` records whose turn it was. A queue with nothing but new items does not have it.
A paused queue ends claims as usual, and hands out nothing.

A consumer gets at most one suspect, so an item that kills its worker soon takes no other suspect with it (P92). A
suspect that has to be passed is marked, so that no later exchange has to look at it in vain.

Only a consumer can read a cron expression. So a due one is postponed and returned, and the consumer's next exchange
brings its `Period`. If that never comes, the key is due again by itself.
"""

import re
from typing import Final

from msgspec.structs import replace

from paxoskv.kv.command_schema import Exchange
from paxoskv.kv.operations import BY_WORKER, NO_SUSPECT, RETRIES_TAKE_TURNS
from paxoskv.kv.queues.ends import end_claims, remove
from paxoskv.kv.queues.keys import QueueKeys
from paxoskv.kv.queues.records import Origin, decode, encode, to_ms
from paxoskv.kv.queues.schedules import ScheduledKey
from paxoskv.kv.queues.tallies import starts_in, tally_of
from paxoskv.kv.recipe_keys.queue_keys import (
    KEYED_VALUE_BYTES_MAX,
    NOTE_BYTES_MAX,
    NUMBER_DIGITS,
    PICKS_MAX,
    SUSPECT,
    TRIED,
    UNTRIED,
    is_name,
)
from paxoskv.kv.replies import Result

RETRIES, NEW, DUE = _LANES = range(3)

REPLY_BYTES_MAX: Final = 256 << 10
"""Picking ends once the reply has this size, because nodes keep a reply until its client has confirmed it."""

POSTPONED_MS_MAX: Final = 60_000
"""The end of an item makes its postponed key due at once. If a consumer of 0.17.0 ends it, the key waits this long."""

_TURN = re.compile(rb"([012])/([0-9a-f]{16})")


def exchange(keys: QueueKeys, operation: Exchange) -> Result:
    """Carry out an exchange, and return its result."""
    outcomes = tuple(end_claims(keys, operation.ends))
    if not (operation.count or operation.periods) or keys.get(keys.paused) is not None:
        return outcomes, (), (), 0
    picker = _Picker(keys, operation)
    for period in operation.periods:
        if not picker.is_full and (number := ScheduledKey(keys, period.item_key).make_repeated(period)) is not None:
            picker.hand_out([keys.item(number)])
    has_more = picker.pick() if operation.count else False
    if picker.items:
        _note_consumer(keys, bool(operation.options & BY_WORKER))
    return outcomes, tuple(picker.items), tuple(picker.crons), int(has_more)


def _note_consumer(keys: QueueKeys, is_worker: bool) -> None:
    """Record which kind of consumer has taken the last item. That writes nothing while the kind stays the same."""
    if not is_worker:
        keys.delete(keys.worker)
    elif keys.get(keys.worker) is None:
        keys.put(keys.worker, b"")


class _Picker:
    """Fills the reply of an exchange. items, crons: see `PickedItem` and `DueCron` in `paxoskv.kv.replies`."""

    def __init__(self, keys: QueueKeys, operation: Exchange) -> None:
        self.items: list[Result] = []
        self.crons: list[Result] = []
        self._keys = keys
        self._operation = operation
        self._size_bytes = 0
        self._retried = 0  # The turn of RETRIES goes on after the item with this number.
        self._takes_suspect = not operation.options & NO_SUSPECT
        self._passed = 0  # The mark of a suspect needs room in the store, so it counts as a pick.

    @property
    def is_full(self) -> bool:
        """Whether the reply has reached its size."""
        return self._size_bytes >= REPLY_BYTES_MAX

    @property
    def _picks(self) -> int:
        return len(self.items) + len(self.crons) + self._passed

    def pick(self) -> bool:
        """Pick until the consumer has no more room, and return whether anything is left that is ready."""
        keys, count, lane = self._keys, self._operation.count + len(self.items), DUE
        if turn := _TURN.fullmatch(keys.value(keys.turn) or b""):
            lane, self._retried = int(turn[1]), int(turn[2], 16)
        lanes = [*_LANES[lane + 1 :], *_LANES[: lane + 1]]
        looks = 0  # Some looks only tidy up or postpone, and a command must not take long (P42).
        while lanes and self._picks < count and looks < 2 * PICKS_MAX and not self.is_full:
            following = lanes.pop(0)
            turns = 1 if lanes else min(count - self._picks, 2 * PICKS_MAX - looks)  # The last lane has all the rest.
            if heads := self._heads(following, turns):
                lanes.append(lane := following)
                looks += len(heads)
                self._pick_from(lane, heads)
        left = {one for one in _LANES if self._head(one) is not None}
        if left - {NEW} or (left and lane == RETRIES):
            keys.put(keys.turn, b"%d/%016x" % (lane, self._retried))
        else:
            keys.delete(keys.turn)
        return bool(left)

    def hand_out(self, items: list[bytes]) -> None:
        """Claim the items with these sorted keys, or remove them for a consumer without a lease.

        The claims are written together, which takes a store much less time than one by one.
        """
        keys, lease = self._keys, self._operation.lease
        claims, counters, counts = [], [], []
        for item in items:
            name = item[-NUMBER_DIGITS:]
            value, claim, counter = keys.value(item), keys.claims + name, keys.counters + name
            number, origin = int(name, 16), decode(keys.value(keys.origins + name), Origin)
            if value is None or keys.value(claim) is not None:
                break
            if origin is not None and origin.is_replaced:
                remove(keys, {number: origin})
                continue
            starts = starts_in(keys.value(counter))
            if (past := self._start_again(number, starts) if starts else (b"", None)) is None:
                continue
            is_large = len(value) > KEYED_VALUE_BYTES_MAX
            if lease:
                claims.append(claim)
                counters.append(counter)
                counts.append(b"%d" % (starts + 1))
            elif is_large:  # The consumer has to read the value before it removes the item.
                keys.put_expiring(claim, self._operation.hold_ms)
            else:
                remove(keys, {number: origin})
            told = None if is_large else value, None if origin is None else encode(origin), *past
            self.items.append((number, starts + 1, *told))
            self._size_bytes += sum(map(len, filter(None, told)))
            if self.is_full:
                break
        keys.put_all(claims, [b""] * len(claims), lease)
        keys.put_all(counters, counts)

    def _start_again(self, number: int, starts: int) -> tuple[bytes, bytes] | None:
        """Return the last reason and the tally of an item that was tried, or None if it is a suspect that is passed."""
        keys = self._keys
        earlier = tally_of(starts, keys.stored_tally(number)).unclaimed()
        if earlier.is_suspect and not self._takes_suspect:
            keys.put(keys.suspect(number), b"")
            self._passed += 1
            return None
        self._takes_suspect &= not earlier.is_suspect
        if self._operation.lease:
            keys.put(keys.tally(number), encode(replace(earlier, is_open=True)))
        return bytes((keys.value(keys.reason(number)) or b"")[:NOTE_BYTES_MAX]), encode(earlier)

    def _heads(self, lane: int, turns: int) -> list[bytes]:
        """Return the next keys of a lane that has so many turns in a row. Only new items come several at a time."""
        if lane == NEW and self._operation.options & RETRIES_TAKE_TURNS:
            return self._keys.first_untried(turns)
        return [] if (key := self._head(lane)) is None else [key]

    def _head(self, lane: int) -> bytes | None:
        """Return the key of the item or the waiting key that is next in a lane."""
        keys, take_turns = self._keys, self._operation.options & RETRIES_TAKE_TURNS
        if lane == DUE:
            first = keys.first_waiting()
            return first if first is not None and keys.split_waiting(first)[0] <= self._operation.now_ms else None
        if lane == RETRIES:
            if not take_turns:
                return None
            return self._first_tried(keys.item(self._retried) + b"\0") or self._first_tried(keys.items)
        new = keys.first_free(UNTRIED, keys.items)
        return new if take_turns else min(filter(None, (new, self._first_tried(keys.items))), default=None)

    def _first_tried(self, start: bytes) -> bytes | None:
        suspect = self._keys.first_free(SUSPECT, start) if self._takes_suspect else None
        return min(filter(None, (self._keys.first_free(TRIED, start), suspect)), default=None)

    def _pick_from(self, lane: int, heads: list[bytes]) -> None:
        if lane == DUE:
            self._pick_due(*heads)
        else:
            self.hand_out(heads)
            if lane == RETRIES:
                self._retried = int(heads[-1][-NUMBER_DIGITS:], 16)

    def _pick_due(self, waiting: bytes) -> None:
        keys, now_ms, hold_ms = self._keys, self._operation.now_ms, self._operation.hold_ms
        time_ms, name = keys.split_waiting(waiting)
        key = ScheduledKey(keys, name)
        if (record := key.record) is None or record.look_ms != time_ms or not is_name(name):
            keys.delete(waiting)
        elif key.give_way():
            pass  # The next look finds the key due, with no item in its way.
        elif key.is_blocked:  # The wait doubles, because the retries of an item may go on for days.
            key.look_at(record, now_ms + min(max(hold_ms, now_ms - to_ms(record.due_s)), POSTPONED_MS_MAX))
        elif not time_ms and (place_ms := min(to_ms(record.due_s), now_ms)):
            # The key was put during its last run. With the time 0, it would pass all other keys after every such run.
            key.look_at(record, place_ms)
        elif record.cron:
            key.look_at(record, now_ms + min(hold_ms, POSTPONED_MS_MAX))
            self.crons.append((name, times := encode(replace(record, value=b""))))
            self._size_bytes += len(name) + len(times) + len(record.value)  # The next reply has to hold its item.
        else:
            self.hand_out([keys.item(key.make_single(record))])
