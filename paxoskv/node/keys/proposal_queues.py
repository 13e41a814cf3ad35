"""The two queues of commands without a slot. Small ones may pass large ones (P46), and renewals both (P73)."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterable
from itertools import takewhile

from msgspec import Struct

from paxoskv.kv.command_schema import Command, KeepAlive
from paxoskv.kv.commands import KEEP_ALIVE
from paxoskv.kv.estimates.command_cost import CostEstimator
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.state_machine import Machine
from paxoskv.node.keys.lease_changes import LeaseChanges, changed_lease
from paxoskv.node.request_types import Waiter
from paxoskv.paxos.ballot import Slot

LARGE_SHARE = 0.3
"""The part of the links' limit that large commands may use."""
LARGE_AGE_S = 0.25
"""While a large command has been in flight for this long, no other is proposed: the links or disks are saturated."""
LARGE_BACKLOG_BYTES = 4 << 20
"""No large command is proposed while this much waits for the local disk. A quorum may not include that disk."""
LARGE_BATCH_BYTES = 256 << 10
"""Large commands share a slot up to this size."""

BATCH_WEIGHT_MS_MAX = 50.0
"""A batch always takes one command, and takes more until applying it would last this long."""


class Submitted(Struct):
    """A command that waits for its slot, or for its answer.

    Its waiter leads back to the node. With `gc=False`, a node that the simulator has killed would never be freed.
    """

    command: bytes
    fields: Command  # `command`, decoded
    waiter: Waiter
    arrived_s: float


class Batch(Struct):
    """The commands for one slot."""

    commands: list[Submitted]
    is_heavy: bool = False  # it takes long to apply, so the next slot has to wait for it (P42)


class SmallQueue(deque[Submitted]):
    """The small commands that wait for a slot, oldest first. One that passes others takes over their age.

    Whoever adds a command also updates `size_bytes` and `may_be_heavy`. A method for that would slow every put.
    A command that may concern a lease has to come through `add`. Any other is simply appended.
    """

    __slots__ = ("_changes", "_fixed", "_limits", "_machine", "may_be_heavy", "size_bytes", "was_full")

    def __init__(self, limits: KvLimits, machine: Machine) -> None:
        self._limits = limits
        self._machine = machine
        self.size_bytes = 0
        self.may_be_heavy = False  # whether a command may take longer than a plain put
        self.was_full = False  # whether the last batch left some commands behind
        self._changes = LeaseChanges()
        self._fixed = 0  # No renewal passes this many commands at the start. They include those that have passed.

    def add(self, one: Submitted) -> None:
        """Queue a command. A renewal passes the others, unless one of them grants or revokes one of its leases.

        It then waits like any write, so that it holds up no other renewal.
        """
        if isinstance(one.fields, KeepAlive) and not self._changes.concern(one.fields):
            self._insert(self._fixed, one)
        else:
            self._changes.add(changed_lease(one.fields))
            self.append(one)

    def add_first(self, one: Submitted) -> None:
        """Queue a command of the leader before all others."""
        self._insert(0, one)

    def _insert(self, index: int, one: Submitted) -> None:
        if index < len(self):
            one.arrived_s = self[index].arrived_s
        self.insert(index, one)
        self._fixed += 1

    def _forget(self, taken: list[Submitted]) -> None:
        if self._changes:
            for one in taken:
                self._changes.remove(changed_lease(one.fields))

    def take_batch(self, pending: Iterable[list[Submitted]]) -> Batch:
        """Remove and return the oldest commands that fit in one batch, and always at least one.

        A batch is limited by its bytes, its number of commands, and its weight: the estimated time to apply it.
        pending: the batches that are proposed and not applied yet. The estimate needs them, because a command takes
        longer if it reads a large value, and one of these batches may be about to write that value.
        """
        limits = self._limits
        all_fit = self.size_bytes <= limits.batch_bytes_max and len(self) <= limits.batch_commands_max
        # In the usual case, all queued commands fit and none can take long to apply, so none has to be weighed.
        if all_fit and not self.may_be_heavy:
            commands = [*self]
            self.clear()
            self._changes.clear()
            self.size_bytes, self.was_full, self._fixed = 0, False, 0
            return Batch(commands)
        scale = _scale(self._machine, pending)
        size, weight_ms, commands = 0, 0.0, []
        while self and len(commands) < limits.batch_commands_max:
            size += len(self[0].command)
            if commands and size > limits.batch_bytes_max:
                break
            weight_ms += scale.weight_ms(self[0].fields)
            if commands and weight_ms > BATCH_WEIGHT_MS_MAX:
                break
            commands.append(self.popleft())
            self.size_bytes -= len(commands[-1].command)
        self._forget(commands)
        # If renewals fill whole batches, they could starve the writes. Those that wait now are then passed no more.
        has_write = any(one.fields.op != KEEP_ALIVE for one in commands)
        self._fixed = max(0, self._fixed - len(commands)) if has_write else len(self)
        self.was_full = bool(self)
        self.may_be_heavy = self.was_full  # Any command that is left may be a heavy one.
        # If the loop ended because of the weight, `weight_ms` includes the command that did not fit.
        return Batch(commands, is_heavy=weight_ms > BATCH_WEIGHT_MS_MAX)

    def take_older(self, before_s: float, renewals_before_s: float) -> list[Submitted]:
        """Take the commands that arrived before the first time. Renewals must also precede the second one."""
        older: list[Submitted] = []
        kept: list[Submitted] = []
        for one in _take_older(self, before_s):
            is_kept = one.fields.op == KEEP_ALIVE and one.arrived_s >= renewals_before_s
            (kept if is_kept else older).append(one)
        self.extendleft(reversed(kept))
        self._forget(older)
        self._fixed = max(len(kept), self._fixed - len(older))
        self.size_bytes -= sum(len(one.command) for one in older)
        return older


