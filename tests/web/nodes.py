"""One node with its HTTP port in this process, and a client for that port."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from pathlib import Path
from ssl import SSLContext

import aiohttp

from paxoskv.node.config import NodeConfig
from paxoskv.node.settings import parse_address
from paxoskv.web import http_port
from tests import nodes
from tests.support import LOOPBACK, PortLease, eventually


def config_in(directory: Path, ports: PortLease, members: int = 1) -> NodeConfig:
    """Return the configuration of node 1; further members exist on the list only."""
    return replace(nodes.config_in(directory, ports, members), listen_http=f"{LOOPBACK}:{ports.take(1)[0]}")


class Visitor:
    """Asks the HTTP port of a node."""

    def __init__(self, session: aiohttp.ClientSession) -> None:
        self.session = session

    async def get(self, path: str, headers: Mapping[str, str] | None = None) -> tuple[int, str]:
        """Return the status and the text of an answer."""
        async with self.session.get(path, headers=headers) as response:
            return response.status, await response.text()

    async def is_ready(self) -> bool:
        """Whether the node says that it serves clients."""
        return (await self.get("/readyz"))[0] == 200


@asynccontextmanager
async def running(config: NodeConfig, is_ready: bool = True, ssl: SSLContext | None = None) -> AsyncIterator[Visitor]:
    """A node that runs until the end of the block. is_ready: whether it ever will be. ssl: how to ask it."""
    connector = None if ssl is None else aiohttp.TCPConnector(ssl=ssl)
    scheme = "http" if ssl is None else "https"
    async with nodes.Running(config, [http_port]) as node:
        jar = aiohttp.CookieJar(unsafe=True)  # an address is a host too
        url = f"{scheme}://{config.http_address}"
        async with aiohttp.ClientSession(url, connector=connector, cookie_jar=jar) as session:
            visitor = Visitor(session)

            async def answers() -> bool:
                assert not node.task.done(), node.task
                try:
                    return await visitor.is_ready() if is_ready else (await visitor.get("/status"))[0] == 200
                except aiohttp.ClientConnectionError:
                    return False

            await eventually(answers, 20, "a node that answers")
            yield visitor


async def plain_connection(
    stack: AsyncExitStack, address: str, ssl: SSLContext | None = None
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Open a connection that lasts as long as the stack."""
    reader, writer = await asyncio.open_connection(*parse_address(address), ssl=ssl)
    stack.callback(_abort, writer)  # it keeps the writer: Python closes the connection of an unreferenced one
    return reader, writer


def _abort(writer: asyncio.StreamWriter) -> None:
    writer.transport.abort()


def on_its_default_port(config: NodeConfig) -> NodeConfig:
    """Return the same configuration without listen_http."""
    return replace(config, listen_http="")
