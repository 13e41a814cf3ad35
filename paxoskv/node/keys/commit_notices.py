"""Lets followers learn of a commit before the next regular heartbeat, so that their watches and reads are not late."""

from __future__ import annotations

from functools import partial

from paxoskv.net import protocol
from paxoskv.node.keys.proposals import Proposals
from paxoskv.node.peers.messages import Forwarded
from paxoskv.node.replication.engine import Engine
from paxoskv.paxos.ballot import NodeId, Slot
from paxoskv.scheduler import Loop

QUIET_S = 0.002
"""The next proposal announces a commit at no cost. The leader waits this long for one."""


class CommitNotices:
    """Sends and receives these announcements."""

    def __init__(self, engine: Engine, proposals: Proposals, loop: Loop) -> None:
        self._engine = engine
        self._proposals = proposals
        self._call_later = loop.call_later
        self._is_waiting = False
        self._heard_slot = 0

    def on_applied(self) -> None:
        """A slot was applied. A leader announces it, unless another proposal follows soon."""
        if not self._is_waiting and self._engine.leads and self._proposals.is_idle:
            self._is_waiting = True
            self._call_later(QUIET_S, partial(self._announce, self._engine.machine.applied_slot))

    def _announce(self, slot: Slot) -> None:
        self._is_waiting = False
        if slot != self._engine.machine.applied_slot:
            self.on_applied()
        elif self._proposals.is_idle:
            self._engine.announce_commit()

    def on_forwarded(self, peer: NodeId, forwarded: Forwarded) -> None:
        """The leader has answered a forwarded write. Apply its slot here before the client gets the answer."""
        match forwarded.answer:
            case protocol.OK, ballot, (_, _, int(slot), *_) if (
                slot > self._heard_slot and ballot == self._engine.ballot
            ):
                self._heard_slot = slot
                self._engine.on_commit(peer, self._engine.ballot, slot)
