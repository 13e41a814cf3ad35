"""Keeps the state within the cluster's quota, which is the smallest that a member has announced (P60).

The leader decides, before a command enters the log. So the quota needs no new kind of command, and also protects
members that run an earlier release. `paxoskv.kv.quota` says how it is divided.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from paxoskv.kv.commands import NUMBER_MAX, close_session
from paxoskv.kv.gate import Entry, admit
from paxoskv.kv.growth import GROWTH_MAX, Growth, is_essential
from paxoskv.kv.members import FORMER
from paxoskv.kv.quota import WARNING_SHARE, Usage, megabytes
from paxoskv.kv.rights import Rights
from paxoskv.kv.schema import Command
from paxoskv.net import protocol
from paxoskv.node.answers import Refusal, Waiter
from paxoskv.node.config import NodeConfig
from paxoskv.node.peers.handshake import Handshake
from paxoskv.node.peers.mesh import PeerSink
from paxoskv.node.replication.engine import Engine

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
        self._level = logging.INFO
        self._log_s = 0.0
        self._reserve_end_bytes: int | None = None  # the size of the data at which the reserve is used up
        self.unchecked_bytes = 0  # commands of this size in all are sure to fit, and are proposed without a check

    def check(self) -> None:
        """Follow the announcements of the members, and log when the store fills up or has room again."""
        machine = self._engine.machine
        announced, own = self._handshake.announcements.of, (self._limits.quota_bytes, self._engine.replica.node)
        members = [one.node for one in self._handshake.roster.members if one.part != FORMER and one.node in announced]
        others = [(announced[node].quota_bytes, node) for node in members if announced[node].quota_bytes]
        quota_bytes, self._smallest = min([own, *others])
        if quota_bytes != machine.quota_bytes:
            machine.quota_bytes, self.unchecked_bytes = quota_bytes, 0
        usage = machine.usage()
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
        usage, growth = machine.usage(), Growth(machine.store, machine.rights)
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
            elif usage.is_full and not (size_bytes <= room_bytes and is_essential(command)):
                why = (
                    "the store is full, so this attempt was not applied. It has reached the quota of"
                    f" {megabytes(usage.quota_bytes)} that node {self._smallest} sets. Delete keys, or give the nodes"
                    " more memory or a higher quota_bytes"
                )
                yield Refusal(protocol.NOT_CHANGED, why, 0, protocol.OVER_QUOTA)
            else:
                room_bytes -= size_bytes
                admitted.add(numbers)
                yield None

    def refuse(self, waiter: Waiter, refusal: Refusal) -> None:
        """Send a refusal. A follower without a quota is told of a full disk, which it can report to etcd's clients."""
        if refusal.detail == protocol.OVER_QUOTA and isinstance(waiter.sink, PeerSink):
            announced = self._handshake.announcements.of.get(waiter.sink.peer)
            if announced is not None and not announced.quota_bytes:
                refusal = Refusal(protocol.DISK_FULL, refusal.message, detail=protocol.OVER_QUOTA)
        waiter.refuse(refusal)

    def _room_bytes(self, usage: Usage) -> int:
        """Return how much the data may grow. In a full store that is the rest of the reserve.

        The reserve begins at the size that the full store has, because that may be far above the quota.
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
            owner = rights.owners.get((Rights.SESSION, session))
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
            "quota_used_bytes": lambda: usage().used_bytes,
            "quota_exceeded": lambda: usage().is_full,
            "quota_parts": lambda: usage().parts,
        }
