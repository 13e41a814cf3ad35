"""What a put, a removal or a due time does to one key of a queue.

A key has a record. While a time lies ahead, the record names one waiting key. When that time has come and a consumer
has room, the key makes an ordinary item, with an origin that leads back to the key. A key never has two items, so a
time that comes while the last item is still there has to wait for it, unless that item gives way and is parked.

An import or a deletion by hand can leave parts behind. So nothing counts only because it exists: a record without a
time ahead counts only while its item is there, and a waiting key only while its record names it.
"""

from typing import NamedTuple

from msgspec.structs import replace

from paxoskv.kv.command_schema import Period, Schedule
from paxoskv.kv.key_records import CREATED, LEASE, is_deadline
from paxoskv.kv.queues.keys import QueueKeys
from paxoskv.kv.queues.records import Origin, Record, decode, encode, to_ms, used_up
from paxoskv.kv.queues.tallies import Tally, one_more


class _Item(NamedTuple):
    """The item that a key has now. claimed: the revision of a consumer's claim, or None if no consumer has it."""

    number: int
    value: bytes
    origin: Origin
    claimed: int | None

    @property
    def is_running(self) -> bool:
        return self.claimed is not None


class ScheduledKey:
    """One key as it is now. Each method changes it at most once, so make another object for the next change."""

    def __init__(self, keys: QueueKeys, name: bytes) -> None:
        self._keys = keys
        self._name = name
        self.record = decode(keys.value(keys.record(name)), Record)
        self._item = self._item_of(self.record.number) if self.record and self.record.number else None
        self._is_running = self._item is not None and self._item.is_running
        self._current = None if self._item is None or self._item.origin.is_replaced else self._item

    @property
    def is_blocked(self) -> bool:
        """Whether an item of the key is in the way of its next one."""
        return self._current is not None or self._is_running

    def put(self, put: Schedule) -> None:
        """Replace whatever the key has not begun. A put that changes nothing writes nothing."""
        if put.is_immediate:
            self._put_now(put.value, put.due_s)
        else:
            self._put_timed(Record(put.due_s, to_ms(put.due_s), put.value, put.cron, put.timezone))

    def remove(self, spared: int) -> bool:
        """Remove the key with its item, and return whether it had a time ahead or an item. spared: see `Unschedule`."""
        if (item := self._item) is not None and item.claimed == spared:
            self._keys.put(self._keys.origin(item.number), encode(replace(item.origin, is_replaced=True)))
            self._write(used_up(item.number, item.origin))  # A put that follows must still wait for the run.
        else:
            self._withdraw()
            self._write(None)
        return self.record is not None and (self.record.look_ms is not None or self._current is not None)

    def cancel(self) -> bool:
        """Remove all of the key that has not begun, and return whether it had anything of that. A run may finish."""
        if self._item is None or self._item.claimed is None:
            return self.remove(spared=0)
        return self.record is not None and self.record.look_ms is not None and self.remove(self._item.claimed)

    def make_single(self, record: Record) -> int:
        """Make the item of a single time that has come, and return its number."""
        origin = Origin(self._name.decode(), record.due_s, serial=record.serial)
        return self._make_last(self._keys.draw(1), record.value, origin)

    def make_repeated(self, period: Period) -> int | None:
        """Make the item of a cron expression, and return its number, or None if the period no longer applies."""
        old = self.record
        if old is None or old.look_ms is None or self.is_blocked:
            return None
        if (old.cron, old.timezone, old.due_s) != (period.cron, period.timezone, period.due_s):
            return None
        number = self._keys.draw(1)
        self._make(number, old.value, Origin(self._name.decode(), period.start_s, serial=old.serial, is_repeated=True))
        self._write(replace(old, due_s=period.end_s, look_ms=to_ms(period.end_s), number=number))
        return number

    def look_at(self, record: Record, time_ms: int) -> None:
        """Let consumers look at the key at another time."""
        self._write(replace(record, look_ms=time_ms))

    def on_item_gone(self, number: int, origin: Origin) -> None:
        """Delete the key if it is used up. If its next time was postponed for that item, let it be due again."""
        old = self.record
        if old == used_up(number, origin):
            self._write(None)
        else:
            self.stop_waiting_for(number)

    def stop_waiting_for(self, number: int) -> None:
        """Let the key be due again, if its next time was postponed for this item."""
        if self.record is not None and self.record.number == number:
            self._write(_not_postponed(self.record))

    def give_way(self) -> bool:
        """Park the item that is in the way of the key's next time, if its consumer has said so. Say whether it was."""
        keys, item = self._keys, self._current
        if item is None or item.is_running or not (keys.stored_tally(item.number) or Tally()).gives_way:
            return False
        keys.park(item.number, bytes(item.value), starts := keys.starts_of(item.number))
        self.on_item_parked(item.number, item.origin, starts, supersedes=True)
        return True

    def on_item_parked(self, number: int, origin: Origin, starts: int, *, supersedes: bool) -> None:
        """Like `on_item_gone`. supersedes: the item takes the place of the last one that was parked in this way."""
        old = self.record
        if not supersedes or old is None or not old.cron or old.number != number or origin.has_left:
            self.on_item_gone(number, origin)
            return
        if old.parked is not None and (earlier := self._discard(*old.parked)):
            self._keys.put(self._keys.tally(number), encode(Tally(earlier=earlier)))
        self._write(replace(_not_postponed(old), parked=(number, starts)))

    def _discard(self, number: int, starts: int) -> int:
        """Delete a parked item, unless somebody has dealt with it. Return how many items it has stood for."""
        keys = self._keys
        parked, origin = keys.parked(number) + b"%d" % starts, keys.origin_of(number)
        if keys.get(parked) is None or origin is None or origin.has_left:
            return 0
        count = one_more((keys.stored_tally(number) or Tally()).earlier)
        for key in parked, keys.origin(number), keys.reason(number), keys.tally(number):
            keys.delete(key)
        return count

    def _item_of(self, number: int) -> _Item | None:
        keys = self._keys
        value, claim = keys.value(keys.item(number)), keys.get(keys.claim(number))
        origin = keys.origin_of(number)
        if value is None or origin is None or origin.has_left or origin.key.encode() != self._name:
            return None
        return _Item(number, value, origin, None if claim is None or is_deadline(claim[LEASE]) else claim[CREATED])

    def _put_timed(self, new: Record) -> None:
        old, item = self.record, self._current
        if old is None or not has_same_times(old, new.cron, new.timezone, new.due_s):
            self._replace(new)
        elif old.look_ms is not None:
            self._change_next(old, new.value)
        elif item is None or (item.is_running and item.value != new.value):
            self._replace(new)
        elif item.value != new.value:
            self._renew(item, new.value, self._keys.draw(1))

    def _put_now(self, value: bytes, now_s: float) -> None:
        old, item = self.record, self._current
        if self._is_running:
            if item is None and old is not None and old.look_ms is not None and not old.cron and old.due_s <= now_s:
                self._change_next(old, value)  # It already runs again after this run.
            else:
                self._replace(Record(now_s, 0, value))  # With the time 0, it is due on every consumer's clock.
        elif item is None:
            number = self._keys.draw(1)
            self._make_last(number, value, Origin(self._name.decode(), now_s, serial=number))
        else:  # The item keeps its place, or frequent puts would starve it.
            self._write(used_up(item.number, item.origin))
            if item.value != value:
                self._renew(item, value, self._keys.draw(1))

    def _change_next(self, old: Record, value: bytes) -> None:
        """Change the value of the key's next items, and that of the present item of a cron expression."""
        if old.value != value:
            serial = self._keys.draw(1)
            self._write(replace(old, value=value, serial=serial))
            if self._current is not None:
                self._renew(self._current, value, serial)

    def _renew(self, item: _Item, value: bytes, serial: int) -> None:
        """Give an item another value. The attempts and the delay were those of the old one, so they go."""
        keys, number = self._keys, item.number
        keys.put(keys.item(number), value)
        keys.put(keys.origin(number), encode(replace(item.origin, serial=serial)))
        for key in keys.past(number):
            keys.delete(key)
        if not item.is_running:
            keys.delete(keys.claim(number))

    def _replace(self, new: Record) -> None:
        """Write a new schedule. It withdraws an item that is not running, and waits for one that is."""
        keys, item = self._keys, self._item
        new = replace(new, serial=keys.draw(1), parked=self.record.parked if self.record and new.cron else None)
        if item is None or not item.is_running:
            self._withdraw()
            self._write(new)
        else:
            keys.put(keys.origin(item.number), encode(replace(item.origin, is_replaced=True)))
            self._write(replace(new, number=item.number))

    def _make_last(self, number: int, value: bytes, origin: Origin) -> int:
        self._make(number, value, origin)
        self._write(used_up(number, origin))
        return number

    def _make(self, number: int, value: bytes, origin: Origin) -> None:
        self._withdraw()
        self._keys.put(self._keys.item(number), value)
        self._keys.put(self._keys.origin(number), encode(origin))

    def _withdraw(self) -> None:
        if self._item is not None:
            self._keys.delete_items([self._item.number])

    def _write(self, new: Record | None) -> None:
        """Replace or delete the record, and keep its waiting key in step."""
        keys, name = self._keys, self._name
        if new is None:
            keys.delete(keys.record(name))
        elif new != self.record:
            keys.put(keys.record(name), encode(new))
        old_ms, new_ms = (None if one is None else one.look_ms for one in (self.record, new))
        if old_ms is not None and old_ms != new_ms:
            keys.delete(keys.waiting(old_ms, name))
        if new_ms is not None and new_ms != old_ms:
            keys.put(keys.waiting(new_ms, name), b"")


def _not_postponed(record: Record) -> Record:
    return replace(record, look_ms=record.look_ms and min(record.look_ms, to_ms(record.due_s)))


def has_same_times(record: Record, cron: str | None, timezone: str | None, due_s: float) -> bool:
    """Whether a put names the times that a key has. The next time of a cron expression follows from the expression."""
    return (record.cron, record.timezone) == (cron, timezone) and (bool(cron) or record.due_s == due_s)
