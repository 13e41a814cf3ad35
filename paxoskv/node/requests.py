"""What a client may ask of a node, and who answers it: one table of handlers."""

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
from paxoskv.node import audit
from paxoskv.node.answers import Sink, Waiter
from paxoskv.node.bundles import BundleSink, Gets, Puts
from paxoskv.node.engine import Engine
from paxoskv.node.forwards import Forwards
from paxoskv.node.proposals import Proposals
from paxoskv.node.reads import Reads, Request, fail_for_revision
from paxoskv.node.watch_groups import Subscriber
from paxoskv.node.watches import TooManyWatches, Watches
from paxoskv.untrusted import shown

_OPTIONS = protocol.PREVIOUS | protocol.NO_PUT | protocol.NO_DELETE

FORWARDED_MAX = 4096
"""So many numbers of forwarded writes are remembered, the latest ones. They begin at random in each process."""

NO_LEASE = DEADLINE
"""A number that no lease ever has."""

Handler = Callable[[Request, Waiter, Subscriber], Act | None]
"""Understands a request, with who waits for its answer, and the connection, which may be told more than that."""


class Requests:
    """Validates requests of clients and finds each its way: the log, the leader, the applied state, or the watches.

    It goes that way only when what is returned is called: `paxoskv.net.stream` says why.
    status: makes the answer to STATUS.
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
        """Have further kinds of requests answered, by parts of the node that do not serve clients alone.

        They are for whoever `may`, without it for administrators. What this class answers itself is held against the
        rights of its user where it is carried out, or tells nothing.
        """
        may = may or self._reads.may_all
        self._handlers.update({kind: partial(self._understand_few, may, handler) for kind, handler in handlers.items()})

    def when_fresh(self, work: Callable[[Waiter], object], waiter: Waiter) -> None:
        """Call `work(waiter)` once the state here has all that was acknowledged before, or fail the waiter."""
        self._reads.read(protocol.LINEARIZABLE, 0, work, waiter)

    def audit_writes(self) -> None:
        """Have a line in the audit log for every write of a client."""
        self._handlers[protocol.WRITE] = self._write_audited
        self._audits_writes = True

    def understand(self, request: Request, connection: Subscriber) -> Act | None:
        """Return what to do about a request `[kind, number, ...]`; a wrong one gets its answer, the connection goes on.

        Raises: ProtocolError if the fields are not of their kind's shape.
        """
        kind = request[0]
        handler = self._handlers.get(kind) if type(kind) is int else None
        waiter = Waiter(connection, request[1])
        if handler is None:
            waiter.fail(protocol.BAD_REQUEST, f"unknown request kind {shown(kind)}: is the client newer?", 0)
            return None
        return handler(request, waiter, connection)

    def understand_gets(self, gets: Messages, connection: BundleSink) -> Act | None:
        """Return how to serve plain gets together, or None if each of them has to be understood by itself."""
        _, numbers, modes, keys = zip(*gets, strict=True)
        if modes.count(protocol.LINEARIZABLE) < len(gets):
            return None
        if not all(keys) or max(map(len, keys)) > self._limits.key_bytes_max:
            return None
        return Gets(connection, self._reads, self._engine.machine, connection.user, numbers, keys).submit

    def understand_writes(self, writes: Messages, connection: BundleSink) -> Act | None:
        """Return how to propose plain puts together, or None if each write has to be understood by itself."""
        is_attributed = connection.user is not None and self._engine.machine.rights.changes > 0
        if is_attributed or self._audits_writes or not self._engine.takes_writes:
            return None
        _, numbers, commands = zip(*writes, strict=True)
        puts = admit_puts(commands, self._limits)
        if puts is None:
            return None
        waiters = map(Waiter, repeat(Puts(connection, numbers[-1], [])), numbers)
        return partial(self._proposals.submit_puts, commands, puts, waiters)

    def _understand_few(
        self, may: Callable[[Waiter], bool], handler: Handler, request: Request, waiter: Waiter, connection: Subscriber
    ) -> Act | None:
        """Return what to do about what is for administrators, and for few others."""
        waiter = audit.administering(waiter, request)
        act = handler(request, waiter, connection)
        return None if act is None else lambda: act() if may(waiter) else None

    def write(self, command: bytes, waiter: Waiter, is_forwarded: bool = False) -> Act | None:
        """Return how a command is proposed on the leader; the gate decides whether it may enter the log.

        Whether its user may do that is decided when it is applied, by the rights of that moment.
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
        """Return the same for what a follower sent, if we lead; it is not passed on again.

        A copy finds nothing to do: the client may have heard that its write was surely not applied (P31).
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
            self._proposals.submit(self._rightful(entry) if is_renewal else entry, waiter)
        elif (leader := self._engine.replica.leader) is not None:
            self._forwards.submit(leader, command, waiter)
        elif self._engine.disk_full is not None:
            why = f"no leader is known, and the disk of node {self._engine.replica.node} is full"
            waiter.fail(protocol.DISK_FULL, f"{why}: {self._engine.disk_full}")
        else:
            waiter.unavailable("no leader is known here: a quorum is missing, or an election is under way")

    def _rightful(self, renewal: Entry) -> Entry:
        """Leave out the leases whose owner has lost the right to them, so that they end in time (P56).

        The leader decides that, since what a renewal does in the log stays as it was released: there, owners are looked
        at by name alone. Instead of such a lease one is named that never exists, and the answer says so.
        """
        machine, (_, fields) = self._engine.machine, renewal
        assert isinstance(fields, KeepAlive), f"{fields.name} is no renewal"
        user, leases = fields.user, fields.leases
        # The log refuses the leases of others anyway, and a shared one has too many keys to go through (P42).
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
        return partial(self._reads.read, protocol.LINEARIZABLE, 0, self._tell_rights, waiter)

    def _tell_rights(self, waiter: Waiter) -> None:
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
    """Answers what a client asks about its watches: WATCH, CANCEL, and SYNC, which waits for them."""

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
        """Answer when the watches of the connection have been told all that is committed now."""
        if not 3 <= len(request) <= 4:
            raise ProtocolError(f"a sync has 3 or 4 items, not {len(request)}")
        mode, least = request[2], number(request[3]) if len(request) == 4 else 0
        if mode == protocol.LEASE_READ and self._engine.replica.grants_leases:
            mode = protocol.LINEARIZABLE  # its answer may wait for the connection, longer than a lease lasts (P24)
        return partial(self._reads.read, mode, least, partial(self._serve_sync, mode, connection), waiter)

    def _serve_sync(self, mode: int, connection: Subscriber, waiter: Waiter) -> None:
        """Answer with the state as it is now, once the connection has been told all of it."""
        revision = self._engine.machine.revision
        header = (*self._reads.header(), *self._reads.age(mode))
        self._watches.sync(connection, revision, partial(connection.answer, waiter.number, *header))
