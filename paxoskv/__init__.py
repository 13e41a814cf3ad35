"""paxoskv: a strongly consistent, replicated key-value store.

    async with paxoskv.connect("127.0.0.1:7301,127.0.0.1:7302,127.0.0.1:7303") as kv:
        await kv.put("greeting", "hello")

Without an event loop, `paxoskv.sync` is the same:

    with paxoskv.sync.connect("127.0.0.1:7301,127.0.0.1:7302,127.0.0.1:7303") as kv:
        kv.put("greeting", "hello")

This page exports what a program that uses a cluster needs: the client (`paxoskv.client`) and its errors
(`paxoskv.errors`).

The product, from the core outwards: `paxos` (the algorithm) and `kv` (the state machine), both pure; `storage`, `net`,
`node` (the server), `backup`, `web`; `client`, `sync`, `cli`; and for tests of programs that use it `testing` and
`pytest_plugin`. The `proof` stands behind the commands `simulate`, `check` and `verify`.
What several share: `errors`, `packing`, `untrusted`, `textfiles`, `histogram`,
`garbage`, `version`, `interpreter`, `launcher`.

A part is imported when it is first used: a node needs no client, and pytest loads our plugin, and with it this page, in
every run of every project in whose environment paxoskv is installed.

PYTEST_DONT_REWRITE: so pytest does not warn where the program that starts it has imported this page before.
`etcd` serves etcd's API, over `grpc`.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

from paxoskv.version import __version__

if TYPE_CHECKING:
    from paxoskv import sync
    from paxoskv.client import (
        JSON,
        AppendResult,
        BackupResult,
        Barrier,
        Batch,
        Cache,
        CasResult,
        Claim,
        Client,
        Codec,
        Consistency,
        Contender,
        Continuation,
        Counter,
        CountOfKeys,
        CountResult,
        DeleteRangeResult,
        DeleteResult,
        Election,
        Entry,
        Event,
        GetManyResult,
        GetResult,
        GrantResult,
        Hit,
        Item,
        Lease,
        LeaseInfo,
        Lock,
        Partitioner,
        PeriodicJob,
        PutResult,
        Queue,
        RangeResult,
        RateLimiter,
        Registration,
        RevokeResult,
        RWLock,
        Semaphore,
        SortedResult,
        Store,
        Transaction,
        TransferResult,
        TxnResult,
        TypedStore,
        Watch,
        WriteResult,
        connect,
        node_status,
        ops,
        tls_context,
    )
    from paxoskv.errors import (
        BadRequest,
        CertificateExpired,
        CertificateRefused,
        Compacted,
        DiskFull,
        FutureRevision,
        GuardFailed,
        InternalError,
        LeaseExists,
        LeaseLost,
        LeaseNotFound,
        LoginFailed,
        NoAnswer,
        NotANumber,
        NotHeld,
        NumberOverflow,
        OutcomeUnknown,
        Overloaded,
        PaxoskvError,
        PermissionDenied,
        ProtocolMismatch,
        Refused,
        SessionExpired,
        TlsError,
        TlsNotOffered,
        TlsRequired,
        TooLarge,
        TooManyLeaseKeys,
        TooManyLeases,
        Unavailable,
        UnknownAuthority,
        WrongHostName,
        WrongLoop,
    )

__all__ = [
    "JSON",
    "AppendResult",
    "BackupResult",
    "BadRequest",
    "Barrier",
    "Batch",
    "Cache",
    "CasResult",
    "CertificateExpired",
    "CertificateRefused",
    "Claim",
    "Client",
    "Codec",
    "Compacted",
    "Consistency",
    "Contender",
    "Continuation",
    "CountOfKeys",
    "CountResult",
    "Counter",
    "DeleteRangeResult",
    "DeleteResult",
    "DiskFull",
    "Election",
    "Entry",
    "Event",
    "FutureRevision",
    "GetManyResult",
    "GetResult",
    "GrantResult",
    "GuardFailed",
    "Hit",
    "InternalError",
    "Item",
    "Lease",
    "LeaseExists",
    "LeaseInfo",
    "LeaseLost",
    "LeaseNotFound",
    "Lock",
    "LoginFailed",
    "NoAnswer",
    "NotANumber",
    "NotHeld",
    "NumberOverflow",
    "OutcomeUnknown",
    "Overloaded",
    "Partitioner",
    "PaxoskvError",
    "PeriodicJob",
    "PermissionDenied",
    "ProtocolMismatch",
    "PutResult",
    "Queue",
    "RWLock",
    "RangeResult",
    "RateLimiter",
    "Refused",
    "Registration",
    "RevokeResult",
    "Semaphore",
    "SessionExpired",
    "SortedResult",
    "Store",
    "TlsError",
    "TlsNotOffered",
    "TlsRequired",
    "TooLarge",
    "TooManyLeaseKeys",
    "TooManyLeases",
    "Transaction",
    "TransferResult",
    "TxnResult",
    "TypedStore",
    "Unavailable",
    "UnknownAuthority",
    "Watch",
    "WriteResult",
    "WrongHostName",
    "WrongLoop",
    "__version__",
    "connect",
    "node_status",
    "ops",
    "sync",
    "tls_context",
]

if TYPE_CHECKING:
    from paxoskv import testing as testing
else:  # a type checker would take every name for one of ours

    def __getattr__(name: str) -> Any:
        """Return a name of `__all__`, or a package of ours, imported now."""
        for home in ("errors", "client") if name in __all__ else ():
            module = import_module(f"{__name__}.{home}")
            if hasattr(module, name):
                return globals().setdefault(name, getattr(module, name))
        try:
            return import_module(f"{__name__}.{name}")
        except ModuleNotFoundError as error:
            if error.name != f"{__name__}.{name}":
                raise
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__, "testing"})
