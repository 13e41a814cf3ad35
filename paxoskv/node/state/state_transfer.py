"""Copies the whole state from a peer when the slots that this node needs next have been trimmed (P15, P16).

It does the same when this node's state is wrong (P49). The peer's state then replaces ours even if it is older. The log
is still correct, so the slots in between are applied again.

A node must not need memory for two states. So it drops a large one before it loads the peer's, once that is verified on
disk. Meanwhile it serves no client and writes no checkpoint. Its own checkpoints stay until the new state is loaded, so
a restart at any point finds a whole state.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress

from msgspec.structs import replace

from paxoskv.kv.snapshots.snapshot import BadSnapshot, Verification
from paxoskv.kv.state_machine import Machine
from paxoskv.node.config import NodeConfig
from paxoskv.node.peers.mesh import Mesh
from paxoskv.node.peers.messages import CopyProgress, StatePart, StateRequest
from paxoskv.node.replication.engine import Engine
from paxoskv.node.state.checkpoint_loading import read
from paxoskv.paxos.ballot import NodeId, Slot
from paxoskv.storage.checkpoint_framing import Head
from paxoskv.storage.checkpoints import FETCHED, CheckpointDamaged, Checkpoints
from paxoskv.storage.errors import DiskFull, JournalFailed, VoteDamaged
from paxoskv.storage.journal import Journal

APPLIED_BYTES = 64 << 10
"""The bytes applied in one turn of the event loop."""
RETRY_S = 0.01

ANSWER_S = 2.0
"""A part is requested again after this time."""
TRIES_MAX = 10
"""A transfer is abandoned after this many unanswered requests in a row. A node that is still behind tries another peer.
"""

FULL_S = 2.0
"""The pause after a state did not fit on the disk."""

SHRUNK_S = 20.0
"""How often a node with a full disk checks whether deletes have halved the leader's state."""

KEPT_BYTES_MAX = 8 << 20
"""A state up to this size stays in service while the peer's is loaded. That saves reading the peer's file twice."""

PROGRESS_S = 0.2
"""How often the other members are told how far the copy is."""

log = logging.getLogger(__name__)


class _Unusable(Exception):
    """The received state cannot be used. The message says why."""


