"""Fake nodes that report a given status."""

from __future__ import annotations

from typing import Any

from paxoskv.net import protocol
from tests.client.fake import Action, FakeConnection, FakeNode, Request


def reports(**fields: Any) -> Action:
    """Answer a status request with these fields."""

    def act(connection: FakeConnection, request: Request) -> None:
        connection.send(request[1], protocol.OK, {"node": connection.node.number, "ballot": [4, 1], **fields})

    return act


def play(nodes: list[FakeNode], *roles: str, leader: int = 1) -> None:
    """Make each node report its role."""
    for node, role in zip(nodes, roles, strict=True):
        node.always["status"] = reports(role=role, leader=leader, cluster="c1", spare=7)