class LargeQueue(deque[Submitted]):
    """Large commands, oldest first. None of them overtakes an earlier command of its session."""

    __slots__ = ("_behind_s", "_has_turn", "_limits", "_machine", "_small", "_was_passed", "in_flight")

    def __init__(self, limits: KvLimits, machine: Machine, small: SmallQueue) -> None:
        self._small = small
        self._has_turn = False  # whether the latest batch was one of small commands
        self._was_passed = False  # whether a renewal has gone first since the latest batch of large ones
        self._limits = limits
        self._machine = machine
        self.in_flight: dict[Slot, float] = {}  # when each open slot of large commands was proposed
        self._behind_s = -math.inf  # when the oldest command was last seen waiting for small ones

    def is_next(self) -> bool:
        """Whether the oldest command goes before the small ones. If those fill whole batches, the queues take turns.

        They also take turns if the small ones begin with a renewal, and the renewal has the first turn.
        """
        small = self._small
        if not small:
            return True
        if small[0].fields.op == KEEP_ALIVE and not self._was_passed:
            return False
        is_due = self[0].arrived_s <= small[0].arrived_s or (self._has_turn and small.was_full)
        return is_due and not self._waits_for_its_session()

    def on_small_batch(self, batch: Batch) -> None:
        """Note that small commands have had their turn."""
        self._has_turn = True
        self._was_passed = bool(self) and (self._was_passed or batch.commands[0].fields.op == KEEP_ALIVE)

    def changes_a_lease_of(self, renewal: KeepAlive) -> bool:
        """Whether one of the commands grants or revokes a lease of this renewal."""
        return any((lease := changed_lease(one.fields)) and lease in renewal.leases for one in self)

    def _waits_for_its_session(self) -> bool:
        """Whether a small command that its client has sent before the oldest command is still queued."""
        session, seq, arrived_s = self[0].fields.session, self[0].fields.seq, self[0].arrived_s
        earlier = takewhile(lambda one: one.arrived_s <= arrived_s, self._small)
        return any(one.fields.session == session and one.fields.seq < seq for one in earlier)

    def is_held_back(self, now_s: float, backlog_bytes: int) -> bool:
        """Whether earlier commands still saturate the links or disks. backlog_bytes: what waits for the local disk."""
        return now_s - next(iter(self.in_flight.values()), now_s) > LARGE_AGE_S or backlog_bytes > LARGE_BACKLOG_BYTES

    def take_batch(self, pending: Iterable[list[Submitted]]) -> Batch:
        """Take the oldest commands that fit in one batch, one at least. pending: the batches not applied yet."""
        scale = _scale(self._machine, pending)
        self._has_turn = self._was_passed = False
        commands, size = [self.popleft()], 0
        weight_ms = scale.weight_ms(commands[0].fields)
        bytes_max = min(LARGE_BATCH_BYTES, self._limits.batch_bytes_max)
        while self and len(commands) < self._limits.batch_commands_max and not self._waits_for_its_session():
            size += len(commands[-1].command)
            weight_ms += scale.weight_ms(self[0].fields)
            if size + len(self[0].command) > bytes_max or weight_ms > BATCH_WEIGHT_MS_MAX:
                break
            commands.append(self.popleft())
        return Batch(commands, weight_ms > BATCH_WEIGHT_MS_MAX)

    def take_older(self, before_s: float) -> list[Submitted]:
        """Take the commands that arrived before this time."""
        return _take_older(self, before_s)

    def take_overdue(self, now_s: float, wait_s: float) -> list[Submitted]:
        """Take the commands that have waited for `wait_s`, or half as long again if small ones have held them up.

        Small commands may wait for `wait_s` too. A large command that follows them in its session would otherwise be
        refused at the very moment at which it is next.
        """
        if self and self._waits_for_its_session():
            self._behind_s = now_s
        was_held_up = now_s - self._behind_s <= wait_s / 2
        return self.take_older(now_s - (1.5 * wait_s if was_held_up else wait_s))

    def take_copy(self, retry: Command) -> Submitted | None:
        """Take the queued copy of a command that its client has sent again, if there is one."""
        for one in self:
            if retry.session and (one.fields.session, one.fields.seq) == (retry.session, retry.seq):
                self.remove(one)
                return one
        return None


def _scale(machine: Machine, pending: Iterable[list[Submitted]]) -> CostEstimator:
    return CostEstimator(machine.store, (one.fields for batch in pending for one in batch))


def _take_older(queue: deque[Submitted], before_s: float) -> list[Submitted]:
    older = []
    while queue and queue[0].arrived_s < before_s:
        older.append(queue.popleft())
    return older
