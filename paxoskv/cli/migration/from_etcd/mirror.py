"""Copy etcd's keys at one revision, then apply its changes.

Nothing is stored about an import. Whenever its state is in doubt, it compares all keys and writes the differences.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Iterable, Mapping
from itertools import count

from paxoskv.cli.common.failures import NOT_MET, USAGE, Failure, UsageFailure
from paxoskv.cli.common.options import shown
from paxoskv.cli.common.progress import ProgressLine
from paxoskv.cli.migration.from_etcd.leases import Leases
from paxoskv.cli.migration.from_etcd.plan import Change, batches, differences, holds_the_same, turned_back
from paxoskv.cli.migration.from_etcd.revision import Revision
from paxoskv.cli.migration.from_etcd.source import OutOfStep, Source
from paxoskv.client import Entry, Store, ops
from paxoskv.errors import LeaseNotFound, TooLarge
from paxoskv.kv.limits import KvLimits
from paxoskv.proof.checker.words import count_text

POLL_S = 0.1
POLLS_PER_LEASE_LIST = 10
WINDOW_TXNS = 256
WINDOW_BYTES = 2 << 20
"""The transactions that are under way at the same time."""

_LIMITS = KvLimits()


class Mirror:
    """One import. overwrite, delete: whether keys that differ from etcd's, or that etcd lacks, may be changed.

    our_revision: None if it is not to be raised.
    revision: of etcd, up to which everything is here. keys: those that came from etcd. foreign: how many others the
    last comparison left alone. writes: puts and deletes so far.
    """

    def __init__(
        self,
        source: Source,
        kv: Store,
        overwrite: bool,
        delete: bool,
        progress: ProgressLine,
        our_revision: Revision | None = None,
    ) -> None:
        self.revision = self.foreign = self.writes = 0
        self.keys: set[bytes] = set()
        self.leases = Leases(source, kv)
        self._source = source
        self._kv = kv
        self._overwrite = overwrite
        self._delete = delete
        self._progress = progress
        self._our_revision = our_revision
        self._is_stopping = False

    def stop(self) -> None:
        """Let `run` return as soon as it has every write that etcd has finished by now."""
        self._is_stopping, self._source.is_patient = True, False

    async def run(self, on_following: Callable[[], None]) -> None:
        """Copy and follow until `stop`. Raises: Failure, PaxoskvError."""
        tasks = asyncio.create_task(self._mirror(on_following)), asyncio.create_task(self.leases.keep_alive())
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            done.pop().result()
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            await self._source.disconnect()

    async def _mirror(self, on_following: Callable[[], None]) -> None:
        await self._refuse_itself()
        while True:
            try:
                await self._copy()
                if not self._is_stopping:
                    self._source.is_patient = True
                    on_following()
                return await self._follow()
            except OutOfStep as reason:
                self._progress.print(f"{reason}; comparing all keys again")
                await self._source.disconnect()

    async def _refuse_itself(self) -> None:
        """A cluster that followed itself would write for ever. It shows a lease of ours under any of its addresses."""
        await self._source.revision()
        probe = await self._kv.grant(60, id=random.randrange(1 << 60, 1 << 61), shared=True)
        (is_same,) = await self._source.ttls_s([probe.id])
        await self._kv.revoke(probe)
        if is_same:
            raise UsageFailure("--from-etcd and --endpoints name the same cluster")

    async def _copy(self) -> None:
        await self.leases.renew()
        self.leases.lost.clear()
        revision = await self._source.revision()
        theirs: dict[bytes, Entry] = {}
        async for page in self._source.pages(revision):
            theirs.update((entry.key, entry) for entry in page)
            self._progress.show(f"import: {len(theirs):,} keys read")
        # Before our keys are read, so that none of them expires unnoticed.
        await self.leases.copy(entry.lease for entry in theirs.values())
        ours = {entry.key: entry async for entry in self._kv.scan("")}
        self._refuse_conflicts(theirs, ours)
        if self._our_revision is not None:
            await self._our_revision.raise_above(revision)
            await self._write(turned_back(theirs.values(), ours))
        surplus = ours.keys() - theirs.keys()
        gone = surplus if self._delete else surplus & self.keys
        self.keys.update(theirs)
        await self._write([[Change(key) for key in gone]])
        await self._write(differences(theirs.values(), ours))
        self.revision, self.keys, self.foreign = revision, set(theirs), len(surplus) - len(gone)
        if self.foreign:
            self._progress.print(f"{count_text(self.foreign, 'key')} that etcd lacks left in place; see --delete")

    def _refuse_conflicts(self, theirs: Mapping[bytes, Entry], ours: Mapping[bytes, Entry]) -> None:
        """After the switch our keys are the newer ones, so running the import again must not replace them."""
        keys = [key for key in (ours.keys() & theirs.keys()) - self.keys if not holds_the_same(theirs[key], ours[key])]
        if keys and not self._overwrite:
            found = f"found {count_text(len(keys), 'key')} with another value or lease than in etcd"
            raise Failure(NOT_MET, "keys_differ", f"{found}, such as {shown(min(keys))}: --overwrite replaces them")

    async def _follow(self) -> None:
        for poll in count():
            if is_last := self._is_stopping:  # these changes may name leases that have ended, and no later poll follows
                await self._catch_up(await self._source.revision())
            ended = await self.leases.compare() if is_last or poll % POLLS_PER_LEASE_LIST == 0 else []
            # A lease is revoked only after the changes before its end, which may have moved keys to other leases.
            await self._catch_up(await self._source.revision())
            await self.leases.revoke(ended)
            if is_last:
                if self._our_revision is not None:
                    await self._our_revision.raise_above(self.revision)
                await self.leases.renew()
            if self.leases.lost:
                raise OutOfStep(f"lease {min(self.leases.lost)} has ended here")
            if is_last:
                return
            self._progress.show(f"import: up to date at etcd's revision {self.revision}")
            await asyncio.sleep(POLL_S)

    async def _catch_up(self, goal: int) -> None:
        if goal < self.revision:
            raise Failure(NOT_MET, "etcd_went_back", f"etcd went back from revision {self.revision} to {goal}")
        while self.revision < goal:
            revisions = await self._source.changes(self.revision, goal)
            changes = [change for changes in revisions.values() for change in changes]
            last_values = {change.key: change.value for change in changes}
            await self.leases.copy(change.lease for change in changes)
            self.keys.update(last_values)
            await self._write(revisions.values())
            self.keys.difference_update(key for key, value in last_values.items() if value is None)
            self.revision = max(revisions)

    async def _write(self, revisions: Iterable[list[Change]]) -> None:
        """Write each list as one transaction, or as several if it is too large. Raises: OutOfStep, Failure."""
        limits = _LIMITS.txn_operations_max, _LIMITS.value_bytes_max
        txns = (txn for changes in revisions for txn in batches(((one, one.size_bytes) for one in changes), *limits))
        for window, _ in batches(txns, WINDOW_TXNS, WINDOW_BYTES):
            # All are awaited, also after an error: none may take effect after the next comparison.
            results = await asyncio.gather(*map(self._transact, window), return_exceptions=True)
            applied = []
            for result in results:
                if isinstance(result, BaseException):
                    raise result
                applied.append(result)
            if applied != sorted(applied):
                raise OutOfStep("writes were retried and took effect in another order")
            self._progress.show(f"import: {self.writes:,} keys written")

    async def _transact(self, changes: list[Change]) -> int:
        """Return the revision after the transaction."""
        steps = [ops.delete(key) if value is None else ops.put(key, value, lease=id) for key, value, id in changes]
        try:
            result = await self._kv.txn(then=steps)
        except LeaseNotFound:
            raise OutOfStep("a lease has ended here") from None
        except TooLarge as error:
            key = shown(max(changes, key=lambda change: change.size_bytes).key[:100])
            raise Failure(USAGE, "too_large", f"the transaction with key {key} is refused: {error}") from None
        self.writes += len(changes)
        return result.revision
