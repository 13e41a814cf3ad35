"""Snapshot: a backup in paxoskv's own format, which the node writes into its directory and then sends."""

from __future__ import annotations

import asyncio
import logging
import os
from asyncio.subprocess import DEVNULL, PIPE, Process
from contextlib import suppress
from functools import partial
from pathlib import Path
from shutil import disk_usage

from paxoskv.etcd import errors
from paxoskv.etcd.call_context import Context
from paxoskv.etcd.messages import SnapshotResponse
from paxoskv.grpc.protobuf import encode
from paxoskv.grpc.status import Code
from paxoskv.internal.python_command import module_command
from paxoskv.net import protocol
from paxoskv.node.admin import PATIENCE_S, Backup
from paxoskv.node.request_types import Refusal

log = logging.getLogger(__name__)

NAME = "snapshot.db"
"""The file in the node's directory. If a crash leaves it behind, the next snapshot replaces it."""
_BLOB_BYTES = 256 << 10
_MAY_BE_STALE = "a snapshot of this node could lack acknowledged writes"
_REMEDY = "Ask another node. To save this node's data all the same, run `paxoskv backup FILE --consistency stale`"


async def save(context: Context, _: object) -> None:
    """Answer Snapshot with a state that has every write that was acknowledged before the call."""
    path = context.node.config.directory / NAME
    await _catch_up(context)
    context.node.admin.require_backup(context.caller)
    async with context.backend.snapshot_turn:
        try:
            await _write(context, path)
            await _send(context, path)
        except TimeoutError:
            raise errors.own(Code.UNAVAILABLE, f"the client has read nothing for {PATIENCE_S:g} s") from None
        except OSError as error:
            log.error("cannot write a snapshot", extra={"reason": str(error)})
            raise errors.own(Code.INTERNAL, f"this node cannot write a snapshot: {error}") from None
        finally:
            await asyncio.to_thread(_remove, path)
    context.call.end()


async def _catch_up(context: Context) -> None:
    """Wait as a default read does. Raises: Refusal, RpcError.

    A failure does not have the code UNAVAILABLE, after which etcdctl would try again for ever instead of exiting.
    """
    try:
        await context.fresh()
    except Refusal as refusal:
        if refusal.status != protocol.UNAVAILABLE:
            raise
        context.count(refusal.status)
        raise errors.own(Code.FAILED_PRECONDITION, f"{_MAY_BE_STALE} ({refusal.message}). {_REMEDY}") from None


async def _write(context: Context, path: Path) -> None:
    """Write the backup. Raises: RpcError, OSError."""
    node, caller = context.node, context.caller
    command = module_command("paxoskv.backup.convert")
    arguments = str(path), node.cluster, str(node.config.node)
    process = await asyncio.create_subprocess_exec(*command, *arguments, stdin=PIPE, stdout=DEVNULL, stderr=PIPE)
    try:
        backup: Backup = await context.administer(partial(node.admin.begin_backup, caller, protocol.STALE))
        size = backup.size_bytes
        if (await asyncio.to_thread(disk_usage, path.parent)).free < 2 * size:  # the journal must not run out of room
            raise OSError(f"it needs {2 * size} free bytes in {path.parent}. Use `paxoskv backup`, or free some space")
        with suppress(ConnectionError):  # the process has failed, and says why
            await _feed(process, context, backup)
        _, complaint = await process.communicate()
        if process.returncode:
            raise OSError(complaint.decode(errors="replace").strip()[-400:] or f"exit code {process.returncode}")
    finally:
        node.admin.abandon_backups(caller)
        if process.returncode is None:
            with suppress(ProcessLookupError):
                process.kill()
            await process.communicate()


async def _feed(process: Process, context: Context, backup: Backup) -> None:
    assert process.stdin is not None, "it is a pipe"
    at = 0
    while at < backup.size_bytes and not process.stdin.is_closing():
        data: bytes = await context.administer(
            partial(context.node.admin.read_backup, context.caller, backup.number, at, None)
        )
        at += len(data)
        process.stdin.write(data)
        await process.stdin.drain()
    process.stdin.close()


async def _send(context: Context, path: Path) -> None:
    with await asyncio.to_thread(path.open, "rb") as file:
        left = os.fstat(file.fileno()).st_size
        while blob := await asyncio.to_thread(file.read, _BLOB_BYTES):
            async with asyncio.timeout(PATIENCE_S):
                await context.writable()
            context.node.admin.require_backup(context.caller)
            left -= len(blob)
            context.call.send(encode(SnapshotResponse(None, left, blob)))


def _remove(path: Path) -> None:
    for file in path.parent.glob(f"{path.name}*"):  # also the draft of a process that was killed
        file.unlink(missing_ok=True)
