"""A second, simpler state machine, which computes what the production one has to answer.

It shares nothing with `paxoskv.kv.state_machine` but the encoding of commands, so a mistake goes unseen only if it is
made twice.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable
from dataclasses import dataclass
from itertools import product
from typing import Any

from paxoskv.kv import command_schema, commands, operations as ops, quota_usage, replies
from paxoskv.kv.key_records import HEADER_BYTES
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.validation import as_tuple, decode_command
from paxoskv.verification.simulator.reference.key_leases import KeyLeases
from paxoskv.verification.simulator.reference.membership import MembershipHistory
from paxoskv.verification.simulator.reference.model_history import Past, Record
from paxoskv.verification.simulator.reference.model_operations import (
    DEADLINES,
    EXPIRES_BY_ITSELF,
    GONE_BY_ITSELF,
    Refusal,
    Trial,
)
from paxoskv.verification.simulator.reference.model_wait_queues import line_of, names_of
from paxoskv.verification.simulator.reference.permissions import Permissions, written_keys

_EXPIRY_KEYS_MAX = 1024
_EXPIRY_BYTES_MAX = 16 << 20

Reply = replies.Reply
Deed = ops.Operation
"""What a command does: its number and arguments, without the session header."""


@dataclass(slots=True)
class Done:
    """An executed command and its reply. is_claimed: a client has received the reply."""

    deed: Deed
    slot: int
    reply: Reply
    is_claimed: bool = False


class _Session:
    def __init__(self, active_ms: int) -> None:
        self.active_ms = active_ms
        self.acked = 0
        self.kept: dict[int, Reply] = {}


class Model:
    """All states that the log has produced, slot by slot (`past`), and all leases (`leases`).

    done: the executed commands by deed, in order, without retries.
    written: every value that was written or appended, and where. Values are unique in a simulation, so a second
    execution is detected (I6).
    repeats: retries answered from the kept reply. txn_repeats: the transactions among them.
    expired: expired sessions. late: copies of settled writes. refused: transactions refused for a limit.
    lapsed: keys that expired by themselves.
    beside_overdue: writes that ran while expired keys waited to be removed.
    resumed: leases that have kept their remaining time under a new leader.
    compactions: (slot, revision) of each. forgotten: the oldest readable revisions that any node has had.
    oldest: the present one of each node. jumps: 0, and each revision to which the store was raised.
    electorate: the members of each slot. limits: those of the machines.
    quota_bytes: the quota that a command has set, or 0. closed: the sessions that a leader has closed to make room.
    governed_slot: the last slot that may have changed permissions.
    """

    def __init__(self, limits: KvLimits) -> None:
        self.applied_slot = 0
        self.now_ms = 0
        self.past = Past()
        self.leases = KeyLeases()
        self.done: dict[Deed, list[Done]] = {}
        self.written: dict[bytes, tuple[int, int]] = {}
        self.twice: list[bytes] = []
        self.compactions: list[tuple[int, int]] = [(0, 0)]
        self.forgotten: set[int] = {0}
        self.oldest: dict[int, int] = {}
        self.jumps = [0]
        self.lapsed = self.beside_overdue = 0
        self.repeats = self.txn_repeats = self.expired = self.late = self.refused = self.resumed = 0
        self.quota_bytes = self.closed = self.governed_slot = 0
        self.electorate = MembershipHistory()
        self._batch_slot = 0
        self.limits = limits
        self._opened = 0
        self._sessions: dict[int, _Session] = {}
        self.permissions = Permissions(self._keys_of_shared)
        self._shared: dict[int, bool] = {}
        self._hosts: dict[int, bytes] = {}  # of the leases that ACQUIRE has granted
        self._keys: dict[bytes, Record] = {}
        self._is_strict = self._is_large = False
        self._most = {"leases_max": limits.leases_max, "sessions_max": limits.sessions_max}
        self._overdue = range(0)

    @property
    def revision(self) -> int:
        """The newest revision."""
        return self.past.revision

    @property
    def keys(self) -> int:
        """How many keys exist."""
        return len(self._keys)

    @property
    def data_bytes(self) -> int:
        """What the keys and leases count toward the quota, without users and owners."""
        keys, leases = self._keys, self.leases.alive
        size = sum(quota_usage.KEY_BYTES + HEADER_BYTES + len(key) + len(record[0]) for key, record in keys.items())
        size += sum(quota_usage.INDEX_BYTES + len(key) for key, record in keys.items() if record[4])
        groups = {record[4] for record in keys.values() if record[4] in leases} | set(names_of(keys).values())
        origins = sum(quota_usage.ORIGIN_BYTES + len(self._hosts[lease]) for lease in leases if lease in self._hosts)
        return size + quota_usage.GROUP_BYTES * len(groups) + quota_usage.LEASE_BYTES * len(leases) + origins

    def apply(self, slot: int, value: bytes) -> list[Reply]:
        """Execute the next slot; return the expected reply to each command."""
        assert slot == self.applied_slot + 1, f"slot {slot} after {self.applied_slot}"
        elapsed_ms, batch, features = commands.decode_batch(value)
        self._is_strict |= ops.STRICT_EXPIRY in features
        if ops.LARGE_STORE in features and not self._is_large:
            self._is_large = True
            defaults = {"leases_max": 50_000, "sessions_max": 10_000}
            self._most = {name: 2**24 if most == defaults[name] else most for name, most in self._most.items()}
        decoded = [decode_command(command) for command in batch]
        self.applied_slot = slot
        self.now_ms += elapsed_ms
        self._end_sessions()
        if any(lease.expires_ms < self.now_ms for lease in self.leases.alive.values()):
            self._save_leases(decoded)
        self._end_leases(self.limits.expiry_keys_max)
        self._end_keys(min(self.limits.expiry_keys_max, _EXPIRY_KEYS_MAX))
        held, is_behind = len(self._keys) + len(self.leases.alive), self._is_behind()
        answers = [self._execute(command) for command in decoded]
        created = len(self._keys) + len(self.leases.alive) - held
        if self._is_strict and is_behind and created > 0:
            self._end_leases(created)
            self._end_keys(created)
        self._batch_slot = slot if value else self._batch_slot
        self.past.end_slot()
        self.electorate.on_applied(slot)
        return answers

    def revision_at(self, slot: int) -> int:
        """Return the revision after a slot."""
        return self.past.revision_at(slot)

    def record_at(self, key: bytes, slot: int) -> Record | None:
        """Return what a key held after a slot."""
        return self.past.record_at(key, slot)

    def range_at(self, slot: int) -> list[tuple[bytes, Record]]:
        """Return all keys that existed after a slot, in their order."""
        return self.past.range_at(slot)

    def compacted_at(self, slot: int) -> int:
        """Return the oldest revision that compactions have left after a slot. Nodes may have discarded more."""
        return self.compactions[bisect_right(self.compactions, (slot, self.revision)) - 1][1]

    def held_at(self, lease: int, slot: int) -> list[bytes]:
        """Return the keys that a lease held after a slot, in their order."""
        return [key for key, record in self.range_at(slot) if record[4] == lease]

    # Expiry

    def _end_sessions(self) -> None:
        idle_ms = self.limits.session_idle_ms
        gone = [number for number, session in self._sessions.items() if self.now_ms - session.active_ms > idle_ms]
        for number in gone:
            del self._sessions[number]
        self.expired += len(gone)

    def _is_behind(self) -> bool:
        """Whether a lease or a key has expired, and is still there."""
        has_keys = any(record[4] in self._overdue for record in self._keys.values())
        return has_keys or any(lease.expires_ms < self.now_ms for lease in self.leases.alive.values())

    def _save_leases(self, batch: list[command_schema.Command]) -> None:
        """Renew the leases that this batch keeps alive, before any lease ends."""
        for command in batch:
            if command.op == commands.RESUME:
                self.leases.keep(self.now_ms, self.applied_slot)
            if command.op in (commands.KEEP_ALIVE, commands.EXTEND):
                self._renew(self._own(command) if isinstance(command, command_schema.KeepAlive) else self.leases.alive)

    def _end_leases(self, ended_max: int) -> None:
        """End overdue leases. Those beyond a limit of leases and keys end later."""
        ended = 0
        for lease in self.leases.overdue(self.now_ms, self.applied_slot):
            if ended >= ended_max:
                return
            self.leases.expire(lease, self.applied_slot)
            ended += 1 + self._delete_held(lease)

    def _end_keys(self, keys_max: int) -> None:
        """Delete expired keys, the earliest first, up to limits in keys and bytes."""
        if self._is_strict:
            self._overdue = range(EXPIRES_BY_ITSELF, EXPIRES_BY_ITSELF + self.now_ms)
        over = sorted((one[4], key) for key, one in self._keys.items() if one[4] in DEADLINES)
        gone: set[bytes] = set()
        size = 0
        for deadline, key in over[:keys_max]:
            if deadline - EXPIRES_BY_ITSELF < self.now_ms and size <= _EXPIRY_BYTES_MAX:
                gone.add(key)
                size += 40 + len(self._keys[key][0])
        self._lapse(gone)

    def _lapse(self, gone: set[bytes]) -> None:
        if gone:
            self._keep({key: record for key, record in self._keys.items() if key not in gone}, have_expired=True)
        self.lapsed += len(gone)

    # Exactly once

    def _execute(self, command: command_schema.Command) -> Reply:
        op, number, seq, acked = command.op, command.session, command.seq, command.acked
        if not number:
            return self._without_session(command)
        user = command.user
        session = self._sessions.get(number)
        if session is None or not self.permissions.has(user, "session", number):
            return self._reply(replies.SESSION_EXPIRED)
        session.active_ms = self.now_ms
        session.acked = max(session.acked, acked)
        session.kept = {kept: reply for kept, reply in session.kept.items() if kept > session.acked}
        if seq <= session.acked:
            self.late += 1
            return self._reply(replies.SEQ_ACKNOWLEDGED)
        if seq in session.kept:
            self.repeats += 1
            self.txn_repeats += op == ops.TXN
            return session.kept[seq]
        if self._is_full(session) and seq != session.acked + 1:
            return self._reply(replies.TOO_MANY_REPLIES)
        session.kept[seq] = reply = self._write((op, *as_tuple(command)[4:]), number, user)
        return reply

    def _is_full(self, session: _Session) -> bool:
        size = sum(_bytes_in(reply) for reply in session.kept.values() if len(reply) > 3)
        return len(session.kept) >= self.limits.session_replies_max or size >= self.limits.session_reply_bytes_max

    def _without_session(self, command: command_schema.Command) -> Reply:
        if command.op == commands.OPEN_SESSION:
            return self._open(command.user)
        if command.op == commands.FIRST_REVISION:
            if not self.revision:
                self._keep({})
            return self._reply(replies.APPLIED)
        if command.op == commands.FINISH_RESTORE:  # The model begins empty, so it has no restore to finish.
            return self._reply(replies.APPLIED)
        if command.op == commands.EXTEND:
            return self._reply(replies.APPLIED, len(self._renew(self.leases.alive)))
        if isinstance(command, command_schema.Resume):
            return self._resume(command.slot, command.elapsed_ms)
        if command.op == commands.MEMBERS:
            return self._reply(self.electorate.change(self.applied_slot, *as_tuple(command)[4:]))
        assert isinstance(command, command_schema.KeepAlive), f"the model lacks the command {command.name}"
        own = self._own(command)
        renewed = dict(zip(own, self._renew(own), strict=True))
        return self._reply(replies.APPLIED, tuple([renewed.get(lease, 0) for lease in command.leases]))

    def _own(self, command: command_schema.KeepAlive) -> list[int]:
        """Return the leases of a keep-alive that its user may renew."""
        user = command.user
        return [lease for lease in command.leases if self.permissions.may_end(user, lease)]

    def _resume(self, slot: int, elapsed_ms: int) -> Reply:
        """A new leader resumes log time. The elapsed time counts only if `slot` is that of the last batch."""
        if slot == self._batch_slot:
            self.now_ms += elapsed_ms
            self._batch_slot = self.applied_slot
            self._end_sessions()
            if self._is_strict:
                self._end_keys(min(self.limits.expiry_keys_max, _EXPIRY_KEYS_MAX))
        self.resumed += len(self.leases.alive)
        return self._reply(replies.APPLIED, self.leases.keep(self.now_ms, self.applied_slot))

    def _open(self, user: str | None) -> Reply:
        if not self.permissions.is_known(user):
            return self._reply(replies.DENIED)
        if len(self._sessions) >= self._most["sessions_max"]:
            return self._reply(replies.TOO_MANY_SESSIONS)
        self._opened += 1
        self._sessions[self._opened] = _Session(self.now_ms)
        self._set_owner(("session", self._opened), user)
        return self._reply(replies.APPLIED, self._opened)

    def _set_owner(self, owned: tuple[str, int], user: str | None) -> None:
        """Record an owner. Whenever their number reaches a power of two, forget the owners of what has ended."""
        owners = self.permissions.owners | {owned: user}
        if user is not None and sum(owner is not None for owner in owners.values()).bit_count() == 1:
            alive = {owned, *product(["session"], self._sessions), *product(["lease"], self.leases.alive)}
            owners = {one: owner for one, owner in owners.items() if one in alive}
        self.permissions.owners = owners

    # Writes

    def _write(self, deed: Deed, number: int, user: str | None) -> Reply:
        special = _SPECIAL.get(deed[0])
        if not self.permissions.may(user, deed):
            return self._reply(replies.DENIED)
        if deed[0] == commands.GOVERN:
            self.governed_slot = self.applied_slot
            return self._reply(self.permissions.change(user, deed[1]))
        if deed[0] == commands.REVOKE and not self.permissions.may_end(user, deed[1]):
            return self._reply(replies.LEASE_NOT_FOUND)
        if deed[0] == commands.CLOSE_SESSION:
            self.closed += self._sessions.pop(number).acked == commands.NUMBER_MAX - 1
            return self._reply(replies.APPLIED)
        if deed[0] in (commands.ACQUIRE, commands.RELEASE):
            reply = self._reply(*(self._acquire if deed[0] == commands.ACQUIRE else self._release)(user, deed))
        else:
            reply = self._reply(*(special(self, *deed[1:]) if special is not None else self._try(deed)))
        if deed[0] in (commands.GRANT, commands.GRANT_WITH) and reply[0] == replies.APPLIED:
            self._set_owner(("lease", reply[3]), None if self._shared[reply[3]] else user)
        self.done.setdefault(deed, []).append(Done(deed, self.applied_slot, reply))
        return reply

    def _remove_overdue(self, deed: Deed) -> None:
        """Remove the expired keys that a deed may write."""
        self._lapse({key for key, record in self._keys.items() if record[4] in self._overdue} & written_keys(deed))

    def _try(self, deed: Deed, new_lease: int = 0) -> replies.Result:
        """Carry out an operation or a transaction, or nothing of it; return code and rest of the reply.

        new_lease: one that it may use, although it is granted only afterward.
        """
        room = {one: 50_000 if self._shared[one] else self.limits.lease_keys_max for one in self.leases.alive}
        if new_lease:
            room[new_lease] = self.limits.lease_keys_max
        self._remove_overdue(deed)
        overdue = {key: record for key, record in self._keys.items() if record[4] in self._overdue}
        self.beside_overdue += bool(overdue)
        live = {key: record for key, record in self._keys.items() if key not in overdue}
        trial = Trial(live, self.revision, room, self.limits, self.now_ms, self._is_large, overdue)
        try:
            outcome = trial.run(deed)
        except Refusal as refusal:
            self.refused += deed[0] == ops.TXN
            return refusal.outcome
        if trial.wrote:
            self._keep(overdue | trial.keys)
        for value in trial.values:
            if value in self.written:
                self.twice.append(value)
            self.written[value] = (self.applied_slot, self.revision)
        return outcome

    def _acquire(self, user: str | None, deed: Deed) -> replies.Result:
        """Run a transaction, and grant its lease unless the transaction is refused."""
        txn, (lease, ttl_ms, (host, _, _), directory) = (ops.TXN, *deed[1:4]), deed[4:]
        self._remove_overdue(txn)
        if refusal := self._why_no_lease(lease):
            return refusal
        ahead = (self._line_for(user, directory),) if directory else ()
        outcome = self._try(txn, lease)
        self._set_owner(("lease", lease), user)
        if outcome[0] != replies.APPLIED:
            return outcome
        self._grant(ttl_ms, lease)
        self._hosts[lease] = host
        return (*outcome[:2], outcome[2] + ahead)

    def _line_for(self, user: str | None, directory: bytes) -> tuple[bytes, ...] | None:
        name = directory[: directory.rindex(b"/.")]
        if not self.permissions.may(user, ops.read_range(name + b"/-", name + b"/g")):
            return None
        return line_of(directory, self._keys, self._shared, self._overdue)

    def _release(self, user: str | None, deed: Deed) -> replies.Result:
        """Run a transaction, and revoke a lease if its compares hold."""
        outcome, lease = self._try((ops.TXN, *deed[1:4])), deed[4]
        if outcome[:2] == (replies.APPLIED, 1) and self.permissions.may_end(user, lease):
            self._revoke(lease)
        return outcome

    def _why_no_lease(self, chosen: int) -> replies.Result | None:
        if chosen in self.leases.alive:
            return (replies.LEASE_EXISTS,)
        return (replies.TOO_MANY_LEASES,) if len(self.leases.alive) >= self._most["leases_max"] else None

    def _grant(self, ttl_ms: int, chosen: int = 0, options: int = 0) -> replies.Result:
        if refusal := self._why_no_lease(chosen):
            return refusal
        lease = self.leases.grant(ttl_ms, self.now_ms, self.applied_slot, chosen)
        self._shared[lease] = options == commands.SHARED
        self._hosts.pop(lease, None)
        return (replies.APPLIED, lease, ttl_ms)

    def _keys_of_shared(self, lease: int) -> list[bytes] | None:
        if lease in self.leases.alive and self._shared[lease]:
            return [key for key, record in self._keys.items() if record[4] == lease]
        return None

    def _revoke(self, lease: int) -> replies.Result:
        if lease not in self.leases.alive:
            return (replies.LEASE_NOT_FOUND,)
        self.leases.end(lease, self.applied_slot)
        return (replies.APPLIED, self._delete_held(lease))

    def _compact(self, revision: int) -> replies.Result:
        if revision > self.revision:
            return (replies.FUTURE_REVISION,)
        self.compactions.append((self.applied_slot, max(revision, self.compactions[-1][1])))
        return (replies.APPLIED,)

    def _set_limit(self, limit: str, value: int) -> replies.Result:
        if limit == "quota_bytes":
            self.quota_bytes = value
        else:
            self._most[limit] = value
        return (replies.APPLIED,)

    def _raise_revision(self, revision: int) -> replies.Result:
        if revision <= self.revision:
            return (replies.APPLIED,)
        while self.revision < revision:
            self._keep(self._keys)
        self.jumps.append(revision)
        return self._compact(revision)

    def _renew(self, leases: Any) -> tuple[int, ...]:
        return tuple([self.leases.renew(lease, self.now_ms, self.applied_slot) for lease in leases])

    def _delete_held(self, lease: int) -> int:
        left = {key: record for key, record in self._keys.items() if record[4] != lease}
        deleted = len(self._keys) - len(left)
        if deleted:
            self._keep(left)
        return deleted

    def _keep(self, keys: dict[bytes, Record], have_expired: bool = False) -> None:
        """Make a new state the next revision. have_expired: the missing keys have expired."""
        before, self._keys = self._keys, keys
        changed = [key for key in {**before, **keys} if before.get(key) != keys.get(key)]
        if have_expired:
            before = {key: (*before[key][:4], before[key][4] + GONE_BY_ITSELF) for key in changed}
        self.past.add(self.applied_slot, [(key, keys.get(key), before.get(key)) for key in changed], self._overdue)

    def _reply(self, code: int, *extra: Any) -> Reply:
        return (code, self.revision, self.applied_slot, *extra)


_SPECIAL: dict[int, Callable[..., replies.Result]] = {
    commands.GRANT: Model._grant,
    commands.GRANT_WITH: Model._grant,
    commands.REVOKE: Model._revoke,
    commands.COMPACT: Model._compact,
    commands.RAISE_REVISION: Model._raise_revision,
    commands.SET_LIMIT: Model._set_limit,
}


def _bytes_in(reply: Any) -> int:
    """Return the bytes of all keys and values in a reply."""
    if isinstance(reply, bytes):
        return len(reply)
    return sum(map(_bytes_in, reply)) if isinstance(reply, tuple) else 0
