"""Real nodes as tasks of the test's own event loop, where a test can patch them."""

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Self

import pytest

from paxoskv.launcher.nodes import Status, try_status
from paxoskv.node.config import NodeConfig
from paxoskv.node.runtime.exits import NodeFailure
from paxoskv.node.server import ExtraPort, serve
from tests.support import LOOPBACK, PortLease, eventually

PATIENCE_S = 60.0


def config_in(directory: Path, ports: PortLease, members: int = 1) -> NodeConfig:
    """Return the configuration of node 1; further members exist on the list only.

    A leader steps down when one sync of its disk outlasts the election timeout, which fails the writes in flight.
    A node that is alone needs no timeout to be elected, so it gets a long one.
    """
    client, *peers = ports.take(1 + members)
    cluster = {number: f"{LOOPBACK}:{port}" for number, port in enumerate(peers, 1)}
    config = NodeConfig(
        node=1,
        directory=directory / "data",
        cluster=cluster,
        listen_client=f"{LOOPBACK}:{client}",
        bootstrap=True,
    )
    return replace(config, election_timeout_s=PATIENCE_S) if members == 1 else config


class Running:
    """Starts a node. As a context manager it waits until its ports are open, and stops it at the end."""

    def __init__(self, config: NodeConfig, extra_ports: Iterable[ExtraPort] = ()) -> None:
        self.config = config
        self._extra_ports = extra_ports
        self.start()

    def start(self) -> None:
        """Start the node again after `end`."""
        self.stop, serving = asyncio.Event(), asyncio.Event()
        self._serving = serving

        def follow(config: NodeConfig, credentials: object) -> nullcontext:
            return nullcontext(lambda node: node.on_serving.append(serving.set))

        self.task = asyncio.create_task(serve(self.config, self.stop, extra_ports=[*self._extra_ports, follow]))

    async def status(self) -> Status:
        """Return the node's status, which is empty while the node does not answer."""
        assert self.stop.is_set() or not self.task.done(), self.task
        return await try_status(self.config.listen_client, PATIENCE_S) or {}

    async def leads(self) -> bool:
        return (await self.status()).get("role") == "leader"

    async def end(self) -> None:
        """Stop it as SIGTERM would. Raises: NodeFailure."""
        self.stop.set()
        async with asyncio.timeout(PATIENCE_S):
            await self.task

    async def __aenter__(self) -> Self:
        await eventually(lambda: self._serving.is_set() or self.task.done(), PATIENCE_S, "a node that serves")
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.end()


@asynccontextmanager
async def running(config: NodeConfig, extra_ports: Iterable[ExtraPort] = ()) -> AsyncIterator[Running]:
    """The only node of a cluster, once it leads."""
    async with Running(config, extra_ports) as node:
        await eventually(node.leads, PATIENCE_S, "a node that leads")
        yield node


async def failure_of(config: NodeConfig) -> NodeFailure:
    """Start a node that must end by itself; return its reason."""
    with pytest.raises(NodeFailure) as caught:
        async with asyncio.timeout(20):
            await serve(config, asyncio.Event())
    return caught.value
