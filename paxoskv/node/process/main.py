"""The process around a node: event loop, signals, logs, exit code."""

from __future__ import annotations

import asyncio
import gc
import logging
import os
import signal
import sys
import threading
from collections.abc import Callable, Coroutine, Iterable
from contextlib import suppress
from dataclasses import replace
from typing import Any, NoReturn

from paxoskv.internal.gc_tuning import collect_seldom
from paxoskv.node.config import NodeConfig
from paxoskv.node.process.systemd_notify import ServiceManager
from paxoskv.node.runtime import memory
from paxoskv.node.runtime.exits import BUG, JOURNAL_FAILED, OK, OUT_OF_MEMORY, USAGE, NodeFailure
from paxoskv.node.runtime.logs import LogPipe, structured_logs
from paxoskv.node.runtime.tls_shedding import TlsClients
from paxoskv.node.server import ExtraPort, serve

log = logging.getLogger(__name__)

SWITCH_INTERVAL_S = 0.0005
"""How long the journal's thread may wait for the GIL when the loop is busy. Python's default is ten times longer."""
THREAD_STACK_BYTES = 2 << 20
"""A resource limit counts the whole stack of each thread, by default 8 MiB."""
BUFFER_BYTES_MIN = 8 << 20
"""Writes in flight may always take this much. Each is in memory several times."""


def run(config: NodeConfig, extra_ports: Iterable[ExtraPort] = ()) -> int:
    """Run a node until SIGTERM or SIGINT; return the exit code of its process. extra_ports: see `serve`."""
    if not __debug__:
        sys.stderr.write("paxoskv does not run under python -O: its assertions must stay enabled\n")
        return USAGE
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    threading.stack_size(THREAD_STACK_BYTES)
    os.environ.setdefault("UV_THREADPOOL_SIZE", "1")  # libuv's threads have such stacks too, and only parse addresses
    memory.tune_heap()
    collect_seldom()
    gc.freeze()  # the collection after loading need not visit the modules
    with structured_logs(level=config.log_level, format=config.log_format, node=config.node) as logs:
        try:
            _run_loop()(_main(config, logs, extra_ports))
        except NodeFailure as failure:
            if failure.code == OK:
                log.warning(str(failure))
                return OK
            log.critical(str(failure), exc_info=failure.__cause__ if failure.code == BUG else None)
            return failure.code
    return OK


async def _main(config: NodeConfig, logs: LogPipe, extra_ports: Iterable[ExtraPort]) -> None:
    stop, loaded = asyncio.Event(), asyncio.Event()
    loop = asyncio.get_running_loop()

    def on_signal() -> None:
        ServiceManager().notify(STOPPING=1)
        if not loaded.is_set():  # there is nothing to finish, and loading may take long
            _exit_now(NodeFailure(OK, "stopped during startup"), logs)
        stop.set()

    def on_loaded() -> None:
        _freeze()
        loaded.set()

    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, on_signal)
    limits = memory.limits()
    tls_clients = TlsClients(lambda: memory.Gauge(limits).spare_bytes())  # a new gauge gives back free pages at once
    guard = asyncio.create_task(_guard_memory(limits, tls_clients, logs), name="memory")
    try:
        await serve(_fitted(config), stop, on_loaded, extra_ports, on_tls_client=tls_clients.add)
    except MemoryError:
        _exit_now(memory.out_of_memory("an allocation has failed"), logs)
    except NodeFailure as failure:
        if failure.code in (JOURNAL_FAILED, OUT_OF_MEMORY):
            _exit_now(failure, logs)
        raise
    finally:
        guard.cancel()


def _fitted(config: NodeConfig) -> NodeConfig:
    """Return the configuration with a quota, and with buffers that fit into the memory beside it."""
    quota_bytes = memory.quota(config.quota_bytes)
    buffer_bytes = max(BUFFER_BYTES_MIN, quota_bytes // 16)
    return replace(
        config,
        quota_bytes=quota_bytes,
        safe_quota_bytes=memory.Gauge(memory.limits()).safe_quota_bytes,
        bytes_in_flight_max=min(config.bytes_in_flight_max, buffer_bytes),
        peer_queue_bytes_max=min(config.peer_queue_bytes_max, 2 * buffer_bytes),
    )


async def _guard_memory(limits: list[memory.Limit], tls_clients: TlsClients, logs: LogPipe) -> None:
    """Exit just before the memory runs out, also while the state is loaded. An orderly stop would need more of it."""
    while True:
        failure = await memory.exhaustion(limits)
        with suppress(MemoryError):
            if await tls_clients.shed():
                continue
        _exit_now(failure, logs)


def _freeze() -> None:
    """Exclude the loaded objects from garbage collection, since they are long-lived (P42)."""
    gc.collect()
    gc.freeze()


def _exit_now(failure: NodeFailure, logs: LogPipe) -> NoReturn:
    """Exit without joining threads, because one that waits for a hung disk would keep the process alive.

    For the data on disk, this is the same as a kill.
    """
    log.log(logging.INFO if failure.code == OK else logging.CRITICAL, str(failure))
    logs.stop()
    os._exit(failure.code)


def _run_loop() -> Callable[[Coroutine[Any, Any, None]], None]:
    """Return uvloop's runner where it is installed, asyncio's elsewhere."""
    try:
        import uvloop
    except ImportError:
        return asyncio.run
    return uvloop.run
