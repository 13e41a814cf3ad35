"""The page's view of a running node, and of the other members."""

from __future__ import annotations

import asyncio
from ssl import SSLContext
from typing import Any

from paxoskv.client.admin.survey import ASK_TIMEOUT_S_MAX, Survey, answered, ask_one, silent
from paxoskv.node.api import NodeApi
from paxoskv.web.logins import Logins
from paxoskv.web.slices import Slices


class NodeView:
    """A running node with the parts that the page needs. dialling: the TLS context for querying other members.

    logins: the page's logins. slices: schedules the page's reads.
    """

    def __init__(self, node: NodeApi, dialling: SSLContext | None) -> None:
        self.node = node
        self.members = Members(node, dialling)
        self.logins = Logins(node.state, node.cluster)
        self.slices = Slices()


FRESH_S = 0.5
"""The minimum interval between two surveys, whatever the number of visitors."""


class Members:
    """Queries the status of all members, as `paxoskv status` does. Concurrent requests share one survey.

    dialling: the TLS context for these connections, or None for plain text.
    """

    def __init__(self, node: NodeApi, dialling: SSLContext | None) -> None:
        self._node = node
        self._dialling = dialling
        self._asking: asyncio.Task[Survey] | None = None
        self._fresh_until_s = 0.0

    async def survey(self) -> Survey:
        """Return the rows of all members, by their numbers."""
        now_s = asyncio.get_running_loop().time()
        if self._asking is None or (self._asking.done() and now_s > self._fresh_until_s):
            self._asking = asyncio.create_task(self._ask(), name="status of all members")
            self._fresh_until_s = now_s + FRESH_S
        return await asyncio.shield(self._asking)

    async def close(self) -> None:
        """Cancel the running survey."""
        if self._asking is not None:
            self._asking.cancel()
            await asyncio.gather(self._asking, return_exceptions=True)

    async def _ask(self) -> Survey:
        nodes, endpoints = sorted(member.node for member in self._node.members), self._node.endpoints
        rows = await asyncio.gather(*(self._row(node, endpoints.get(node, "")) for node in nodes))
        return Survey(tuple(rows))

    async def _row(self, node: int, endpoint: str) -> dict[str, Any]:
        if node == self._node.config.node:
            return answered(endpoint, self._node.report())
        if not endpoint:
            return {**silent(None, "no contact since this node started"), "node": node}
        return {**await ask_one(endpoint, ASK_TIMEOUT_S_MAX, self._dialling), "node": node}
