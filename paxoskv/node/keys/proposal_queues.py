"""The two queues of commands that wait for a slot. Small commands may overtake large ones (P46)."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterable
from itertools import takewhile

from msgspec import Struct

from paxoskv.kv.command_schema import Command
from paxoskv.kv.commands import KEEP_ALIVE
from paxoskv.kv.estimates.command_cost import CostEstimator
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.state_machine import Machine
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


class Submitted(Struct, gc=False):
    """A command that waits for its slot, or for its answer."""

    command: bytes
    fields: Command  # `command`, decoded
    waiter: Waiter
    arrived_s: float


class Batch(Struct, gc=False):
    """The commands for one slot."""

    commands: list[Submitted]
    is_heavy: bool = False  # it takes long to apply, so the next slot has to wait for it (P42)


class SmallQueue(deque[Submitted]):
    """The small commands that wait for a slot, oldest first.

    Whoever appends a command also updates `size_bytes` and `may_be_heavy`. A method for that would slow every put.
    """

    __slots__ = ("_limits", "_machine", "may_be_heavy", "size_bytes", "was_full")

    def __init__(self, limits: KvLimits, machine: Machine) -> None:
        self._limits = limits
        self._machine = machine
        self.size_bytes = 0
        self.may_be_heavy = False  # whether a command may take longer than a plain put
        self.was_full = False  # whether the last batch left some commands behind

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
            self.size_bytes, self.was_full = 0, False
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
        self.size_bytes -= sum(len(one.command) for one in older)
        return older


class LargeQueue(deque[Submitted]):
    """Large commands, oldest first. None of them overtakes an earlier command of its session.

    has_turn: the latest batch was one of small commands.
    """

    __slots__ = ("_behind_s", "_limits", "_machine", "_small", "has_turn", "in_flight")

    def __init__(self, limits: KvLimits, machine: Machine, small: SmallQueue) -> None:
        self._small = small
        self.has_turn = False
        self._limits = limits
        self._machine = machine
        self.in_flight: dict[Slot, float] = {}  # when each open slot of large commands was proposed
        self._behind_s = -math.inf  # when the oldest command was last seen waiting for small ones

    def is_next(self) -> bool:
        """Whether the oldest command goes before the small ones. If those fill whole batches, the queues take turns."""
        small = self._small
        if not small:
            return True
        is_due = self[0].arrived_s <= small[0].arrived_s or (self.has_turn and small.was_full)
        return is_due and not self._waits_for_its_session()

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
