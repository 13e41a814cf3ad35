"""A node that serves, and the other members as it sees them."""

from __future__ import annotations

from ssl import SSLContext

from paxoskv.node.config import NodeConfig
from paxoskv.node.server import Node
from paxoskv.web.logins import Logins
from paxoskv.web.members import Members
from paxoskv.web.slices import Slices
from paxoskv.web.times import Times, Watch


class NodeView:
    """A node, and who asks the others. dialling: how to ask them, None for plain text.

    logins: on the page. slices: of its reads.
    """

    def __init__(self, node: Node, config: NodeConfig, dialling: SSLContext | None, watch: Watch) -> None:
        self.node = node
        self.number = config.node
        self.directory = config.directory
        self.members = Members(config.node, node.status.report, lambda: node.endpoints, dialling)
        self.logins = Logins(node.parts.engine.machine, node.status.cluster)
        self.slices = Slices()
        self._watch = watch

    @property
    def times(self) -> Times:
        """When revisions came."""
        return self._watch.times

    async def close(self) -> None:
        """Ask nobody any more."""
        await self.members.close()
