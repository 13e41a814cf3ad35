"""Edits from the web page. Each runs once, and only if the key is unchanged since the user saw it.

Only logged-in users may edit. Each request carries a header that other sites cannot make a browser send.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial

from paxoskv.kv.operations import (
    EQUAL,
    EXPIRES,
    GREATER,
    KEEP_LEASE,
    LEASE,
    LESS,
    MODIFIED,
    NOT_EQUAL,
    Compare,
    Operation,
    delete,
    delete_range,
    put_with,
    txn,
)
from paxoskv.kv.permissions import READ, WRITE
from paxoskv.kv.recipe_keys.job_reports import LINE, NEED_IDLE, Action
from paxoskv.kv.recipe_keys.job_runs import FOLDER
from paxoskv.kv.replies import APPLIED, DENIED, TOO_MANY_KEYS
from paxoskv.net import protocol
from paxoskv.node.api import NodeApi, WriteResult
from paxoskv.node.reads import job_lookup
from paxoskv.node.request_types import Caller, Refusal, ShortCall, result_of

TIMEOUT_S = 7.5
"""Longer than the node repeats a write, because its refusal says more than a timeout."""
_INVALID = (protocol.BAD_REQUEST, protocol.TOO_LARGE)


class Changed(Exception):
    """The key has changed since the user saw it."""


class Permanent(Exception):
    """The key has no TTL or lease to keep, so the change would make it permanent."""


def may_change(node: NodeApi, caller: Caller, key: bytes) -> bool:
    """Whether a caller may edit a key. The check that it is unchanged also needs the read permission."""
    rights, user, end = node.state.rights, node.user_of(caller), key + b"\0"
    return user is not None and rights.allows_all(user, ((READ, key, end), (WRITE, key, end)))


def check_writer(node: NodeApi, caller: Caller, start: bytes, end: bytes) -> None:
    """Refuse a user who may not write some keys. A change also reads them, and would else be refused as a read."""
    rights = node.state.rights
    if rights.is_enforced and not rights.allows(node.user_of(caller), WRITE, start, end):
        raise node.denial(caller, (WRITE, start, end), "write")


async def change(
    node: NodeApi,
    caller: Caller,
    key: bytes,
    value: bytes | None,
    modified: int | None,
    must_expire: bool = False,
    ttl_ms: int | None = None,
) -> int:
    """Set a key, or delete it if `value` is None. Return the revision.

    modified: the key's revision when the user saw it, 0 if it was absent, or None to skip the check.
    must_expire: write only if the key has a TTL or a lease. The write itself checks that, because either can end at any
    moment.
    ttl_ms: the key's new TTL, 0 for none, or None to keep the TTL or lease that it has.
    Raises: Changed, Permanent, Refusal.
    """
    options = KEEP_LEASE if ttl_ms is None else EXPIRES if ttl_ms else 0
    operation = delete(key) if value is None else put_with(key, value, ttl_ms or 0, options)
    seen = [] if modified is None else [(MODIFIED, EQUAL, key, None, modified)]
    if not must_expire:
        return (await _if_as_seen(node, caller, seen, operation)).revision
    result = await _if_as_seen(node, caller, seen, txn([(LEASE, NOT_EQUAL, key, None, 0)], [operation]))
    _, ((expires, _),) = result.values
    if not expires:
        raise Permanent("nothing was changed, because the key would never expire")
    return result.revision


async def delete_folder(node: NodeApi, caller: Caller, prefix: bytes, revision: int | None) -> int:
    """Delete all keys with a prefix, at one revision, and return it.

    revision: of the list that the user saw, or None to delete keys that were written later too.
    Raises: Changed, Refusal.
    """
    end = protocol.prefix_end(prefix)
    check_writer(node, caller, prefix, end)
    seen = [] if revision is None else [(MODIFIED, LESS, prefix, end, revision + 1)]
    return (await _if_as_seen(node, caller, seen, delete_range(prefix, end))).revision


async def change_job(node: NodeApi, caller: Caller, name: bytes, action: Action, schedule: str | None) -> int:
    """Pause, resume, rerun or forget a job, and return the revision. Raises: Changed, NotPossible, Refusal."""
    folder = name + FOLDER, protocol.prefix_end(name + FOLDER)
    check_writer(node, caller, *folder)
    job = job_lookup.read(node.reader.listing(caller, *folder).view, name)
    writes = job.writes(action, schedule)
    seen: list[Compare] = [(MODIFIED, LESS, *folder, node.state.revision + 1)]
    seen += [(MODIFIED, GREATER, key, None, 0) for key in writes if key in job.values]
    if action in NEED_IDLE:
        seen.append((MODIFIED, EQUAL, name + LINE, protocol.prefix_end(name + LINE), 0))
    operations = [delete(key) if value is None else put_with(key, value) for key, value in writes.items()]
    return (await _if_as_seen(node, caller, seen, *operations)).revision


async def _if_as_seen(node: NodeApi, caller: Caller, seen: Sequence[Compare], *operations: Operation) -> WriteResult:
    """Run operations if the compares hold. Raises: Changed, Refusal."""
    result = await write(node, caller, txn(seen, operations))
    is_as_seen, *_ = result.values
    if not is_as_seen:
        raise Changed("it was changed meanwhile")
    return result


async def write(node: NodeApi, caller: Caller, command: Operation, timeout_s: float = TIMEOUT_S) -> WriteResult:
    """Return the result of a command that was applied. Raises: Refusal."""
    request = ShortCall()
    try:
        async with asyncio.timeout(timeout_s):
            result: WriteResult = await result_of(partial(node.write, caller, command, request))
    except (Refusal, TimeoutError) as error:
        # A variable that outlasts this block must not hold the error, or a cycle would keep the value (P79).
        status, reason = protocol.OUTCOME_UNKNOWN, "no node answered in time"
        if isinstance(error, Refusal):
            status, reason = error.status, error.message
        node.counts.count(protocol.WRITE, status)
        if status in _INVALID:
            raise
        outcome = "the change may have been applied" if status == protocol.OUTCOME_UNKNOWN else "nothing was changed"
        raise Refusal(status, f"{outcome}: {reason}") from None
    finally:
        request.is_open = False
    node.counts.count_reply(result.code)
    if result.code == DENIED:
        raise Refusal.of_caller(caller, node.state.rights)
    if result.code == TOO_MANY_KEYS:
        text = "too many keys for one change: use `paxoskv delete PREFIX --prefix --limit N`"
        raise Refusal(protocol.TOO_LARGE, text)
    if result.code != APPLIED:
        raise Refusal(protocol.BAD_REQUEST, f"the store refused the change with status {result.code}")
    return result
