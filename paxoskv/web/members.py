"""All members of the cluster at a glance, as this node sees them: what `paxoskv status` shows."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from ssl import SSLContext
from typing import Any

from paxoskv.client.survey import ASK_TIMEOUT_S_MAX, Survey, answered, ask_one, silent

FRESH_S = 0.5
"""However many ask, the members are not asked more often than this."""


class Members:
    """Asks every other member for its status, once for all who want to know at the same time.

    node: which one this is. report: tells its own status. endpoints: tells where the clients of each member connect,
    "" for one that has not been heard of. dialling: how to connect there, None for plain text.
    """

    def __init__(
        self,
        node: int,
        report: Callable[[], dict[str, Any]],
        endpoints: Callable[[], Mapping[int, str]],
        dialling: SSLContext | None,
    ) -> None:
        self._dialling = dialling
        self._node = node
        self._report = report
        self._endpoints = endpoints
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
        """Ask nobody any more."""
        if self._asking is not None:
            self._asking.cancel()
            await asyncio.gather(self._asking, return_exceptions=True)

    async def _ask(self) -> Survey:
        endpoints = self._endpoints()
        rows = await asyncio.gather(*(self._row(node, endpoints[node]) for node in sorted(endpoints)))
        return Survey(tuple(rows))

    async def _row(self, node: int, endpoint: str) -> dict[str, Any]:
        if node == self._node:
            return answered(endpoint, self._report())
        if not endpoint:
            return {**silent(None, "no contact since this node started"), "node": node}
        return {**await ask_one(endpoint, ASK_TIMEOUT_S_MAX, self._dialling), "node": node}
