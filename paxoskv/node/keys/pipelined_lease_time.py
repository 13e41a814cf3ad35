"""Lets locks be taken and leases be renewed while earlier slots are open, which saves a round trip on long links.

Leases expire by log time, which advances only when a batch "carries time": it states how many milliseconds have passed.
A batch may do so only if no earlier slot is open, that is, proposed and not yet chosen (see `replication.log_time`).

A batch that is proposed beside open slots carries no time, so its leases count from a log time that is too early. They
are therefore renewed once more, by the batch that carries the missing time. That time enters the log in no other way:
either both are chosen, or neither is. So no lease ends early (I8, P26), and one may end late by up to RECORD_MS.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from operator import attrgetter

from paxoskv.kv.command_schema import Acquire, Command, KeepAlive, Txn
from paxoskv.kv.commands import CLOSE_SESSION, GOVERN, GRANT_WITH, keep_alive
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.permissions import Permissions
from paxoskv.kv.state_machine import Machine
from paxoskv.kv.validation import Entry, admit
from paxoskv.node.keys.proposal_queues import Submitted
from paxoskv.node.replication.log_time import LogClock
from paxoskv.paxos.ballot import Slot

OWED_BYTES_MAX = 32 << 10
"""The second renewals are added to a batch that may be full. A frame has room for this much more (P32)."""

_OP = attrgetter("fields.op")


class BatchTime:
    """Makes every decision about a batch that keeps a lease from ending early (I8, P26).

    A command that starts a TTL either follows the time that passed before it, or waits, or is renewed again.
    """

    def __init__(self, clock: LogClock, renewals: EarlyRenewals) -> None:
        self._clock = clock
        self._renewals = renewals
        self._has_time = False

    def begin_flush(self) -> None:
        """Note whether the next batch can carry time. Called before the queued commands are proposed.

        If it can, log time is then up to date for all of those commands, even if they fill several batches.
        """
        self._has_time = self._clock.may_advance

    def must_wait(self, queued: Iterable[Submitted], is_distant: bool) -> bool:
        """Whether the queued commands must wait until the open slots are chosen, so that their batch can carry time.

        Usually only commands that start a TTL do. But if log time has fallen far behind the clock, all commands wait.
        """
        return not self._has_time and (self._clock.is_late() or self._renewals.must_wait(queued, is_distant))

    def stamp(self, slot: Slot, batch: Sequence[Submitted]) -> tuple[int, list[Entry]]:
        """Return the milliseconds by which the batch for `slot` advances log time, and the renewals to put first in it.

        If log time is not up to date for this batch, its leases are noted for a second renewal. The next batch that can
        carry time gets those renewals.
        """
        if not self._has_time:
            self._renewals.add(batch)
        # Note the last slot that may change permissions. GOVERN does, and so may the slots that a new leader has taken
        # over from its predecessor. The clock is not running until the new leader's first batch.
        ops = set(map(_OP, batch))
        if not self._clock.is_running or GOVERN in ops:
            self._renewals.rights_slot = slot
        if GRANT_WITH in ops:
            self._renewals.shared_slot = slot
        owed = self._renewals.take() if self._renewals.owed and self._clock.may_advance else []
        return self._clock.advance(), owed

    def end_leadership(self) -> None:
        """Forget the time that no batch has carried, and with it the renewals that it would need."""
        self._clock.is_running = False
        self._renewals.take()


class EarlyRenewals:
    """The renewals that a leader owes to the log.

    rights_slot: the last slot that may change permissions. A second renewal must be permitted if the first one was.
    shared_slot: the last slot that may grant a shared lease, possibly with the number of a lease that had an owner.
    """

    def __init__(self, machine: Machine, limits: KvLimits) -> None:
        self._machine = machine
        self._limits = limits
        self.owed: list[Entry] = []
        self._owed_bytes = 0
        self.rights_slot: Slot = 0
        self.shared_slot: Slot = 0

    def must_wait(self, commands: Iterable[Submitted], is_distant: bool) -> bool:
        """Whether one of these commands needs a batch that may carry time. Waiting is cheap on a short link."""
        room_bytes = OWED_BYTES_MAX - self._owed_bytes if is_distant else 0
        for one in commands:
            if one.fields.op <= CLOSE_SESSION:  # A shortcut for puts, deletes and the like, which start no TTL.
                continue
            if one.fields.op == GOVERN:
                return True
            if one.fields.starts_a_ttl():
                room_bytes -= len(one.command)
                if room_bytes < 0 or not self._can_renew_again(one.fields):
                    return True
        return False

    def _can_renew_again(self, command: Command) -> bool:
        """Whether all that a command starts is a lease with a known number, which its user can still renew later."""
        if self._machine.applied_slot < self.rights_slot:
            return False
        if isinstance(command, KeepAlive):
            return self._stays_permitted(command)
        return isinstance(command, Acquire) and not Txn.starts_a_ttl(command)

    def _stays_permitted(self, renewal: KeepAlive) -> bool:
        """Whether it is certain that the user may renew these leases in a later slot too.

        The right to a shared lease depends on its keys, which may change. So the user must own the leases. The applied
        state does not show that while an open slot may give one of their numbers to a shared lease.
        """
        rights, user = self._machine.rights, renewal.user
        if not rights.is_enforced or rights.is_admin(user):
            return True
        are_owners_known = self._machine.applied_slot >= self.shared_slot
        return are_owners_known and all(rights.owns(user, Permissions.LEASE, lease) for lease in renewal.leases)

    def add(self, commands: Iterable[Submitted]) -> None:
        """These commands are proposed without the time that has passed before them."""
        for one in commands:
            if one.fields.op > CLOSE_SESSION and isinstance(fields := one.fields, KeepAlive | Acquire):
                leases = fields.leases if isinstance(fields, KeepAlive) else [fields.lease]
                encoded, _ = renewal = admit(keep_alive(leases), self._limits, fields.user)
                self.owed.append(renewal)
                self._owed_bytes += len(encoded)

    def take(self) -> list[Entry]:
        """Return the renewals and forget them, because the missing time is proposed now, or never will be."""
        owed, self.owed, self._owed_bytes = self.owed, [], 0
        return owed
