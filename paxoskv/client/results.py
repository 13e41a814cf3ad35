"""What the calls of a client return. Plain tuples with names: cheap to make, impossible to change.

Every result says where in the cluster's one order it stands:
    revision   the store's revision after a write, or the one a read saw; one more for every change of a key
    slot       the position in the log at which the write was applied, or up to which a read saw everything
    ballot     (round, node) of the leadership known to the node that answered
A revision that a write returned only grows and is never used again: it serves as a fencing token (P27).

As a condition, a result is false if the call found nothing or changed nothing: `if kv.cas("lock", "me", absent=True):`.
"""

# No `from __future__ import annotations`: NamedTuple would compile each annotation, which slows down the import.
from typing import Any, NamedTuple, TypeVar, overload

from paxoskv.client.steps import Operation
from paxoskv.kv.records import is_deadline

T = TypeVar("T")
D = TypeVar("D")

Ballot = tuple[int, int]


class Entry(NamedTuple):
    """A key that exists.

    created, modified: revisions of its creation and last change. version: writes since its creation, from 1.
    lease: that the key is attached to, 0 for none; a very large number if the key expires by itself. value: empty if
    only keys were asked for.
    """

    key: bytes
    value: bytes
    created: int
    modified: int
    version: int
    lease: int

    @property
    def expires(self) -> bool:
        """Whether the key expires by itself, as it was put with `ttl_s`; `ttl` of a client tells when."""
        return is_deadline(self.lease)


class Entries(dict[bytes, Entry]):
    """Entries by their keys, which may be asked for as str as well."""

    __slots__ = ()

    def __getitem__(self, key: str | bytes) -> Entry:
        return super().__getitem__(_name(key))

    def __contains__(self, key: object) -> bool:
        return super().__contains__(_name(key))

    @overload
    def get(self, key: str | bytes, default: None = None, /) -> Entry | None: ...
    @overload
    def get(self, key: str | bytes, default: D, /) -> Entry | D: ...
    def get(self, key: str | bytes, default: D | None = None, /) -> Entry | D | None:
        """Return the entry of a key, `default` if there is none."""
        return super().get(_name(key), default)


def _name(key: Any) -> Any:
    return key.encode() if isinstance(key, str) else key


class WriteResult(NamedTuple):
    """The write was applied."""

    revision: int
    slot: int
    ballot: Ballot


class TransferResult(NamedTuple):
    """The node asked for leads. leader: its number. ballot: of its leadership."""

    leader: int
    ballot: Ballot


class PutResult(NamedTuple):
    """The key has its new value, unless `written` is False: then the condition failed and nothing changed.

    previous: the entry before, if it was asked for or failed the condition; None if there was none.
    """

    revision: int
    slot: int
    ballot: Ballot
    written: bool = True
    previous: Entry | None = None

    def __bool__(self) -> bool:
        return self.written


class CountResult(NamedTuple):
    """value: the number that the key holds now."""

    value: int
    revision: int
    slot: int
    ballot: Ballot


class AppendResult(NamedTuple):
    """size_bytes: of the value that the key holds now."""

    size_bytes: int
    revision: int
    slot: int
    ballot: Ballot


class GetResult(NamedTuple):
    """What a key holds; `entry` is None if it does not exist.

    age_s: of a read that asked no other node: how long ago the node last was in touch with a leader and a quorum;
    None if it never was, and for other reads.
    """

    entry: Entry | None
    revision: int
    slot: int
    ballot: Ballot
    age_s: float | None = None

    def __bool__(self) -> bool:
        return self.entry is not None

    @property
    def value(self) -> bytes | None:
        """The value, None if the key does not exist."""
        return None if self.entry is None else self.entry.value


class DeleteResult(NamedTuple):
    """The key is gone. deleted: whether it had existed; if not, nothing changed. previous: it, if asked for."""

    deleted: bool
    revision: int
    slot: int
    ballot: Ballot
    previous: Entry | None = None

    def __bool__(self) -> bool:
        return self.deleted


class DeleteRangeResult(NamedTuple):
    """The keys are gone, all at one revision.

    deleted: how many. more: keys are left in the range beyond the limit. previous: the entries, if asked for.
    """

    deleted: int
    more: bool
    previous: tuple[Entry, ...]
    revision: int
    slot: int
    ballot: Ballot

    def __bool__(self) -> bool:
        return self.deleted > 0


