"""Decides when the log starts to require this release, which closes the way back to the previous one (P35).

The leader lists the features that a batch needs in its header. A feature may also change how old commands are applied,
as STRICT_EXPIRY does. No command needs such a feature, so the leader adds all that the members support when

- an operator finishes the upgrade,
- a command needs a feature that the previous release lacks, which closes the way back anyway, or
- a cluster that has only ever run this release has a lease or a key with a TTL, or comes near a limit that
  LARGE_STORE lifts. Until then it makes no difference.

In a cluster that was upgraded, no command of the previous release closes the way back.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from paxoskv.kv import gate
from paxoskv.kv.commands import PUT
from paxoskv.kv.limits import SESSIONS_DEFAULT
from paxoskv.kv.operations import EXPIRING
from paxoskv.kv.schema import Command, DeleteRange, Grant, Txn
from paxoskv.kv.weights import is_large
from paxoskv.net import protocol
from paxoskv.node.answers import Done, Refusal
from paxoskv.node.peers.handshake import Handshake
from paxoskv.node.replication.engine import Engine
from paxoskv.paxos.ballot import Ballot

_PUTS = {gate.COMMANDS[PUT]}
"""A batch of plain puts brings no reason to add features, and is the most common one."""
_GRANTS = frozenset(kind for kind in gate.COMMANDS.values() if issubclass(kind, Grant))
_RANGED = frozenset(kind for kind in gate.COMMANDS.values() if issubclass(kind, DeleteRange | Txn))


class Upgrade:
    """Chooses the features in the header of each batch."""

    def __init__(self, engine: Engine, handshake: Handshake) -> None:
        self._engine = engine
        self._handshake = handshake
        self._asked_in: Ballot | None = None  # a request to finish ends with the leadership that has received it

    def gauges(self) -> dict[str, Callable[[], Any]]:
        """Return the status fields about versions."""
        return {
            "can_downgrade": lambda: self._engine.machine.features <= gate.PREVIOUS_FEATURES,
            "was_upgraded": lambda: not self._handshake.announcements.is_uniform,
        }

    @property
    def _missing(self) -> frozenset[str]:
        """The features of this release that the log does not require yet."""
        return gate.FEATURES - self._engine.machine.features

    def features_for(self, batch: Iterable[Command], needed: tuple[str, ...]) -> tuple[str, ...]:
        """Return the features for the header of a batch, whose commands need those in `needed`."""
        kinds = set(map(type, batch))
        if (kinds == _PUTS and self._asked_in is None) or not self._missing or not self._is_due(batch, kinds, needed):
            return needed
        self._asked_in = None
        return tuple(sorted({*needed, *filter(self._handshake.all_support, self._missing)}))

    def _is_due(self, batch: Iterable[Command], kinds: set[type[Command]], needed: tuple[str, ...]) -> bool:
        machine = self._engine.machine
        if self._asked_in == self._engine.ballot or not gate.PREVIOUS_FEATURES.issuperset((*needed, *machine.features)):
            return True
        if not self._handshake.announcements.is_uniform:
            return False
        if EXPIRING in needed or machine.has_time_limits or 2 * machine.sessions > SESSIONS_DEFAULT:
            return True
        if not kinds.isdisjoint(_RANGED) and any(is_large(machine.store, command) for command in batch):
            return True
        return not kinds.isdisjoint(_GRANTS)

    def finish(self, is_dry_run: bool, done: Done[bool]) -> bool:
        """Put the missing features into the next batch, and return whether one is due for that.

        The client asks again until the log has them.
        """
        is_finished = not self._missing
        if not is_finished and not self._engine.leads:
            done(Refusal(protocol.UNAVAILABLE, "this node does not lead, and only the leader finishes an upgrade"))
        elif why_not := self._why_not():
            done(Refusal(protocol.NOT_CHANGED, why_not, 0))
        else:
            done(is_finished)
            if not is_finished and not is_dry_run:
                self._asked_in = self._engine.ballot
                return True
        return False

    def _why_not(self) -> str | None:
        """Return which member prevents the end of the upgrade, or None."""
        handshake = self._handshake
        for node in (member.node for member in handshake.roster.members):
            if not all(handshake.supports(node, feature) for feature in self._missing):
                if handshake.has_spoken(node):
                    return f"node {node} runs an older version: upgrade it first"
                return f"node {node} is not known to run this version: start it with this version, or remove it"
        return None
