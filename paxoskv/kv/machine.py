"""The state machine: applies the chosen log, slot by slot, and answers every command in it."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from functools import partial
from typing import Any, NoReturn

from zlib_ng.zlib_ng import crc32

from paxoskv.kv import access, digest, milestones, queries, schema
from paxoskv.kv.change import Change as StoreChange
from paxoskv.kv.commands import EXTEND, KEEP_ALIVE, PUT, RESUME, SHARED
from paxoskv.kv.execution import cas, execute, plain_transaction
from paxoskv.kv.founding import Founding, digest_of_rules, founding_of
from paxoskv.kv.gate import FEATURES, Decoded, read
from paxoskv.kv.history import Change, Compacted, KeptEvent, unpack_event
from paxoskv.kv.leases import Leases, LeaseView
from paxoskv.kv.limits import Caps, KvLimits
from paxoskv.kv.members import Change as MembersChange, Members
from paxoskv.kv.operations import LARGE_STORE, PUT_WITH, STRICT_EXPIRY
from paxoskv.kv.quota import LEASE_BYTES, Usage
from paxoskv.kv.records import Record, unpack
from paxoskv.kv.replies import (
    APPLIED,
    DENIED,
    FUTURE_REVISION,
    LEASE_EXISTS,
    LEASE_NOT_FOUND,
    MEMBERS_CHANGED,
    SEQ_ACKNOWLEDGED,
    SESSION_EXPIRED,
    TOO_MANY_LEASES,
    TOO_MANY_REPLIES,
    TOO_MANY_SESSIONS,
    Reply,
)
from paxoskv.kv.rights import WRITE, Rights
from paxoskv.kv.schema import Command
from paxoskv.kv.sessions import Sessions
from paxoskv.kv.snapshot import EVENT_BYTES_MAX, BadSnapshot, Form, Loading, NewerSnapshot, Snapshot, translated
from paxoskv.kv.store import EXPIRY_KEYS_MAX, Store
from paxoskv.kv.weights import weight_ms
from paxoskv.untrusted import shown

MARK_SLOTS = 256
"""The digest of every slot that is a multiple of this is kept for a while, for comparison with other replicas (P49)."""
MARK_MS = 250
"""So is that of each slot in which log time passes a multiple of this: slots with large values are few."""
MARKS_MAX = 64
BULK_MIN = 3
"""Fewer puts than this are faster one by one."""

SESSION, LEASE = Rights.SESSION, Rights.LEASE
_COUNTED = ("applied_slot", "batch_slot", "has_resumed", "now_ms")


class _DroppedStore(Store):
    READS = ("packed", "packed_at", "packed_of", "stored", "stored_keys", "stored_count", "leased", "leased_from")


class _DroppedLeases(Leases):
    READS = ("view", "ids_after", "etcd_waiters")


class Machine:
    """Keys, sessions and log time. Only `apply` changes them.

    applied_slot: the last slot applied. now_ms: log time, the sum of the elapsed times in all batches so far.
    batch_slot: the last applied slot that held a batch rather than a no-op. has_resumed: whether a leader has applied
    RESUME, which shows that every member understands that command. Both are part of the replicated state.
    marks: the digests of some recent slots. They are not part of the state: a loaded machine starts without them.
    cluster: the cluster's id, or "" if it was not set. Limits and digests alone do not distinguish two clusters.
    milestones: the digests of much older slots (see `paxoskv.kv.milestones`). They are saved with the state.
    founding: the state that the log continues. features: those that the log has used, which all members support.
    rights: users and permissions. Every command is checked against them when it is applied. caps: see `Caps`.
    quota_bytes: the cluster's quota, as this node knows it. It is not part of the state.
    """

    __slots__ = (
        "_history",
        "_leases",
        "_limits",
        "_members",
        "_sessions",
        "_store",
        "applied_slot",
        "batch_slot",
        "caps",
        "cluster",
        "features",
        "founding",
        "has_resumed",
        "marks",
        "milestones",
        "now_ms",
        "quota_bytes",
        "rights",
    )

    def __init__(self, limits: KvLimits) -> None:
        self.applied_slot = 0
        self.batch_slot = 0
        self.cluster = ""
        self.has_resumed = False
        self.now_ms = 0
        self.features: frozenset[str] = frozenset()
        self.marks: dict[int, str] = {}
        self.milestones: dict[int, str] = {}
        self._limits = limits
        self.quota_bytes = limits.quota_bytes
        self.caps = Caps(limits.leases_max, limits.sessions_max)
        self.rights = Rights()
        self._store = Store(limits)
        self._leases = Leases(self._store, partial(self.rights.end, LEASE))
        self._sessions = Sessions(limits, partial(self.rights.end, SESSION))
        self._members = Members()
        self._history = digest_of_rules(limits)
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
        """An approximate upper bound on a snapshot's size, not counting session replies, leases and users."""
        records = self._store.size_bytes
        return records + min(EVENT_BYTES_MAX, records + self._store.history.size_bytes)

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
    def is_plain(self) -> bool:
        """Whether a version without TTLs, etcd's leases and roles that take backups can read a backup of this state."""
        return self._store.next_deadline_ms is None and self._leases.are_plain and not self.rights.copiers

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
        return Usage(
            quota_bytes=self.quota_bytes,
            keys_bytes=self._store.memory_bytes,
            leases_bytes=LEASE_BYTES * len(self._leases),
            sessions_bytes=self._sessions.memory_bytes,
            history_bytes=self._store.history.memory_bytes,
        )

    # The whole state

    def snapshot(self, form: Form = Form.WHOLE) -> Snapshot:
        """Return the current state, which can be read in pieces while the machine keeps applying."""
        head: dict[str, Any] = {name: getattr(self, name) for name in _COUNTED}
        store = self._store
        head |= {"history": self._history, "digest": self.digest(), "rules": digest_of_rules(self._limits)}
        head |= {"revision": store.revision, "granted": self._leases.granted, "opened": self._sessions.opened}
        head |= {"beginning": self._beginning(), "founding": self.founding, "features": sorted(self.features)}
        head |= {"milestones": tuple(self.milestones.items()), "cluster": self.cluster}
        if self.caps.are_lifted:
            head["caps"] = self.caps
        if store.history.cutoffs:
            head["cutoffs"] = tuple(store.history.cutoffs)
        return Snapshot(head, store, self._leases, self._sessions, self._members, self.rights, form)

    def loading(self) -> Loading:
        """Return a loader that fills this new machine from the pieces of a snapshot. Call `loaded` afterwards."""
        assert not self.applied_slot, f"a machine at slot {self.applied_slot} has a state already"
        return Loading(self._store, self._leases, self._sessions, self._members, self.rights)

    def check_head(self, head: Mapping[str, Any]) -> None:
        """Check that this machine can continue a snapshot. Either may name no cluster. Raises: BadSnapshot."""
        with translated():
            if head["rules"] != digest_of_rules(self._limits):
                raise BadSnapshot("it was taken under other limits, which affect the results of commands")
            if unknown := sorted(frozenset(head.get("features", ())) - FEATURES):
                raise NewerSnapshot(f"it requires a newer version, which understands {', '.join(map(shown, unknown))}")
            if self.cluster and head.get("cluster", "") not in ("", self.cluster):
                raise BadSnapshot(f"it is the state of cluster {shown(head['cluster'])}, and this is {self.cluster}")

    def loaded(self, loading: Loading) -> None:
        """Finish loading and verify the state. Raises: BadSnapshot, after which the machine is unusable."""
        with translated():
            head = loading.end()
            self.check_head(head)
            for name in _COUNTED:
                setattr(self, name, head[name])
            self._history = head["history"]
            self.features = frozenset(head.get("features", ()))
            if self.digest() != head["digest"]:
                raise BadSnapshot(f"its digest is {shown(head['digest'])}, that of its contents {self.digest()}")
            self.caps = Caps(*head.get("caps", self.caps))
            self.founding = founding_of(head)
            self.cluster = self.cluster or head.get("cluster", "")
            self.milestones = milestones.of(head)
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
        self._leases = _DroppedLeases(self._store, partial(self.rights.end, LEASE))
        self._leases.granted, self._leases.contents = leases.granted, leases.contents
        self._sessions = Sessions(self._limits, partial(self.rights.end, SESSION))
        self._sessions.opened = sessions.opened
        for part, names in ((self._store, _DroppedStore.READS), (self._leases, _DroppedLeases.READS)):
            for name in names:
                setattr(part, name, refuse)

    def adopt(self, other: Machine) -> None:
        """Take over the state of another machine, which must not be used afterwards."""
        for name in Machine.__slots__:
            setattr(self, name, getattr(other, name))

    # Reads

    def get(self, key: bytes) -> Record | None:
        """Return the record of `key`, None if it is absent."""
        return self._store.get(key)

    def get_at(self, key: bytes, revision: int) -> Record | None:
        """Return the record that `key` had at a revision, None if it was absent. Raises: Compacted, FutureRevision."""
        self._store.history.check(revision, self._store.revision)
        packed = self._store.packed_at(key, revision)
        return unpack(packed) if packed is not None else None

    def prepare_past(self, revision: int) -> bool:
        """Index one part of the history for reads at a revision, and return whether any was left to index."""
        return self._store.history.prepare(revision)

    def query(self, query: queries.Query) -> queries.Page:
        """Return a page of records, now or at a past revision. Raises: Compacted, FutureRevision."""
        return queries.read(self._store, query)

    def events(self, first: int, last: int) -> Iterator[Change]:
        """Yield what the revisions from `first` to `last` changed, see `History.walk`. Raises: Compacted."""
        if first <= self.compacted_revision:
            raise Compacted(first, self.compacted_revision)
        for revision, events in self.kept_events(first, last):
            yield Change(revision, tuple(map(unpack_event, events)))

    def kept_events(self, first: int, last: int) -> Iterator[tuple[int, tuple[KeptEvent, ...]]]:
        """Like `events`, but packed, and with the compacted ones that are still in memory. Raises: Compacted."""
        return self._store.history.walk(first, last)

    def trim_history(self, needed: int) -> None:
        """Let the history free some memory, see `History.trim`. No command's result depends on it."""
        self._store.history.trim(self.usage(), self.now_ms, needed)

    def lease(self, lease: int) -> LeaseView | None:
        """Return a view of a lease, or None if it does not exist."""
        return self._leases.view(lease, self.now_ms)

    def leased(self, lease: int) -> Collection[bytes]:
        """Return the keys that a lease holds, in no particular order."""
        return self._store.leased(lease)

    def etcd_waiters(self, name: bytes) -> Iterator[bytes]:
        """Yield the keys with which etcd's clients hold or await a name."""
        return self._leases.etcd_waiters(name)

    def may_use_lease(self, user: str | None, lease: int) -> bool:
        """Whether a user may attach keys to a lease, renew it and revoke it."""
        return access.may_use_lease(self.rights, self._leases, user, lease)

    def lease_ids(self, after: int, limit: int) -> list[int]:
        """Return at most `limit` ids of leases above `after`, ascending."""
        return self._leases.ids_after(after, limit)

    def list_leases(self, after: int, limit: int) -> list[LeaseView]:
        """Return at most `limit` leases with ids above `after`, ascending."""
        views = (self._leases.view(lease, self.now_ms) for lease in self.lease_ids(after, limit))
        return [view for view in views if view is not None]

    def weight_ms(self, command: Command) -> float:
        """Return about how long a command would take beyond a plain put: see `paxoskv.kv.weights`."""
        return weight_ms(self._store, command)

    def digest(self) -> str:
        """Return 16 hex digits, equal on every replica that applied the same log under the same rules.

        They cover keys and leases, the revision, log time, and all commands and replies so far.
        """
        store, leases = self._store, self._leases
        contents = (store.contents, store.revision, leases.contents, leases.granted, self._sessions.opened)
        numbers = (*contents, self.now_ms, self.applied_slot, *(change.slot for change in self.members))
        return digest.of_state(self._beginning(), *numbers)

    def _beginning(self) -> int:
        """Return the digest of all that was applied, and of users and roles."""
        return self.rights.mixed_into(self._history)

    def mark(self) -> None:
        """Keep the digest of the current slot, and drop the oldest one beyond MARKS_MAX."""
        self.marks[self.applied_slot] = self.digest()
        if len(self.marks) > MARKS_MAX:
            del self.marks[next(iter(self.marks))]

    def apply(
        self, slot: int, value: bytes, decoded: Decoded | None = None, pulse: Callable[[], None] | None = None
    ) -> list[Reply]:
        """Apply the value chosen in `slot`, the one after `applied_slot`; return a reply for each of its commands.

        decoded: the contents of `value`, if the caller has decoded it already.
        pulse: called every few milliseconds during long work, such as a large delete. It must not use the machine.
        Raises: BadBatch or UnknownCommand, if this version cannot read the value. The machine is then unchanged (P35).
        """
        assert slot == self.applied_slot + 1, f"slot {slot} after {self.applied_slot}: slots are applied in order"
        elapsed_ms, commands, features = decoded or read(slot, value)
        self.applied_slot, period = slot, self.now_ms // MARK_MS
        self._store.pulse = pulse
        if features:
            self.features = self.features.union(features)
            if LARGE_STORE in features:
                self.caps = self.caps.lifted()
        if elapsed_ms:
            self.now_ms += elapsed_ms
            self._sessions.expire(self.now_ms)
        if leases_wait := self._leases.are_due(self.now_ms):
            self._end_leases(commands)
            leases_wait = self._leases.are_due(self.now_ms)
        self._expire_keys()
        held = len(self._store) + len(self._leases) if self._store.cutoff or leases_wait else None
        replies = self._put_leading(commands) if len(commands) >= BULK_MIN and not self.rights.is_enforced else []
        replies += map(self._execute, commands[len(replies) :])
        if held is not None and STRICT_EXPIRY in self.features:
            self._keep_up(len(self._store) + len(self._leases) - held)
        if value:
            self.batch_slot = slot
        if self._store.history.settle(self.now_ms):
            self._store.history.make_room(self.usage())
        self._store.pulse = None
        self._history = digest.mix(self._history, _checksum(value, replies))
        if not slot % MARK_SLOTS:
            self.mark()
            milestones.add(self.milestones, slot, self.marks[slot], MARK_SLOTS)
        elif self.now_ms // MARK_MS != period:
            self.mark()
        return replies

    def _end_leases(self, commands: list[Command]) -> None:
        """Expire leases, except those that this batch renews: no client has seen them expire yet (P26)."""
        for command in commands:
            if command.op in (KEEP_ALIVE, EXTEND):
                self._execute(command)
            elif command.op == RESUME:  # its elapsed time is added when it is executed
                self._leases.keep_remainders(self.now_ms)
        self._leases.expire(self.now_ms, self._limits.expiry_keys_max)

    def _expire_keys(self) -> None:
        keys_max = min(self._limits.expiry_keys_max, EXPIRY_KEYS_MAX)
        self._store.expire(self.now_ms, keys_max, hides_rest=STRICT_EXPIRY in self.features)

    def _keep_up(self, created: int) -> None:
        """Remove as much of what has expired as the slot has created, so that no rate of writes outruns expiry."""
        if created > 0:
            self._leases.expire(self.now_ms, created)
            self._store.expire(self.now_ms, created, hides_rest=True)

    # Exactly once

    def _put_leading(self, commands: list[Any]) -> list[Reply]:
        """Execute the unconditional new puts that a batch begins with, as `_execute` would, but faster."""
        if self._store.cutoff and any(
            put.op in (PUT, PUT_WITH) and self._store.is_overdue(put.key) for put in commands
        ):
            return []
        replies = self._sessions.accept_puts(commands, self.now_ms, self._store.revision, self.applied_slot)
        self._store.put_all(commands[: len(replies)], self.now_ms)
        return replies

    def _execute(self, command: Command) -> Reply:
        """Execute a command. A duplicate write, known by its sequence number, only gets its first reply (P25)."""
        op, session_id, seq, acked = command.op, command.session, command.seq, command.acked
        if not session_id:
            return _WITHOUT_SESSION[op](self, command)
        rights = self.rights
        if rights.is_enforced and not rights.owns(command.user, SESSION, session_id):
            return self._reply(SESSION_EXPIRED)
        session = self._sessions.touch(session_id, self.now_ms)
        if session is None:
            return self._reply(SESSION_EXPIRED)
        if acked > session.acked:
            session.acknowledge(acked)
        if seq <= session.acked:
            return self._reply(SEQ_ACKNOWLEDGED)
        if seq in session.replies:
            return session.reply(seq)
        if seq != session.acked + 1 and not self._sessions.has_room(session):
            return self._reply(TOO_MANY_REPLIES)
        is_denied = rights.is_enforced and not access.may(rights, self._leases, command)
        if self._store.cutoff and not is_denied:
            written = (start for need, start, end in command.needs() if need == WRITE and end == start + b"\0")
            self._store.remove_overdue(written)
        reply = self._reply(DENIED) if is_denied else _WRITES[op](self, command)
        session.keep(seq, reply)
        return reply

    # Permissions

    def _govern(self, command: schema.Govern) -> Reply:
        return self._reply(self.rights.change(command.user, command.action))

    def _open_session(self, command: Command) -> Reply:
        if self.rights.is_enforced and command.user not in self.rights.users:
            return self._reply(DENIED)
        if len(self._sessions) >= self.caps.sessions_max:
            return self._reply(TOO_MANY_SESSIONS)
        session_id = self._sessions.open(self.now_ms)
        self.rights.own(command.user, SESSION, session_id)
        return self._reply(APPLIED, session_id)

    # The writes

    def _put(self, command: schema.Put) -> Reply:
        if command.lease:
            return self._operate(command)
        self._store.put(command.key, command.value)
        return (APPLIED, self._store.revision, self.applied_slot)

    def _delete(self, command: schema.Delete) -> Reply:
        deleted = self._store.delete(command.key)
        return self._reply(APPLIED, int(deleted))

    def _cas(self, command: schema.Cas) -> Reply:
        return self._reply(*cas(self._store, command))

    def _close_session(self, command: Command) -> Reply:
        self._sessions.close(command.session)
        return self._reply(APPLIED)

    def _operate(self, command: schema.Operation) -> Reply:
        """Execute an operation or a transaction of `paxoskv.kv.operations`."""
        if isinstance(command, schema.Txn) and (outcome := plain_transaction(self._store, command)):
            return self._reply(*outcome)
        change = StoreChange(self._store, self._leases, self._limits, self.now_ms, self.caps.are_lifted)
        return self._reply(*execute(change, command))

    def _first_revision(self, command: Command) -> Reply:
        if not self._store.revision:
            self._store.seal({})
        return self._reply(APPLIED)

    def _compact(self, command: schema.Compact) -> Reply:
        if command.revision > self._store.revision:
            return self._reply(FUTURE_REVISION)
        self._store.history.compact(command.revision)
        return self._reply(APPLIED)

    def _raise_revision(self, command: schema.RaiseRevision) -> Reply:
        if command.revision > self._store.revision:
            self._store.revision = command.revision
            self._store.history.restart(command.revision)
        return self._reply(APPLIED)

    def _set_limit(self, command: schema.SetLimit) -> Reply:
        self.caps = Caps(**self.caps._asdict() | {command.limit: command.value})
        return self._reply(APPLIED)

    # Leases

    def _grant(self, command: schema.Grant) -> Reply:
        chosen, options = (command.lease, command.options) if isinstance(command, schema.GrantWith) else (0, 0)
        if chosen in self._leases:
            return self._reply(LEASE_EXISTS)
        if len(self._leases) >= self.caps.leases_max:
            return self._reply(TOO_MANY_LEASES)
        lease = self._leases.grant(command.ttl_ms, self.now_ms, chosen, options & SHARED)
        self.rights.own(None if options & SHARED else command.user, LEASE, lease)
        return self._reply(APPLIED, lease, command.ttl_ms)

    def _keep_alive(self, command: schema.KeepAlive) -> Reply:
        allowed = [lease for lease in dict.fromkeys(command.leases) if self.may_use_lease(command.user, lease)]
        ttls_ms = {lease: self._leases.renew(lease, self.now_ms) for lease in allowed}
        return self._reply(APPLIED, tuple([ttls_ms.get(lease, 0) for lease in command.leases]))

    def _revoke(self, command: schema.Revoke) -> Reply:
        deleted = self._leases.revoke(command.lease) if self.may_use_lease(command.user, command.lease) else None
        if deleted is None:
            return self._reply(LEASE_NOT_FOUND)
        return self._reply(APPLIED, deleted)

    def _extend(self, command: Command) -> Reply:
        return self._reply(APPLIED, self._leases.renew_all(self.now_ms))

    def _resume(self, command: schema.Resume) -> Reply:
        self.has_resumed = True
        if command.slot == self.batch_slot:
            self.batch_slot = self.applied_slot
            self.now_ms += command.elapsed_ms
            self._sessions.expire(self.now_ms)
            if STRICT_EXPIRY in self.features:
                self._expire_keys()
        return self._reply(APPLIED, self._leases.keep_remainders(self.now_ms))

    def _change_members(self, command: schema.ChangeMembers) -> Reply:
        counts = self._members.change(self.applied_slot, command.follows, command.phase2, command.members)
        return self._reply(APPLIED if counts else MEMBERS_CHANGED)

    def _reply(self, code: int, *extra: Any) -> Reply:
        return (code, self._store.revision, self.applied_slot, *extra)


