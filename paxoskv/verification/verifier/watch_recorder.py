"""Watches every key that clients use, from its first change on and through all faults (P29)."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import pairwise
from typing import NamedTuple

from paxoskv import Client, Compacted, PaxoskvError
from paxoskv.verification.checker import Operation
from paxoskv.verification.verifier.watch_lag_estimate import WriteVolume

SETTLE_TIMEOUT_S = 60.0
_POLL_S = 0.05
_PAUSE_S = 0.1
_NEEDED = re.compile(r"revision (\d+) is compacted")
"""Only the node knows exactly which revision a watch needed next. With other words, no watch is excused."""


class WatchEvent(NamedTuple):
    """One change of a key, as a watch delivered it. value: None if the key was deleted."""

    revision: int
    value: bytes | None


class WatchRecorder:
    """One watch per key. told: the events of each, in order. troubles: a message for each watch that failed.

    compacted: for each watch that ended with Compacted, the revision up to which it had to deliver everything.
    """

    def __init__(self, make_client: Callable[..., Client], timeout_s: float) -> None:
        self.told: dict[bytes, list[WatchEvent]] = {}
        self.troubles: list[str] = []
        self.compacted: dict[bytes, int] = {}
        self._ended_at: dict[bytes, int] = {}  # the store's revision right after each of those had ended
        self._make_client = make_client
        self._timeout_s = timeout_s
        self._reached: dict[bytes, int] = {}

    async def run(self, endpoints: Sequence[str], keys: Callable[[], Sequence[bytes]]) -> None:
        """Watch the keys that `keys` returns, now and later, until cancelled.

        A watch starts at a revision from before its key was first used, so nodes need not keep the whole history.
        """
        async with self._make_client(endpoints, timeout_s=self._timeout_s) as kv, asyncio.TaskGroup() as group:
            before = reached = 0
            while True:
                for key in keys():
                    if key not in self.told:
                        self.told[key] = []
                        group.create_task(self._watch(kv, key, before + 1))
                before = reached
                with suppress(PaxoskvError):  # the next round asks again
                    reached = (await kv.sync()).revision
                await asyncio.sleep(_PAUSE_S)

    async def settled(self, finals: Mapping[bytes, int], churn: WriteVolume) -> None:
        """Wait until the watch of every key has reached its revision. Record those that fail to without an excuse."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + SETTLE_TIMEOUT_S
        while late := [key for key in finals if key not in self.compacted and self._reached.get(key, 0) < finals[key]]:
            if loop.time() > deadline_s:
                self.troubles += [f"{key.decode()} was watched only up to {self._reached.get(key, 0)}" for key in late]
                break
            await asyncio.sleep(_POLL_S)
        for key, reached in self.compacted.items():
            if not churn.exceeds_history(reached + 1, last := self._ended_at[key]):
                self.troubles.append(
                    f"the watch of {key.decode()} was compacted only {last - reached} revisions behind"
                )

    async def _watch(self, kv: Client, key: bytes, revision: int) -> None:
        try:
            async for event in kv.watch(key=key, revision=revision):
                self.told[key].append(WatchEvent(event.revision, event.value))
                self._reached[key] = event.revision
        except PaxoskvError as error:
            if isinstance(error, Compacted) and (needed := _NEEDED.search(str(error))):
                self._ended_at[key] = error.revision
                with suppress(PaxoskvError):  # The earlier revision excuses less.
                    self._ended_at[key] = (await kv.sync()).revision
                self.compacted[key] = int(needed[1]) - 1
            else:
                self.troubles.append(f"the watch of {key.decode()} ended: {type(error).__name__}: {error}")


def unseen(
    operations: Sequence[Operation], news: Mapping[bytes, Sequence[WatchEvent]], compacted: Mapping[bytes, int]
) -> Iterator[str]:
    """Yield a message for each acknowledged write that a watch missed or changed, and each event out of order."""
    told = {key: {item.revision: item.value for item in items} for key, items in news.items()}
    for key, items in news.items():
        for before, after in pairwise(items):
            if after.revision <= before.revision:
                yield f"{key.decode()}: revision {after.revision} was delivered after {before.revision}"
    for operation, revision in _acknowledged(operations):
        for key, value, is_end in _written(operation):
            if revision > compacted.get(key, revision):
                continue
            found = told.get(key, {}).get(revision, b"")
            if revision not in told.get(key, {}):
                yield f"{key.decode()}: revision {revision} was not delivered: {operation.f} of {value!r}"
            elif found is None or not (found.endswith(value) if is_end else found == value):
                yield f"{key.decode()}: revision {revision} delivered {found!r}, not {value!r}"
    yield from _unseen_deletes(operations, news)


def _unseen_deletes(operations: Sequence[Operation], news: Mapping[bytes, Sequence[WatchEvent]]) -> Iterator[str]:
    """Yield a message for each delete after which its key still had a value, for a watch that has gone past it."""
    for operation in operations:
        if operation.f == "delete" and operation.outcome == "ok" and (revision := operation.revision) is not None:
            for before, after in pairwise(news.get(operation.key, ())):
                if before.revision <= revision < after.revision and before.value is not None:
                    yield f"{operation.key.decode()}: the delete at or before revision {revision} was not delivered"


def last_changes(operations: Sequence[Operation], modified: Mapping[bytes, int]) -> dict[bytes, int]:
    """Return the revision that the watch of each key has to reach. modified: as read at the end, 0 if deleted."""
    last = dict(modified)
    for operation, revision in _acknowledged(operations):
        for key, _, _ in _written(operation):
            last[key] = max(last.get(key, 0), revision)
    return last


def _acknowledged(operations: Sequence[Operation]) -> Iterator[tuple[Operation, int]]:
    """Yield the acknowledged writes with their revisions."""
    for operation in operations:
        if operation.outcome == "ok" and operation.revision is not None and operation.surely_changes:
            yield operation, operation.revision


def _written(operation: Operation) -> Iterator[tuple[bytes, bytes, bool]]:
    """Yield the keys and values that an operation wrote, and whether each value is only a suffix."""
    if operation.told is not None:
        results = zip(operation.steps, operation.told.results, strict=True)
        yield from ((step.key, result, False) for step, result in results if step.f == "incr" and result is not None)
        yield from ((step.key, step.value or b"", False) for step in operation.steps if step.f == "put")
    elif operation.f == "incr":
        yield operation.key, operation.result or b"", False
    elif isinstance(operation.value, tuple):
        yield operation.key, operation.value[1], False
    else:
        yield operation.key, operation.value or b"", operation.f == "append"
