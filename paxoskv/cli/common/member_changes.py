"""The slow steps of a membership change: waiting for a node to catch up, and for the change to take effect."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Iterator
from contextlib import contextmanager

from paxoskv.cli.common.output import print_message
from paxoskv.cli.common.progress import ProgressLine
from paxoskv.client import Client
from paxoskv.client.admin import members
from paxoskv.client.admin.members import PROMOTE, Copy, Membership
from paxoskv.errors import Unavailable

CAUGHT_UP_SLOTS = 64
"""A learner is promoted when it is at most this many slots behind."""

PATIENCE_S = 60.0
_POLL_S = 0.2
_PRINT_S = 5.0
"""Without a terminal, the progress of a copy gets a line this often."""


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


@contextmanager
def adding(node: int, group: str) -> Iterator[None]:
    """Say that a new node stays a learner, if the block that makes it a voter fails or is interrupted.

    group: the command that can remove it, `member` or `cluster`.
    """
    remedy = f"Repeat the command to continue, or remove the learner with `paxoskv {group} remove {node}`"
    try:
        yield
    except _Stalled as error:
        raise Unavailable(f"{error}. {remedy}") from None
    except BaseException:
        print_message(f"node {node} was added as a learner, and may not have become a voter. {remedy}")
        raise


class _Stalled(Unavailable):
    """A learner makes no progress."""


async def _wait_until_caught_up(kv: Client, node: int, patience_s: float) -> None:
    line, clock = ProgressLine(), asyncio.get_running_loop().time
    former_behind, former_copy = float("inf"), None
    since_s, printed_s = clock(), float("-inf")
    try:
        while True:
            found = await members.known(kv)
            member, copy = found.member(node), next((one for one in found.copies if one.node == node), None)
            behind = None if member is None else member.behind
            if copy is None and behind is not None and behind <= CAUGHT_UP_SLOTS:
                return
            text = f"waiting for node {node}: {_progress(behind, copy)}"
            if copy is not None and not sys.stderr.isatty() and clock() - printed_s >= _PRINT_S:
                line.print(text)
                printed_s = clock()
            line.show(text)
            if copy not in (None, former_copy) or (behind is not None and behind < former_behind):
                since_s = clock()
            former_behind, former_copy = former_behind if behind is None else behind, copy
            if clock() - since_s > patience_s:
                raise _Stalled(
                    f"node {node} is a learner and has not caught up: it has made no progress for {patience_s:g} s"
                    f" ({_progress(behind, copy)}). Check that it is running, and read its log"
                )
            await asyncio.sleep(_POLL_S)
    finally:
        line.end()


def _progress(behind: int | None, copy: Copy | None) -> str:
    if copy is None:
        return "not connected" if behind is None else f"{behind} slots to go"
    if copy.received_bytes >= copy.size_bytes:
        return f"loading {copy.size_bytes / 1e6:,.1f} MB"
    share = f"{copy.received_bytes / 1e6:,.1f} of {copy.size_bytes / 1e6:,.1f} MB"
    return f"copied {share}, {100 * copy.received_bytes // copy.size_bytes}%"
