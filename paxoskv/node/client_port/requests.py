"""The requests that a client may send to a node, and the table of their handlers."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Mapping
from functools import partial
from itertools import repeat
from typing import Any

from paxoskv.kv.commands import KEEP_ALIVE, BadCommand, CommandTooLarge, keep_alive
from paxoskv.kv.gate import Entry, admit, admit_puts
from paxoskv.kv.history import Compacted
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.records import DEADLINE
from paxoskv.kv.rights import HARD_PASSWORDS, READ
from paxoskv.kv.schema import Govern, KeepAlive
from paxoskv.net import protocol
from paxoskv.net.checks import blob, items, number
from paxoskv.net.passwords import VERIFIER_BYTES
from paxoskv.net.protocol import ProtocolError
from paxoskv.net.shapes import Messages
from paxoskv.net.stream import Act
from paxoskv.node.access import audit
from paxoskv.node.answers import Sink, Waiter
from paxoskv.node.client_port.bundles import BundleSink, Gets, Puts
from paxoskv.node.keys.forwards import Forwards
from paxoskv.node.keys.proposals import Proposals
from paxoskv.node.keys.reads import Reads, Request, fail_for_revision
from paxoskv.node.keys.watch_groups import Subscriber
from paxoskv.node.keys.watches import TooManyWatches, Watches
from paxoskv.node.replication.engine import Engine
from paxoskv.untrusted import shown

_OPTIONS = protocol.PREVIOUS | protocol.NO_PUT | protocol.NO_DELETE

FORWARDED_MAX = 4096
"""How many of the latest numbers of forwarded writes are remembered. Each process starts its numbers at random."""

NO_LEASE = DEADLINE
"""A number that no lease ever has."""

Handler = Callable[[Request, Waiter, Subscriber], Act | None]
"""Validates a request and returns its action. Takes the waiter, and the connection, which may also get events."""


class Requests:
    """Validates client requests and routes each to the log, the leader, the applied state or the watches.

    A request is routed only when the returned action is called. `paxoskv.net.stream` explains why.
    status: builds the answer to STATUS.
    """

    def __init__(
        self,
        engine: Engine,
        proposals: Proposals,
        forwards: Forwards,
        reads: Reads,
        watches: Watches,
        limits: KvLimits,
        status: Callable[[], dict[str, Any]],
    ) -> None:
        self._engine = engine
        self._proposals = proposals
        self._forwards = forwards
        self._limits = limits
        self._status = status
        self._reads = reads
        self._forwarded: OrderedDict[int, None] = OrderedDict()
        self._audits_writes = False
        watching = WatchRequests(engine, watches, reads, limits)
        self._handlers: dict[int, Handler] = {
            protocol.WRITE: self._write,
            protocol.GET: reads.get,
            protocol.RANGE: reads.range,
            protocol.LEASE: reads.lease,
            protocol.LEASES: reads.leases,
            protocol.WATCH: watching.watch,
            protocol.CANCEL: watching.cancel,
            protocol.SYNC: watching.sync,
            protocol.STATUS: self._answer_status,
            protocol.RIGHTS: self._rights,
        }

    def add(self, handlers: Mapping[int, Handler], may: Callable[[Waiter], bool] | None = None) -> None:
        """Register the handlers of other parts of the node for more kinds of requests.

        These requests are allowed if `may` accepts them, by default only for administrators. The requests that this
        class handles itself are checked against the user's permissions when they are executed, or reveal nothing.
        """
        may = may or self._reads.may_all
        self._handlers.update(
            {kind: partial(self._understand_restricted, may, handler) for kind, handler in handlers.items()}
        )

    def add_reads(self, handlers: Mapping[int, Handler]) -> None:
        """Register handlers that check the user's permissions themselves, and need no audit."""
        self._handlers.update(handlers)

    def when_fresh(self, work: Callable[[Waiter], object], waiter: Waiter) -> None:
        """Call `work(waiter)` once this node has applied every write acknowledged so far, or fail the waiter."""
        self._reads.read(protocol.LINEARIZABLE, 0, work, waiter)

    def audit_writes(self) -> None:
        """Record every client write in the audit log."""
        self._handlers[protocol.WRITE] = self._write_audited
        self._audits_writes = True

    def understand(self, request: Request, connection: Subscriber) -> Act | None:
        """Return the action for a request `[kind, number, ...]`. A bad request gets an error, and no disconnect.

        Raises: ProtocolError, if the fields do not have the shape of their kind.
        """
        kind = request[0]
        handler = self._handlers.get(kind) if type(kind) is int else None
        waiter = Waiter(connection, request[1])
        if handler is None:
            waiter.fail(protocol.BAD_REQUEST, f"unknown request kind {shown(kind)}: is the client newer?", 0)
            return None
        return handler(request, waiter, connection)

    def understand_gets(self, gets: Messages, connection: BundleSink) -> Act | None:
        """Return the action that serves plain gets together, or None if each has to be handled separately."""
        _, numbers, modes, keys = zip(*gets, strict=True)
        if modes.count(protocol.LINEARIZABLE) < len(gets):
            return None
        if not all(keys) or max(map(len, keys)) > self._limits.key_bytes_max:
            return None
        return Gets(connection, self._reads, self._engine.machine, connection.user, numbers, keys).submit

    def understand_writes(self, writes: Messages, connection: BundleSink) -> Act | None:
        """Return the action that proposes plain puts together, or None if each has to be handled separately."""
        is_attributed = connection.user is not None and self._engine.machine.rights.changes > 0
        if is_attributed or self._audits_writes or not self._engine.takes_writes:
            return None
        _, numbers, commands = zip(*writes, strict=True)
        puts = admit_puts(commands, self._limits)
        if puts is None:
            return None
        waiters = map(Waiter, repeat(Puts(connection, numbers[-1], [])), numbers)
        return partial(self._proposals.submit_puts, commands, puts, waiters)

    def _understand_restricted(
        self, may: Callable[[Waiter], bool], handler: Handler, request: Request, waiter: Waiter, connection: Subscriber
    ) -> Act | None:
        """Return the action for a restricted request, which is audited and runs only if `may` allows it."""
        waiter = audit.administering(waiter, request)
        act = handler(request, waiter, connection)
        return None if act is None else lambda: act() if may(waiter) else None

    def write(self, command: bytes, waiter: Waiter, is_forwarded: bool = False) -> Act | None:
        """Return the action that gets a command proposed on the leader, if the gate admits it.

        Permissions are checked when the command is applied, as they are at that moment.
        """
        has_users = self._engine.machine.rights.changes > 0
        try:
            entry = admit(command, self._limits, waiter.user, is_forwarded, has_users)
        except CommandTooLarge as error:
            waiter.fail(protocol.TOO_LARGE, str(error), 0)
        except BadCommand as error:
            waiter.fail(protocol.BAD_REQUEST, str(error), 0)
        else:
            return partial(self._route, entry, waiter)
        return None

    def write_forwarded(self, command: bytes, waiter: Waiter) -> Act | None:
        """Like `write`, for a command that a follower has forwarded. It is refused unless this node leads.

        A duplicate is ignored: the client may already have been told that its write was certainly not applied (P31).
        """
        if waiter.number in self._forwarded:
            return None
        self._remember((waiter.number,))
        if self._engine.takes_writes:
            return self.write(command, waiter, is_forwarded=True)
        waiter.unavailable("the request was forwarded to a node that does not lead")
        return None

    def write_all_forwarded(self, writes: Messages, sink: Sink) -> Act | None:
        """Return how to propose forwarded plain puts together, or None if each needs `write_forwarded`."""
        _, numbers, commands = zip(*writes, strict=True)
        are_new = self._forwarded.keys().isdisjoint(numbers) and len(set(numbers)) == len(numbers)
        puts = admit_puts(commands, self._limits) if are_new and self._engine.takes_writes else None
        if puts is None:
            return None
        self._remember(numbers)
        return partial(self._proposals.submit_puts, commands, puts, map(Waiter, repeat(sink), numbers))

    def _remember(self, numbers: tuple[int, ...]) -> None:
        for one in numbers:
            self._forwarded[one] = None
            if len(self._forwarded) > FORWARDED_MAX:
                self._forwarded.popitem(last=False)  # a plain dict would scan past all deleted entries each time

    def _route(self, entry: Entry, waiter: Waiter) -> None:
        command, fields = entry
        if isinstance(fields, Govern):
            waiter = audit.governing(waiter, fields.action)
        if self._engine.takes_writes:
            is_renewal = fields.op == KEEP_ALIVE and self._engine.machine.rights.is_enforced
            self._proposals.submit(self._permitted_renewal(entry) if is_renewal else entry, waiter)
        elif (leader := self._engine.replica.leader) is not None:
            self._forwards.submit(leader, command, waiter)
        elif self._engine.disk_full is not None:
            why = f"no leader is known, and the disk of node {self._engine.replica.node} is full"
            waiter.fail(protocol.DISK_FULL, f"{why}: {self._engine.disk_full}")
        else:
            waiter.unavailable("no leader is known here: a quorum is missing, or an election is under way")

    def _permitted_renewal(self, renewal: Entry) -> Entry:
        """Remove from a renewal the leases whose owner has lost permission for their keys, so that they expire (P56).

        The leader decides this, because a renewal in the log must keep its released meaning, which checks only the
        owner's name. Each such lease is replaced by one that never exists, so the reply reports it as not found.
        """
        machine, (_, fields) = self._engine.machine, renewal
        assert isinstance(fields, KeepAlive), f"{fields.name} is no renewal"
        user, leases = fields.user, fields.leases
        # The log refuses other users' leases anyway, and a shared lease has too many keys to check (P42).
        own = [one for one in set(leases) if machine.lease(one) is not None and machine.may_use_lease(user, one)]
        lost = {lease for lease in own if not machine.rights.may_keep(user, machine.leased(lease))}
        rightful = [NO_LEASE if lease in lost else lease for lease in leases]
        return renewal if NO_LEASE not in rightful else admit(keep_alive(rightful), self._limits, user)

    def _write(self, request: Request, waiter: Waiter, _: Subscriber) -> Act | None:
        if len(request) != 3:
            raise ProtocolError(f"a write has 3 items, not {len(request)}")
        return self.write(blob(request[2]), waiter)

    def _write_audited(self, request: Request, waiter: Waiter, connection: Subscriber) -> Act | None:
        command = request[2] if len(request) == 3 else b""
        return self._write(request, audit.writing(waiter, blob(command)), connection)

    def _rights(self, _: Request, waiter: Waiter, __: Subscriber) -> Act:
        return partial(self._reads.read, protocol.LINEARIZABLE, 0, self._answer_rights, waiter)

    def _answer_rights(self, waiter: Waiter) -> None:
        machine = self._engine.machine
        rights = machine.rights
        if not self._reads.may_all(waiter):
            return
        users = [
            (name, len(user.verifier) // VERIFIER_BYTES, user.roles) for name, user in sorted(rights.users.items())
        ]
        roles = [
            (name, [(*bounds, access) for bounds, access in sorted(its.items())]) for name, its in rights.roles.items()
        ]
        header = (protocol.OK, self._engine.ballot, machine.revision, machine.applied_slot)
        takes_hard = self._proposals.who_lacks(HARD_PASSWORDS) is None
        told = int(rights.is_enforced), users, roles, int(takes_hard), sorted(rights.copiers)
        waiter.sink.answer(waiter.number, *header, *told)

    def _answer_status(self, _: Request, waiter: Waiter, __: Subscriber) -> Act:
        return lambda: waiter.sink.answer(waiter.number, protocol.OK, self._status())


class WatchRequests:
    """Handles the requests about watches: WATCH, CANCEL, and SYNC, which waits for their events."""

    def __init__(self, engine: Engine, watches: Watches, reads: Reads, limits: KvLimits) -> None:
        self._engine = engine
        self._watches = watches
        self._reads = reads
        self._limits = limits

    def watch(self, request: Request, waiter: Waiter, connection: Subscriber) -> Act | None:
        """Begin a watch, whose number is that of the request."""
        _, _, start, end, from_revision, options = items(request, 6)
        if max(len(blob(start)), len(blob(end))) > self._limits.key_bytes_max + 1:
            most = self._limits.key_bytes_max
            waiter.fail(protocol.TOO_LARGE, f"a bound of a watch has at most {most} bytes", 0)
        elif number(options) > _OPTIONS:
            waiter.fail(protocol.BAD_REQUEST, f"unknown options {options}: is the client newer?", 0)
        elif end and end <= start:
            waiter.fail(protocol.BAD_REQUEST, "no key lies between these bounds: the end is not after the start", 0)
        else:
            return partial(self._begin, waiter, connection, start, end, number(from_revision), options)
        return None

    def _begin(
        self, waiter: Waiter, connection: Subscriber, start: bytes, end: bytes, from_revision: int, options: int
    ) -> None:
        if self._engine.distrusted is not None:
            waiter.unavailable(self._engine.distrusted)
            return
        if not self._engine.machine.rights.allows(waiter.user, READ, start, end):
            waiter.deny()
            return
        try:
            self._watches.begin(connection, waiter.number, start, end, from_revision, options)
        except Compacted as error:
            fail_for_revision(error, waiter)
        except TooManyWatches as error:
            waiter.fail(protocol.TOO_MANY_WATCHES, str(error))
        else:
            connection.answer(waiter.number, *self._reads.header())

    def cancel(self, request: Request, waiter: Waiter, connection: Subscriber) -> Act:
        """End a watch, if there is one of this number."""
        _, _, watch = items(request, 3)
        return partial(self._end, waiter, number(watch), connection)

    def _end(self, waiter: Waiter, watch: int, connection: Subscriber) -> None:
        existed = self._watches.cancel(connection, watch)
        connection.answer(waiter.number, protocol.OK, int(existed))

    def sync(self, request: Request, waiter: Waiter, connection: Subscriber) -> Act:
        """Answer when the connection's watches have been sent all events that are committed now."""
        if not 3 <= len(request) <= 4:
            raise ProtocolError(f"a sync has 3 or 4 items, not {len(request)}")
        mode, least = request[2], number(request[3]) if len(request) == 4 else 0
        if mode == protocol.LEASE_READ and self._engine.replica.grants_leases:
            mode = protocol.LINEARIZABLE  # the answer may wait for the connection longer than a lease lasts (P24)
        return partial(self._reads.read, mode, least, partial(self._serve_sync, mode, connection), waiter)

    def _serve_sync(self, mode: int, connection: Subscriber, waiter: Waiter) -> None:
        """Answer with the current revision, once the connection has been sent all events up to it."""
        revision = self._engine.machine.revision
        header = (*self._reads.header(), *self._reads.age(mode))
        self._watches.sync(connection, revision, partial(connection.answer, waiter.number, *header))
