"""Makes a chosen node the leader, for tests that depend on which node leads."""

from __future__ import annotations

from contextlib import suppress

import paxoskv
from paxoskv.errors import Unavailable
from tests.support import eventually


async def make_leader(operator: paxoskv.Client, successor: int) -> None:
    """Repeat a transfer until the node leads.

    A node declines until round trips of heartbeats have proved its links. One that has just started may already have
    the whole log by then, and on a busy machine its answer may come late.
    """

    async def leads() -> bool:
        with suppress(Unavailable):
            return (await operator.transfer(successor)).leader == successor
        return False

    await eventually(leads, 60.0, f"node {successor} to lead")
