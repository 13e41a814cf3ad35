"""Calls about the cluster itself."""

from __future__ import annotations

from typing import Any

from paxoskv.client.arguments import parse_endpoint, to_int
from paxoskv.client.calls.base import Calls
from paxoskv.client.results import TransferResult, WriteResult
from paxoskv.client.tracing.decorators import traced
from paxoskv.client.transport import reply_validation
from paxoskv.client.transport.probe import status_at
from paxoskv.client.transport.request import cause_of
from paxoskv.errors import BadRequest, Overloaded, Unavailable
from paxoskv.net import protocol
from paxoskv.net.field_validation import NUMBER_MAX


class ClusterCalls(Calls):
    """The current revision, the status of nodes, and leadership transfer."""

    @traced("sync")
    async def sync(self) -> WriteResult:
        """Return the current revision, which includes every write that finished before this call."""
        deadline_s = self._deadline_s()
        answer = await self._state.keepalive.sync(deadline_s)
        return WriteResult(answer.revision, answer.slot, answer.ballot)

    @traced("status")
    async def status(self, endpoint: str | None = None) -> dict[str, Any]:
        """Return the status of the node at `endpoint`, or by default of the node that this client is connected to."""
        if endpoint is not None:
            return await status_at(parse_endpoint(endpoint), self._timeout_s, self._state.security)
        fields: dict[str, Any] = await self._read(reply_validation.status_answer, protocol.STATUS)
        return fields

    @traced("transfer")
    async def transfer(self, node: int) -> TransferResult:
        """Transfer leadership to `node`, for example before restarting the leader. Do nothing if it already leads.

        Clients wait for about as long as a write takes. No call fails, except that a write can raise SessionExpired if
        its client has been idle for longer than a session lasts.
        Raises: BadRequest if the cluster has no such node; Unavailable, with the reason, if the node does not take
        over, or if no answer confirms that it has. The call is safe to repeat.
        """
        if not 1 <= to_int("node", node) <= NUMBER_MAX:
            raise BadRequest(f"the node is {node}: nodes count from 1")
        try:
            ballot = await self._read(reply_validation.transfer_answer, protocol.TRANSFER, node)
        except (Unavailable, Overloaded) as error:  # The node may have taken over, and only the answer was lost.
            error.args = (f"{cause_of(error)}. `paxoskv status` shows which node leads",)
            raise
        _, leader = ballot
        return TransferResult(leader, ballot)
