"""Ends a consumer's claims, and picks its next items.

Ready work is in three lanes, which take turns, so none starves another (P89):

- RETRIES: the items that were tried before. They take turns among themselves too, in the order of their numbers.
- NEW: the other items, oldest first. For a consumer that delays no failed item, this lane has those of RETRIES too, so
  a failed item returns to the head of the queue.
- DUE: the keys whose time has come, earliest first. A key makes its item only when it is picked.

The key `turn` records whose turn it was. A queue with nothing but new items does not have it.

Only a consumer can read a cron expression. So a due one is postponed and returned, and the consumer's next exchange
brings its `Period`. If that never comes, the key is due again by itself.
"""

import re
from typing import Final

from msgspec.structs import replace

from paxoskv.kv.command_schema import End, Exchange
from paxoskv.kv.key_records import CREATED, MODIFIED, VALUE
from paxoskv.kv.operations import DONE, PARK, RETRIES_TAKE_TURNS
from paxoskv.kv.queues.keys import QueueKeys
from paxoskv.kv.queues.records import Origin, decode, encode, to_ms
from paxoskv.kv.queues.schedules import ScheduledKey
from paxoskv.kv.recipe_keys.queue_keys import KEYED_VALUE_BYTES_MAX, NOTE_BYTES_MAX, PICKS_MAX, is_name
from paxoskv.kv.replies import CLAIM_ENDED, CLAIM_LOST, VALUE_REPLACED, Result

RETRIES, NEW, DUE = _LANES = range(3)

REPLY_BYTES_MAX: Final = 256 << 10
"""Picking ends once the reply has this size, because nodes keep a reply until its client has confirmed it."""

POSTPONED_MS_MAX: Final = 60_000
"""The end of an item makes its postponed key due at once. If a consumer of 0.17.0 ends it, the key waits this long."""

_TURN = re.compile(rb"([012])/([0-9a-f]{16})")
_COUNTER = re.compile(rb"[0-9]{1,18}")


def exchange(keys: QueueKeys, operation: Exchange) -> Result:
    """Carry out an exchange, and return its result."""
    outcomes = tuple([_end(keys, end) for end in operation.ends])
    picker = _Picker(keys, operation)
    for period in operation.periods:
        if not picker.is_full and (number := ScheduledKey(keys, period.item_key).make_repeated(period)) is not None:
            picker.hand_out(number)
    has_more = picker.pick() if operation.count else False
    return outcomes, tuple(picker.items), tuple(picker.crons), int(has_more)


def _end(keys: QueueKeys, end: End) -> int:
    number, claim_key = end.number, keys.claim(end.number)
    claim, item = keys.get(claim_key), keys.get(keys.item(number))
    if claim is None or claim[CREATED] != end.claimed:
        return CLAIM_LOST
    origin = _origin(keys, number)
    if end.how == DONE or item is None or (origin is not None and origin.is_replaced and end.how != PARK):
        _remove(keys, number, origin)
        return CLAIM_ENDED
    keys.delete(claim_key)  # A delay then has a new revision of creation, so the guard of this claim stops holding.
    if origin is not None and item[MODIFIED] > end.claimed:
        return VALUE_REPLACED
    attempts = max(_attempts(keys, number) - (not end.has_begun), 0)
    if end.how == PARK:
        keys.put(keys.parked(number) + b"%d" % attempts, bytes(item[VALUE]))
        keys.delete_item(number)
        _leave_key(keys, number, origin)
    else:
        if not attempts:
            keys.delete(keys.attempts(number))
        elif not end.has_begun:
            keys.put(keys.attempts(number), b"%d" % attempts)
        if end.delay_ms:
            keys.put_expiring(claim_key, end.delay_ms)
    if end.note:
        keys.put(keys.reason(number), end.note)
    return CLAIM_ENDED


