"""The way of a write into the log: through the gate, then to the proposals of this node or to the leader."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable, Sequence
from functools import partial
from itertools import repeat

from paxoskv.kv.commands import KEEP_ALIVE, BadCommand, CommandTooLarge, keep_alive
from paxoskv.kv.gate import Entry, admit, admit_puts
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.records import DEADLINE
from paxoskv.kv.schema import KeepAlive
from paxoskv.net import protocol
from paxoskv.net.shapes import Messages
from paxoskv.net.stream import Act
from paxoskv.node.answers import Sink, Waiter
from paxoskv.node.keys.forwards import Forwards
from paxoskv.node.keys.proposals import Proposals
from paxoskv.node.replication.engine import Engine

FORWARDED_MAX = 4096
"""How many of the latest numbers of forwarded writes are remembered. Each process starts its numbers at random."""

NO_LEASE = DEADLINE
"""A number that no lease ever has."""


class Router:
    """Routes the writes of this node's clients, and those that followers have forwarded."""

    def __init__(self, engine: Engine, proposals: Proposals, forwards: Forwards, limits: KvLimits) -> None:
        self._engine = engine
        self._proposals = proposals
        self._forwards = forwards
        self._limits = limits
        self._forwarded: OrderedDict[int, None] = OrderedDict()

    def admit(self, command: bytes, user: str | None, waiter: Waiter, is_forwarded: bool = False) -> Entry | None:
        """Return a command that may enter the log, or fail the waiter. Permissions are checked when it is applied."""
        try:
            return admit(command, self._limits, user, is_forwarded, self._engine.machine.rights.changes > 0)
        except CommandTooLarge as error:
            waiter.fail(protocol.TOO_LARGE, str(error), 0)
        except BadCommand as error:
            waiter.fail(protocol.BAD_REQUEST, str(error), 0)
        return None

    def route(self, entry: Entry, waiter: Waiter) -> None:
        """Propose a command here, or forward it to the leader."""
        command, fields = entry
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

    def prepare_puts(self, commands: Sequence[bytes], waiters: Iterable[Waiter]) -> Act | None:
        """Return the action that proposes plain puts without a user together, or None if each needs `admit`."""
        puts = admit_puts(commands, self._limits) if self._engine.takes_writes else None
        return None if puts is None else partial(self._proposals.submit_puts, commands, puts, waiters)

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
        entry = self.admit(command, None, waiter, is_forwarded=True)
        return None if entry is None else partial(self.route, entry, waiter)

    def write_all_forwarded(self, writes: Messages, sink: Sink) -> Act | None:
        """Return the action that proposes forwarded plain puts together, or None if each needs `write_forwarded`."""
        _, numbers, commands = zip(*writes, strict=True)
        are_new = self._forwarded.keys().isdisjoint(numbers) and len(set(numbers)) == len(numbers)
        act = self.prepare_puts(commands, map(Waiter, repeat(sink), numbers)) if are_new else None
        if act is not None:
            self._remember(numbers)
        return act

    def _remember(self, numbers: tuple[int, ...]) -> None:
        for one in numbers:
            self._forwarded[one] = None
            if len(self._forwarded) > FORWARDED_MAX:
                self._forwarded.popitem(last=False)  # a plain dict would scan past all deleted entries each time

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
