"""Keeps a client from revoking a lease in another cluster, where its number may be that of somebody else's lease."""

from __future__ import annotations

from paxoskv.client.transport.session import Writer


class Grantor:
    """The cluster that grants leases through a writer.

    Nodes that start from old copies of their directories give out the same numbers again, so they are another grantor.
    The client does not always notice such nodes, so it never revokes a lease again that its closing has ended.

    ended_by_closing: the leases whose revocation the cluster has answered while the client closed.
    """

    def __init__(self, writer: Writer) -> None:
        self.ended_by_closing: set[int] = set()
        self._writer = writer
        self._has_gone_back = self._is_copy = False

    def replace_by_copy(self) -> Grantor:
        """Note that the nodes have started from old copies, and return the grantor that they are now."""
        copy = Grantor(self._writer)
        self._has_gone_back = copy._is_copy = True
        return copy

    async def continues(self, earlier: Grantor, deadline_s: float) -> bool:
        """Whether this is the cluster of an earlier grantor, as before a client was reopened. Raises: PaxoskvError."""
        if earlier._has_gone_back or self._is_copy:
            return False
        await self._writer.settle(deadline_s)  # A writer knows its cluster only once a node has answered.
        return not self._has_gone_back and earlier._writer.cluster.recognizes(self._writer.cluster)
