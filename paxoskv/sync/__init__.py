"""The blocking client of a paxoskv cluster, for programs without an event loop.

    with paxoskv.sync.connect("127.0.0.1:7301,127.0.0.1:7302,127.0.0.1:7303") as kv:
        kv.put("greeting", "hello")
        print(kv.get("greeting").value)

It wraps the asyncio client (`paxoskv.aio`), and has the same names, arguments, results and errors. All clients in a
process share one event loop thread, which runs while any client is open. Any number of threads may share a client, and
their requests are pipelined on one connection.

Ctrl-C, or any signal whose handler raises, interrupts a waiting call. An unsent request is never sent, a sent write is
applied at most once, and a lock acquired at that moment is released. The client remains usable.

A client opens at its first use, and again in a forked child. The parent's leases, watches and caches raise an error
there, and its locks are not held. The child keeps the parent's sockets open until it exits or calls exec.

The client never reads ahead of an iteration. Its thread renews all leases, so it runs no user code. Functions, codecs
and generators run on the caller's thread, and the checks of settings on one of their own. With gevent, the loop still
has a real thread, and a call blocks only its own greenlet.

Where to start reading: `client` (connecting), `lazy_connect` (when that happens), `store`, `recipes` and `mirrors` (one
line per call), `facade` (wraps coroutines), `loop_thread` (the loop, and cleanup after an interrupt), `embedded` (a
client with its own node), `scheduler`, `queue` and `tasks` with `job_threads` and `work_threads` (threads for their
work), `daemon_thread_exit` (daemon threads at the exit), `tracing` (spans).
"""

from __future__ import annotations

from paxoskv.sync.client import Client, close_all, connect, node_status
from paxoskv.sync.store import Lease, Lost, Store, Transaction, TypedStore, TypedTransaction, TypedWatch, Watch
lazy from paxoskv.sync.embedded import EmbeddedClient, serve
lazy from paxoskv.sync.mirrors import Cache, Settings
lazy from paxoskv.sync.queue import Claim, Queue
lazy from paxoskv.sync.recipes import (
    Barrier,
    Counter,
    Election,
    Lock,
    Partitioner,
    PeriodicJob,
    RateLimiter,
    Registration,
    RWLock,
    Semaphore,
)
lazy from paxoskv.sync.scheduler import Scheduler
lazy from paxoskv.sync.tasks import Tasks

__all__ = [
    "Barrier",
    "Cache",
    "Claim",
    "Client",
    "Counter",
    "Election",
    "EmbeddedClient",
    "Lease",
    "Lock",
    "Lost",
    "Partitioner",
    "PeriodicJob",
    "Queue",
    "RWLock",
    "RateLimiter",
    "Registration",
    "Scheduler",
    "Semaphore",
    "Settings",
    "Store",
    "Tasks",
    "Transaction",
    "TypedStore",
    "TypedTransaction",
    "TypedWatch",
    "Watch",
    "close_all",
    "connect",
    "node_status",
    "serve",
]
