"""Finds the revisions in which some keys did not change, so that a watch can skip them although they are gone (P29)."""

from __future__ import annotations

from itertools import islice

from paxoskv.kv.history.recent_changes import KeptEvent
from paxoskv.kv.key_records import MODIFIED, header
from paxoskv.kv.state_machine import Machine

STEP_KEYS_MAX = 256


class GapSearch:
    """Searches the keys `start` <= key < `end` for the gap between their last forgotten change and their next one.

    Commands may be applied between the steps, and the machine may load another state. Each step establishes facts about
    the log, which stay true. In doubt, the gap comes out too short.
    """

    def __init__(self, machine: Machine, start: bytes, end: bytes) -> None:
        self.after = 0
        self.last = machine.revision
        """No key has changed after the revision `after`, up to and including `last`."""
        self.is_done = False
        self._machine = machine
        self._next_key = start
        self._end = end
        self._is_one_key = end == start + b"\0"
        self._events: list[KeptEvent] = []
        self._doubt = 0
        """The events up to this revision are not all known."""

    @property
    def events(self) -> list[KeptEvent]:
        """The events of the revision `after` without their previous records, or none unless all are known."""
        return sorted(self._events) if self._doubt < self.after <= self.last else []

    def step(self) -> bool:
        """Examine some more keys. Return False if it only indexed a part of the history, which takes longer."""
        store, start, end = self._machine.store, self._next_key, self._end
        history, oldest = store.history, store.history.dropped_revision
        self._add(history.deletions.since, None)
        if history.deletions.since >= self.last:
            # No gap is left. This includes a node that is loading a state, whose keys cannot be read.
            self.is_done = True
            return True
        keys = history.with_deleted(store.stored_keys(start, end), start, end, oldest)
        found: list[tuple[bytes, bytes]] = []
        for key in islice(keys, STEP_KEYS_MAX):
            packed = store.stored(key)
            if packed is None or header(packed)[MODIFIED] > oldest:
                if history.prepare(oldest) and history.prepare(oldest):  # one would only keep up with the writes
                    return False
                if (changed := history.change_after(key, oldest)) is not None:
                    self.last = min(self.last, changed - 1)
                packed = history.packed_at(key, packed, oldest)
            if packed is not None:
                found.append((key, packed))
        following = next(keys, None)
        self._next_key, self.is_done = following or end, following is None
        for key, packed in found:
            self._add(header(packed)[MODIFIED], (key, packed, None))
        if not (self._is_one_key and found):  # a key that existed knows its last change, whatever went on around it
            for span in history.deletions.within(start, self._next_key):
                self._add(span.revision, (span.first, None, None) if span.is_exact else None)
        return True

    def _add(self, revision: int, event: KeptEvent | None) -> None:
        """Note a forgotten change. event: None if there may have been any."""
        if revision > self.after:
            self.after, self._events = revision, []
        if event is None:
            self._doubt = max(self._doubt, revision)
        elif revision == self.after:
            self._events.append(event)