class CasResult(NamedTuple):
    """The outcome of a compare-and-set.

    succeeded: whether the condition held, and with it the key has its new value.
    current: the entry that failed the condition; None if the key does not exist, or after a success.
    """

    succeeded: bool
    revision: int
    slot: int
    ballot: Ballot
    current: Entry | None

    def __bool__(self) -> bool:
        return self.succeeded


class Continuation(NamedTuple):
    """Where the next page of a range begins; only for giving back to `range`."""

    revision: int
    bound: bytes


class RangeResult(NamedTuple):
    """One page of a range, in the order asked for.

    continuation: for the next page, None if this was the last. A page may be empty, and not the last.
    revision: the one that the page was read at. age_s: as in GetResult.
    """

    entries: tuple[Entry, ...]
    continuation: Continuation | None
    revision: int
    slot: int
    ballot: Ballot
    age_s: float | None = None

    @property
    def more(self) -> bool:
        """Whether the range goes on after this page."""
        return self.continuation is not None


class SortedResult(NamedTuple):
    """A sorted range, read at one revision.

    total: keys in the range, whatever the limit and the filters. more: the limit left entries out.
    """

    entries: tuple[Entry, ...]
    total: int
    more: bool
    revision: int
    slot: int
    ballot: Ballot


class CountOfKeys(NamedTuple):
    """keys: how many there are in a range, the number that `key_count` tells as well."""

    keys: int
    revision: int
    slot: int
    ballot: Ballot

    def __bool__(self) -> bool:
        return self.keys > 0

    @property
    def key_count(self) -> int:
        """How many keys there are. `count` is what every tuple has, and something else."""
        return self.keys


class GetManyResult(NamedTuple):
    """What some keys hold, all at one revision. entries: of those that exist, by key, as str or bytes."""

    entries: Entries
    revision: int
    slot: int
    ballot: Ballot


class LeaseNumber(int):
    """The number of a lease, as an int that is never taken for seconds."""

    __slots__ = ()


class GrantResult(NamedTuple):
    """A lease was granted; it can be given wherever a lease is taken: `put("key", "value", lease=kv.grant(60))`.

    lease: the id of the new lease. ttl_s: how long it lives unless it is kept alive.
    """

    lease: int
    ttl_s: float
    revision: int
    slot: int
    ballot: Ballot

    @property
    def id(self) -> int:
        """The number of the lease, under the name that it has in a `Lease`."""
        return self.lease


class RevokeResult(NamedTuple):
    """The lease is gone. deleted: how many keys went with it."""

    deleted: int
    revision: int
    slot: int
    ballot: Ballot


class LeaseInfo(NamedTuple):
    """A lease that exists. remaining_s: an estimate, rather too long. keys: that it holds, if asked for, in order."""

    lease: int
    ttl_s: float
    remaining_s: float
    key_count: int
    keys: tuple[bytes, ...] = ()

    @property
    def id(self) -> int:
        """The number of the lease, as in a `GrantResult`: what is listed can be kept alive, revoked or taken over."""
        return self.lease


class BackupResult(NamedTuple):
    """A backup was written, and verified.

    revision, slot: everything up to there is in it, nothing later. node: whose state it is. keys: how many there are.
    """

    revision: int
    slot: int
    node: int
    keys: int
    size_bytes: int


class TxnResult(NamedTuple):
    """What a transaction did. Its revision is new only if it wrote a key; one within another shares its place.

    succeeded: whether all compares held, so that `then` was carried out, not `otherwise`.
    results: one for each operation of that branch. operations: these.
    """

    succeeded: bool
    results: tuple[Any, ...]
    operations: tuple[Operation[Any], ...]
    revision: int
    slot: int
    ballot: Ballot

    def __bool__(self) -> bool:
        return self.succeeded

    def of(self, operation: Operation[T]) -> T:
        """Return the result of an operation, also of one within a nested transaction.

        Raises: LookupError if it was not carried out. An operation is known by itself, not by what it says: whoever
        pickles a result has to pickle its operations together with it.
        """
        for each, result in zip(self.operations, self.results, strict=True):
            if each is operation:
                found: T = result
                return found
            if isinstance(result, TxnResult) and result.has(operation):
                return result.of(operation)
        raise LookupError(
            "this operation did not run: it is in the other branch, is not part of the transaction, or is a copy"
            " (pickle a result together with its operations)"
        )

    def has(self, operation: Operation[Any]) -> bool:
        """Return whether the operation was carried out."""
        return any(
            each is operation or (isinstance(result, TxnResult) and result.has(operation))
            for each, result in zip(self.operations, self.results, strict=True)
        )
