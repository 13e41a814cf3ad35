"""The control interface of the proxies between the nodes and their clients."""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import Collection, Iterable, Mapping
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from paxoskv.internal.python_command import module_command
from paxoskv.launcher.ports import Ports
from paxoskv.verification.testbed.links.link_faults import CLIENTS, Disturbance
from paxoskv.verification.testbed.links.proxy_process import LINE_BYTES_MAX

_ANSWER_TIMEOUT_S = 120.0
"""The timeout for a stuck proxy process. On an overloaded machine, a healthy one can take some seconds."""

Direction = tuple[int | str, int | str]
"""(source, destination), each a node or CLIENTS."""


@dataclass(frozen=True, slots=True)
class Addresses:
    """The real ports of a node. Only the proxies and the cluster's own probes connect to them."""

    client: int
    peer: int
    http: int | None = None


class Network:
    """All proxies. Create it with `open`, and end it with `close`. It sends one command at a time."""

    def __init__(self, process: asyncio.subprocess.Process, ports: Ports) -> None:
        self._process = process
        self._ports = ports
        self._chosen: dict[Direction, int] = {}
        self._turn = asyncio.Lock()
        self._relaying = asyncio.create_task(self._relay_errors())

    @classmethod
    async def open(
        cls, nodes: Mapping[int, Addresses], ports: Ports, seed: int, certificates: Path | None = None
    ) -> Network:
        """Start the proxies of every directed link between `nodes`, and from the clients to each of them."""
        process = await asyncio.create_subprocess_exec(
            *module_command("paxoskv.verification.testbed.links.proxy_process"),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,  # uvloop would clear O_NONBLOCK on ours, which other programs share
            limit=LINE_BYTES_MAX,
            start_new_session=True,  # a signal to our group must not kill the process that cleans up
        )
        network = cls(process, ports)
        try:
            await network._order(
                {"links": network._plan(nodes, nodes), "seed": seed, "certificates": certificates and str(certificates)}
            )
        except BaseException:
            await network.close()
            raise
        return network

    def port(self, whence: int | str, whither: int | str) -> int:
        """Return the port at which `whence` reaches `whither`, which may not exist yet."""
        if (whence, whither) not in self._chosen:
            self._chosen[whence, whither] = self._ports.take()
        return self._chosen[whence, whither]

    def http_port(self, node: int) -> int:
        """Return where clients reach the HTTP port of a node. This link shares the faults of their other one."""
        return self.port("http", node)

    async def let_in(self, newcomer: int, nodes: Mapping[int, Addresses]) -> None:
        """Start the proxies between one more node and the others of `nodes`, and from the clients to it."""
        await self._order({"links": self._plan(nodes, [newcomer])})

    async def disturb(self, directions: Iterable[Direction], wish: Disturbance) -> None:
        """Apply the faults `wish` to each of `directions`."""
        await self._order({"set": {f"{whence}>{whither}": asdict(wish) for whence, whither in directions}})

    async def heal(self) -> None:
        """Repair every link."""
        await self._order({"heal": True})

    async def guard(self, pid: int) -> None:
        """Have a process killed if this one dies without stopping it."""
        await self._order({"guard": pid})

    async def sweep(self, directory: Path) -> None:
        """Have a directory removed when the proxies end, even if this process dies without stopping them."""
        await self._order({"sweep": [str(directory)]})

    async def counts(self) -> dict[str, dict[str, int]]:
        """Return what was done so far, by direction (`1>2`) and kind."""
        counts: dict[str, dict[str, int]] = (await self._order({}))["counts"]
        return counts

    async def close(self) -> None:
        """End the proxies. Guarded processes that still run are killed with them."""
        assert self._process.stdin is not None, "the proxies are started with a pipe"
        self._process.stdin.close()
        try:
            async with asyncio.timeout(_ANSWER_TIMEOUT_S):
                await self._process.wait()
        except TimeoutError:
            self._process.kill()
            await self._process.wait()
        await asyncio.wait([self._relaying])

    async def _relay_errors(self) -> None:
        """Copy the standard error of the proxy process to ours, until that process ends."""
        assert self._process.stderr is not None, "the proxies are started with a pipe"
        async for line in self._process.stderr:
            sys.stderr.write(line.decode(errors="replace"))

    def _plan(self, nodes: Mapping[int, Addresses], new: Collection[int]) -> list[list[object]]:
        """Return the links that begin or end at one of `new`, in the format of the proxy process."""
        ends: list[tuple[Direction, int]] = [
            ((whence, whither), nodes[whither].peer)
            for whence in nodes
            for whither in nodes
            if whence != whither and (whence in new or whither in new)
        ]
        ends += [((CLIENTS, node), nodes[node].client) for node in new]
        return [
            *([str(end[0]), str(end[1]), self.port(*end), target, False] for end, target in ends),
            *([CLIENTS, str(node), self.http_port(node), http, True] for node in new if (http := nodes[node].http)),
        ]

    async def _order(self, order: dict[str, Any]) -> dict[str, Any]:
        """Send a command and return the answer. The answer is read even if the caller is cancelled.

        Raises: RuntimeError if the proxy process is gone or stuck.
        """
        return await asyncio.shield(self._exchange(order))

    async def _exchange(self, order: dict[str, Any]) -> dict[str, Any]:
        stdin, stdout = self._process.stdin, self._process.stdout
        assert stdin is not None, "the proxies are started with a pipe"
        assert stdout is not None, "the proxies are started with a pipe"
        async with self._turn:
            stdin.write(json.dumps(order).encode() + b"\n")
            try:
                async with asyncio.timeout(_ANSWER_TIMEOUT_S):
                    line = await stdout.readline()
            except TimeoutError:
                raise RuntimeError(f"the proxies do not answer within {_ANSWER_TIMEOUT_S:g} s") from None
        if not line:
            raise RuntimeError(f"the proxies ended with exit code {await self._process.wait()}")
        answer: dict[str, Any] = json.loads(line)
        return answer
