"""Keeps the state within the cluster's quota: the one that an operator has set, or the smallest of the voters (P60).

It is never more than the memory of every voter holds, because deletes and checkpoints need memory too.
The leader decides, before a command enters the log.
`paxoskv.kv.quota_usage` says how it is divided.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from paxoskv.kv.command_schema import Command
from paxoskv.kv.commands import NUMBER_MAX, close_session
from paxoskv.kv.estimates.memory_growth import (
    GROWTH_MAX,
    GrowthEstimator,
    is_essential,
    is_long_grant,
    is_move,
    is_removal,
    is_small_change,
)
from paxoskv.kv.limits import QUOTA_BYTES_MAX
from paxoskv.kv.members import VOTER
from paxoskv.kv.permissions import Permissions
from paxoskv.kv.quota_usage import WARNING_SHARE, Usage, is_too_small, megabytes
from paxoskv.kv.validation import Entry, admit
from paxoskv.net import protocol
from paxoskv.node.config import NodeConfig
from paxoskv.node.peers.handshake import Handshake
from paxoskv.node.peers.mesh import PeerSink
from paxoskv.node.replication.engine import Engine
from paxoskv.node.request_types import Refusal, Waiter
from paxoskv.paxos.ballot import NodeId

CLOSED_SESSIONS_MAX = 2000
"""The most sessions that are closed at once."""

LOG_S = 10.0
"""The shortest time between two log lines about the quota. A store at its limit may cross it with every write."""

log = logging.getLogger(__name__)


class Quota:
    """Decides which writes fit, and which sessions have to go."""

    def __init__(self, config: NodeConfig, engine: Engine, handshake: Handshake) -> None:
        self._limits = config.kv_limits
        self._engine = engine
        self._handshake = handshake
        self._smallest = engine.replica.node  # the member whose quota applies
        self._applied = (0, False)  # the quota from which `unchecked_bytes` was counted, and whether memory was short
        self.short_of_memory: list[NodeId] = []  # the voters that have no memory for more data; see `MemoryPressure`
        self._level = logging.INFO
        self._log_s = 0.0
        self._reserve_end_bytes: int | None = None  # the size of the data at which the reserve is used up
        self.unchecked_bytes = 0  # commands of this size in all are sure to fit, and are proposed without a check

    def check(self) -> None:
        """Follow the announcements of the members, and log when the store fills up or has room again."""
        machine = self._engine.machine
        voters = [one.node for one in self._handshake.roster.members if one.part == VOTER]
        quotas = [(size, node) for node in voters if (size := self.announced(node))]
        machine.quota_bytes, self._smallest = min(quotas, default=(self._limits.quota_bytes, self._engine.replica.node))
        machine.safe_quota_bytes, tightest = min(
            ((self._safe_bytes(node), node) for node in voters), default=(QUOTA_BYTES_MAX, 0)
        )
        if machine.set_quota_bytes > machine.safe_quota_bytes:
            self._smallest = tightest
        machine.is_short_of_memory = bool(self.short_of_memory)
        usage = machine.usage()
        quota_bytes = usage.quota_bytes
        if self._applied != (quota_bytes, usage.is_short_of_memory):
            self._applied, self.unchecked_bytes = (quota_bytes, usage.is_short_of_memory), 0
        if not usage.is_full:
            self._reserve_end_bytes = None
        level, message = logging.INFO, "the store has room again"
        if usage.is_full:
            level, message = logging.ERROR, "the store is full: writes that add data are refused"
        elif usage.used_bytes >= WARNING_SHARE * quota_bytes:
            level, message = logging.WARNING, "the store is nearly full"
        if level != self._level and self._engine.clock() >= self._log_s:
            self._level, self._log_s = level, self._engine.clock() + LOG_S
            log.log(level, message, extra={"used_bytes": usage.used_bytes, "quota_bytes": quota_bytes, **usage.parts})

    def announced(self, node: NodeId) -> int:
        """Return a member's own quota, or 0 if it is unknown or its release has none."""
        if node == self._engine.replica.node:
            return self._limits.quota_bytes
        announcement = self._handshake.announcements.of.get(node)
        return 0 if announcement is None else announcement.quota_bytes

    def _safe_bytes(self, node: NodeId) -> int:
        """Return the largest quota that a member's memory holds. One that has not announced it sets no bound."""
        if node == self._engine.replica.node:
            return self._limits.safe_quota_bytes
        announcement = self._handshake.announcements.of.get(node)
        return (announcement.safe_quota_bytes if announcement else 0) or QUOTA_BYTES_MAX

    def why_too_small(self, who: str, quota_bytes: int) -> str | None:
        """Return why a node with this quota cannot be a member, or None if it can. 0 stands for an unknown one."""
        machine = self._engine.machine
        data_bytes = machine.usage().data_bytes
        if not quota_bytes or not is_too_small(quota_bytes, machine.quota_bytes, data_bytes):
            return None
        return (
            f"{who} is too small: its quota is {megabytes(quota_bytes)}, and the present data needs more than"
            f" {megabytes(data_bytes * 8 // 7)}. Give it more memory or a higher quota_bytes, or delete keys"
        )

    def recount(self, bytes_in_flight: int, is_behind: bool) -> bool:
        """Set `unchecked_bytes` from the present state. Return whether all the commands in flight fit into its room.

        is_behind: slots of an earlier leader are not applied yet. They may fill it, so the next batch asks again.
        """
        spare_bytes = self._engine.machine.usage().room_bytes // GROWTH_MAX - bytes_in_flight
        self.unchecked_bytes = 0 if is_behind else spare_bytes
        return spare_bytes > 0

    def refusals(
        self, batch: Iterable[Command], proposed: Iterable[Command], is_behind: bool
    ) -> Iterator[Refusal | None]:
        """Yield for each command of a batch why it is refused, or None.

        proposed: the commands that will be applied before it. is_behind: so will slots of an earlier leader.
        Only the applied state makes a refusal final. Estimates of what is in flight just make the client try again. A
        retry is never refused if its first copy is known to have run, or is in flight (P25).
        """
        machine = self._engine.machine
        usage, growth = machine.usage(), GrowthEstimator(machine.store, machine.rights)
        room_bytes, admitted = self._room_bytes(usage), set()
        for command in proposed:
            room_bytes -= growth.of(command)
            admitted.add((command.session, command.seq))
        for command in batch:
            size_bytes, numbers = growth.of(command), (command.session, command.seq)
            if not size_bytes or numbers in admitted or machine.session_table.has_executed(*numbers):
                yield None
            elif is_behind or (room_bytes <= 0 and not usage.is_full):
                yield Refusal(protocol.OVERLOADED, "the writes in flight may use up the quota")
            elif usage.is_full and size_bytes > _allowance_bytes(command, size_bytes, room_bytes, usage):
                why = f"the store is full, so this attempt was not applied. {self._why_full(usage)}"
                yield Refusal(protocol.NOT_CHANGED, why, 0, protocol.OVER_QUOTA)
            else:
                room_bytes -= size_bytes
                admitted.add(numbers)
                yield None

    def _why_full(self, usage: Usage) -> str:
        if self.short_of_memory:
            cause = f"Node {self.short_of_memory[0]} has no memory for more data"
        elif self._engine.machine.set_quota_bytes > usage.quota_bytes:
            cause = f"The memory of node {self._smallest} holds a quota of only {megabytes(usage.quota_bytes)}"
        else:
            who = "`paxoskv limit` has set" if self._engine.machine.set_quota_bytes else f"node {self._smallest} sets"
            cause = f"It has reached the quota of {megabytes(usage.quota_bytes)} that {who}"
        return f"{cause}. Delete keys, or run `paxoskv doctor` for other ways out"

    def refuse(self, waiter: Waiter, refusal: Refusal) -> None:
        """Send a refusal. A follower without a quota is told of a full disk, which it can report to etcd's clients."""
        if refusal.detail == protocol.OVER_QUOTA and isinstance(waiter.sink, PeerSink):
            announced = self._handshake.announcements.of.get(waiter.sink.peer)
            if announced is not None and not announced.quota_bytes:
                refusal = Refusal(protocol.DISK_FULL, refusal.message, detail=protocol.OVER_QUOTA)
        waiter.refuse(refusal)

    def _room_bytes(self, usage: Usage) -> int:
        """Return how much the data may grow. In a full store that is the rest of the reserve.

        The reserve begins at the size that the full store has, because that may be far above the quota. Any program
        can use it up. A node that leads the full store for the first time since its start grants a new one.
        """
        if not usage.is_full:
            self._reserve_end_bytes = None
            return usage.room_bytes
        if self._reserve_end_bytes is None:
            self._reserve_end_bytes = usage.data_bytes + usage.reserve_bytes
        return self._reserve_end_bytes - usage.data_bytes

    def evictions(self) -> list[Entry]:
        """Return the commands that close sessions, if sessions and their replies exceed their room.

        Refusing their growth instead would also refuse deletes, which need a session and have a reply. A client opens
        another session by itself. To a retry, an early end is the same as an expiry (P25).
        """
        machine = self._engine.machine
        usage, rights = machine.usage(), machine.rights
        if usage.sessions_bytes <= usage.sessions_room_bytes:
            return []
        excess_bytes = usage.sessions_bytes - usage.sessions_room_bytes * 7 // 8
        closes: list[Entry] = []
        for session, size_bytes in machine.session_table.largest_idle():
            owner = rights.owners.get((Permissions.SESSION, session))
            if not rights.is_enforced or owner in rights.users:  # nobody can use or close any other, so it expires
                closes.append(admit(close_session(session, NUMBER_MAX, NUMBER_MAX - 1), self._limits, owner))
            excess_bytes -= size_bytes
            if excess_bytes <= 0 or len(closes) == CLOSED_SESSIONS_MAX:
                break
        return closes

    def gauges(self) -> dict[str, Callable[[], Any]]:
        """Return the status fields about the quota."""
        usage = self._engine.machine.usage
        return {
            "quota_bytes": lambda: usage().quota_bytes,
            "quota_node": lambda: self._smallest,
            "quota_is_set": lambda: bool(self._engine.machine.set_quota_bytes),
            "quota_set_bytes": lambda: self._engine.machine.set_quota_bytes,
            "short_of_memory": lambda: self.short_of_memory,
            "quota_used_bytes": lambda: usage().used_bytes,
            "quota_exceeded": lambda: usage().is_full,
            "quota_parts": lambda: usage().parts,
        }


def _allowance_bytes(command: Command, size_bytes: int, reserve_bytes: int, usage: Usage) -> int:
    """Return how much a command may take from what is left of the reserve.

    Small changes, long leases and the moves of queues leave half of it to locks and claims. A removal always passes.
    """
    if is_removal(command):
        return size_bytes
    shared_bytes = reserve_bytes - usage.reserve_bytes // 2
    if is_essential(command):
        return shared_bytes if is_long_grant(command) else reserve_bytes
    return shared_bytes if is_small_change(command, size_bytes) or is_move(command) else 0