class StateTransfer:
    """Fetches one state at a time, part by part, so that the peer's votes and heartbeats can pass in between.

    on_taken: called when this node drops its state, and when it switches to a peer's, before any client sees that.
    """

    def __init__(
        self,
        config: NodeConfig,
        engine: Engine,
        mesh: Mesh,
        journal: Journal,
        checkpoints: Checkpoints,
        on_taken: Callable[[], None],
    ) -> None:
        self._mesh = mesh
        self._engine = engine
        self._journal = journal
        self._checkpoints = checkpoints
        self._folder = checkpoints.folder
        self._limits = config.kv_limits
        self._on_taken = on_taken
        self._behind: asyncio.Queue[NodeId] = asyncio.Queue(1)
        self._peer: NodeId | None = None
        self._needed_slot = 0
        self._parts: asyncio.Queue[StatePart] = asyncio.Queue()
        self._progress = CopyProgress(0, 0, 0)
        self._reported_s = float("-inf")
        self._offered_slot = 0
        self._no_room: str | None = None
        mesh.on(StatePart, self._on_part)

    @property
    def problem(self) -> str | None:
        """Why this node cannot copy a state that it needs, or None."""
        return self._no_room if self._engine.needs(self._offered_slot) else None

    def on_behind(self, peer: NodeId, needed_slot: Slot = 0) -> None:
        """Fetch the state of `peer`, because it has trimmed the slots that we need or because our state is wrong.

        needed_slot: an older state is of no use.
        """
        if self._peer is None and self._behind.empty():
            self._needed_slot = needed_slot
            self._behind.put_nowait(peer)

    def _on_part(self, peer: NodeId, part: StatePart) -> None:
        """Accept a part, unless it comes from another peer or the transfer is over."""
        if peer == self._peer:
            self._parts.put_nowait(part)

    async def run(self) -> None:
        """Fetch a state whenever one is needed, until cancelled. Raises: StorageError."""
        while True:
            self._peer = await self._next_peer()
            self._parts = asyncio.Queue()
            await self._checkpoints.saving.acquire()
            try:
                await (self._take_over if self._engine.distrusted is None else self._correct)(self._peer)
            except (_Unusable, CheckpointDamaged, BadSnapshot, DiskFull) as error:
                if self._engine.is_loading:
                    raise JournalFailed(
                        f"this node has dropped its state for that of node {self._peer}, and cannot load it: {error}."
                        " Check the disk, and start the node again"
                    ) from error
                log.warning("could not copy the state of a peer", extra={"peer": self._peer, "reason": str(error)})
                if isinstance(error, DiskFull):
                    self._no_room = f"this node is far behind, and has no room for the state of a peer: {error}"
            finally:
                if not self._engine.is_loading:  # otherwise the node ends, and must not save its dropped state first
                    self._checkpoints.saving.release()
                self._peer = None
                self._progress, self._reported_s = CopyProgress(0, 0, 0), float("-inf")
                await self._folder.remove(FETCHED)
            self._mesh.broadcast(self._progress)
            if self._no_room is not None:
                await asyncio.sleep(FULL_S)

    async def _next_peer(self) -> NodeId:
        """Wait until a state is needed, and return the peer that has it.

        A node with a full disk fetches no slots. It would never learn of the deletes that make room on its disk (P9).
        """
        engine = self._engine
        while True:
            was_full = engine.disk_full
            with suppress(TimeoutError):
                async with asyncio.timeout(SHRUNK_S):
                    return await self._behind.get()
            if was_full and engine.disk_full and (leader := engine.replica.leader) and await self._has_shrunk(leader):
                return leader

    async def _has_shrunk(self, peer: NodeId) -> bool:
        """Whether a peer's checkpoint is ahead of our state, and at most half as large."""
        engine = self._engine
        if engine.leads or engine.distrusted is not None:  # `divergence` decides which state may replace a wrong one
            return False
        self._peer, self._parts = peer, asyncio.Queue()
        try:
            first = await self._part(peer, 0, 0)
        except _Unusable:
            return False
        finally:
            self._peer = None
        is_smaller = 2 * first.size <= engine.machine.snapshot_bytes
        return is_smaller and engine.needs(first.slot) and engine.distrusted is None

    async def _take_over(self, peer: NodeId) -> None:
        log.warning("far behind: copying the state of a peer", extra={"peer": peer})
        head = await self._fetched_from(peer)
        if not self._engine.needs(head.slot):
            return
        machine = await self._load(head)
        if self._engine.is_loading or self._engine.needs(head.slot):
            await self._checkpoints.rotate(FETCHED)
        if self._engine.is_loading or self._engine.needs(head.slot):
            await self._switch_to(machine, head)
            log.info("continuing from the state of a peer", extra={"peer": peer, "slot": head.slot})

    async def _correct(self, peer: NodeId) -> None:
        """Replace our state with a peer's. It is durable before any client sees it."""
        log.warning("copying the state of a peer, because ours is wrong", extra={"peer": peer})
        head = await self._fetched_from(peer)
        if head.slot < self._journal.compacted_slot:
            raise _Unusable(
                f"it ends at slot {head.slot}, the journal here begins after {self._journal.compacted_slot}"
            )
        machine = await self._load(head)
        await self._checkpoints.replace(FETCHED)
        await self._switch_to(machine, head)
        self._engine.distrust(None)
        log.warning("the state here is right again", extra={"peer": peer, "slot": machine.applied_slot})

    async def _load(self, head: Head) -> Machine:
        """Return the fetched state, as read back from the disk. Raises: CheckpointDamaged, BadSnapshot."""
        machine, cluster = Machine(self._limits), self._journal.identity.cluster
        own = self._engine.machine.usage()
        if own.keys_bytes + own.leases_bytes + own.sessions_bytes + own.history_bytes > KEPT_BYTES_MAX:
            verification = Verification()
            async for piece in self._checkpoints.read(FETCHED):
                verification.take(piece)
                self._on_read(piece)
                await asyncio.sleep(0)
            machine.cluster = cluster
            machine.check_head(verification.end())
            if self._engine.distrusted is not None or self._engine.needs(head.slot):
                self._engine.drop_state()
                self._on_taken()
        await read(self._checkpoints, FETCHED, machine, cluster, self._on_read)
        if machine.applied_slot != head.slot:
            raise BadSnapshot(f"it claims to end at slot {head.slot}, and ends at {machine.applied_slot}")
        return machine

    async def _switch_to(self, machine: Machine, head: Head) -> None:
        """Continue from a durable state. If more slots are chosen here already, apply them to it first."""
        while not self._engine.needs(machine.applied_slot):
            if self._engine.correct(machine):
                self._on_taken()
                return
            await self._apply_next(machine)
        self._engine.on_state(machine, head.promised)
        self._on_taken()
        with suppress(DiskFull):  # the next checkpoint trims the rest
            await self._journal.trim(head.slot)

    async def _apply_next(self, machine: Machine) -> None:
        """Apply some of the next chosen slots to a machine that is behind, from memory or from the journal."""
        first, last = machine.applied_slot + 1, self._engine.replica.log.commit_slot
        votes = self._engine.replica.log.chosen_from(first, last, APPLIED_BYTES)
        if votes is None:
            try:
                votes = tuple(await self._journal.load(first, last, APPLIED_BYTES))
            except VoteDamaged as damage:
                self._engine.on_damaged([damage.slot])
                raise _Unusable(str(damage)) from damage
        for slot, vote in votes:
            machine.apply(slot, vote.value)
        await asyncio.sleep(0 if votes else RETRY_S)

    async def _fetched_from(self, peer: NodeId) -> Head:
        """Fetch a peer's state into the file FETCHED, durably. Raises: _Unusable, CheckpointDamaged, DiskFull.

        This node may have missed the end of an upgrade. It then takes the format of the file before it uses it (P82).
        """
        await self._fetch(peer)
        await self._folder.flush(FETCHED)
        head = await self._checkpoints.head(FETCHED)
        if await self._checkpoints.has_xxh64(FETCHED):
            await self._journal.switch_to_xxh64()
        return head

    async def _fetch(self, peer: NodeId) -> None:
        """Write all parts to a file. Start over if the peer has written a new checkpoint meanwhile."""
        await self._folder.remove(FETCHED)
        slot, offset, size = 0, 0, 1
        while offset < size:
            part = await self._part(peer, slot, offset)
            if part.slot < self._needed_slot:
                raise _Unusable(f"node {peer} has no checkpoint of slot {self._needed_slot} or later yet")
            if part.slot != slot:
                await self._folder.remove(FETCHED)
                slot = part.slot
                await self._make_room(part)
            await self._folder.append(FETCHED, part.data)
            offset, size = part.offset + len(part.data), part.size
            self._report(CopyProgress(size, offset, 0))

    async def _make_room(self, first: StatePart) -> None:
        """Refuse a state that would fill the disk and stop the journal (P9). Raises: DiskFull."""
        self._offered_slot = first.slot
        await self._checkpoints.check_room(first.size)
        self._no_room = None
        if (await self._folder.space())[0] < 2 * first.size:
            await self._checkpoints.make_room()

    def _on_read(self, piece: bytes) -> None:
        self._report(replace(self._progress, read_bytes=self._progress.read_bytes + len(piece)))

    def _report(self, progress: CopyProgress) -> None:
        """Let `member add` know that the copy advances, through whichever member it asks."""
        self._progress = progress
        if (now := self._engine.clock()) - self._reported_s >= PROGRESS_S:
            self._reported_s = now
            self._mesh.broadcast(progress)

    async def _part(self, peer: NodeId, slot: Slot, offset: int) -> StatePart:
        """Return the next part, or the first of another checkpoint. Raises: _Unusable, if the peer sends neither."""
        for tries in range(TRIES_MAX):
            self._mesh.send(peer, StateRequest(slot, offset))
            if tries and peer not in self._mesh.connected:
                raise _Unusable(f"node {peer} is gone")  # other peers have the state, and a quorum may need us
            try:
                async with asyncio.timeout(ANSWER_S):
                    while True:
                        part = await self._parts.get()
                        if not part.size or not part.data:
                            raise _Unusable(f"node {peer} has no checkpoint")
                        if part.offset == (offset if part.slot == slot else 0):  # The rest are from earlier attempts.
                            return part
            except TimeoutError:
                continue
        raise _Unusable(f"node {peer} has not answered {TRIES_MAX} times")
