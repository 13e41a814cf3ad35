"""The ordinary faults of nodes, name lookups and clients that the soak injects."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from scripts.soak.names import NameServer
from scripts.soak.tls_cluster import TlsCluster, name_of

LOOKUP_S = 5.0
"""The duration of a lookup in the C library when the first of two name servers is down."""
DOWN_S = 2.0


@dataclass(frozen=True, slots=True)
class Scene:
    """The targets of a fault. gather: makes all clients reconnect at the same moment."""

    cluster: TlsCluster
    names: NameServer
    gather: Callable[[], None]


@dataclass(frozen=True, slots=True)
class Trouble:
    """One kind of fault. strikes_leader: whether it hits the leader. Otherwise the leader must keep leading."""

    what: str
    strikes_leader: bool
    happen: Callable[[Scene, int], Awaitable[None]]


async def _restart(scene: Scene, node: int) -> None:
    await scene.cluster.end(node, signal.SIGTERM)
    await scene.cluster.start(node)


async def _crash(scene: Scene, node: int) -> None:
    await scene.cluster.end(node, signal.SIGKILL)
    await asyncio.sleep(DOWN_S)
    await scene.cluster.start(node)


async def _stand_still(scene: Scene, node: int) -> None:
    scene.cluster.send(node, signal.SIGSTOP)
    await asyncio.sleep(DOWN_S)
    scene.cluster.send(node, signal.SIGCONT)


async def _crowd(scene: Scene, node: int) -> None:
    scene.gather()


async def _restart_with_slow_names(scene: Scene, node: int) -> None:
    scene.names.slow(LOOKUP_S)
    await _restart(scene, node)


async def _crash_with_slow_names(scene: Scene, node: int) -> None:
    scene.names.slow(LOOKUP_S)
    await _crash(scene, node)


async def _crowd_with_slow_names(scene: Scene, node: int) -> None:
    scene.names.slow(LOOKUP_S)
    scene.gather()


async def _restart_without_its_name(scene: Scene, node: int) -> None:
    scene.names.forget(name_of(node))
    await _restart(scene, node)


TROUBLES = (
    Trouble("a follower restarts", False, _restart),
    Trouble("the leader is killed", True, _crash),
    Trouble("all clients come at once", False, _crowd),
    Trouble("a follower restarts while lookups take 5 s", False, _restart_with_slow_names),
    Trouble("the leader restarts", True, _restart),
    Trouble("a follower stands still", False, _stand_still),
    Trouble("all clients come at once while lookups take 5 s", False, _crowd_with_slow_names),
    Trouble("a follower restarts whose name nobody can look up", False, _restart_without_its_name),
    Trouble("the leader is killed while lookups take 5 s", True, _crash_with_slow_names),
    Trouble("a follower is killed", False, _crash),
)
"""They are injected in this order, repeatedly."""
