"""Compares the final contents of the store with the answers to visitors and the journals of workers."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable

import paxoskv
from paxoskv import ops
from scripts.soak.app.journal import Taken
from scripts.soak.app.visitors import Books

_SHOWN = 5


async def left_over(kv: paxoskv.Store) -> list[str]:
    """Take everything out of the queues that is still there; return the jobs."""
    jobs, orders = paxoskv.Queue(kv, "jobs"), paxoskv.Queue(kv, "orders")
    values = [(await jobs.get(0)).decode() for _ in range(await jobs.size())]
    for _ in range(await orders.size()):
        claim = orders.claim(0)
        async with claim as item:
            await claim.finish([ops.incr(f"sold/{item.value.decode()}"), ops.incr("sold")])
    return values


async def flaws_of(kv: paxoskv.Store, books: Books, taken: Taken, left: Iterable[str]) -> list[str]:
    """Return everything that is lost, duplicated, or present although it was reported as not written."""
    warned = sum("a value may be lost" in warning for warning in taken.warnings)
    return [
        *judge("bookings", books, await _names(kv, "bookings/"), 0),
        *await _accounts(kv),
        *judge("jobs", books, [*taken.values, *left], len(taken.open) + warned),
        *judge("orders", books, await _sold(kv), 0),
    ]


def judge(kind: str, books: Books, found: list[str], lost_max: int) -> list[str]:
    """Compare the orders of one kind. lost_max: how many may be lost because a worker died while holding them."""
    doubled = {order for order, times in Counter(found).items() if times > 1}
    lost = books.of(kind, "yes") - set(found)
    unasked = books.of(kind, "no") & set(found)
    return [
        *([f"{kind}: {_some(doubled)} came more than once"] if doubled else []),
        *([f"{kind}: {_some(lost)} lost, and {lost_max} explained"] if len(lost) > lost_max else []),
        *([f"{kind}: {_some(unasked)} there, and said to be surely not"] if unasked else []),
    ]


async def _accounts(kv: paxoskv.Store) -> list[str]:
    """Check that every booking read what the previous one wrote. Otherwise two held the lock at once."""
    counts: defaultdict[str, list[int]] = defaultdict(list)
    async for entry in kv.scan("bookings/"):
        account, count, _ = entry.value.decode().split()
        counts[account].append(int(count))
    flaws = []
    for account, found in counts.items():
        total = int((await kv.get(f"accounts/{account}/count")).value or 0)
        if sorted(found) != list(range(1, total + 1)):
            flaws.append(f"account {account}: {len(found)} bookings, and its count is {total}: an update was lost")
    return flaws


async def _sold(kv: paxoskv.Store) -> list[str]:
    """Return every order once for each time it was handled."""
    return [
        entry.key.decode().removeprefix("sold/") async for entry in kv.scan("sold/") for _ in range(int(entry.value))
    ]


async def _names(kv: paxoskv.Store, prefix: str) -> list[str]:
    return [entry.key.decode().removeprefix(prefix) async for entry in kv.scan(prefix)]


def _some(orders: set[str]) -> str:
    return f"{len(orders)} ({', '.join(sorted(orders)[:_SHOWN])}{', ...' if len(orders) > _SHOWN else ''})"
