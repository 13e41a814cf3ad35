"""Lets `paxoskv lock NAME` and a job of the same name exclude each other.

A lock and a job have separate lines, because programs may nest them. A command that has its turn in one line therefore
also waits for the older keys of the other. Of two commands, the later one always sees the key of the earlier one.

A command does not wait for the rival that has started it. It knows that rival from its environment, or finds the
rival's process among its ancestors: a job in Python sets no variables, and `sudo` drops them.
"""

from __future__ import annotations

import asyncio
import os
import re
import socket
from collections.abc import Collection
from contextlib import suppress
from urllib.parse import quote, unquote_to_bytes

from paxoskv.aio import Client
from paxoskv.cli.locks.parent_processes import is_ancestor
from paxoskv.errors import Compacted, LeaseLost, PermissionDenied
from paxoskv.kv.recipe_keys import wait_queues
from paxoskv.kv.recipe_keys.lock_holders import HolderOrWaiter
from paxoskv.recipes.base.retry import asking, through_outages, unless_lost, until
from paxoskv.recipes.base.wait_queue import described, directory, line_now
from paxoskv.recipes.lock_listing import lines_of
from paxoskv.recipes.locks import Holding

_RIVALS = {b"lock": "job", b"job": "lock"}
_COMMAND = re.compile(rb"\S* process \d+")


def enclosing_keys() -> list[bytes]:
    """Return the keys of the commands that have started this one, the innermost last."""
    outer = os.environ.get("PAXOSKV_LOCK_OUTER_KEYS", "").split()
    inner = os.fsencode(os.environ.get("PAXOSKV_LOCK_KEY", ""))
    return [*map(unquote_to_bytes, outer), *([inner] if inner else [])]


def variables() -> dict[str, str]:
    """Return what a child needs in its environment to know all enclosing keys."""
    return {"PAXOSKV_LOCK_OUTER_KEYS": " ".join(map(quote, enclosing_keys()))}


def owner(name: str, found: Collection[bytes] = ()) -> str:
    """Return the value of a command's key, which identifies this process. found: enclosing keys of its ancestors.

    A command that runs within its rival says so. Those ahead of it wait for that rival, and have to let it pass.
    """
    directories = os.fsencode(f"{name}/.lock/"), os.fsencode(f"{name}/.job/")
    is_nested = any(key.startswith(directories) for key in (*enclosing_keys(), *found))
    return f"{socket.gethostname()} process {os.getpid()}" + ", nested" * is_nested


async def acquire(holding: Holding, wait_s: float | None) -> None:
    """Acquire a recipe as its `acquire` does, and wait for the older keys of its rival. Raises: as that does."""
    kv = holding._kv
    assert isinstance(kv, Client), "commands use no views"
    name, kind = wait_queues.split(holding._directory)
    if kind not in _RIVALS:
        await holding.acquire(wait_s)
        return
    until_s, loop = until(wait_s), asyncio.get_running_loop()
    rival = directory(name, _RIVALS[kind])
    async with asking(holding._kv, holding._what, until_s):
        rivals = await _read_rivals(kv, rival)
    found = [one.key for one in rivals if one.is_holder and one.origin and is_ancestor(one.origin)]
    if found:
        holding._value = os.fsencode(owner(os.fsdecode(name), found))
    enclosing = {*enclosing_keys(), *found}
    if wait_s == 0 and rivals and enclosing.isdisjoint(one.key for one in rivals):
        raise TimeoutError(f"{described(rival)} is held by somebody else")  # Joining the line would only block others.
    is_first = False
    while not is_first:
        await holding.acquire(None if until_s is None else max(0.0, until_s - loop.time()))
        try:
            with suppress(LeaseLost):  # a waiter rejoins the line
                is_first = await _outwait(holding, rival, enclosing, until_s)
        finally:
            if not is_first:
                with suppress(LeaseLost):
                    await holding.release()


async def _read_rivals(kv: Client, rival: bytes) -> list[HolderOrWaiter]:
    """Return the holders and waiters in the rival's line."""
    with suppress(PermissionDenied):  # such a role does not wait for its rival either
        if (await kv.range(rival, limit=1, keys_only=True)).entries:
            name, _ = wait_queues.split(rival)
            return [one for line in await lines_of(kv, name) for one in line.parties if one.key.startswith(rival)]
    return []


async def _outwait(holding: Holding, rival: bytes, enclosing: set[bytes], until_s: float | None) -> bool:
    """Wait until the rival's line has no older key. Return False if this command should go to the end of its own."""
    kv, lease, token = holding._kv, holding._held().lease, holding.token
    while True:
        async with asking(holding._kv, holding._what, until_s):
            try:
                theirs = await through_outages(kv, lambda: line_now(kv, rival), until_s)
            except PermissionDenied:  # the role covers only this recipe's directory
                return True
            older = [entry.key for entry in theirs.entries if entry.created < token]
            if not older or not enclosing.isdisjoint(older):
                lease.check()
                return True
            ours = await through_outages(kv, lambda: line_now(kv, holding._directory, keys_only=False), until_s)
        if not all(_COMMAND.fullmatch(entry.value) for entry in ours.entries if entry.created != token):
            return False  # the program that waits behind this command may be the one that holds the rival
        async with asyncio.timeout_at(until_s):
            await unless_lost(lease, _next_change(holding, rival, theirs.revision))


async def _next_change(holding: Holding, rival: bytes, revision: int) -> None:
    """Wait for a change in either line."""
    both = sorted((holding._directory, rival))
    with suppress(Compacted):
        async with holding._kv.watch(start=both[0], end=wait_queues.end_of(both[1]), revision=revision + 1) as events:
            await events.next()
