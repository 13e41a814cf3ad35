"""Serves backups: copies the state for each client, and sends the copy in parts as the client requests them."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, NamedTuple

from paxoskv.kv.machine import Machine
from paxoskv.kv.snapshot import BadSnapshot
from paxoskv.net import protocol
from paxoskv.net.checks import number
from paxoskv.net.protocol import ProtocolError
from paxoskv.net.stream import Act
from paxoskv.node.answers import Waiter
from paxoskv.node.client_port.requests import Handler
from paxoskv.node.keys.reads import Reads, Request
from paxoskv.node.state.checkpointer import PART_BYTES_MAX
from paxoskv.storage.checkpoints import CheckpointDamaged
from paxoskv.storage.errors import DiskFull
from paxoskv.storage.folder import HeldFile, Unreadable

BACKUPS_MAX = 4
"""The most concurrent backups. Each needs as much disk space as a checkpoint."""

PATIENCE_S = 60.0
"""A backup is abandoned when its client has requested no part for this long."""

_TOO_OLD = (
    "this client cannot back up keys with a TTL, leases of etcd's API or roles that take backups: upgrade the client"
)

log = logging.getLogger(__name__)


class _Backup(NamedTuple):
    """asked: the requests for parts, each with its offset. None ends the backup."""

    connection: object
    asked: asyncio.Queue[tuple[Waiter, int] | None]


class Backups:
    """Answers BACKUP and PART.

    copy: writes the current state to a file. spawn: starts a supervised task.
    """

    def __init__(
        self,
        machine: Machine,
        reads: Reads,
        copy: Callable[[], Coroutine[Any, Any, HeldFile]],
        spawn: Callable[[Coroutine[Any, Any, None], str], None],
    ) -> None:
        self._machine = machine
        self._reads = reads
        self._copy = copy
        self._spawn = spawn
        self._newest = 0
        self._open: dict[int, _Backup] = {}
        self.handlers: dict[int, Handler] = {
            protocol.BACKUP: self._backup,
            protocol.PART: self._part,
        }

    def abandon(self, connection: object) -> None:
        """End the backups of a connection that will ask for no more parts, and free their disk space."""
        for backup in self._open.values():
            if backup.connection is connection:
                backup.asked.put_nowait(None)

    def _backup(self, request: Request, waiter: Waiter, connection: object) -> Act:
        if len(request) != 3:
            raise ProtocolError(f"a request for a backup has 3 items, not {len(request)}")
        return partial(self._reads.read, request[2], 0, partial(self._begin, connection), waiter)

    def _begin(self, connection: object, waiter: Waiter) -> None:
        """Start a backup. The state is now as fresh as the client requested."""
        if not self._reads.may_copy(waiter):  # the rights may have changed since the request arrived
            return
        # Columns came with the first release that reads every state. An earlier client would report some as damaged.
        if not getattr(connection, "reads_columns", True) and not self._machine.is_plain:
            waiter.unavailable(_TOO_OLD)
            return
        if len(self._open) == BACKUPS_MAX:
            waiter.fail(protocol.OVERLOADED, f"{BACKUPS_MAX} backups of this node are under way: wait for one")
            return
        self._newest += 1
        self._open[self._newest] = _Backup(connection, asyncio.Queue())
        self._spawn(self._serve(self._newest, waiter), f"backup {self._newest}")

    async def _serve(self, backup: int, waiter: Waiter) -> None:
        """Copy the state, and send it until the client has all of it or stops asking. Raises: StorageError."""
        try:
            file = await self._copy()
        except DiskFull as error:
            waiter.fail(protocol.DISK_FULL, f"this node has no room for a copy of its state: {error}")
            del self._open[backup]
            return
        except (CheckpointDamaged, BadSnapshot) as error:
            log.error("a copy of the state cannot be written", extra={"backup": backup, "reason": str(error)})
            waiter.unavailable(f"this node cannot write a copy of its state: {error}")
            del self._open[backup]
            return
        log.info("backup", extra={"backup": backup, "bytes": file.size})
        try:
            waiter.sink.answer(waiter.number, protocol.OK, backup, file.size)
            async with asyncio.timeout(PATIENCE_S) as patience:
                at = 0
                while at < file.size and (part := await self._open[backup].asked.get()):
                    at = await self._send(file, *part)
                    patience.reschedule(asyncio.get_running_loop().time() + PATIENCE_S)
        except TimeoutError:
            log.warning("the client of a backup is gone", extra={"backup": backup})
        finally:
            file.close()
            del self._open[backup]

    def _part(self, request: Request, waiter: Waiter, _: object) -> Act | None:
        if len(request) != 4:
            raise ProtocolError(f"a request for a part of a backup has 4 items, not {len(request)}")
        backup, offset = number(request[2]), number(request[3])
        return partial(self._ask, backup, offset, waiter)

    def _ask(self, backup: int, offset: int, waiter: Waiter) -> None:
        if backup not in self._open:
            waiter.unavailable(f"backup {backup} is over: it was sent completely, or was idle for {PATIENCE_S:g} s")
        else:
            self._open[backup].asked.put_nowait((waiter, offset))

    async def _send(self, file: HeldFile, waiter: Waiter, offset: int) -> int:
        """Send the requested part once the connection is writable, and return the offset of its end.

        If the disk cannot read the part, return the size of the file, which ends the backup.
        """
        if not waiter.sink.is_writable:
            room = asyncio.Event()
            waiter.sink.hold(room.set)
            await room.wait()
        try:
            data = await file.read(offset, PART_BYTES_MAX)
        except Unreadable as error:
            log.error("cannot read back a copy of the state", extra={"reason": str(error)})
            waiter.unavailable(f"this node cannot read the copy of its state: {error}")
            return file.size
        waiter.sink.answer(waiter.number, protocol.OK, data)
        return offset + len(data)
