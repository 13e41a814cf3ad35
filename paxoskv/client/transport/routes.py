"""How a client reaches the nodes, if that is more than dialling their addresses."""

from __future__ import annotations

from paxoskv.client.arguments import Endpoint
from paxoskv.errors import PaxoskvError


class Routes:
    """Dials every endpoint as it is written. A client with a node of its own has a subclass."""

    def dialled(self, endpoint: Endpoint) -> Endpoint:
        """Return the address to dial. The node's certificate still has to name the host of `endpoint`."""
        return endpoint

    async def check(self, endpoint: Endpoint) -> None:
        """Check an endpoint before its node decides which cluster the client uses. Raises: PaxoskvError."""

    def explained(self, endpoint: Endpoint, problem: PaxoskvError) -> PaxoskvError:
        """Return the error to report for an endpoint that could not be dialled."""
        return problem
