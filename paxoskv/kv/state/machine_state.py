"""The replicated state as a whole: its parts, the reads of it, its snapshots and its digest."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from functools import partial
from typing import Any, NoReturn

from paxoskv.internal.untrusted_input import shown
from paxoskv.kv import digest
from paxoskv.kv.apply import permission_checks
from paxoskv.kv.command_schema import Origin
from paxoskv.kv.history.recent_changes import Compacted, RevisionEvents, unpack_event
from paxoskv.kv.key_records import Record
from paxoskv.kv.limits import Caps, KvLimits
from paxoskv.kv.members import Members, MembersChange
from paxoskv.kv.permissions import Permissions
from paxoskv.kv.quota_usage import LEASE_BYTES, OWNER_BYTES, Usage, UsersSize
from paxoskv.kv.snapshots import past_digests
from paxoskv.kv.snapshots.snapshot import (
    EVENT_BYTES_MAX,
    BadSnapshot,
    NewerSnapshot,
    Snapshot,
    SnapshotKind,
    SnapshotLoader,
    translated,
)
from paxoskv.kv.state import range_queries
from paxoskv.kv.state.initial_state import Founding, digest_of_rules, founding_of
from paxoskv.kv.state.leases import Leases, LeaseView
from paxoskv.kv.state.pending_raise import PendingRaise, pending_raise_of, with_pending_raise
from paxoskv.kv.state.sessions import Sessions
from paxoskv.kv.state.store import Store
from paxoskv.kv.validation import FEATURES

_COUNTED = ("applied_slot", "batch_slot", "has_resumed", "now_ms")
_PACKED_LEASE_BYTES = 29
"""The most that a lease takes in a snapshot: an array of three large numbers and a flag."""


class MachineState:
    """Keys, sessions and log time. Only `Machine.apply` changes them.

    applied_slot: the last slot applied. now_ms: log time, the sum of the elapsed times in all batches so far.
    batch_slot: the last applied slot that held a batch rather than a no-op. has_resumed: whether a leader has applied
    RESUME, which shows that every member understands that command. Both are part of the replicated state.
    marks: the digests of some recent slots. They are not part of the state: a loaded machine starts without them.
    cluster: the cluster's id, or "" if it was not set. Limits and digests alone do not distinguish two clusters.
    milestones: the digests of much older slots (see `paxoskv.kv.snapshots.past_digests`). They are saved with the
    state.
    founding: the state that the log continues. features: those that the log has used, which all members support.
    pending_raise: set from a restore until the first leader has raised the revision, and None at all other times.
    rights: users and permissions. Every command is checked against them when it is applied. caps: see `Caps`.
    set_quota_bytes: the quota that an operator has set, or 0. It replaces that of the members.
    quota_bytes: the members' quota, as this node knows it. safe_quota_bytes: the most that every voter's memory holds.
    is_short_of_memory: whether a voter has no memory for more data. These three are not part of the state.
    _applied_digest: a running hash of all applied batches and their reply codes. It is a part of `digest`.
    unsaved_operations: about how many operations a start would replay. The node lowers it after each checkpoint.
    """

    __slots__ = (
        "_applied_digest",
        "_leases",
        "_limits",
        "_members",
        "_sessions",
        "_store",
        "_users_size",
        "applied_slot",
        "batch_slot",
        "caps",
        "cluster",
        "features",
        "founding",
        "has_resumed",
        "is_short_of_memory",
        "marks",
        "milestones",
        "now_ms",
        "pending_raise",
        "quota_bytes",
        "rights",
        "safe_quota_bytes",
        "set_quota_bytes",
        "unsaved_operations",
    )

    def __init__(self, limits: KvLimits) -> None:
        self.applied_slot = 0
        self.batch_slot = 0
        self.cluster = ""
        self.has_resumed = False
        self.now_ms = 0
        self.features: frozenset[str] = frozenset()
        self.pending_raise: PendingRaise | None = None
        self.marks: dict[int, str] = {}
        self.milestones: dict[int, str] = {}
        self._limits = limits
        self.quota_bytes = limits.quota_bytes
        self.safe_quota_bytes = limits.safe_quota_bytes
        self.set_quota_bytes = 0
        self.is_short_of_memory = False
        self.unsaved_operations = 0
        self.caps = Caps(limits.leases_max, limits.sessions_max)
        self.rights = Permissions()
        self._users_size = UsersSize()
        self._store = Store(limits)
        self._leases = Leases(self._store, partial(self.rights.end, Permissions.LEASE))
        self._sessions = Sessions(limits, partial(self.rights.end, Permissions.SESSION))
        self._members = Members()
        self._applied_digest = digest_of_rules(limits)
        self.founding = Founding(0, self.digest(), is_first=True)

    @property
    def revision(self) -> int:
        """The revision of the store's last change."""
        return self._store.revision

    @property
    def store(self) -> Store:
        """The keys and their history, for callers that read them incrementally."""
        return self._store

    @property
    def next_expiry_ms(self) -> int | None:
        """The log time at which the next session, lease or key expires, or None. Log time must advance to it."""
        deadline_ms = self._store.next_deadline_ms
        key_ms = None if deadline_ms is None else deadline_ms + 1
        ends = (self._sessions.next_expiry_ms, self._leases.next_expiry_ms, key_ms)
        return min((end_ms for end_ms in ends if end_ms is not None), default=None)

    @property
    def keys(self) -> int:
        """How many keys exist."""
        return len(self._store)

    @property
    def snapshot_bytes(self) -> int:
        """An approximate upper bound on a snapshot's size, not counting session replies."""
        records = self._store.size_bytes
        events = min(EVENT_BYTES_MAX, records + self._store.history.size_bytes)
        leases = _PACKED_LEASE_BYTES * len(self._leases) + self._leases.origin_bytes
        return records + events + leases + self._users_size.of(self.rights)

    @property
    def changed_bytes(self) -> int:
        """A counter that each change raises by at least its size in a snapshot: key, record and previous record."""
        history = self._store.history
        return self._store.size_bytes + 2 * (history.dropped_bytes + history.size_bytes)

    @property
    def sessions(self) -> int:
        """How many sessions are open."""
        return len(self._sessions)

    @property
    def reply_bytes(self) -> int:
        """The size of the keys and values in the replies that sessions keep. Shared ones count once per use."""
        return self._sessions.reply_bytes

    @property
    def session_table(self) -> Sessions:
        """The sessions, for callers that only read them."""
        return self._sessions

    @property
    def leases(self) -> int:
        """How many leases are alive."""
        return len(self._leases)

    @property
    def has_time_limits(self) -> bool:
        """Whether any lease or key expires. If so, every leader has to know the log time (P26)."""
        return bool(self._leases) or self._store.next_deadline_ms is not None

    @property
    def compacted_revision(self) -> int:
        """The oldest revision that can still be read; watches begin after it."""
        return self._store.history.compacted_revision

    @property
    def members(self) -> tuple[MembersChange, ...]:
        """The membership changes that still matter (see `Members`). The object is the same until the next change."""
        return self._members.changes

    def usage(self) -> Usage:
        """Return the estimated memory of the state."""
        leases, owners = len(self._leases), len(self.rights.owners)
        return Usage(
            quota_bytes=min(self.set_quota_bytes or self.quota_bytes, self.safe_quota_bytes),
            keys_bytes=self._store.memory_bytes,
            leases_bytes=LEASE_BYTES * leases + self._leases.origin_bytes + OWNER_BYTES * min(owners, leases),
            sessions_bytes=self._sessions.memory_bytes + OWNER_BYTES * min(owners, len(self._sessions)),
            history_bytes=self._store.history.memory_bytes,
            users_bytes=self._users_size.of(self.rights),
            is_short_of_memory=self.is_short_of_memory,
        )

    # The whole state

    def snapshot(self, form: SnapshotKind = SnapshotKind.WHOLE) -> Snapshot:
        """Return the current state, which can be read in pieces while the machine keeps applying."""
        head: dict[str, Any] = {name: getattr(self, name) for name in _COUNTED}
        store = self._store
        head |= {"history": self._applied_digest, "digest": self.digest(), "rules": digest_of_rules(self._limits)}
        head |= {"revision": store.revision, "granted": self._leases.granted, "opened": self._sessions.opened}
        head |= {"beginning": self._beginning(), "founding": self.founding, "features": sorted(self.features)}
        head |= {"milestones": tuple(self.milestones.items()), "cluster": self.cluster}
        if self.caps.are_lifted:
            head |= {"caps": self.caps, "paused_until_ms": self._leases.paused_until_ms}
        if self.set_quota_bytes:
            head["quota"] = self.set_quota_bytes
        if self.pending_raise is not None:
            head["pending_raise"] = self.pending_raise
        if store.history.cutoffs:
            head["cutoffs"] = tuple(store.history.cutoffs)
        return Snapshot(head, store, self._leases, self._sessions, self._members, self.rights, form)

    def loading(self) -> SnapshotLoader:
        """Return a loader that fills this new machine from the pieces of a snapshot. Call `loaded` afterwards."""
        assert not self.applied_slot, f"a machine at slot {self.applied_slot} has a state already"
        return SnapshotLoader(self._store, self._leases, self._sessions, self._members, self.rights)

    def check_head(self, head: Mapping[str, Any]) -> None:
        """Check that this machine can continue a snapshot. Either may name no cluster. Raises: BadSnapshot."""
        with translated():
            if head["rules"] != digest_of_rules(self._limits):
                raise BadSnapshot("it was taken under other limits, which affect the results of commands")
            if unknown := sorted(frozenset(head.get("features", ())) - FEATURES):
                raise NewerSnapshot(f"it requires a newer version, which understands {', '.join(map(shown, unknown))}")
            if self.cluster and head.get("cluster", "") not in ("", self.cluster):
                raise BadSnapshot(f"it is the state of cluster {shown(head['cluster'])}, and this is {self.cluster}")

    def loaded(self, loading: SnapshotLoader) -> None:
        """Finish loading and verify the state. Raises: BadSnapshot, after which the machine is unusable."""
        with translated():
            head = loading.end()
            self.check_head(head)
            for name in _COUNTED:
                setattr(self, name, head[name])
            self._applied_digest = head["history"]
            self.features = frozenset(head.get("features", ()))
            self.pending_raise = pending_raise_of(head)
            if self.digest() != head["digest"]:
                raise BadSnapshot(f"its digest is {shown(head['digest'])}, that of its contents {self.digest()}")
            self.caps = Caps(*head.get("caps", self.caps))
            self.set_quota_bytes = head.get("quota", 0)
            self._leases.paused_until_ms = head.get("paused_until_ms", 0)
            self.founding = founding_of(head)
            self.cluster = self.cluster or head.get("cluster", "")
            self.milestones = past_digests.of(head)
            self._store.take_cutoffs(head.get("cutoffs", ()))

    def drop_contents(self, refuse: Callable[..., NoReturn]) -> None:
        """Free the keys, history, leases and sessions. Only `adopt` may follow.

        The counters, the digest, the members and the users stay, so the node can report them and check logins.
        refuse: replaces all reads of keys and leases. One that began earlier must not take them for absent.
        """
        store, leases, sessions = self._store, self._leases, self._sessions
        self._store = _DroppedStore(self._limits)
        self._store.revision, self._store.contents = store.revision, store.contents
        self._store.history.restart(store.revision)
        self._leases = _DroppedLeases(self._store, partial(self.rights.end, Permissions.LEASE))
        self._leases.granted, self._leases.contents = leases.granted, leases.contents
        self._sessions = Sessions(self._limits, partial(self.rights.end, Permissions.SESSION))
        self._sessions.opened = sessions.opened
        for part, names in ((self._store, _DroppedStore.READS), (self._leases, _DroppedLeases.READS)):
            for name in names:
                setattr(part, name, refuse)

    # Reads

    def get(self, key: bytes) -> Record | None:
        """Return the record of `key`, None if it is absent."""
        return self._store.get(key)

    def prepare_past(self, revision: int) -> bool:
        """Index one part of the history for reads at a revision, and return whether any was left to index."""
        return self._store.history.prepare(revision)

    def query(self, query: range_queries.Query) -> range_queries.Page:
        """Return a page of records, now or at a past revision. Raises: Compacted, FutureRevision."""
        return range_queries.read(self._store, query)

    def events(self, first: int, last: int) -> Iterator[RevisionEvents]:
        """Yield what the revisions from `first` to `last` changed, see `History.walk`. Raises: Compacted."""
        if first <= self.compacted_revision:
            raise Compacted(first, self.compacted_revision)
        for revision, events in self._store.history.walk(first, last):
            yield RevisionEvents(revision, tuple(map(unpack_event, events)))

    def free_memory(self, needed: int) -> None:
        """Trim the history, see `History.trim`, and shrink emptied tables. No command's result depends on it."""
        self._store.history.trim(self.usage(), self.now_ms, needed)
        self._store.shrink()
        self._leases.shrink()

    def lease(self, lease: int) -> LeaseView | None:
        """Return a view of a lease, or None if it does not exist."""
        return self._leases.view(lease, self.now_ms)

    def origin(self, lease: int) -> Origin | None:
        """Return the process that has asked for a lease, if that is known."""
        return self._leases.origin(lease)

    def leased(self, lease: int) -> Collection[bytes]:
        """Return the keys that a lease holds, in no particular order."""
        return self._store.leased(lease)

    def etcd_waiters(self, name: bytes) -> Iterator[bytes]:
        """Yield the keys with which etcd's clients hold or await a name."""
        return self._leases.etcd_waiters(name)

    def may_use_lease(self, user: str | None, lease: int) -> bool:
        """Whether a user may attach keys to a lease, renew it and revoke it."""
        return permission_checks.may_use_lease(self.rights, self._leases, user, lease)

    def lease_ids(self, after: int, limit: int) -> list[int]:
        """Return at most `limit` ids of leases above `after`, ascending."""
        return self._leases.ids_after(after, limit)

    def list_leases(self, after: int, limit: int) -> list[LeaseView]:
        """Return at most `limit` leases with ids above `after`, ascending."""
        views = (self._leases.view(lease, self.now_ms) for lease in self.lease_ids(after, limit))
        return [view for view in views if view is not None]

    def digest(self) -> str:
        """Return 16 hex digits, equal on every replica that applied the same log under the same rules.

        They cover keys and leases, the revision, log time, and all commands and replies so far.
        """
        store, leases = self._store, self._leases
        contents = (store.contents, store.revision, leases.contents, leases.granted, self._sessions.opened)
        numbers = (*contents, self.now_ms, self.applied_slot, *(change.slot for change in self.members))
        return digest.of_state(self._beginning(), *numbers)

    def _beginning(self) -> int:
        """Return the digest of all that was applied, of users and roles, and of a pending raise."""
        return with_pending_raise(self.rights.mixed_into(self._applied_digest), self.pending_raise)


class _DroppedStore(Store):
    READS = ("packed", "packed_at", "packed_of", "stored", "stored_keys", "stored_count", "leased", "leased_from")


class _DroppedLeases(Leases):
    READS = ("view", "ids_after", "etcd_waiters")
