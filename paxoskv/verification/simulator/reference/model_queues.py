"""The keys of a queue in the model. It shares the rules of `paxoskv.kv.queues`, but looks at every key to pick one."""

import re
from collections.abc import Callable, Mapping

from paxoskv.kv.queues.keys import QueueKeys
from paxoskv.kv.recipe_keys.queue_keys import SUSPECT, TRIED, UNTRIED
from paxoskv.verification.simulator.reference.model_history import Record


class ModelQueue(QueueKeys):
    """keys: those that reads see. overdue: those that have expired, and are still stored.

    write: sets a key with a lease field. draw: returns the first of so many new numbers.
    """

    def __init__(
        self,
        base: bytes,
        keys: Mapping[bytes, Record],
        overdue: Mapping[bytes, Record],
        write: Callable[[bytes, bytes, int], None],
        delete: Callable[[bytes], object],
        draw: Callable[[bytes, int], int],
        now_deadline: int,
    ) -> None:
        super().__init__(base)
        self._keys, self._overdue = keys, overdue
        self._write, self._delete, self._draw = write, delete, draw
        self._now_deadline = now_deadline

    def get(self, key: bytes) -> Record | None:
        return self._keys.get(key)

    def put(self, key: bytes, value: bytes, lease: int = 0) -> None:
        self._write(key, value, lease)

    def put_expiring(self, key: bytes, ttl_ms: int) -> None:
        self._write(key, b"", self._now_deadline + ttl_ms)

    def delete(self, key: bytes) -> None:
        self._delete(key)

    def draw(self, count: int) -> int:
        return self._draw(self.last, count)

    def first_free(self, kind: int, start: bytes) -> bytes | None:
        stored = {**self._overdue, **self._keys}
        for key in sorted(stored):
            number = key.removeprefix(self.items)
            is_item = key >= start and key.startswith(self.items) and re.fullmatch(rb"[0-9a-f]{16}", number)
            tried = SUSPECT if self.suspects + number in stored else TRIED
            its_kind = tried if self.counters + number in stored else UNTRIED
            if is_item and self.claims + number not in stored and its_kind == kind:
                return key
        return None

    def first_waiting(self) -> bytes | None:
        return min((key for key in (*self._keys, *self._overdue) if key.startswith(self.all_waiting)), default=None)
