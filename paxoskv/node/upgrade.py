"""Decides when the log starts to require this release, which closes the way back to the previous one (P35).

The leader lists the features that a batch needs in its header. A feature may also change how old commands are applied,
as STRICT_EXPIRY does. No command needs such a feature, so the leader adds it when

- a command needs a feature that the previous release lacks, which closes the way back anyway, or
- a cluster that has only ever run this release has a lease or a key with a TTL. Until then it makes no difference.

In any other cluster, no command of the previous release closes the way back.
"""

from __future__ import annotations

from collections.abc import Iterable

from paxoskv.kv import gate
from paxoskv.kv.commands import CLOSE_SESSION
from paxoskv.kv.machine import Machine
from paxoskv.kv.operations import EXPIRING
from paxoskv.kv.schema import Command, Grant
from paxoskv.node.handshake import Handshake


class Upgrade:
    """Chooses the features in the header of each batch."""

    def __init__(self, machine: Machine, handshake: Handshake) -> None:
        self._machine = machine
        self._handshake = handshake

    def added_to(self, batch: Iterable[Command], needed: tuple[str, ...]) -> tuple[str, ...]:
        """Return the features for the header of a batch, whose commands need those in `needed`."""
        missing = gate.FEATURES - self._machine.features
        if not missing or not self._is_due(batch, needed):
            return needed
        return tuple(sorted({*needed, *filter(self._handshake.all_understand, missing)}))

    def _is_due(self, batch: Iterable[Command], needed: tuple[str, ...]) -> bool:
        if not gate.PREVIOUS_FEATURES.issuperset((*needed, *self._machine.features)):
            return True
        if not self._handshake.announcements.is_uniform:
            return False
        has_grant = any(command.op > CLOSE_SESSION and isinstance(command, Grant) for command in batch)
        return has_grant or EXPIRING in needed or self._machine.has_time_limits
