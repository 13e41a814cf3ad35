"""Fetches the whole state of a cluster from one of its nodes, into a file."""

from __future__ import annotations

import asyncio
from _queue import SimpleQueue  # gevent replaces the one in `queue`, with one that real threads cannot share
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, Self, TypeVar

from paxoskv.backup.draft import Draft, StateDamaged, StateTooNew
from paxoskv.backup.reader import Backup
from paxoskv.client.arguments import Endpoint
from paxoskv.client.results import BackupResult
from paxoskv.client.threads import Outcome, start_thread, user_code
from paxoskv.client.transport import answers
from paxoskv.client.transport.connection import Connection, LoginDoubted, check_cluster
from paxoskv.client.transport.login import Security
from paxoskv.client.transport.probe import Probe, probing
from paxoskv.errors import BadRequest, LoginFailed, PaxoskvError, PermissionDenied, Unavailable
from paxoskv.net import protocol

T = TypeVar("T")

Progress = Callable[[int, int], object]
"""Called with the bytes received and the total."""

BYTES_PER_S_MAX = 64 << 20
"""A backup also uses at most half of the link, to leave room for other traffic."""


class _Drafting:
    """Writes a draft in a separate thread, so that it does not block the event loop. For `async with`.

    The thread is its own, because Python's thread pools refuse work in an `atexit` handler.
    """

    def __init__(self, path: Path, overwrite: bool) -> None:
        self._draft = Draft(path, overwrite)
        self._jobs: SimpleQueue[tuple[Callable[[], Any], Future[Any]] | None] = SimpleQueue()
        start_thread(self._work, "paxoskv-backup")

    async def __aenter__(self) -> Self:
        try:
            await self._do(self._draft.begin)
        except BaseException:
            await self.__aexit__()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        self._draft.give_up()
        try:
            await self._do(self._draft.discard)
        finally:
            self._jobs.put(None)

    async def take(self, data: bytes) -> None:
        """Write the next part of a state. Raises: StateDamaged, OSError."""
        await self._do(self._draft.take, data)

    async def finish(self, connection: Connection) -> Backup:
        """Verify the draft from this connection's node, and give it its final name. Raises: as `Draft.finish`."""
        return await self._do(self._draft.finish, connection.cluster, connection.node)

    async def _do(self, work: Callable[..., T], *args: Any) -> T:
        """Run `work` after all earlier work. It completes even if the caller is cancelled."""
        outcome: Future[T] = Outcome()
        outcome.set_running_or_notify_cancel()
        self._jobs.put((partial(work, *args), outcome))
        return await asyncio.shield(asyncio.wrap_future(outcome))

    def _work(self) -> None:
        for job, outcome in iter(self._jobs.get, None):
            try:
                outcome.set_result(job())
            except Exception as error:  # noqa: BLE001 - `_do` raises it
                outcome.set_exception(error)


class Source(NamedTuple):
    """The nodes to ask. leader: asked last, because it is the busiest. cluster: the one that they must belong to.

    silence_s: how long a node may be silent. security: the credentials.
    """

    endpoints: Sequence[Endpoint]
    leader: Endpoint | None
    cluster: str
    silence_s: float
    security: Security


async def fetch(source: Source, mode: int, path: Path, overwrite: bool, progress: Progress) -> BackupResult:
    """Write the state of the first node that can send it to `path`. The file is complete and verified, or absent.

    Raises: PaxoskvError if no node could; FileExistsError, OSError.
    """
    problems: list[PaxoskvError] = []
    for endpoint in sorted(source.endpoints, key=lambda one: one == source.leader):
        try:
            async with _Drafting(path, overwrite) as draft:
                async with probing(endpoint, source.silence_s, source.security) as probe:
                    check_cluster(probe.connection, source.cluster)
                    await _copy(probe, source.silence_s, mode, draft, progress)
                backup = await draft.finish(probe.connection)
            facts = backup.facts
            return BackupResult(facts.revision, facts.slot, facts.node, facts.keys, backup.size_bytes)
        except StateTooNew as problem:
            problems.append(BadRequest(f"{endpoint} has a state of a newer version ({problem}): upgrade this client"))
        except StateDamaged as problem:
            problems.append(Unavailable(f"{endpoint}: the state that it sent is damaged: {problem}"))
        except PaxoskvError as problem:
            if isinstance(problem, LoginFailed) and not isinstance(problem, LoginDoubted):
                raise
            problems.append(problem)
    if len({type(problem) for problem in problems}) == 1:
        raise problems[0]
    denied = [one for one in problems if isinstance(one, LoginFailed | PermissionDenied)]
    if denied:  # this matters more than the nodes that did not answer
        raise denied[0]
    raise Unavailable("; ".join(map(str, problems)))


async def _copy(probe: Probe, silence_s: float, mode: int, draft: _Drafting, progress: Progress) -> None:
    """Copy a state part by part, with pauses in which the node and the link do other work."""
    loop = asyncio.get_running_loop()
    try:
        backup, size = await probe.ask(silence_s, answers.backup_answer, protocol.BACKUP, mode)
    except BadRequest:
        raise BadRequest(f"{probe.connection.endpoint} runs an older version, without backups: upgrade it") from None
    at = 0
    while at < size:
        began_s = loop.time()
        data = await probe.ask(silence_s, answers.part_answer, protocol.PART, backup, at)
        took_s = loop.time() - began_s
        at += len(data)
        await user_code(partial(progress, at, size))
        await draft.take(data)
        await asyncio.sleep(began_s + max(2 * took_s, len(data) / BYTES_PER_S_MAX) - loop.time())
