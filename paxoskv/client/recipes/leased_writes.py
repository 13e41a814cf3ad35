"""Writes that also grant or end the lease of a recipe, so that taking something costs one write and so does releasing.

Such a lease records the host and the process that have asked for it. A cluster whose upgrade is not finished refuses
these writes. The same steps are then taken one by one, and nothing is recorded.
"""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Callable
from typing import Any, NamedTuple

from paxoskv.client import ops
from paxoskv.client.calls.base import to_ttl_ms
from paxoskv.client.calls.keys import txn_parser
from paxoskv.client.lease import Lease
from paxoskv.client.results import TxnResult
from paxoskv.client.steps import scoped
from paxoskv.client.store import Store
from paxoskv.client.transport import answers
from paxoskv.client.transport.request import Parse
from paxoskv.errors import BadRequest, LeaseExists
from paxoskv.kv import commands, operations
from paxoskv.kv.replies import Reply
from paxoskv.kv.schema import HOST_BYTES_MAX
from paxoskv.net import protocol

REFUSED_S = 10.0
"""After a refusal, the client takes single steps for this long before it asks again."""

_CHOSEN = 1 << 52
"""The client chooses a lease's number from here to twice this. JSON's numbers are exact in that range."""

Txn = ops.Operation[TxnResult]


class Placed(NamedTuple):
    """A key that was put under a new lease. ahead: the earlier keys of its line, or None if they have to be read."""

    key: bytes
    created: int
    ahead: list[bytes] | None = None


async def put_leased(
    kv: Store, lease: Lease, ttl_s: float, key_of: Callable[[int], bytes], value: bytes, line: bytes = b""
) -> Placed:
    """Enter a lease, and put a key under it.

    key_of: returns the key for the lease's number. line: the directory of the line that the key joins, if any.
    Raises: LeaseNotFound if the lease expired before it was used; PaxoskvError. The caller ends an entered lease.
    """
    scope, number = kv._prefix, _new_number()
    put = operations.txn((), (operations.put(scope + key_of(number), value, number),))
    parse = answers.line_answer if line else answers.reply_to(commands.ACQUIRE)
    if reply := await _acquire(kv, lease, number, ttl_s, put, line and scope + line, parse):
        _, revision, _, _, (_, *line_results), *_ = reply
        ahead = line_results[0] if line else None
        return Placed(key_of(number), revision, None if ahead is None else [key[len(scope) :] for key in ahead])
    key = key_of(lease.id)
    return Placed(key, (await kv.put(key, value, lease=lease)).revision)


async def txn_leased(kv: Store, lease: Lease, ttl_s: float, txn_of: Callable[[int], Txn]) -> TxnResult:
    """Run a transaction that uses a lease, and enter the lease with it if necessary. Raises: as `put_leased`."""
    if not lease.is_entered:
        txn = txn_of(number := _new_number())
        if reply := await _acquire(kv, lease, number, ttl_s, scoped(txn, kv._prefix), b"", txn_parser(txn, kv._prefix)):
            return _result_in(reply)
    return await _plain(kv, txn_of(lease.id))


async def txn_and_revoke(kv: Store, lease: Lease, txn: Txn) -> TxnResult:
    """Run a transaction, and if it succeeds, revoke the lease with it where that is possible. The caller ends it."""
    kept = lease._entered()
    if kept.was_acquired and _is_offered(kv):
        command = (commands.RELEASE, *scoped(txn, kv._prefix)[1:], kept.id)
        try:
            _, reply = await kv._write(txn_parser(txn, kv._prefix), commands.write, command)
        except BadRequest:  # the plain transaction gets the same error, unless the node was the cause
            return await _plain(kv, txn)
        if (result := _result_in(reply)).succeeded:
            kv._state.keeper.on_revoked(kept)
        return result
    return await _plain(kv, txn)


async def _acquire(
    kv: Store, lease: Lease, number: int, ttl_s: float, txn: operations.Operation, line: bytes, parse: Parse
) -> Reply | None:
    """Enter a lease together with a transaction, and return the reply. If that is refused, only enter the lease."""
    was_refused = False
    if _is_offered(kv):
        ttl_ms, origin = to_ttl_ms(ttl_s), (_host(), os.getpid(), time.time_ns() // 10**6)
        command = (commands.ACQUIRE, *txn[1:], number, ttl_ms, origin, line)
        try:
            with lease._acquiring(number, ttl_ms / 1000):
                _, reply = await kv._write(parse, commands.write, command)
            return reply
        except (BadRequest, LeaseExists) as error:
            was_refused = isinstance(error, BadRequest)
    await lease.__aenter__()
    if was_refused:  # not for its TTL, since the grant has succeeded
        kv._state.single_steps_until_s = kv._state.now_s() + REFUSED_S
    return None


def _is_offered(kv: Store) -> bool:
    state = kv._state
    return state.now_s() >= state.single_steps_until_s and protocol.HOLDING in state.channel.features


def _new_number() -> int:
    return _CHOSEN + int.from_bytes(os.urandom(8)) % _CHOSEN  # `random` repeats itself after a fork or a seed


def _host() -> bytes:
    return os.fsencode(socket.gethostname())[:HOST_BYTES_MAX]


def _result_in(reply: Any) -> TxnResult:
    result: TxnResult = reply[3]
    return result


async def _plain(kv: Store, txn: Txn) -> TxnResult:
    _, compare, then, otherwise = txn
    return await kv.txn(compare=compare, then=then, otherwise=otherwise)
