"""The slow steps of a membership change: waiting for a node to catch up, and for the change to take effect."""

from __future__ import annotations

import asyncio

from paxoskv.cli.common.progress import ProgressLine
from paxoskv.client import Client
from paxoskv.client.admin import members
from paxoskv.client.admin.members import PROMOTE, Membership
from paxoskv.errors import Unavailable

CAUGHT_UP_SLOTS = 64
"""A learner is promoted when it is at most this many slots behind."""

PATIENCE_S = 60.0
_POLL_S = 0.2


async def change(
    kv: Client, kind: int, node: int, address: str = "", *, other: int = 0, dry_run: bool = False
) -> Membership:
    """Request a change, and return the members once it has taken effect."""
    found = await members.change(kv, kind, node, address, other, is_rehearsal=dry_run)
    return found if dry_run else (await members.settled(kv))._replace(node=found.node)


async def promote(kv: Client, node: int, old: int, patience_s: float) -> Membership:
    """Promote a learner when it has caught up. old: the node that it replaces, or 0.

    patience_s: how long to wait without progress. Raises: Unavailable.
    """
    await _wait_until_caught_up(kv, node, patience_s)
    return await change(kv, PROMOTE, node, other=old)


async def _wait_until_caught_up(kv: Client, node: int, patience_s: float) -> None:
    line, clock = ProgressLine(), asyncio.get_running_loop().time
    least, since_s = float("inf"), clock()
    try:
        while True:
            one = (await members.known(kv)).member(node)
            behind = None if one is None else one.behind
            if behind is not None and behind <= CAUGHT_UP_SLOTS:
                return
            line.show(f"waiting for node {node}: " + ("not connected" if behind is None else f"{behind} slots to go"))
            if behind is not None and behind < least:
                least, since_s = behind, clock()
            if clock() - since_s > patience_s:
                raise Unavailable(
                    f"node {node} is a learner and has not caught up after {patience_s:g} s. Check that it is running,"
                    " read its log, and repeat the command"
                )
            await asyncio.sleep(_POLL_S)
    finally:
        line.end()
