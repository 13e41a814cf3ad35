"""Log compaction: writes the whole state from time to time, and forgets the votes that made it (P15)."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from typing import Any, Protocol

from paxoskv.histogram import Histogram
from paxoskv.kv.machine import Machine
from paxoskv.kv.snapshot import BadSnapshot, Form, Proof, Snapshot, translated
from paxoskv.node.digests import Digests
from paxoskv.node.engine import Engine
from paxoskv.node.peer_events import StatePart
from paxoskv.paxos.ballot import NodeId, Slot
from paxoskv.storage.checkpoints import CheckpointDamaged, Checkpoints
from paxoskv.storage.errors import DiskFull, JournalCorrupt, Shortage
from paxoskv.storage.folder import HeldFile
from paxoskv.storage.journal import Journal
from paxoskv.storage.pieces import Head
from paxoskv.untrusted import shown

FEATURE = "replies apart"
"""What a node has to understand to read checkpoints in their present form (P35), see `paxoskv.kv.snapshot`. A peer may
ask for the one that is on the disk, so it has the older form until all members have announced that."""

OLD_FORM_BYTES_MAX = 16 << 20
"""Of keys and values in replies. While it costs no more, the form stays the older one even then: there is a way back to
that version until something new is used, and the journal may have forgotten all that is not in a checkpoint."""

LOOK_S = 0.5

GROWTH_BYTES_MIN = 32 << 20
"""So much is written at least before the next checkpoint; then half of what the last one has. What a start has to apply
once more is bounded by that, and so is what the disk holds; for each byte of the log it writes two more at most."""

UNCONFIRMED_MAX = 3
"""So many checkpoints in a row the journal keeps what no other member has confirmed; then they may be gone for good."""

PUT_OFF_MAX = 2
"""So often a peer has to ask again for a checkpoint that nobody has confirmed yet."""

FULL_S = 10.0
"""After so long a full disk is tried again."""

UNREADABLE_S = 60.0
"""After so long the next checkpoint is tried when one could not be read again: its cause may have passed."""

LEFT_BYTES_MAX = 16 << 20
LEFT_SHARE = 32
"""A checkpoint leaves that part of the disk free, and no more than this: who takes the last byte stops the journal."""

REST_SHARE = 4
"""For every moment in which a piece is made the loop has so many for others."""

PART_BYTES_MAX = 256 << 10
"""Of a checkpoint that a peer takes over, so much is sent at once."""
ASKED_MAX = 16

VERIFIED_S = 60.0
"""So long ago a checkpoint may have been verified before a peer gets it."""

SERVED_S = 10.0
SERVED_GROWTH = 4
"""While a peer takes over a checkpoint, the next one waits until so many times as much was written: then the peer is
too slow, and has to begin anew."""

log = logging.getLogger(__name__)


class Sender(Protocol):
    """The mesh, as far as it matters here."""

    def send_state(self, peer: int, part: StatePart) -> None:
        """Send a part of a checkpoint."""


class Checkpointer:
    """Writes checkpoints while the node serves, and gives them to peers that are far behind.

    scrub_s: how often those on the disk are verified; 0: only before a peer gets one. times: in which one was written.
    digests: tells whether the state here is that of the others (P49). all_understand: whether all members know a
    feature. problem: why there is no new checkpoint, None if all is well.
    """

    def __init__(
        self,
        checkpoints: Checkpoints,
        journal: Journal,
        engine: Engine,
        mesh: Sender,
        clock: Callable[[], float],
        scrub_s: float,
        digests: Digests,
        all_understand: Callable[[str], bool] = lambda feature: True,
    ) -> None:
        self._digests = digests
        self._all_understand = all_understand
        self.problem: str | None = None
        self._unconfirmed = 0
        self._needed_slot = 0
        self._put_off: Counter[NodeId] = Counter()
        self._scrub_s = scrub_s
        self._verified_s = float("-inf")
        self._checkpoints = checkpoints
        self._journal = journal
        self._engine = engine
        self._mesh = mesh
        self._clock = clock
        self.times = Histogram()
        self._began_bytes = 0
        self._size = 0
        self._rest_share = REST_SHARE
        self._served_s = self._not_before_s = float("-inf")
        self._asked: asyncio.Queue[tuple[NodeId, Slot, int]] = asyncio.Queue(ASKED_MAX)

    @property
    def written_bytes(self) -> int:
        """What was written into the journal since the state of the last checkpoint, or since the start."""
        return self._journal.value_bytes - self._began_bytes

    @property
    def needed_bytes(self) -> int:
        """How much room it takes until the journal can forget: it continues two files, and the next one is a third."""
        return self._engine.machine.snapshot_bytes * (3 - len(self._checkpoints.heads))

    async def _check_room(self, states: int) -> None:
        """See that so many states find room, and leave some: the journal must not wait for them. Raises: DiskFull."""
        free, total = await self._checkpoints.folder.space()
        needed = states * self._engine.machine.snapshot_bytes + min(LEFT_BYTES_MAX, total // LEFT_SHARE)
        if free < needed:
            raise DiskFull(
                f"the disk of {self._checkpoints.folder.directory} has {free / 1e6:.1f} MB free, but needs"
                f" {needed / 1e6:.1f} MB: free space there or raise the quota"
            )

    async def run(self) -> None:
        """Look from time to time whether enough has been written, until cancelled. Raises: StorageError."""
        while True:
            await asyncio.sleep(LOOK_S)
            if self._digests.is_suspect:
                continue
            growth = max(GROWTH_BYTES_MIN, self._size // 2)
            if self._clock() - self._served_s < SERVED_S:
                growth *= SERVED_GROWTH
            if self._clock() < self._not_before_s:
                continue
            if self.written_bytes >= growth or self._has_one_state or self._is_needed:
                await self.save()
            elif self._scrub_s and self._clock() - self._verified_s > self._scrub_s:
                await self.verify()

    @property
    def _has_one_state(self) -> bool:
        """Whether the journal continues one file alone: the other was damaged, or the state came from a peer (P5)."""
        return self._checkpoints.safe_slot < self._journal.compacted_slot

    @property
    def _is_needed(self) -> bool:
        """Whether a peer needs a checkpoint that is not there yet, and can be made."""
        return self._checkpoints.slot < self._needed_slot <= self._engine.machine.applied_slot

    async def verify(self) -> None:
        """Read what is on the disk, and write a new checkpoint if one is not what it was (P5). Raises: StorageError."""
        for name, _ in list(self._checkpoints.heads):
            try:
                async for _ in self._checkpoints.read(name):
                    await asyncio.sleep(0)
            except CheckpointDamaged as error:
                log.error("a checkpoint was damaged since it was written", extra={"reason": str(error)})
                self._checkpoints.distrust(name)
                await self.save()
                break
            except Shortage as error:
                log.warning("cannot verify the checkpoints right now", extra={"reason": str(error)})
                return
        self._verified_s = self._clock()

    async def save(self, rest_share: int = REST_SHARE) -> bool:
        """Write a checkpoint of the state as it is now, and trim the journal; return whether there is a new one.

        rest_share: 0 where the journal is about to take the room for it.
        A state that may be wrong replaces none, and is no reason to forget how it came about. Nor is a file that cannot
        be read again: then the journal has what nobody else may have.
        """
        async with self._checkpoints.saving:
            self._rest_share = rest_share
            return not self._digests.is_suspect and await self._save()

    async def _save(self) -> bool:
        began_bytes, began_s = self._journal.value_bytes, self._clock()
        head, snapshot = self._begin(self._form())
        try:
            await self._check_room(1)
            self._size = await self._checkpoints.save(head, self._slowly(snapshot), self._check)
        except DiskFull as error:
            if self._clock() >= self._not_before_s:
                log.error("there is no room for a checkpoint: the journal grows", extra={"reason": str(error)})
                self._not_before_s = self._clock() + FULL_S
            return False
        except (CheckpointDamaged, BadSnapshot) as error:
            self.problem = f"a new checkpoint could not be read back, so the journal is not trimmed and grows: {error}"
            log.critical("a new checkpoint cannot be read: the journal grows", extra={"reason": str(error)})
            self._not_before_s = self._clock() + UNREADABLE_S
            return False
        finally:
            snapshot.close()
        self.problem = None
        self._began_bytes = began_bytes
        self.times.record_s(self._clock() - began_s)
        seconds = round(self._clock() - began_s, 3)
        log.info("checkpoint", extra={"slot": head.slot, "bytes": self._size, "seconds": seconds})
        slot = self._forgettable(self._checkpoints.safe_slot)
        if slot > self._journal.compacted_slot and not self._digests.is_suspect:
            self._engine.on_trim(slot)
            with suppress(DiskFull):  # the rest is trimmed with the next votes
                await self._journal.trim(slot)
        return True

    async def copy(self) -> HeldFile:
        """Write what a backup has of the state as it is now into a file, which has no name.

        There has to be room for the next checkpoint beside it: no backup keeps a node from taking writes.
        Raises: CheckpointDamaged, BadSnapshot; DiskFull, StorageError.
        """
        async with self._checkpoints.saving:
            self._rest_share = REST_SHARE
            await self._check_room(2)
            head, snapshot = self._begin(Form.CONTENTS)
            try:
                return await self._checkpoints.copy(head, self._slowly(snapshot))
            finally:
                snapshot.close()

    def _form(self) -> Form:
        is_costly = self._engine.machine.reply_bytes > OLD_FORM_BYTES_MAX
        return Form.WHOLE if is_costly and self._all_understand(FEATURE) else Form.OLD

    def _begin(self, form: Form) -> tuple[Head, Snapshot]:
        machine, replica = self._engine.machine, self._engine.replica
        return Head(machine.applied_slot, max(replica.promised, replica.log.chosen_ballot)), machine.snapshot(form)

    def _forgettable(self, slot: Slot) -> Slot:
        """Return up to where votes may go, of those up to `slot`: what another member has confirmed.

        Without any word for a long time all may go, or a disk would fill up because others are gone.
        """
        if self._digests.is_confirmed(slot):
            self._unconfirmed = 0
            return slot
        self._unconfirmed += 1
        return slot if self._unconfirmed >= UNCONFIRMED_MAX else min(slot, self._digests.confirmed_slot)

    async def _slowly(self, snapshot: Snapshot) -> AsyncIterator[bytes]:
        """Yield the pieces, with rests between them in which the node does its work (P42). Raises: BadSnapshot."""
        pieces = iter(snapshot)
        while True:
            began_s = self._clock()
            with translated():
                piece = next(pieces, None)
            if piece is None:
                return
            took_s = self._clock() - began_s
            yield piece
            await asyncio.sleep(self._rest_share * took_s)

    async def _check(self, pieces: AsyncIterator[bytes]) -> None:
        """See whether a start could make a state of these pieces, with the same rests. Raises: BadSnapshot."""
        proof = Proof()
        async for piece in pieces:
            began_s = self._clock()
            proof.take(piece)
            await asyncio.sleep(self._rest_share * (self._clock() - began_s))
        proof.end()

    # For peers that are far behind

    def on_asked(self, peer: NodeId, slot: Slot, offset: int) -> None:
        """A peer wants a part of a checkpoint; one question too many is lost, it asks again (P33)."""
        self._served_s = self._clock()
        if not self._asked.full():
            self._asked.put_nowait((peer, slot, offset))

    def on_needed(self, slot: Slot) -> None:
        """A peer needs a checkpoint of `slot` or a later one."""
        self._needed_slot = slot

    def _is_put_off(self, peer: NodeId) -> bool:
        """Whether a peer has to wait until somebody else has confirmed the newest checkpoint, if anybody soon can.

        Not for long: whoever could may need the same checkpoint first.
        """
        is_ready = self._digests.is_confirmed(self._checkpoints.slot) or not self._digests.can_be_confirmed(peer)
        self._put_off[peer] = 0 if is_ready or self._put_off[peer] == PUT_OFF_MAX else self._put_off[peer] + 1
        return self._put_off[peer] > 0

    async def serve(self) -> None:
        """Answer what peers ask, one after the other, until cancelled. Raises: StorageError.

        A wrong state must not spread: then it would soon be that of the majority. So a peer is told that there is none,
        or asks again while others have not confirmed it yet.
        """
        while True:
            peer, slot, offset = await self._asked.get()
            if self._digests.is_suspect:
                self._mesh.send_state(peer, StatePart(0, 0, 0, b""))
                continue
            if not offset and self._is_put_off(peer):
                continue
            if not offset and self._clock() - self._verified_s > VERIFIED_S:
                await self.verify()
            try:
                part = await self._checkpoints.part(slot, offset, PART_BYTES_MAX)
            except CheckpointDamaged:
                await self.verify()  # and writes another one; the peer asks again
            except Shortage:
                continue  # the peer asks again
            else:
                self._mesh.send_state(peer, StatePart(*part))

    def gauges(self) -> dict[str, Callable[[], Any]]:
        """Return the fields of a status."""
        return {
            "checkpoint_slot": lambda: self._checkpoints.slot,
            "confirmed_slot": lambda: self._digests.confirmed_slot,
            "compacted_slot": lambda: self._journal.compacted_slot,
        }


async def read(checkpoints: Checkpoints, name: str, machine: Machine, cluster: str = "") -> None:
    """Fill a new machine from a file, a piece in each turn of the loop.

    cluster: whose state it has to be; "" takes that of any. Versions that did not write it down are believed.
    Raises: CheckpointDamaged, BadSnapshot, and the machine is of no use; StorageError.
    """
    loading = machine.loading()
    async for piece in checkpoints.read(name):
        loading.take(piece)
        await asyncio.sleep(0)
    machine.loaded(loading)
    if cluster and machine.cluster not in ("", cluster):
        raise BadSnapshot(f"{name} is the state of cluster {shown(machine.cluster)}, and this is {cluster}")
    machine.cluster = cluster or machine.cluster


async def load(checkpoints: Checkpoints, journal: Journal, new: Callable[[], Machine]) -> Machine:
    """Return a machine with the newest state that is sound, and let the journal continue it.

    Where the journal has every slot there may be none: then it is new, and continues nothing.
    Raises: JournalCorrupt, if the journal continues a state that is not there; StorageError.
    """
    await checkpoints.look()
    problems = []
    for name, head in list(checkpoints.heads):
        if head.slot < journal.compacted_slot:
            problems.append(f"{name} ends at slot {head.slot}")
            continue
        machine = new()
        try:
            await read(checkpoints, name, machine, journal.identity.cluster)
        except (CheckpointDamaged, BadSnapshot) as error:
            problems.append(str(error))
            log.error("a checkpoint is damaged", extra={"file": name, "reason": str(error)})
            checkpoints.distrust(name)
            continue
        log.info("loaded", extra={"slot": machine.applied_slot, "keys": machine.keys})
        await journal.continue_from(head.slot, head.promised)
        return machine
    if journal.compacted_slot:
        reasons = "; ".join(problems) or "there is none"
        raise JournalCorrupt(
            f"the journal begins after slot {journal.compacted_slot}, and no intact checkpoint reaches that slot:"
            f" {reasons}. Copy the file checkpoint from another member into this directory, and restart the node. It"
            f" must be of slot {journal.compacted_slot} or later: `paxoskv status -o json` shows each member's"
            " checkpoint_slot. If no member has one, replace this node"
        )
    machine = new()
    machine.cluster = journal.identity.cluster
    return machine
