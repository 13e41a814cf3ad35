"""The asyncio API: the names of `client` and `recipes` that `paxoskv` exports, and that `sync` wraps."""

# `__all__` lists the names. Type checkers find them through `import *`, and programs through `__getattr__`.
# ruff: noqa: F403, F405

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

from paxoskv.client import ops
from paxoskv.client.calls.base import Consistency
from paxoskv.client.client import Client, connect
from paxoskv.client.codecs import JSON, Codec
from paxoskv.client.lease import Lease
from paxoskv.client.results import (
    AppendResult,
    BackupResult,
    CasResult,
    Change,
    Child,
    Continuation,
    CountOfKeys,
    CountResult,
    DeleteRangeResult,
    DeleteResult,
    Entry,
    GetManyResult,
    GetResult,
    GrantResult,
    HistoryResult,
    LeaseInfo,
    LsResult,
    PutResult,
    RangeResult,
    RevokeResult,
    SortedResult,
    TransferResult,
    TxnResult,
    WriteResult,
)
from paxoskv.client.store import Store
from paxoskv.client.transaction import Transaction
from paxoskv.client.transport.probe import node_status
from paxoskv.client.transport.tls import tls_context
from paxoskv.client.transport.watch_events import Batch, Event
from paxoskv.client.typed import TypedEntry, TypedEvent, TypedStore, TypedTransaction, TypedWatch
from paxoskv.client.watch import Watch

if TYPE_CHECKING:
    from paxoskv.recipes import *
else:  # a type checker would accept every name

    def __getattr__(name: str) -> Any:
        """Import the recipes on first use. Most commands and programs need none."""
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(import_module("paxoskv.recipes"), name)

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
    "Change",
    "Child",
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
    "HistoryResult",
    "Hit",
    "Item",
    "JobRun",
    "Lease",
    "LeaseInfo",
    "Lock",
    "LsResult",
    "Partitioner",
    "PeriodicJob",
    "PutResult",
    "Queue",
    "RWLock",
    "RangeResult",
    "RateLimiter",
    "Registration",
    "RevokeResult",
    "Schedule",
    "Scheduler",
    "Semaphore",
    "Settings",
    "SortedResult",
    "Store",
    "Transaction",
    "TransferResult",
    "TxnResult",
    "TypedEntry",
    "TypedEvent",
    "TypedStore",
    "TypedTransaction",
    "TypedWatch",
    "Watch",
    "WriteResult",
    "connect",
    "node_status",
    "ops",
    "tls_context",
]
