"""Nodes of a local cluster that come and go while it runs, with their processes and files."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TypeVar

from paxoskv.cli.access import Access
from paxoskv.cli.failures import UsageFailure
from paxoskv.cli.local import layout as files, processes, startup, waiting
from paxoskv.cli.local.choices import HOST, NUMBER_MAX
from paxoskv.cli.local.layout import Layout
from paxoskv.cli.member_changes import PATIENCE_S, change, promote
from paxoskv.cli.options import ClientOptions
from paxoskv.cli.runner import perform
from paxoskv.client import Client, members
from paxoskv.client.members import ADD, REMOVE, Membership

T = TypeVar("T")

LEADER_PATIENCE_S = 10.0
"""For the first answer, which takes a quorum that runs. Meanwhile no `cluster up` can start the others."""


def add(layout: Layout, access: Access, old: int = 0) -> tuple[Layout, int]:
    """Start one more node, and let it decide; return its number.

    access: of an administrator, once permissions count. old: whose place it takes, 0 for nobody's.
    What an earlier try has left is gone on with. The caller holds the directory's lock. Raises: Failure, PaxoskvError.
    """
    known = _ask(layout, access, members.known, LEADER_PATIENCE_S)
    node = _next(layout, known)
    if node not in layout.nodes:
        startup.check_ports(layout, [node])
        _ask(layout, access, lambda kv: members.change(kv, ADD, node, _address(layout, node), old))
        layout = files.let_in(layout, node)
    files.write_configs(layout)
    if processes.pid_of(layout, node) is None:
        started = processes.start(layout, node, startup.http_address(layout, node))
        asyncio.run(waiting.wait_for_answer(layout, started))
    _ask(layout, access, lambda kv: promote(kv, node, old, PATIENCE_S))
    return (layout if not old else _let_go(layout, old)), node


def remove(layout: Layout, access: Access, node: int) -> Layout:
    """Remove a node for good, with its files. As `add`."""
    _ask(layout, access, members.known, LEADER_PATIENCE_S)
    _ask(layout, access, lambda kv: change(kv, False, REMOVE, node))
    return _let_go(layout, node)


def _let_go(layout: Layout, node: int) -> Layout:
    """Wait for the end of a node that was removed, and remove its files."""
    processes.end(layout, node)
    return files.let_go(layout, node)


def _next(layout: Layout, known: Membership) -> int:
    """Return the number of the next node: that of one which was to come before, if there is any."""
    for member in known.members:
        if member.part == "learner" and member.address == _address(layout, member.node):
            return member.node
    highest = max(*layout.nodes, *layout.choices.removed, *(member.node for member in known.members), 0)
    if highest >= NUMBER_MAX:
        raise UsageFailure(f"there is no port for a node {highest + 1}: make a new cluster from a backup of this one")
    return highest + 1


def _address(layout: Layout, node: int) -> str:
    return f"{HOST}:{layout.peer_port(node)}"


def _ask(layout: Layout, access: Access, work: Callable[[Client], Awaitable[T]], patience_s: float = PATIENCE_S) -> T:
    return perform(ClientOptions(False, ",".join(layout.endpoints), patience_s, access), work)
