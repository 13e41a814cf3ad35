"""Raise our revision above etcd's. A program that resumes from a revision in the future would hear of no change."""

from __future__ import annotations

import asyncio
import secrets

from paxoskv.cli.common.progress import ProgressLine
from paxoskv.client import Client, Store, ops
from paxoskv.client.transport import answers
from paxoskv.errors import PermissionDenied
from paxoskv.kv import commands

GAP = 1_000_000_000
"""etcd goes on while the import follows it. The keys that were copied first have to stay above its last revision."""
_WINDOW, _WINDOWS_PER_LOOK = 256, 20


class Revision:
    """The revision of the cluster of `client`. target: the view of it in which the import may write."""

    def __init__(self, client: Client, target: Store, progress: ProgressLine) -> None:
        self._client = client
        self._target = target
        self._progress = progress
        self._key = f"import-{secrets.token_hex(8)}"
        self._is_admin = True
        self._compacted = 0

    async def raise_above(self, theirs: int) -> None:
        """Make all later revisions higher than `theirs`, and compact those that a client of etcd could ask for."""
        ours = (await self._target.sync()).revision
        if ours > theirs + GAP // 2:
            return
        is_told = False
        while not await self._jump(theirs + GAP):
            if ours > theirs:
                await self._compact(theirs + 1)
                return
            if not is_told and theirs - ours > _WINDOW * _WINDOWS_PER_LOOK:
                is_told = True
                self._progress.print(
                    f"raising the revision from {ours:,} to {theirs + 1:,} with one write each. It takes one step for"
                    " an administrator after `paxoskv upgrade finish`. --keep-revision skips it"
                )
            ours = await self._step(ours, theirs + 1)

    async def _jump(self, revision: int) -> bool:
        """Go to a revision at once, unless that would close the way back to the previous release (P35)."""
        if not self._is_admin or (await self._client.status()).get("can_downgrade") is not False:
            return False
        try:
            await self._target._write(answers.write_answer, commands.raise_revision, revision)
        except PermissionDenied:
            self._is_admin = False
        return self._is_admin

    async def _step(self, ours: int, goal: int) -> int:
        """Make some revisions that change no key and have no event. Return the last one."""
        nothing = ops.put(self._key, b""), ops.delete(self._key)
        for _ in range(_WINDOWS_PER_LOOK):
            writes = [self._target.txn(then=nothing) for _ in range(min(_WINDOW, goal - ours))]
            ours = max((result.revision for result in await asyncio.gather(*writes)), default=ours)
        self._progress.show(f"import: at revision {ours:,} of {goal:,}")
        return ours

    async def _compact(self, revision: int) -> None:
        if revision == self._compacted:
            return
        self._compacted = revision
        try:
            await self._target.compact(revision)
        except PermissionDenied:
            self._progress.print(
                f"only an administrator can compact the history: run `paxoskv compact {revision}`, so that watches"
                " from etcd's revisions start over"
            )
