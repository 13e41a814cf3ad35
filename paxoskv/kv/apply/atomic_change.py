"""The atomic effect of one command on the store, at one revision."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain, product

from paxoskv.kv.command_schema import Put
from paxoskv.kv.key_records import MODIFIED, VALUE, Record, header
from paxoskv.kv.limits import BULK_KEYS_MAX, STORE_PASSES_MAX, KvLimits
from paxoskv.kv.replies import LEASE_NOT_FOUND, REPLY_TOO_LARGE, TOO_MANY_KEYS, TOO_MANY_LEASE_KEYS, Refused
from paxoskv.kv.state.bulk_event_columns import Removed
from paxoskv.kv.state.leases import Leases
from paxoskv.kv.state.store import BULK_MIN, Store

Found = tuple[bytes, Record]

_RECORD_BYTES = 48
"""The cost of a record in a reply, in addition to its key and value."""


class StoreChange:
    """Writes to the store immediately, so that later operations see it. It ends with `commit` or `undo`.

    A key that is written several times has one event, and its version grows by one.
    keys_left, bytes_left: how much more the command may examine and return. bulk_left: see BULK_KEYS_MAX.
    now_ms: log time. are_lifted: see `Caps`.
    index: the running operation of a transaction, counting nested ones. It is -1 while compares are evaluated.
    """

    __slots__ = (
        "_leases",
        "_priors",
        "_removed",
        "are_lifted",
        "bulk_left",
        "bytes_left",
        "index",
        "keys_left",
        "limits",
        "now_ms",
        "store",
    )

    def __init__(self, store: Store, leases: Leases, limits: KvLimits, now_ms: int, are_lifted: bool) -> None:
        self.store = store
        self._leases = leases
        self._priors: dict[bytes, bytes | None] = {}
        self._removed: list[Removed] = []  # putting very many keys into `_priors` would double the time
        self.index = -1
        self.limits = limits
        self.now_ms = now_ms
        self.keys_left = limits.command_keys_max
        self.are_lifted = are_lifted
        self.bulk_left = BULK_KEYS_MAX + STORE_PASSES_MAX * len(store) if are_lifted else BULK_KEYS_MAX
        self.bytes_left = limits.reply_bytes_max

    # Reads

    def get(self, key: bytes) -> Record | None:
        """Return the current record of `key`, in a form that a reply may hold."""
        return self.store.lend(key)

    def spend(self, keys: int = 0, bulk: int = 0) -> None:
        """Count keys against the limits of the command. Raises: Refused, TOO_MANY_KEYS."""
        self.keys_left -= keys
        self.bulk_left -= bulk
        if self.keys_left < 0 or self.bulk_left < 0:
            raise Refused(TOO_MANY_KEYS)

    @property
    def records_left(self) -> int:
        """A number of records that cannot fit in the reply."""
        return max(0, self.bytes_left) // _RECORD_BYTES + 2

    def has_room(self, key: bytes, record: Record) -> bool:
        """Whether the reply has room for this record. If so, count it."""
        size_bytes = len(key) + len(record[VALUE]) + _RECORD_BYTES
        # A reader of pages could never pass a record that is larger than a reply.
        if size_bytes > self.bytes_left and not (self.are_lifted and self.bytes_left == self.limits.reply_bytes_max):
            return False
        self.bytes_left -= size_bytes
        return True

    def give(self, key: bytes, record: Record | None) -> Record | None:
        """Return a record that goes into the reply. Raises: Refused, REPLY_TOO_LARGE."""
        if record is not None and not self.has_room(key, record):
            raise Refused(REPLY_TOO_LARGE)
        return record

    # Writes

    def put(self, put: Put) -> None:
        """Carry out a PUT. Raises: Refused, if there is no such lease or it holds too many keys."""
        if put.lease:
            self._check_lease(put.lease, put.key)
        self.write(put.key, put.value, put.lease)

    def write(self, key: bytes, value: bytes, lease: int) -> None:
        """Set `key` to `value`. lease: the key's current lease or a DEADLINE, neither of which needs a check."""
        self._priors.setdefault(key, self.store.write(key, value, lease))

    def put_each(self, keys: Sequence[bytes], values: Sequence[bytes], lease: int) -> None:
        """Like `put` for each of some sorted keys. New keys are created together, unless a lease limits them."""
        if len(keys) < BULK_MIN or any(map(self.store.stored, keys)) or (lease and not self.are_lifted):
            for key, value in zip(keys, values, strict=True):
                if lease:
                    self._check_lease(lease, key)
                self.write(key, value, lease)
            return
        if lease:
            self._check_lease(lease, keys[0])
        self.store.create_all(keys, values, lease)
        for key in keys:
            self._priors.setdefault(key, None)

    def delete(self, key: bytes) -> bool:
        """Remove `key`; return whether it was there."""
        prior = self.store.replace(key, None)
        if prior is not None:
            self._priors.setdefault(key, prior)
        return prior is not None

    def delete_each(self, keys: list[bytes]) -> None:
        """Like `delete` for each of some sorted keys that exist. Other keys may lie between them."""
        for key, prior in zip(keys, self.store.remove(keys).records, strict=True):
            self._priors.setdefault(key, prior)

    def delete_all(self, keys: list[bytes]) -> None:
        """Remove the sorted keys of an interval."""
        if keys:
            self._removed.append(self.store.remove(keys))

    def _join_removed(self) -> Removed | None:
        """Return the keys that were only deleted in bulk. `_priors` then has the first record of all others."""
        if not self._removed:
            return None
        for key, removed in self.store.paced(product(self._priors, self._removed), every=1):
            prior = removed.pop(key)
            if prior and header(prior)[MODIFIED] <= self.store.revision:  # else this command has written it before
                self._priors[key] = prior
        joined = self._removed.pop()
        for earlier in self.store.paced(reversed(self._removed), every=1):
            joined.insert(earlier)  # it left no key within its bounds for the later ones
        return joined

    def _check_lease(self, lease: int, key: bytes) -> None:
        if lease not in self._leases:
            raise Refused(LEASE_NOT_FOUND)
        if self.are_lifted:
            return
        keys = self.store.leased(lease)
        keys_max = BULK_KEYS_MAX if self._leases.is_shared(lease) else self.limits.lease_keys_max
        if len(keys) >= keys_max and key not in keys:
            raise Refused(TOO_MANY_LEASE_KEYS)

    # Commit and undo

    def commit(self) -> None:
        """Make the writes one revision. Without writes, there is no new revision."""
        if self._priors or self._removed:
            self.store.seal(self._priors, self._join_removed())

    def undo(self) -> None:
        """Restore the store to its state before the change."""
        removed = self._join_removed() or Removed()
        for key, prior in self.store.paced(
            chain(self._priors.items(), zip(removed.keys, removed.records, strict=True))
        ):
            self.store.replace(key, prior)
