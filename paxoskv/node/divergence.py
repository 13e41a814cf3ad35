"""Compares the state here with those of the other members all the time, and takes a wrong one out of service (P49).

A node whose state is not that of the majority goes on voting: its promises and votes are as good as ever, only what it
made of the log is wrong. It neither leads nor answers reads, gives its state to nobody, and loads that of a member of
the majority; then it serves again. Without a majority nobody knows who is right: then everything stays as it is, for
a person to decide.

A node that began with another state than the majority is out of service too, but does not load theirs: what it has may
be the only copy of a backup (P50).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection, Mapping
from typing import Protocol

from paxoskv.node.checkpointer import Checkpointer
from paxoskv.node.digests import Digests, Verdict, named
from paxoskv.node.engine import Engine
from paxoskv.node.founders import Founders
from paxoskv.paxos.ballot import NodeId, Slot
from paxoskv.storage.checkpoints import Checkpoints
from paxoskv.storage.directory import quarantine
from paxoskv.storage.errors import DiskFull

TELL_S = 1.0

DISPUTE_S = 5.0
"""After so long nobody is waited for any more who could make a majority."""

log = logging.getLogger(__name__)


class Peers(Protocol):
    """The mesh, as far as it matters here."""

    @property
    def connected(self) -> list[int]:
        """The peers to which frames leave just now."""

    def tell_digests(self, marks: Mapping[Slot, str], needed_slot: Slot) -> None:
        """Tell the digests of slots to all peers that know what they are."""


class Divergence:
    """Tells and hears digests, and acts on what they show.

    fetch: takes over the state of a peer, unless that is under way. on_wrong: the state here turned out to be wrong,
    and whoever was told of it has to go. clock: monotonic seconds.

    What is told: the digests of the last slots and 0; or, from a node whose state is wrong, none, and the slot from
    which on a checkpoint is of use to it.
    """

    def __init__(
        self,
        digests: Digests,
        engine: Engine,
        checkpoints: Checkpoints,
        checkpointer: Checkpointer,
        peers: Peers,
        fetch: Callable[[NodeId], None],
        on_wrong: Callable[[str], None],
        clock: Callable[[], float],
        founders: Founders,
    ) -> None:
        self._digests = digests
        self._engine = engine
        self._checkpoints = checkpoints
        self._checkpointer = checkpointer
        self._peers = peers
        self._fetch = fetch
        self._on_wrong = on_wrong
        self._clock = clock
        self._founders = founders
        self._is_apart = False
        self._dispute: Verdict | None = None
        self._disputed_s = 0.0
        self._told: tuple[NodeId, ...] = ()
        self._right: Collection[NodeId] = ()
        self._turn = 0
        self._is_noted = False

    def begin(self) -> None:
        """Go on where the last process has ended; before anybody is served."""
        if self._checkpoints.wrong:
            log.warning("the state here was wrong before the restart")
            self._withdraw(self._checkpoints.wrong)
            self._is_noted = True

    def hear(self, peer: NodeId, marks: Mapping[Slot, str], needed_slot: Slot) -> None:
        """A peer tells its digests, or that its state is wrong and what it needs."""
        self._digests.hear(peer, marks)
        if needed_slot:
            self._checkpointer.on_needed(needed_slot)

    def error(self) -> str | None:
        """Return what is wrong with the state here, None if nothing is known to be."""
        error = self._engine.distrusted or self._founders.error()
        if error is not None:
            return error
        if self._dispute is None or self._clock() - self._disputed_s < DISPUTE_S:
            return None
        groups = " and ".join(named(group) for group in self._dispute.groups)
        return (
            f"the states of {groups} differ at slot {self._dispute.slot}, and there is no majority. The journal is not"
            " trimmed until they agree. Start any members that are down, or decide which state is right (`paxoskv"
            " docs operations`, Diverged states)"
        )

    async def run(self) -> None:
        """Compare from time to time, until cancelled. Raises: StorageError."""
        while True:
            await asyncio.sleep(TELL_S)
            if self._stands_apart():
                continue
            if self._engine.distrusted is None:
                self._compare()
            if self._engine.distrusted is not None:
                await self._recover()

    def _stands_apart(self) -> bool:
        """Whether a majority began with another state, or has another log; then nobody is told anything of ours.

        A node with another log must not start again: it would learn what it lacks from the others, write over what it
        alone has, and teach them the rest (P51).
        """
        estranged = self._engine.replica.estranged
        if (self._founders.is_alone or estranged is not None) != self._is_apart:
            self._is_apart = not self._is_apart
            if estranged is not None:
                quarantine(self._checkpoints.folder.directory, estranged)
            reason = estranged or (self._founders.error() if self._is_apart else self._checkpoints.wrong or None)
            self._engine.distrust(reason)
            if reason is not None:
                self._on_wrong(reason)
        return self._is_apart

    def _compare(self) -> None:
        """Tell the others how things are here, and look at what they have told."""
        self._engine.machine.mark()
        self._peers.tell_digests(self._digests.to_tell(), 0)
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
            self._tell_of_others(verdict)
            return
        self._right = verdict.majority
        self._withdraw(
            f"the state of this node differs from that of {named(verdict.majority)} at slot {verdict.slot}: it answers"
            " no reads and does not lead until it has loaded theirs"
        )

    def _tell_of_others(self, verdict: Verdict) -> None:
        wrong = tuple(node for group in verdict.groups[1:] for node in group)
        if wrong != self._told:
            log.error("the state of other members is wrong", extra={"nodes": wrong, "slot": verdict.slot})
        self._told = wrong

    def _withdraw(self, reason: str) -> None:
        """Take this node out of service."""
        log.error("the state here is wrong", extra={"reason": reason})
        self._is_noted = False
        self._digests.is_suspect = True
        self._engine.distrust(reason)
        self._on_wrong(reason)

    async def _recover(self) -> None:
        """Note durably that no checkpoint here may be relied on, and ask one peer after the other for a right one."""
        if not self._is_noted:
            try:
                await self._checkpoints.condemn(self._engine.distrusted or "")
            except DiskFull as error:  # nor is there room for another state
                log.error("cannot record on disk that this node's state is wrong", extra={"reason": str(error)})
                return
            self._is_noted = True
        self._peers.tell_digests({}, max(1, self._engine.replica.log.compacted_slot))
        sources = [peer for peer in self._peers.connected if not self._right or peer in self._right]
        if sources:
            self._turn += 1
            self._fetch(sources[self._turn % len(sources)])
