"""Keeps a client from revoking a lease in another cluster, where its number may be that of somebody else's lease."""

from __future__ import annotations

from paxoskv.client.transport.session import Writer


class Grantor:
    """The cluster that grants leases through a writer.

    has_gone_back: its nodes have started from old copies of their directories, and give out the same numbers again.
    """

    def __init__(self, writer: Writer) -> None:
        self._writer = writer
        self.has_gone_back = False

    async def is_reached_by(self, writer: Writer, deadline_s: float) -> bool:
        """Whether a later writer, as of a client that was opened again, leads to this cluster. Raises: PaxoskvError."""
        if self.has_gone_back:
            return False
        await writer.settle(deadline_s)  # A writer knows its cluster only once a node has answered.
        return not self._writer.cluster.contradicts(writer.cluster)
