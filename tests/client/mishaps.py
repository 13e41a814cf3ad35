"""Mishaps at a fake node: refused connections, a cluster founded again, and a write with an unknown outcome."""

import pytest

from paxoskv import aio
from paxoskv.client.transport import endpoint_selection
from paxoskv.errors import OutcomeUnknown
from tests.client.fake import FakeNode, FakeStore, hold

PATIENCE_S = 60.0


class Door:
    """Refuses the connections to some nodes. attempts: how many it has refused."""

    def __init__(self, nodes, monkeypatch):
        self.attempts = 0
        self._nodes = nodes
        self._errors = {}
        self._dial = endpoint_selection.dial
        monkeypatch.setattr(endpoint_selection, "dial", self._answer)

    def shut(self, *errors):
        """Close all connections. errors: one for each node, or one for all."""
        self._errors = {node.endpoint: error for node, error in zip(self._nodes, errors * 3, strict=False)}
        for node in self._nodes:
            node.cut()

    def open(self):
        self._errors = {}

    async def _answer(self, endpoint, *arguments):
        if error := self._errors.get(str(endpoint)):
            self.attempts += 1
            raise error(f"{endpoint} says {error.__name__}")
        return await self._dial(endpoint, *arguments)


def found_again(node: FakeNode) -> None:
    node.cut()
    node.store = FakeStore()
    node.store.on_applied.append(node.feed)


async def put_and_see(kv: aio.Client, watch: aio.Watch, count: int) -> None:
    for _ in range(count):
        written = await kv.put("k", "v")
        assert (await watch.next(PATIENCE_S)).revision == written.revision


async def left_open(node, write):
    """Let a write end with an unknown outcome. Return a function that applies it, as a later failover would."""
    node.always["put"] = node.always["cas"] = node.always["incr"] = hold
    with pytest.raises(OutcomeUnknown, match=r"or may still be .* `settle\(\)` on this client until that succeeds"):
        await write
    del node.always["put"], node.always["cas"], node.always["incr"]
    *_, request = (request for _, request in node.held if b"\x01k" in request[2])
    return lambda: node.store.apply(request[2])
