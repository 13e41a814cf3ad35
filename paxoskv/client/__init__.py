"""The asyncio client of a paxoskv cluster.

    async with paxoskv.connect("127.0.0.1:7301,127.0.0.1:7302,127.0.0.1:7303") as kv:
        await kv.put("greeting", "hello")
        print((await kv.get("greeting")).value)

What it does: any number of tasks share one connection, their requests pipelined and written together. It finds the
leader by itself, moves when another one leads, and asks another node when one closes, refuses, or falls silent for a
second (less under a short timeout). Every call ends within the client's timeout, with its result or an error that
says what is known: `paxoskv.errors`.

Exactly once: writes run under a session in the replicated log and carry a number that stays the same on every retry,
so a retried write is applied at most once, whatever fails in between (P25). Reads are simply repeated.

What it never does: repeat a write under a new number while an earlier copy of it may have been applied; report
Unavailable for a write that may have been; send a write again after its caller was cancelled or told its outcome;
keep anything outside the `async with` block, in particular no global state.
A cancelled write is applied once or not at all. An idle client holds one idle connection and no running timer.

Watches go on, each change told once and in order, on whatever node the client is connected to (P29). Leases are
renewed in the background while a block of code runs, and lost by the client's own clock if that fails (P24).

Where to start reading: `client` (connecting) and `store` (all calls; `calls` has the larger families, `bulk` writes any
number of keys), `session` (exactly once) with `places` (how many writes at a time), `channel` (sending, deadlines) and
`request` (whether to retry), `navigator` (which node), `connection` (the bytes): an operation passes through them in
this order, and its answer through `answers` and `results`. What callers write is checked in `arguments`. Transactions:
`ops`, `steps`, `outcomes`, `guards`, `transaction` (read, compute, write). Watches: `watch` and `events` (what a
program sees), `watch_streams` (going on elsewhere), `observing` (with what was there before). Leases: `lease` and
`keeper`; `debts` (what is given back, whatever becomes of the caller). Views with Python values: `typed`. What all
share: `wire` (the parts of an entered client), `background` (tasks beside the calls), `caller` (which thread or task
calls), `login` and `tls` (how a client gets past the door). About the cluster: `probe` and `survey` (ask nodes for
their status), `attendance` (who takes part), `advice` (what is wrong), `users`, `members`, `backup`. On top of all:
`recipes`.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

from paxoskv.client import ops
from paxoskv.client.calls.base import Consistency
from paxoskv.client.client import Client, connect
from paxoskv.client.events import Batch, Event
from paxoskv.client.lease import Lease
from paxoskv.client.probe import node_status
from paxoskv.client.results import (
    AppendResult,
    BackupResult,
    CasResult,
    Continuation,
    CountOfKeys,
    CountResult,
    DeleteRangeResult,
    DeleteResult,
    Entry,
    GetManyResult,
    GetResult,
    GrantResult,
    LeaseInfo,
    PutResult,
    RangeResult,
    RevokeResult,
    SortedResult,
    TransferResult,
    TxnResult,
    WriteResult,
)
from paxoskv.client.store import Store
from paxoskv.client.tls import tls_context
from paxoskv.client.transaction import Transaction
from paxoskv.client.typed import JSON, Codec, TypedStore
from paxoskv.client.watch import Watch

if TYPE_CHECKING:
    from paxoskv.client.recipes import (
        Barrier,
        Cache,
        Claim,
        Contender,
        Counter,
        Election,
        Hit,
        Item,
        Lock,
        Partitioner,
        PeriodicJob,
        Queue,
        RateLimiter,
        Registration,
        RWLock,
        Semaphore,
    )
else:  # a type checker would accept every name

    def __getattr__(name: str) -> Any:
        """Import the recipes on first use. Most commands and programs need none."""
        if name != "recipes" and name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        recipes = import_module(f"{__name__}.recipes")
        return recipes if name == "recipes" else getattr(recipes, name)

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})


__all__ = [
    "JSON",
    "AppendResult",
    "BackupResult",
    "Barrier",
    "Batch",
    "Cache",
    "CasResult",
    "Claim",
    "Client",
    "Codec",
    "Consistency",
    "Contender",
    "Continuation",
    "CountOfKeys",
    "CountResult",
    "Counter",
    "DeleteRangeResult",
    "DeleteResult",
    "Election",
    "Entry",
    "Event",
    "GetManyResult",
    "GetResult",
    "GrantResult",
    "Hit",
    "Item",
    "Lease",
    "LeaseInfo",
    "Lock",
    "Partitioner",
    "PeriodicJob",
    "PutResult",
    "Queue",
    "RWLock",
    "RangeResult",
    "RateLimiter",
    "Registration",
    "RevokeResult",
    "Semaphore",
    "SortedResult",
    "Store",
    "Transaction",
    "TransferResult",
    "TxnResult",
    "TypedStore",
    "Watch",
    "WriteResult",
    "connect",
    "node_status",
    "ops",
    "tls_context",
]