class _Picker:
    """Fills the reply of an exchange. items, crons: see `PickedItem` and `DueCron` in `paxoskv.kv.replies`."""

    def __init__(self, keys: QueueKeys, operation: Exchange) -> None:
        self.items: list[Result] = []
        self.crons: list[Result] = []
        self._keys = keys
        self._operation = operation
        self._size_bytes = 0
        self._retried = 0  # The turn of RETRIES goes on after the item with this number.

    @property
    def is_full(self) -> bool:
        """Whether the reply has reached its size."""
        return self._size_bytes >= REPLY_BYTES_MAX

    def pick(self) -> bool:
        """Pick until the consumer has no more room, and return whether anything is left that is ready."""
        keys, count, lane = self._keys, self._operation.count + len(self.items), DUE
        if turn := _TURN.fullmatch(keys.value(keys.turn) or b""):
            lane, self._retried = int(turn[1]), int(turn[2], 16)
        lanes = [*_LANES[lane + 1 :], *_LANES[: lane + 1]]
        looks = 0  # Some looks only tidy up or postpone, and a command must not take long (P42).
        while lanes and len(self.items) + len(self.crons) < count and looks < 2 * PICKS_MAX and not self.is_full:
            if (key := self._head(following := lanes.pop(0))) is not None:
                lanes.append(lane := following)
                looks += 1
                self._pick_from(lane, key)
        left = {one for one in _LANES if self._head(one) is not None}
        if left - {NEW} or (left and lane == RETRIES):
            keys.put(keys.turn, b"%d/%016x" % (lane, self._retried))
        else:
            keys.delete(keys.turn)
        return bool(left)

    def hand_out(self, number: int) -> None:
        """Claim an item, or remove it for a consumer without a lease."""
        keys, lease = self._keys, self._operation.lease
        value, origin = keys.value(keys.item(number)), _origin(keys, number)
        if value is None or keys.get(keys.claim(number)) is not None:
            return
        if origin is not None and origin.is_replaced:
            _remove(keys, number, origin)
            return
        attempts, note = _attempts(keys, number) + 1, bytes((keys.value(keys.reason(number)) or b"")[:NOTE_BYTES_MAX])
        is_large = len(value) > KEYED_VALUE_BYTES_MAX
        if lease:
            keys.put(keys.claim(number), b"", lease)
            keys.put(keys.attempts(number), b"%d" % attempts)
        elif is_large:  # The consumer has to read the value before it removes the item.
            keys.put_expiring(keys.claim(number), self._operation.hold_ms)
        else:
            _remove(keys, number, origin)
        told = None if is_large else value, None if origin is None else encode(origin), note
        self.items.append((number, attempts, *told))
        self._size_bytes += sum(map(len, filter(None, told)))

    def _head(self, lane: int) -> bytes | None:
        """Return the key of the item or the waiting key that is next in a lane."""
        keys, take_turns = self._keys, self._operation.options & RETRIES_TAKE_TURNS
        if lane == DUE:
            first = keys.first_waiting()
            return first if first is not None and keys.split_waiting(first)[0] <= self._operation.now_ms else None
        if lane == RETRIES:
            if not take_turns:
                return None
            return keys.first_free(True, keys.item(self._retried) + b"\0") or keys.first_free(True, keys.items)
        new = keys.first_free(False, keys.items)
        return new if take_turns else min(filter(None, (new, keys.first_free(True, keys.items))), default=None)

    def _pick_from(self, lane: int, key: bytes) -> None:
        if lane == DUE:
            self._pick_due(key)
        elif (number := self._keys.number_of(key)) is not None:
            self.hand_out(number)
            if lane == RETRIES:
                self._retried = number

    def _pick_due(self, waiting: bytes) -> None:
        keys, now_ms, hold_ms = self._keys, self._operation.now_ms, self._operation.hold_ms
        time_ms, name = keys.split_waiting(waiting)
        key = ScheduledKey(keys, name)
        if (record := key.record) is None or record.look_ms != time_ms or not is_name(name):
            keys.delete(waiting)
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
            self.hand_out(key.make_single(record))


def _origin(keys: QueueKeys, number: int) -> Origin | None:
    return decode(keys.value(keys.origin(number)), Origin)


def _attempts(keys: QueueKeys, number: int) -> int:
    counter = keys.value(keys.attempts(number))
    return int(counter) if counter is not None and _COUNTER.fullmatch(counter) else 0


def _remove(keys: QueueKeys, number: int, origin: Origin | None) -> None:
    keys.delete_item(number)
    keys.delete(keys.origin(number))
    _leave_key(keys, number, origin)


def _leave_key(keys: QueueKeys, number: int, origin: Origin | None) -> None:
    if origin is not None:
        ScheduledKey(keys, origin.key.encode()).on_item_gone(number, origin)
