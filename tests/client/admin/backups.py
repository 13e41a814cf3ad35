"""Fake nodes that send a backup."""

from __future__ import annotations

from paxoskv.net import protocol
from tests.backup.making import machine_of, sent
from tests.client.fake import FakeConnection, FakeNode, Request, raw

STATE = sent(machine_of(1))


def give(node: FakeNode, state: bytes = STATE, part_bytes: int = 1000) -> None:
    """Let a node have a backup."""

    def send_part(connection: FakeConnection, request: Request) -> None:
        connection.send(request[1], protocol.OK, state[request[3] : request[3] + part_bytes])

    node.always |= {"backup": raw(protocol.OK, 1, len(state)), "part": send_part}
