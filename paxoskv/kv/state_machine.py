"""The state machine: applies the chosen log, slot by slot, and answers every command in it.

Its fields are described in `state/machine_state.py`. `now_ms` is log time: the sum of the elapsed times that the
batches state. A digest is a hash by which nodes compare their states. `rights` holds the users and their permissions. A
client numbers its writes (`seq`) within a session, so that a retry can be recognized. Codes such as P25 name rules in
`docs/rules.md`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from zlib_ng.zlib_ng import crc32

from paxoskv.kv import command_schema, digest
from paxoskv.kv.apply import permission_checks
from paxoskv.kv.apply.atomic_change import StoreChange
from paxoskv.kv.apply.execution import cas, execute, plain_transaction
from paxoskv.kv.command_schema import Command
from paxoskv.kv.commands import EXTEND, KEEP_ALIVE, PUT, RESUME, SHARED
from paxoskv.kv.operations import LARGE_STORE, PUT_WITH, STRICT_EXPIRY
from paxoskv.kv.permissions import READ, WRITE, Permissions
from paxoskv.kv.recipe_keys import wait_queues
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
    Result,
)
from paxoskv.kv.snapshots import past_digests
from paxoskv.kv.state.machine_state import MachineState
from paxoskv.kv.state.store import BULK_MIN, EXPIRY_KEYS_MAX
from paxoskv.kv.validation import Decoded, read

MARK_SLOTS = 256
"""The digest of every slot that is a multiple of this is kept for a while, for comparison with other replicas (P49)."""
MARK_MS = 250
"""So is that of each slot in which log time passes a multiple of this: slots with large values are few."""
MARKS_MAX = 64

SESSION, LEASE = Permissions.SESSION, Permissions.LEASE


class Machine(MachineState):
    """The state, and the commands that change it."""

    __slots__ = ()

    def adopt(self, other: Machine) -> None:
        """Take over the state of another machine, which must not be used afterwards."""
        for name in MachineState.__slots__:
            setattr(self, name, getattr(other, name))

    def mark(self) -> None:
        """Keep the digest of the current slot, and drop the oldest one beyond MARKS_MAX."""
        self.rights.contents(self._store.paced)  # the digest may have to catch up with a million owners
        self.marks[self.applied_slot] = self.digest()
        if len(self.marks) > MARKS_MAX:
            del self.marks[next(iter(self.marks))]

    def apply(
        self, slot: int, value: bytes, decoded: Decoded | None = None, pulse: Callable[[], None] | None = None
    ) -> list[Reply]:
        """Apply the batch of commands that was chosen in `slot`, and return a reply for each command.

        slot: must be the one after `applied_slot`. decoded: `value` in decoded form, if the caller has that already.
        pulse: called every few milliseconds during long work, to send heartbeats. It must not use the machine.
        Raises: BadBatch or UnknownCommand, if this version cannot decode `value`. The machine is then unchanged (P35).
        """
        assert slot == self.applied_slot + 1, f"slot {slot} after {self.applied_slot}: slots are applied in order"
        elapsed_ms, commands, features = decoded or read(slot, value)
        self.applied_slot = slot
        before_ms = self.now_ms
        # A restart replays the operations since the last checkpoint, so the node writes one when they are too many.
        self.unsaved_operations += len(commands)
        self._store.pulse = pulse
        # A batch names the newer features that it uses. From then on they are in force, on all nodes at the same slot.
        if features:
            self.features = self.features.union(features)
            if LARGE_STORE in features:  # This feature raises default limits, such as the number of leases.
                self.caps = self.caps.lifted()
        is_expiry_behind = self._advance_time(elapsed_ms, commands)
        count_before = len(self._store) + len(self._leases) if is_expiry_behind else None
        # Run the commands in order. `_put_leading` is a fast path for puts at the start of a larger batch.
        replies = self._put_leading(commands) if len(commands) >= BULK_MIN else []
        remaining = commands[len(replies) :]
        replies += map(self._execute, remaining)
        # If expired keys or leases are still waiting to be removed, remove as many more as the commands have added, so
        # that writes cannot outrun expiry. Slots before the feature STRICT_EXPIRY are replayed without that.
        if count_before is not None and STRICT_EXPIRY in self.features:
            added = len(self._store) + len(self._leases) - count_before
            self._keep_up(added)
        self._finish_slot(value, replies, before_ms)
        self._store.pulse = None
        return replies

    def _advance_time(self, elapsed_ms: int, commands: list[Command]) -> bool:
        """Advance log time, and expire sessions, leases and keys. Return whether expired keys or leases are left over.

        The time comes from the batch and not from a clock, so every node expires the same things at the same slot. One
        slot removes only a limited number of keys and leases, so that applying it never takes long.
        commands: those of the batch. A lease that one of them renews does not expire.
        """
        if elapsed_ms:
            self.now_ms += elapsed_ms
            self._sessions.expire(self.now_ms)
        are_leases_left = False
        if self._leases.are_due(self.now_ms):
            self._end_leases(commands)
            are_leases_left = self._leases.are_due(self.now_ms)
        self._expire_keys()
        are_keys_left = self._store.cutoff != 0  # `cutoff` is nonzero while expired keys are hidden but still stored.
        return are_leases_left or are_keys_left

    def _finish_slot(self, value: bytes, replies: list[Reply], before_ms: int) -> None:
        """Trim the history of changes, which watches read, and add the slot to the digest of the state.

        Nodes compare their digests to detect a wrong state (P49). They all save one at the same slots: every MARK_SLOTS
        slots, and whenever log time passes a multiple of MARK_MS. before_ms: the log time before this slot.
        """
        slot = self.applied_slot
        if value:  # `batch_slot` is the last slot that held a batch. An empty value is a no-op and does not count.
            self.batch_slot = slot
        self._store.recipes.free_items.settle()
        # The history is kept in segments. When the newest one is full, old ones may be dropped to limit its memory.
        has_filled_segment = self._store.history.settle(self.now_ms)
        if has_filled_segment:
            self._store.history.make_room(self.usage())
        self._applied_digest = digest.mix(self._applied_digest, _checksum(value, replies))
        if slot % MARK_SLOTS == 0:
            self.mark()
            # `marks` holds only recent digests. `milestones` keeps a few for longer, for a node that is far behind.
            past_digests.add(self.milestones, slot, self.marks[slot], MARK_SLOTS)
        elif self.now_ms // MARK_MS != before_ms // MARK_MS:
            self.mark()

    def _end_leases(self, commands: list[Command]) -> None:
        """Expire leases, except those that this batch renews: no client has seen them expire yet (P26)."""
        for command in commands:
            if command.op in (KEEP_ALIVE, EXTEND):
                self._execute(command)
            elif command.op == RESUME:  # its elapsed time is added when it is executed
                self._leases.keep_remainders(self.now_ms, self.caps.are_lifted)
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
        """Execute the run of plain, new puts that a batch begins with, and return their replies.

        The result is the same as from `_execute`, but faster. The run ends at the first command that needs more care,
        such as a retry or a denied put, and may be empty.
        """
        # An expired key has to be removed before it is written again, and only `_execute` does that.
        if self._store.cutoff and any(
            put.op in (PUT, PUT_WITH) and self._store.is_overdue(put.key) for put in commands
        ):
            return []
        if self.rights.is_enforced:
            commands = permission_checks.leading_allowed_puts(self.rights, commands)
        replies = self._sessions.accept_puts(commands, self.now_ms, self._store.revision, self.applied_slot)
        self._store.put_all(commands[: len(replies)], self.now_ms)
        return replies

    def _execute(self, command: Command) -> Reply:
        """Execute a command and return its reply. A retried write only gets its first reply again (P25).

        A command without a session, such as the one that opens a session, is simply run. A write is refused if its
        session has ended or belongs to another user, or if its user lacks the permission.
        """
        op, session_id, seq, acked = command.op, command.session, command.seq, command.acked
        if not session_id:
            return _WITHOUT_SESSION[op](self, command)
        rights = self.rights
        if rights.is_enforced and not rights.owns(command.user, SESSION, session_id):
            return self._reply(SESSION_EXPIRED)
        session = self._sessions.touch(session_id, self.now_ms)
        if session is None:
            return self._reply(SESSION_EXPIRED)
        # `acked` is the number up to which the client needs no more replies, so those replies are deleted. A late copy
        # of such a write is refused: it must not run again, and its first reply is gone.
        if acked > session.acked:
            session.acknowledge(acked)
        if seq <= session.acked:
            return self._reply(SEQ_ACKNOWLEDGED)
        # A client that gets no answer sends its write again, so the log may hold the same write twice. The second copy
        # gets the stored reply. Every node stores the same replies, so this also works after a change of leader.
        if seq in session.replies:
            return session.reply(seq)
        # A session stores only a limited number of replies, but the write with the number `acked + 1` always runs. The
        # client cannot acknowledge later replies before it has that one, so a refusal would keep the session full.
        if seq != session.acked + 1 and not self._sessions.has_room(session):
            return self._reply(TOO_MANY_REPLIES)
        is_denied = rights.is_enforced and not permission_checks.may(rights, self._leases, command)
        # `cutoff` is nonzero while expired keys are still stored. If this command writes one of them, remove it first,
        # so that watchers see it expire before they see the write.
        if self._store.cutoff and not is_denied:
            # `needs` yields each range of keys that the command reads or writes. The range from `start` to `start` plus
            # a zero byte holds only the key `start`.
            written = (start for need, start, end in command.needs() if need == WRITE and end == start + b"\0")
            self._store.remove_overdue(written)
        # `_WRITES` has the method for each kind of command. That of a put is `_put`.
        reply = self._reply(DENIED) if is_denied else _WRITES[op](self, command)
        session.keep(seq, reply)
        return reply

    # Permissions

    def _govern(self, command: command_schema.AuthCommand) -> Reply:
        return self._reply(self.rights.change(command.user, command.action))

    def _open_session(self, command: Command) -> Reply:
        """Open the session that a client needs before its first write, and return a reply with the session's id.

        It is refused if permissions are enforced and the user is unknown, or if too many sessions are open. The user is
        recorded as the session's owner.
        """
        if self.rights.is_enforced and command.user not in self.rights.users:
            return self._reply(DENIED)
        if len(self._sessions) >= self.caps.sessions_max:
            return self._reply(TOO_MANY_SESSIONS)
        session_id = self._sessions.open(self.now_ms)
        self.rights.own(command.user, SESSION, session_id)
        return self._reply(APPLIED, session_id)

    # The writes

    def _put(self, command: command_schema.Put) -> Reply:
        """Set a key, and return the reply: the code APPLIED, the new revision and the slot.

        A put with a lease goes to `_operate`, which runs all kinds of operation, and checks that the lease exists.
        """
        if command.lease:
            return self._operate(command)
        self._store.put(command.key, command.value)
        return (APPLIED, self._store.revision, self.applied_slot)

    def _delete(self, command: command_schema.Delete) -> Reply:
        deleted = self._store.delete(command.key)
        return self._reply(APPLIED, int(deleted))

    def _cas(self, command: command_schema.Cas) -> Reply:
        return self._reply(*cas(self._store, command))

    def _close_session(self, command: Command) -> Reply:
        """Forget the session of a client that has finished, and the replies that were stored for its retries."""
        self._sessions.close(command.session)
        return self._reply(APPLIED)

    def _operate(self, command: command_schema.Operation) -> Reply:
        """Execute an operation or a transaction of `paxoskv.kv.operations`."""
        if isinstance(command, command_schema.Txn):
            self.unsaved_operations += len(command.compares) + len(command.then or command.otherwise)
            if outcome := plain_transaction(self._store, command):
                return self._reply(*outcome)
        change = StoreChange(self._store, self._leases, self._limits, self.now_ms, self.caps.are_lifted)
        return self._reply(*execute(change, command))

    def _first_revision(self, command: Command) -> Reply:
        if not self._store.revision:
            self._store.seal({})
        return self._reply(APPLIED)

    def _compact(self, command: command_schema.Compact) -> Reply:
        if command.revision > self._store.revision:
            return self._reply(FUTURE_REVISION)
        self._store.history.compact(command.revision)
        return self._reply(APPLIED)

    def _raise_revision(self, command: command_schema.RaiseRevision) -> Reply:
        self._jump_to(command.revision)
        return self._reply(APPLIED)

    def _finish_restore(self, command: command_schema.FinishRestore) -> Reply:
        """Raise the numbers of a restored state. A second copy, from a later leader, must not cut the history (P87)."""
        if self.pending_raise is not None:
            self.pending_raise = None
            self._jump_to(command.time_us)
            self._leases.granted = max(self._leases.granted, command.time_us)
            self._sessions.opened = max(self._sessions.opened, command.time_us)
        return self._reply(APPLIED)

    def _jump_to(self, revision: int) -> None:
        """Go to a revision and forget the history, unless the store is there already."""
        if revision > self._store.revision:
            self._store.revision = revision
            self._store.history.restart(revision)

    def _set_limit(self, command: command_schema.SetLimit) -> Reply:
        if command.limit == "quota_bytes":
            self.set_quota_bytes = command.value
        else:
            change: dict[str, Any] = {command.limit: command.value}
            self.caps = self.caps._replace(**change)
        return self._reply(APPLIED)

    # Leases

    def _grant(self, command: command_schema.GrantLease) -> Reply:
        chosen, options = (
            (command.lease, command.options) if isinstance(command, command_schema.GrantLeaseWith) else (0, 0)
        )
        if chosen in self._leases:
            return self._reply(LEASE_EXISTS)
        if self._has_most_leases():
            return self._reply(TOO_MANY_LEASES)
        lease = self._leases.grant(command.ttl_ms, self.now_ms, chosen, options & SHARED)
        self.rights.own(None if options & SHARED else command.user, LEASE, lease)
        return self._reply(APPLIED, lease, command.ttl_ms)

    def _acquire(self, command: command_schema.Acquire) -> Reply:
        if command.lease in self._leases:
            return self._reply(LEASE_EXISTS)
        if self._has_most_leases():
            return self._reply(TOO_MANY_LEASES)
        ahead = (self._line_for(command.user, command.line),) if command.line else ()
        self._leases.grant(command.ttl_ms, self.now_ms, command.lease, origin=command.origin)
        self.rights.own(command.user, LEASE, command.lease)
        code, *values = self._transact(command)
        if code != APPLIED:
            self._leases.revoke(command.lease)
            return self._reply(code, *values)
        succeeded, results = values
        return self._reply(APPLIED, succeeded, results + ahead)

    def _has_most_leases(self) -> bool:
        return len(self._leases) >= self.caps.leases_max

    def _line_for(self, user: str | None, directory: bytes) -> tuple[bytes, ...] | None:
        """Return the keys of a short line, or None for a long one, or one that a user may not read."""
        name, _ = wait_queues.split(directory)
        if self.rights.is_enforced and not self.rights.allows(user, READ, *wait_queues.interval_of(name)):
            return None
        return self._leases.short_line(directory)

    def _release(self, command: command_schema.Release) -> Reply:
        code, *values = self._transact(command)
        if code == APPLIED and values[0] and self.may_use_lease(command.user, command.lease):
            self._leases.revoke(command.lease)
        return self._reply(code, *values)

    def _transact(self, command: command_schema.Txn) -> Result:
        """Execute only the transaction of a command that also changes a lease."""
        change = StoreChange(self._store, self._leases, self._limits, self.now_ms, self.caps.are_lifted)
        return execute(
            change, command_schema.Txn(compares=command.compares, then=command.then, otherwise=command.otherwise)
        )

    def _keep_alive(self, command: command_schema.KeepAlive) -> Reply:
        allowed = [lease for lease in dict.fromkeys(command.leases) if self.may_use_lease(command.user, lease)]
        ttls_ms = {lease: self._leases.renew(lease, self.now_ms) for lease in allowed}
        return self._reply(APPLIED, tuple([ttls_ms.get(lease, 0) for lease in command.leases]))

    def _revoke(self, command: command_schema.Revoke) -> Reply:
        deleted = self._leases.revoke(command.lease) if self.may_use_lease(command.user, command.lease) else None
        if deleted is None:
            return self._reply(LEASE_NOT_FOUND)
        return self._reply(APPLIED, deleted)

    def _extend(self, command: Command) -> Reply:
        return self._reply(APPLIED, self._leases.renew_all(self.now_ms))

    def _resume(self, command: command_schema.Resume) -> Reply:
        self.has_resumed = True
        if command.slot == self.batch_slot:
            self.batch_slot = self.applied_slot
            self.now_ms += command.elapsed_ms
            self._sessions.expire(self.now_ms)
            if STRICT_EXPIRY in self.features:
                self._expire_keys()
        return self._reply(APPLIED, self._leases.keep_remainders(self.now_ms, self.caps.are_lifted))

    def _change_members(self, command: command_schema.ChangeMembers) -> Reply:
        counts = self._members.change(self.applied_slot, command.follows, command.phase2, command.members)
        return self._reply(APPLIED if counts else MEMBERS_CHANGED)

    def _reply(self, code: int, *extra: Any) -> Reply:
        """Return a reply: its code, the current revision and slot, and the fields that depend on the command."""
        return (code, self._store.revision, self.applied_slot, *extra)


_WRITES: dict[int, Callable[[Machine, Any], Reply]] = {
    **dict.fromkeys(command_schema.OPERATIONS, Machine._operate),  # the three most frequent ones have shortcuts
    command_schema.Put.op: Machine._put,
    command_schema.Delete.op: Machine._delete,
    command_schema.Cas.op: Machine._cas,
    command_schema.CloseSession.op: Machine._close_session,
    command_schema.GrantLease.op: Machine._grant,
    command_schema.GrantLeaseWith.op: Machine._grant,
    command_schema.Acquire.op: Machine._acquire,
    command_schema.Release.op: Machine._release,
    command_schema.Revoke.op: Machine._revoke,
    command_schema.Compact.op: Machine._compact,
    command_schema.RaiseRevision.op: Machine._raise_revision,
    command_schema.SetLimit.op: Machine._set_limit,
    command_schema.AuthCommand.op: Machine._govern,
}
_WITHOUT_SESSION: dict[int, Callable[[Machine, Any], Reply]] = {
    command_schema.OpenSession.op: Machine._open_session,
    command_schema.KeepAlive.op: Machine._keep_alive,
    command_schema.FirstRevision.op: Machine._first_revision,
    command_schema.Extend.op: Machine._extend,
    command_schema.Resume.op: Machine._resume,
    command_schema.FinishRestore.op: Machine._finish_restore,
    command_schema.ChangeMembers.op: Machine._change_members,
}


def _checksum(value: bytes, replies: list[Reply]) -> int:
    """Return a checksum of a batch and its reply codes. The digest of the contents covers the rest."""
    return crc32(bytes([reply[0] for reply in replies]), crc32(value))
