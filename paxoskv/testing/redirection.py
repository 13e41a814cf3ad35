"""Points an application's clients at a test node."""

from __future__ import annotations

import multiprocessing.process
import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any
from weakref import WeakKeyDictionary

from paxoskv import sync
from paxoskv.client.arguments import Endpoint, parse_endpoints
from paxoskv.client.client import OPENED, REDIRECTIONS, Client
from paxoskv.client.internals_for_recipes import TEST_NODES
from paxoskv.client.transport.login import PLAIN, Security
from paxoskv.client_config.access_fallbacks import ENDPOINTS_VARIABLE
from paxoskv.launcher.ports import LOOPBACK
from paxoskv.recipes.rate_limiter import _WINDOWS
from paxoskv.sync.client import _OPEN
from paxoskv.testing.faces import RUNNING, AsyncCluster, AsyncNode, Cluster, Node, node
from paxoskv.testing.real_sleep import keep_real_sleep

_WAS_OPEN: WeakKeyDictionary[sync.Client, bool] = WeakKeyDictionary()
"""The blocking clients that are closed between two tests, so that a forgotten thread cannot reach the real cluster."""

_TARGETS: list[str] = []
"""The endpoints of the open `redirect` blocks, the innermost last."""

_NODES_OF_PARENT: set[Endpoint] = set()
"""The test nodes of the process that has spawned this one."""


@contextmanager
def redirect(to: Node | AsyncNode | Cluster | AsyncCluster | None = None) -> Iterator[None]:
    """Point every client of this process at a new, empty node, or at the node or cluster `to`.

        def setUp(self):
            self.enterContext(paxoskv.testing.redirect())

    This includes clients that exist already, that name their endpoints, or that `serve` has created. They use no TLS
    and no login, and start no node. Only clients of `paxoskv.testing`'s own nodes are left alone. A child of
    `multiprocessing` that starts within the block is redirected too. Any other subprocess gets PAXOSKV_ENDPOINTS.

    Blocking clients disconnect at the start, which ends their locks, caches and schedulers. They and their settings
    open at the next use. After the block, those that have connected are closed until `open`, `with` or the next
    `redirect`.
    Raises: RuntimeError if an asyncio client is open, because only its own event loop could move it.
    """
    if not isinstance(to, Node | AsyncNode | Cluster | AsyncCluster | None):
        raise TypeError(f"redirect takes a node or a cluster of paxoskv.testing, not {type(to).__name__}")
    with ExitStack() as stack:
        endpoints = (to or stack.enter_context(node())).endpoints
        stack.callback(_revive_clients)
        _close_clients()
        if stuck := [client for client in OPENED if client._is_open_here() and _is_of_application(client)]:
            raise RuntimeError(f"{stuck[0]!r} is open, and would keep its cluster: open it after `redirect`")
        _begin(endpoints, stack)
        yield


def _begin(endpoints: str, undo: ExitStack) -> None:
    """Redirect the clients that connect from now on, here and in new children."""
    undo.callback(_set_variable, os.environ.get(ENDPOINTS_VARIABLE))
    _set_variable(_in_variable(endpoints))
    REDIRECTIONS.append(partial(_point, parse_endpoints(endpoints), undo.enter_context(ExitStack())))
    undo.callback(REDIRECTIONS.pop)
    _TARGETS.append(endpoints)
    undo.callback(_TARGETS.pop)
    # A fork server would not see a new environment variable. But each `Process` copies its creator's `_config`, and
    # takes that into its child. `_dangling` has those that have made their copy already.
    processes: Any = multiprocessing.process
    for process in (processes.current_process(), *processes._dangling.copy()):
        process._config[__name__] = _Inheritance()
    undo.callback(_close_clients)
    _revive_clients()


def _in_variable(endpoints: str) -> str:
    """Return another spelling, which tells a client that reads the variable from one that a test made for this node."""
    return endpoints.replace(LOOPBACK, "localhost")


class _Inheritance:
    """Is pickled when a child of `multiprocessing` starts, and redirects the child before its work is unpickled."""

    def __reduce__(self) -> tuple[Callable[..., object], tuple[object, ...]]:
        return (_begin_in_child, (_TARGETS[-1], _test_nodes())) if _TARGETS else (object, ())


def _begin_in_child(endpoints: str, test_nodes: set[Endpoint]) -> _Inheritance:
    """Redirect this process until it ends. The result does the same for its own children."""
    keep_real_sleep()
    _NODES_OF_PARENT.update(test_nodes)
    # A client of the main module may have found the node through the variable, and keeps its caches and locks.
    _close_clients(except_at=parse_endpoints(_in_variable(endpoints)))
    _begin(endpoints, ExitStack())
    return _Inheritance()


def _test_nodes() -> set[Endpoint]:
    return _NODES_OF_PARENT | {endpoint for engine in RUNNING.copy() for endpoint in parse_endpoints(engine.endpoints)}


TEST_NODES.append(_test_nodes)


def _is_of_application(client: Client) -> bool:
    return client._is_redirected or _test_nodes().isdisjoint(client._endpoints)


def _point(endpoints: tuple[Endpoint, ...], undo: ExitStack, client: Client) -> None:
    """Give a client that is about to connect the test's endpoints."""
    if _is_of_application(client):
        undo.callback(_configure, client, client._endpoints, client._state.security, client._is_redirected)
        _configure(client, endpoints, PLAIN, is_redirected=True)


def _configure(client: Client, endpoints: tuple[Endpoint, ...], security: Security, is_redirected: bool) -> None:
    client._endpoints = endpoints
    client._state.security = security
    client._is_redirected = is_redirected
    for window in list(_WINDOWS.get(client._state, {}).values()):
        window.move(0)  # A rate limiter remembers the refusals of the previous node.


def _close_clients(except_at: tuple[Endpoint, ...] | None = None) -> None:
    for client in list(_OPEN._clients):
        if client._aio._endpoints == except_at:
            continue
        if client._aio._is_redirected or (client._is_ours() and _is_of_application(client._aio)):
            _WAS_OPEN[client] = client._is_ours()
        if client in _WAS_OPEN:
            client.close()


def _revive_clients() -> None:
    if REDIRECTIONS:
        for client, was_open in list(_WAS_OPEN.items()):
            client._revive(outlasts_blocks=was_open)


def _set_variable(endpoints: str | None) -> None:
    if endpoints is None:
        os.environ.pop(ENDPOINTS_VARIABLE, None)
    else:
        os.environ[ENDPOINTS_VARIABLE] = endpoints
