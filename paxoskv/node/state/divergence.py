"""Continuously compares this node's state with its peers', and takes a wrong state out of service (P49).

A node whose state differs from the majority's keeps voting. Its promises and votes are still valid, and only the result
of applying the log is wrong. It does not lead, answer reads or send its state to anyone. It loads the state of a member
of the majority, and then serves again. If there is no majority, nothing is changed and an operator has to decide.

A node that was founded with a different state than the majority is also out of service. It does not load the majority's
state, because its own may be the only copy of a backup (P50).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection

from paxoskv.node.peers.mesh import Mesh
from paxoskv.node.peers.messages import StateDigests
from paxoskv.node.peers.roster import named
from paxoskv.node.replication.engine import Engine
from paxoskv.node.state.checkpointer import Checkpointer
from paxoskv.node.state.digests import Verdict
from paxoskv.node.state.state_transfer import StateTransfer
from paxoskv.paxos.ballot import NodeId
from paxoskv.storage.data_directory import quarantine
from paxoskv.storage.errors import DiskFull

COMPARE_S = 1.0
"""Heavy writes shorten this to a quarter, because the journal keeps all votes that no other member has confirmed."""

DISPUTE_S = 5.0
"""A disagreement without a majority is reported as an error after this time."""

log = logging.getLogger(__name__)


class Divergence:
    """Sends and receives digests, and acts on differences.

    on_wrong: called when this node's state is found to be wrong. Clients that have seen it must be disconnected.
    """

    def __init__(
        self,
        engine: Engine,
        mesh: Mesh,
        checkpointer: Checkpointer,
        transfer: StateTransfer,
        clock: Callable[[], float],
        on_wrong: Callable[[str], None],
    ) -> None:
        self._engine = engine
        self._mesh = mesh
        self._founders = mesh.handshake.founders
        self._checkpointer = checkpointer
        self._checkpoints = checkpointer.checkpoints
        self._digests = checkpointer.digests
        self._transfer = transfer
        self._clock = clock
        self._on_wrong = on_wrong
        self._is_apart = False
        self._dispute: Verdict | None = None
        self._disputed_s = 0.0
        self._logged_wrong: tuple[NodeId, ...] = ()
        self._right: Collection[NodeId] = ()
        self._wrong_slot = 0
        self._turn = 0
        self._is_noted = False
        mesh.on(StateDigests, self._on_digests)

    def begin(self) -> None:
        """Stay out of service if the state was wrong before the restart. Call this before serving clients."""
        if self._checkpoints.wrong:
            log.warning("the state here was wrong before the restart")
            self._withdraw(self._checkpoints.wrong)
            self._is_noted = True

    def _on_digests(self, peer: NodeId, message: StateDigests) -> None:
        """Receive a peer's digests, or its request for a checkpoint because its state is wrong."""
        self._digests.hear(peer, dict(message.marks))
        if message.needed_slot:
            self._checkpointer.sender.needed_slot = message.needed_slot

    def error(self) -> str | None:
        """Return the known problem with this node's state, or None."""
        error = self._engine.distrusted or self._founders.error()
        if error is not None:
            return error
        if self._dispute is None or self._clock() - self._disputed_s < DISPUTE_S:
            return None
        groups = " and ".join(named(group) for group in self._dispute.groups)
        return (
            f"the states of {groups} differ at slot {self._dispute.slot}, and there is no majority. The journal is not"
            " trimmed until they agree. Start any members that are down, or decide which state is right (`paxoskv"
            " docs repairs`, Diverged states)"
        )

    async def run(self) -> None:
        """Compare the states periodically, until cancelled. Raises: StorageError."""
        while True:
            await asyncio.sleep(COMPARE_S / 4 if self._checkpointer.has_heavy_writes() else COMPARE_S)
            if self._engine.is_loading or self._stands_apart():
                continue
            if self._engine.distrusted is None:
                self._compare()
            if self._engine.distrusted is not None:
                await self._recover()

    def _stands_apart(self) -> bool:
        """Return whether a majority has a different founding state or log. If so, this node sends no digests.

        A node with a different log must not restart. It would fetch its missing slots from the others, overwrite the
        slots that only it has, and send them the rest (P51).
        """
        log_conflict = self._engine.replica.log_conflict
        if (self._founders.is_alone or log_conflict is not None) != self._is_apart:
            self._is_apart = not self._is_apart
            if log_conflict is not None:
                quarantine(self._checkpoints.folder.directory, log_conflict)
            reason = log_conflict or (self._founders.error() if self._is_apart else self._checkpoints.wrong or None)
            self._engine.distrust(reason)
            if reason is not None:
                self._on_wrong(reason)
        return self._is_apart

    def _compare(self) -> None:
        """Send this node's digests, and compare them with those received."""
        self._engine.machine.mark()
        self._mesh.broadcast(StateDigests(tuple(sorted(self._digests.to_send().items())), 0))
        verdict, me = self._digests.judge(), self._engine.replica.node
        founding = self._founders.agreed(self._digests.agreed_slot)
        if founding is not None:
            self._engine.machine.founding = founding
        self._digests.is_suspect = verdict is not None and me not in verdict.majority
        if verdict is None or verdict.majority:
            self._dispute = None
        elif self._dispute is None:
            self._dispute, self._disputed_s = verdict, self._clock()
        if verdict is None or not verdict.majority:
            return
        if me in verdict.majority:
            self._log_wrong_members(verdict)
            return
        self._right = verdict.majority
        self._withdraw(
            f"the state of this node differs from that of {named(verdict.majority)} at slot {verdict.slot}: it answers"
            " no reads and does not lead until it has loaded theirs"
        )

    def _log_wrong_members(self, verdict: Verdict) -> None:
        wrong = tuple(node for group in verdict.groups[1:] for node in group)
        if wrong != self._logged_wrong:
            log.error("the state of other members is wrong", extra={"nodes": wrong, "slot": verdict.slot})
        self._logged_wrong = wrong

    def _withdraw(self, reason: str) -> None:
        """Take this node out of service."""
        log.error("the state here is wrong", extra={"reason": reason})
        self._is_noted = False
        self._wrong_slot = self._engine.machine.applied_slot
        self._digests.is_suspect = True
        self._engine.distrust(reason)
        self._on_wrong(reason)

    async def _recover(self) -> None:
        """Durably mark the local checkpoints as wrong, and ask the peers in turn for a correct one.

        It must be from after the difference. Otherwise this node would apply the same slots, and may repeat its error.
        """
        if not self._is_noted:
            try:
                await self._checkpoints.condemn(self._engine.distrusted or "")
            except DiskFull as error:  # then there is no room for a peer's state either
                log.error("cannot record on disk that this node's state is wrong", extra={"reason": str(error)})
                return
            self._is_noted = True
        needed_slot = max(1, self._wrong_slot, self._engine.replica.log.compacted_slot)
        self._mesh.broadcast(StateDigests((), needed_slot))
        sources = [peer for peer in self._mesh.connected if not self._right or peer in self._right]
        if sources:
            self._turn += 1
            self._transfer.on_behind(sources[self._turn % len(sources)], needed_slot)
