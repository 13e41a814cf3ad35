"""The asyncio API: the names of `client` and `recipes` that `paxoskv` exports, and that `sync` wraps.

Each recipe is imported when a program first names it. A coroutine function must not be lazy, because `mock.patch` would
then replace it with a mock that cannot be awaited.
"""

from __future__ import annotations

from paxoskv.client import ops
from paxoskv.client.calls.base import Consistency
from paxoskv.client.client import Client, connect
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
from paxoskv.client.typed.codecs import JSON, Codec
from paxoskv.client.typed.views import TypedEntry, TypedEvent, TypedStore, TypedTransaction, TypedWatch
from paxoskv.client.watch import Watch
lazy from paxoskv.recipes import (
    Barrier,
    Cache,
    Claim,
    Contender,
    Counter,
    Election,
    Hit,
    Item,
    JobRun,
    Lock,
    Partitioner,
    PeriodicJob,
    Queue,
    RateLimiter,
    Registration,
    RWLock,
    Schedule,
    Scheduler,
    Semaphore,
    Settings,
    Task,
    Tasks,
)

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
    "Task",
    "Tasks",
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