_WRITES: dict[int, Callable[[Machine, Any], Reply]] = {
    **dict.fromkeys(schema.OPERATIONS, Machine._operate),  # the three most frequent ones have shortcuts
    schema.Put.op: Machine._put,
    schema.Delete.op: Machine._delete,
    schema.Cas.op: Machine._cas,
    schema.CloseSession.op: Machine._close_session,
    schema.Grant.op: Machine._grant,
    schema.GrantWith.op: Machine._grant,
    schema.Revoke.op: Machine._revoke,
    schema.Compact.op: Machine._compact,
    schema.RaiseRevision.op: Machine._raise_revision,
    schema.SetLimit.op: Machine._set_limit,
    schema.Govern.op: Machine._govern,
}
_WITHOUT_SESSION: dict[int, Callable[[Machine, Any], Reply]] = {
    schema.OpenSession.op: Machine._open_session,
    schema.KeepAlive.op: Machine._keep_alive,
    schema.FirstRevision.op: Machine._first_revision,
    schema.Extend.op: Machine._extend,
    schema.Resume.op: Machine._resume,
    schema.ChangeMembers.op: Machine._change_members,
}


def _checksum(value: bytes, replies: list[Reply]) -> int:
    """Return a checksum of a batch and its reply codes. The digest of the contents covers the rest."""
    return crc32(bytes([reply[0] for reply in replies]), crc32(value))
