"""Long and narrow links between the nodes of any cluster on this machine.

The testbed has a port for each pair of nodes, but all members of etcd dial a peer at the same address. So here each
node has one proxy, which looks up the process that has dialled it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from contextlib import closing, suppress
from itertools import permutations
from pathlib import Path
from random import Random

from paxoskv.launcher.ports import LOOPBACK
from paxoskv.verification.testbed.links.link_faults import QUEUE_S, Direction, Disturbance
from scripts.cluster import NODES

CHUNK_BYTES = 64 << 10


class Links:
    """The proxies of three nodes. pids: the process of each node, which the caller enters."""

    def __init__(self) -> None:
        self.pids: dict[int, int] = {}
        self._directions = {pair: Direction(str(pair), Random()) for pair in permutations(NODES, 2)}
        self._shaped = asyncio.Event()
        self._servers: list[asyncio.Server] = []
        self._connections: set[asyncio.Task[None]] = set()

    async def listen(self, node: int, port: int, target_port: int) -> None:
        """Forward `port` to the peer port of a node."""

        def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            task = asyncio.create_task(self._forward(node, target_port, reader, writer))
            self._connections.add(task)
            task.add_done_callback(self._connections.discard)
            task.add_done_callback(lambda _: writer.close())

        self._servers.append(await asyncio.start_server(accept, LOOPBACK, port))

    def shape(self, nodes: Collection[int], disturbance: Disturbance) -> None:
        """Give the links of these nodes a delay and a bandwidth, or refuse them. All other links become healthy."""
        for pair, direction in self._directions.items():
            direction.disturbance = disturbance if set(pair) & set(nodes) else Disturbance()
        self._shaped.set()
        self._shaped.clear()

    async def close(self) -> None:
        """Stop listening, and end all connections."""
        for server in self._servers:
            server.close()
        for task in self._connections:
            task.cancel()
        if self._connections:
            await asyncio.wait(self._connections)

    async def _forward(self, node: int, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        dialler = self._dialler(writer)
        if dialler is None or dialler == node:
            return
        if self._directions[dialler, node].disturbance.refuse:
            await self._shaped.wait()  # Otherwise etcd dials again at once, and the lookups take all the time.
            return
        with suppress(OSError):  # The node does not listen yet, and its peer dials again.
            far_reader, far_writer = await asyncio.open_connection(LOOPBACK, port)
            await asyncio.gather(
                _carry(reader, far_writer, self._directions[dialler, node]),
                _carry(far_reader, writer, self._directions[node, dialler]),
            )

    def _dialler(self, writer: asyncio.StreamWriter) -> int | None:
        """Return the node whose process owns the other end of a connection, or None if that is closed."""
        if writer.get_extra_info("peername") is None:
            return None
        ports = [f"{writer.get_extra_info(end)[1]:04X}" for end in ("peername", "sockname")]
        rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines())
        sockets = {f"socket:[{row[9]}]" for row in rows if [row[1][-4:], row[2][-4:]] == ports}
        for node, pid in self.pids.items():
            for descriptor in Path(f"/proc/{pid}/fd").glob("*"):
                with suppress(FileNotFoundError):
                    if descriptor.readlink().name in sockets:
                        return node
        return None


async def _carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, direction: Direction) -> None:
    """Copy one direction of a connection. A full link stops reading, so that the sender feels its bandwidth."""
    now_s = asyncio.get_running_loop().time
    chunks: asyncio.Queue[tuple[float, bytes] | None] = asyncio.Queue()

    async def take() -> None:
        with suppress(OSError):
            while (data := await reader.read(CHUNK_BYTES)) and not direction.disturbance.refuse:
                due_s = direction.due_s(len(data), now_s(), 0.0)
                chunks.put_nowait((due_s, data))
                await asyncio.sleep(due_s - now_s() - direction.disturbance.delay_ms / 1000 - QUEUE_S)
        chunks.put_nowait(None)

    async def deliver() -> None:
        with suppress(OSError), closing(writer):
            while chunk := await chunks.get():
                due_s, data = chunk
                await asyncio.sleep(due_s - now_s())
                writer.write(data)
                await writer.drain()

    await asyncio.gather(take(), deliver())
