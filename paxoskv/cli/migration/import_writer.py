"""Writes the batches of an import, several at a time. Repeating an import writes no key twice."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Iterable

from paxoskv.aio import Entry, Store
from paxoskv.cli.common.options import shown
from paxoskv.cli.common.progress import ProgressLine
from paxoskv.cli.common.relayed_advice import message_of
from paxoskv.cli.migration.import_parser import BadLine, Line
from paxoskv.client import ops
from paxoskv.client.calls.partial_writes import Tally
from paxoskv.client.ops import Written
from paxoskv.errors import BadRequest, TooLarge
from paxoskv.internal.advice import advice

BATCHES_MAX = 8
"""Concurrent transactions."""

KEPT_SHOWN = 3

LOST = {"lost_lease": "a lease or a time to live", "lost_flags": "flags in Consul"}
"""The attributes of keys that an import has not preserved. They are counted separately."""


class ImportWriter:
    """The running transactions of an import, and the results of the finished ones.

    A key is created only if it is absent. Otherwise the store returns its value, so nothing is written twice and no
    other client's change is undone. counts: keys by outcome. kept: the first keys that have a different value.
    has_kept_ttls: whether the file gives a TTL to a key that was kept, so that its value may well be the same.
    """

    def __init__(self, kv: Store, overwrite: bool, progress: ProgressLine) -> None:
        self.counts: Counter[str] = Counter()
        self.tally = Tally()
        self.kept: list[bytes] = []
        self.has_kept_ttls = False
        self._overwrite = overwrite
        self._kv = kv
        self._progress = progress
        self._began_s = time.perf_counter()  # On Windows, `monotonic` may not tick during a short import.
        self._under_way: dict[asyncio.Task[None], tuple[int, set[bytes]]] = {}
        """The first line and the keys of each running batch."""
        self._open_lines: list[int] = []
        self._last_line = 0

    async def run(self, batches: Iterable[list[Line]]) -> None:
        """Write all batches. Raises: BadLine or PaxoskvError, after the running transactions have ended."""
        try:
            for batch in batches:
                keys = {line.key for line in batch}
                while len(self._under_way) >= BATCHES_MAX or self._is_under_way(keys):
                    await self._take_finished(asyncio.FIRST_COMPLETED)
                self._last_line = batch[-1].number
                self._open_lines.append(batch[0].number)
                self._under_way[asyncio.create_task(self._write(batch))] = batch[0].number, keys
        finally:
            while self._under_way:
                await self._take_finished(asyncio.ALL_COMPLETED)

    def how_to_resume(self) -> str:
        """Explain how to resume after a failure. The last line is repeated, because it may contain more keys."""
        line = min(self._open_lines, default=self._last_line)
        if line <= 1:
            return "The same command can be run again"
        return (
            f"Everything before line {line} is imported. Run the command again, with --from-line {line} to skip that"
            " part"
        )

    def _is_under_way(self, keys: set[bytes]) -> bool:
        """Whether an earlier line with one of these keys is still being written. The last line must win."""
        return any(not keys.isdisjoint(others) for _, others in self._under_way.values())

    async def _take_finished(self, when: str) -> None:
        """Wait for transactions. Raises: what one of them raised."""
        done, _ = await asyncio.wait(self._under_way, return_when=when)
        errors = [error for task in done if (error := task.exception())]
        for task in done:
            first_line, _ = self._under_way.pop(task)
            if task.exception() is None:
                self._open_lines.remove(first_line)
        self.tally.note(errors)
        if errors:
            raise errors[0]
        keys = self.counts.total() - sum(self.counts[name] for name in LOST)
        self._progress.show(f"import: {keys:,} keys, {keys / (time.perf_counter() - self._began_s):,.0f}/s")

    async def _write(self, batch: list[Line]) -> None:
        """Create the missing keys, and compare or overwrite the others."""
        created, different = [], []
        for line, (is_written, found) in zip(batch, await self._put(batch, if_absent=True), strict=True):
            if is_written:
                created.append(line)
            elif not _is_same(line, found):
                different.append(line)
        self._count("created", created)
        self.counts["unchanged"] += len(batch) - len(created) - len(different)
        if self._overwrite and different:
            await self._put(different, if_absent=False)
            self._count("overwritten", different)
        else:
            self.counts["kept"] += len(different)
            self.kept += [line.key for line in different][: KEPT_SHOWN - len(self.kept)]
            self.has_kept_ttls |= any(line.ttl_s is not None for line in different)

    def _count(self, what: str, lines: list[Line]) -> None:
        self.counts[what] += len(lines)
        self.counts["lost_lease"] += sum(line.has_lease and line.ttl_s is None for line in lines)
        self.counts["lost_flags"] += sum(line.has_flags for line in lines)

    async def _put(self, lines: list[Line], *, if_absent: bool) -> tuple[Written, ...]:
        """Put the keys in one transaction, and return the result of each.

        If the nodes refuse it, it is split in halves. That finds the line that is too large, and makes room in the
        reply for the values that are already there.
        Raises: BadLine, PaxoskvError.
        """
        try:
            puts = [ops.put(line.key, line.value, ttl_s=line.ttl_s, if_absent=if_absent) for line in lines]
            results: tuple[Written, ...] = (await self._kv.txn(then=puts)).results
        except (TooLarge, BadRequest) as error:
            if len(lines) == 1:
                raise BadLine(
                    lines[0].number, advice("key {} is refused: {}", shown(lines[0].key), message_of(error))
                ) from None
            half = len(lines) // 2
            first = await self._put(lines[:half], if_absent=if_absent)
            return first + await self._put(lines[half:], if_absent=if_absent)
        # This is counted here, because the other half of a split write may still fail.
        self.tally.written += sum(one.written for one in results)
        return results


def _is_same(line: Line, found: Entry | None) -> bool:
    """Whether the key has the value of the line, and expires if it should."""
    return found is not None and found.value == line.value and (line.ttl_s is None or found.lease != 0)
