"""Asks a node who holds what, for `paxoskv locks`, `paxoskv unlock` and `--who`. The keys are whole, so no view."""

from __future__ import annotations

from collections.abc import AsyncIterator

from msgspec.structs import replace

from paxoskv.client import internals_for_recipes
from paxoskv.client.client import Client
from paxoskv.client.transport import reply_validation
from paxoskv.internal.untrusted_input import Fields
from paxoskv.kv.recipe_keys import wait_queues
from paxoskv.kv.recipe_keys.lock_holders import HolderOrWaiter, WaitQueueInfo
from paxoskv.net import protocol
from paxoskv.recipes.base.wait_queue import directory
from paxoskv.recipes.base.waiter_lookup import waiters_now


class _Page(reply_validation.Read):
    lines: list[WaitQueueInfo]
    resume: bytes | None


def lines_below(kv: Client, prefix: bytes) -> AsyncIterator[WaitQueueInfo]:
    """Yield the lines whose names begin with a prefix."""
    return _ask(kv, prefix, is_name=False)


async def lines_of(kv: Client, name: bytes) -> list[WaitQueueInfo]:
    """Return the lines of a name, of every kind, with all their waiters and whole values."""
    directory(name, "lock")  # refuses a name that no recipe can have
    found = [line async for line in _ask(kv, name, is_name=True)]
    return [
        await _read(kv, line) if line.is_cut and line.kind.encode() in wait_queues.KINDS else line for line in found
    ]


async def _ask(kv: Client, text: bytes, is_name: bool) -> AsyncIterator[WaitQueueInfo]:
    start = b""
    while True:
        page: _Page = await internals_for_recipes.read(kv, _page_answer, protocol.HOLDERS, text, start, int(is_name))
        for line in page.lines:
            yield line
        if page.resume is None or page.resume <= start:
            return
        start = page.resume


def _page_answer(answer: Fields) -> _Page:
    return reply_validation.checked(answer, _Page)


async def _read(kv: Client, known: WaitQueueInfo) -> WaitQueueInfo:
    """Read a line from its keys, and keep what the node has said about its parties."""
    where, said = directory(known.name, known.kind), {(party.key, party.token): party for party in known.parties}
    entries = (await waiters_now(kv, where, keys_only=False)).entries
    holders, parties = wait_queues.count_holders(where, [entry.key for entry in entries]), []
    for at, entry in enumerate(entries):
        bare = HolderOrWaiter(entry.key, b"", entry.created, entry.modified, entry.lease, False)
        parties.append(replace(said.get((entry.key, entry.created), bare), value=entry.value, is_holder=at < holders))
    return WaitQueueInfo(known.name, known.kind, holders, len(parties) - holders, parties)
