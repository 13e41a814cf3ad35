"""Routes a write: it is validated, checked against the permissions, and then proposed here or sent to the leader.

The state machine checks permissions too, and has the last word. They are checked here first, so that a denied command
takes no room in the log, learns nothing about the quota or the members, and cannot make the log require a feature.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable, Sequence
from functools import partial
from itertools import repeat
from typing import Protocol

from paxoskv.kv.apply import permission_checks
from paxoskv.kv.apply.permission_checks import MissingPermission
from paxoskv.kv.command_schema import Command, KeepAlive
from paxoskv.kv.commands import CLOSE_SESSION, KEEP_ALIVE, OPEN_SESSION, BadCommand, CommandTooLarge, keep_alive
from paxoskv.kv.key_records import DEADLINE
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.permissions import Permissions
from paxoskv.kv.validation import Entry, admit, admit_puts
from paxoskv.net import protocol
from paxoskv.net.fast_decoding import Messages
from paxoskv.net.stream import Act
from paxoskv.node.keys.proposals import Proposals
from paxoskv.node.keys.reads import Reads
from paxoskv.node.keys.write_forwarding import Forwards
from paxoskv.node.replication.engine import Engine
from paxoskv.node.request_types import Caller, Refusal, Sink, Waiter

FORWARDED_MAX = 4096
"""How many of the latest numbers of forwarded writes are remembered. Each process starts its numbers at random."""

NO_LEASE = DEADLINE
"""A number that no lease ever has."""


class Audit(Protocol):
    """The calls of the audit log that concern writes."""

    def denial(self, user: str | None, address: str, action: str, on: Iterable[object]) -> None:
        """Log a request that has just been denied."""

    def denying(self, address: str, waiter: Waiter, command: Command) -> Waiter:
        """Return a waiter that also logs a write if it is denied."""


class Router:
    """Routes the writes of this node's clients, and those that followers have forwarded."""

    def __init__(
        self, engine: Engine, proposals: Proposals, forwards: Forwards, reads: Reads, audit: Audit, limits: KvLimits
    ) -> None:
        self._engine = engine
        self._proposals = proposals
        self._forwards = forwards
        self._reads = reads
        self._audit = audit
        self._limits = limits
        self._forwarded: OrderedDict[int, None] = OrderedDict()

    def admit(self, command: bytes, user: str | None, waiter: Waiter, is_forwarded: bool = False) -> Entry | None:
        """Decode and validate a command. If it is invalid, send the error to its client and return None.

        Returns the command both encoded and decoded, as `route` takes it. The checks are those of
        `paxoskv.kv.validation`.
        user: the user who sent it, if any. is_forwarded: it comes from a follower and not directly from a client.
        """
        has_users = self._engine.machine.rights.changes > 0  # `changes` counts the changes of users and roles.
        try:
            return admit(
                command, self._limits, user, is_forwarded, has_users
            )  # This is the function of `kv.validation`.
        except CommandTooLarge as error:
            waiter.fail(protocol.TOO_LARGE, str(error), 0)
        except BadCommand as error:
            waiter.fail(protocol.BAD_REQUEST, str(error), 0)
        return None

    def lack_of(self, fields: Command) -> MissingPermission | None:
        """Return the permission that the command's user lacks, or None. Call this only if permissions are enforced.

        The answer comes from this node's state, which may lag behind the log.
        """
        # Closing a session needs no permission. Of the commands without a session, only opening one is checked here:
        # `_permitted_renewal` deals with renewals.
        is_checked = fields.op != CLOSE_SESSION if fields.has_session else fields.op == OPEN_SESSION
        machine = self._engine.machine
        return permission_checks.lack_of(machine.rights, fields, machine.may_use_lease) if is_checked else None

    def deny(self, caller: Caller, entry: Entry, lack: MissingPermission, waiter: Waiter) -> None:
        """Answer a command that this node's state denies."""
        machine, (_, fields) = self._engine.machine, entry
        user, session, seq, changes = fields.user, fields.session, fields.seq, machine.rights.changes
        has_run = partial(self._has_run, user, session, seq)
        had_run = has_run()
        # Two kinds of denied command go to the log all the same. A retry of a write that has run must get its first
        # reply (P25). The log's reply also reports a lost lease.
        if (had_run or lack.lease) and machine.features.issuperset(fields.features()):
            self.route(entry, waiter)
            return

        # This function may wait for a quorum. It must not hold on to the command, whose memory no limit would count.
        def confirm(waiter: Waiter) -> None:
            has_lease = lack.lease and machine.may_use_lease(user, lack.lease)
            if machine.rights.changes != changes or has_lease or has_run() != had_run:
                waiter.unavailable("this node has caught up with a change of permissions: try again")
            else:
                waiter.refuse(Refusal.of_caller(caller, machine.rights, lack.need, lack.lease))

        # The state may be behind, even on a leader. A client that has just been given a permission must not be denied.
        self._reads.read(protocol.LINEARIZABLE, 0, confirm, waiter)

    def _has_run(self, user: str | None, session: int, seq: int) -> bool:
        """Whether the log would only repeat a reply to a write with these numbers, or say that its session is gone."""
        machine = self._engine.machine
        return machine.rights.owns(user, Permissions.SESSION, session) and machine.session_table.has_executed(
            session, seq
        )

    def route(self, entry: Entry, waiter: Waiter) -> None:
        """Pass a valid command to `Proposals` if this node leads, and otherwise forward it to the leader.

        Clients connect to the leader when they can, so the first case is the usual one. If no leader is known, the
        write is refused. The client then knows that it was not applied, and can safely send it again.
        """
        _, fields = entry
        if self._engine.takes_writes:  # This node leads, or is about to lead again after a change of members.
            # KEEP_ALIVE renews a list of leases. Those that its user is not permitted to keep must not be renewed.
            if fields.op == KEEP_ALIVE and self._engine.machine.rights.is_enforced:
                entry = self._permitted_renewal(entry, waiter)
            self._proposals.submit(entry, waiter)
        elif (leader := self._engine.replica.leader) is not None:
            self._forwards.submit(leader, entry, waiter)
        elif self._engine.disk_full is not None:
            why = f"no leader is known, and the disk of node {self._engine.replica.node} is full"
            waiter.fail(protocol.DISK_FULL, f"{why}: {self._engine.disk_full}")
        else:
            waiter.unavailable("no leader is known here: a quorum is missing, or an election is under way")

    def prepare_puts(
        self, commands: Sequence[bytes], waiters: Iterable[Waiter], user: str | None = None, is_forwarded: bool = False
    ) -> Act | None:
        """Return the action that proposes plain puts together, or None if each needs `admit` and `lack_of`."""
        admitted = admit_puts(commands, self._limits, user, is_forwarded) if self._engine.takes_writes else None
        if admitted is None:
            return None
        (commands, puts), rights = admitted, self._engine.machine.rights
        if rights.is_enforced and len(permission_checks.leading_allowed_puts(rights, puts)) < len(puts):
            return None
        return partial(self._proposals.submit_puts, commands, puts, waiters)

    def write_forwarded(self, command: bytes, waiter: Waiter) -> Act | None:
        """Return the action that proposes a command that a follower has forwarded, if this node leads.

        A duplicate is ignored: the client may already have been told that its write was certainly not applied (P31).
        """
        if waiter.number in self._forwarded:
            return None
        self._remember((waiter.number,))
        if not self._engine.takes_writes:
            waiter.unavailable("the request was forwarded to a node that does not lead")
            return None
        if (entry := self.admit(command, None, waiter, is_forwarded=True)) is None:
            return None
        _, fields = entry
        # The follower may be behind, or of a release that forwards everything.
        if self._engine.machine.rights.is_enforced and (lack := self.lack_of(fields)) is not None:
            caller = Caller(waiter.sink.peername, fields.user)
            return partial(self.deny, caller, entry, lack, self._audit.denying(caller.address, waiter, fields))
        return partial(self.route, entry, waiter)

    def write_all_forwarded(self, writes: Messages, sink: Sink) -> Act | None:
        """Return the action that proposes forwarded plain puts together, or None if each needs `write_forwarded`."""
        _, numbers, commands = zip(*writes, strict=True)
        are_new = self._forwarded.keys().isdisjoint(numbers) and len(set(numbers)) == len(numbers)
        act = self.prepare_puts(commands, map(Waiter, repeat(sink), numbers), is_forwarded=True) if are_new else None
        if act is not None:
            self._remember(numbers)
        return act

    def _remember(self, numbers: tuple[int, ...]) -> None:
        """Record the numbers of forwarded writes, so that duplicates are recognized. Only the latest are kept."""
        for one in numbers:
            self._forwarded[one] = None
            if len(self._forwarded) > FORWARDED_MAX:
                self._forwarded.popitem(last=False)  # a plain dict would scan past all deleted entries each time

    def _permitted_renewal(self, renewal: Entry, waiter: Waiter) -> Entry:
        """Remove from a renewal the leases whose owner has lost permission for their keys, so that they expire (P56).

        The leader decides this, because a renewal in the log must keep its released meaning, which checks only the
        owner's name. Each such lease is replaced by one that never exists, so the reply reports it as not found.
        The reply does not show a denial, so it is audited here.
        """
        machine, (_, fields) = self._engine.machine, renewal
        assert isinstance(fields, KeepAlive), f"{fields.name} is no renewal"
        user, leases = fields.user, fields.leases
        existing = {lease for lease in leases if machine.lease(lease) is not None}
        # The log refuses other users' leases anyway, and a shared lease has too many keys to check (P42).
        own = {lease for lease in existing if machine.may_use_lease(user, lease)}
        lost = {lease for lease in own if not machine.rights.may_keep(user, machine.leased(lease))}
        if denied := (existing - own) | lost:
            self._audit.denial(user, waiter.sink.peername, fields.name, sorted(denied))
        rightful = [NO_LEASE if lease in lost else lease for lease in leases]
        return renewal if NO_LEASE not in rightful else admit(keep_alive(rightful), self._limits, user)
