"""Edits from the web page. Each runs once, and only if the key is unchanged since the user saw it.

Only logged-in users may edit. Each request carries a header that other sites cannot make a browser send.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

from paxoskv.kv import commands
from paxoskv.kv.operations import (
    EQUAL,
    KEEP_LEASE,
    LESS,
    MODIFIED,
    Compare,
    Operation,
    delete,
    delete_range,
    put_with,
    txn,
)
from paxoskv.kv.replies import APPLIED, DENIED, TOO_MANY_KEYS, Reply
from paxoskv.kv.rights import READ, WRITE
from paxoskv.net import protocol
from paxoskv.node.answers import denial
from paxoskv.node.client_port.local_connection import Failed, LocalConnection
from paxoskv.web.visitor import Visitor

TIMEOUT_S = 5.0
PATIENCE_S = 1.0
"""Extra time to wait for an answer, which is more informative than a timeout."""
PAUSE_S = 0.1
AGAIN = (protocol.UNAVAILABLE, protocol.OUTCOME_UNKNOWN, protocol.OVERLOADED)
"""The statuses after which a write is resent. Its sequence number prevents a second execution."""


class Changed(Exception):
    """The key has changed since the user saw it."""


def may_change(visitor: Visitor, key: bytes) -> bool:
    """Whether the visitor may edit a key. The check that it is unchanged also needs the read permission."""
    rights, user, end = visitor.service.rights, visitor.present_user, key + b"\0"
    return user is not None and rights.allows_all(user, ((READ, key, end), (WRITE, key, end)))


async def change(visitor: Visitor, key: bytes, value: bytes | None, modified: int | None) -> int:
    """Set a key, keeping its lease, or delete it if `value` is None. Return the revision.

    modified: the key's revision when the user saw it, 0 if it was absent, or None to skip the check.
    Raises: Changed, Failed.
    """
    operation = delete(key) if value is None else put_with(key, value, options=KEEP_LEASE)
    seen = [] if modified is None else [(MODIFIED, EQUAL, key, None, modified)]
    return await _if_as_seen(visitor, seen, operation)


async def delete_folder(visitor: Visitor, prefix: bytes, revision: int | None) -> int:
    """Delete all keys with a prefix, at one revision, and return it.

    revision: of the list that the user saw, or None to delete keys that were written later too.
    Raises: Changed, Failed.
    """
    end = protocol.prefix_end(prefix)
    seen = [] if revision is None else [(MODIFIED, LESS, prefix, end, revision + 1)]
    return await _if_as_seen(visitor, seen, delete_range(prefix, end))


async def _if_as_seen(visitor: Visitor, seen: Sequence[Compare], operation: Operation) -> int:
    """Run an operation if the compares hold, and return the revision. Raises: Changed, Failed."""
    _, revision, _, is_as_seen, _ = await once(
        visitor, lambda session: commands.write(session, 1, 0, txn(seen, [operation]))
    )
    if not is_as_seen:
        raise Changed("it was changed meanwhile")
    return int(revision)


async def once(visitor: Visitor, command: Callable[[int], bytes], timeout_s: float = TIMEOUT_S) -> Reply:
    """Run a command exactly once, in a new session, and return the reply. Raises: Failed."""
    until_s = asyncio.get_running_loop().time() + timeout_s
    connection = visitor.connect()
    session = (await _write(connection, commands.open_session(), until_s))[3]
    reply = await _write(connection, command(session), until_s)
    with suppress(Failed):  # an idle session ends by itself
        await _write(connection, commands.close_session(session, 2, 1), until_s)
    return reply


async def _write(connection: LocalConnection, command: bytes, until_s: float) -> Reply:
    """Send a command until it gets a reply. It runs only once, however often it is sent. Raises: Failed."""
    loop, may_be_done = asyncio.get_running_loop(), False
    while True:
        try:
            async with asyncio.timeout_at(until_s + PATIENCE_S):
                _, reply = await connection.ask(protocol.WRITE, command)
        except TimeoutError:
            raise Failed(
                protocol.OUTCOME_UNKNOWN, "no node answered in time, so the change may have been applied"
            ) from None
        except Failed as failed:
            may_be_done |= failed.status == protocol.OUTCOME_UNKNOWN
            if failed.status not in AGAIN:
                raise
            if loop.time() > until_s:
                done = "the change may have been applied" if may_be_done else "nothing was changed"
                raise Failed(failed.status, f"{done}: {failed}") from None
            await asyncio.sleep(PAUSE_S)
        else:
            return _checked(reply, connection.user)


def _checked(reply: Any, user: str | None) -> Reply:
    """Return the reply if the command was carried out. Raises: Failed."""
    if reply[0] == DENIED:
        raise Failed(protocol.DENIED, denial(user))
    if reply[0] == TOO_MANY_KEYS:
        raise Failed(protocol.TOO_LARGE, "too many keys for one change: use `paxoskv delete PREFIX --prefix --limit N`")
    if reply[0] != APPLIED:
        raise Failed(protocol.BAD_REQUEST, f"the store refused the change with status {reply[0]}")
    return tuple(reply)
