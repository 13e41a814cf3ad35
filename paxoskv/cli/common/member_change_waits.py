"""The slow steps of a membership change: waiting for a node to catch up, and for the change to take effect."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from paxoskv.aio import Client
from paxoskv.cli.common.output import print_message
from paxoskv.cli.common.progress import ProgressLine
from paxoskv.client.admin import members
from paxoskv.client.admin.members import PROMOTE, CopyStatus, Membership
from paxoskv.client.transport.request import cause_of
from paxoskv.errors import OutcomeUnknown, Overloaded, PaxoskvError, Unavailable
from paxoskv.internal.advice import advice

CAUGHT_UP_SLOTS = 64
"""A learner is promoted when it is at most this many slots behind."""

COPIES_MAX = 5
"""A learner that starts more copies of the state than this fails at each, or falls too far behind during each."""

PATIENCE_S = 60.0
_POLL_S = 0.2
_LINKS_S = 2.0
"""The longest wait for the links of a new voter. A voter that is down never reports its link."""
_PRINT_S = 5.0
"""Without a terminal, the progress of a copy gets a line this often."""


async def change(
    kv: Client, kind: int, node: int, address: str = "", *, other: int = 0, dry_run: bool = False
) -> Membership:
    """Request a change, and return the members once it has taken effect."""
    found = await members.change(kv, kind, node, address, other, is_rehearsal=dry_run)
    if dry_run:
        return found
    try:
        return (await members.settled(kv))._replace(node=found.node)
    except PaxoskvError as error:
        raise _Unsettled(
            advice(
                "the change was applied, but may not have taken effect yet ({}). Keep all nodes running"
                ' until `paxoskv member list -o json` shows "settled": true',
                cause_of(error),
            )
        ) from None


async def promote(kv: Client, node: int, old: int, patience_s: float) -> Membership:
    """Promote a learner when it has caught up. old: the node that it replaces, or 0.

    patience_s: how long to wait without progress. Raises: Unavailable.
    """
    await _wait_until_caught_up(kv, node, patience_s)
    found = await change(kv, PROMOTE, node, other=old)
    with suppress(TimeoutError, PaxoskvError):  # The change has succeeded, whatever happens to this wait.
        async with asyncio.timeout(_LINKS_S):
            await _wait_for_links(kv, node)
    return found


async def _wait_for_links(kv: Client, node: int) -> None:
    """Wait until all voters report that they reach a new one. Before that, `status` and `doctor` warn."""
    while True:
        gaps = (await kv.status()).get("gaps", ())
        if not any(node in pair for pair in gaps):
            return
        await asyncio.sleep(_POLL_S)


@contextmanager
def adding(node: int, removal: str) -> Iterator[None]:
    """Say that a new node stays a learner, if the block that makes it a voter fails or is interrupted.

    removal: the command that removes it.
    """
    remedy = advice("Repeat the command to continue, or remove the learner with `{}`", removal)
    try:
        yield
    except _Unsettled:  # The node is a voter, and a repeated `cluster add` would add one more.
        raise
    except _Stalled as error:
        raise Unavailable(advice("{}. {}", error, remedy)) from None
    except (Unavailable, Overloaded) as error:
        error.args = (
            advice("node {} was added as a learner, but has not become a voter: {}. {}", node, cause_of(error), remedy),
        )
        raise
    except BaseException:
        print_message(advice("node {} was added as a learner, and may not have become a voter. {}", node, remedy))
        raise


class _Unsettled(OutcomeUnknown):
    """A change was applied, but the wait for its effect has failed."""


class _Stalled(Unavailable):
    """A learner makes no progress."""


class _Progress:
    """Tells progress from a lag that only goes up and down, and from a copy that starts over again and again."""

    def __init__(self) -> None:
        self._least_behind = float("inf")  # since the last copy
        self._copies = 0
        self._copy: CopyStatus | None = None
        self._most_bytes = 0  # that any copy has received and read

    def advances(self, behind: int | None, copy: CopyStatus | None) -> bool:
        """Take the latest report, and return whether it shows progress."""
        if copy is not None and self._copy_advances(copy):
            self._least_behind = float("inf")
            return True
        if copy is None and behind is not None and behind < self._least_behind:
            self._least_behind = behind
            return True
        return False

    def _copy_advances(self, copy: CopyStatus) -> bool:
        former, self._copy = self._copy, copy
        if former is None or _done_bytes(copy) < _done_bytes(former):
            self._copies += 1
        is_furthest = _done_bytes(copy) > self._most_bytes
        self._most_bytes = max(self._most_bytes, _done_bytes(copy))
        return is_furthest or (copy != former and self._copies <= COPIES_MAX)

    def advice(self, behind: int | None, copy: CopyStatus | None) -> str:
        """Return what to do about a learner that makes no progress."""
        if self._copies > COPIES_MAX:
            return f"It has started to copy the state {self._copies} times. Its log says why"
        if behind is None or copy is not None:
            return "Check that it is running, and read its log"
        return "It does not gain on the leader. Read its log, and reduce the writes or give it a faster machine"


def _done_bytes(copy: CopyStatus) -> int:
    return copy.received_bytes + copy.read_bytes


async def _wait_until_caught_up(kv: Client, node: int, patience_s: float) -> None:
    line, clock = ProgressLine(), asyncio.get_running_loop().time
    progress, since_s, printed_s = _Progress(), clock(), float("-inf")
    try:
        while True:
            found = await members.known(kv)
            member, copy = found.member(node), next((one for one in found.copies if one.node == node), None)
            behind = None if member is None else member.behind
            if copy is None and behind is not None and behind <= CAUGHT_UP_SLOTS:
                return
            text = f"waiting for node {node}: {_described(behind, copy)}"
            if copy is not None and not sys.stderr.isatty() and clock() - printed_s >= _PRINT_S:
                line.print(text)
                printed_s = clock()
            line.show(text)
            if progress.advances(behind, copy):
                since_s = clock()
            if clock() - since_s > patience_s:
                raise _Stalled(
                    f"node {node} is a learner and has not caught up: it has made no progress for {patience_s:g} s"
                    f" ({_described(behind, copy)}). {progress.advice(behind, copy)}"
                )
            await asyncio.sleep(_POLL_S)
    finally:
        line.end()


def _described(behind: int | None, copy: CopyStatus | None) -> str:
    if copy is None:
        return "not connected" if behind is None else f"{behind} slots to go"
    if copy.received_bytes >= copy.size_bytes:
        return f"loading {copy.size_bytes / 1e6:,.1f} MB"
    share = f"{copy.received_bytes / 1e6:,.1f} of {copy.size_bytes / 1e6:,.1f} MB"
    return f"copied {share}, {100 * copy.received_bytes // copy.size_bytes}%"
