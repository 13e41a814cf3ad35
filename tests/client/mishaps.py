"""Mishaps at a fake node: a cluster that is founded again, and a write whose outcome stays unknown."""

import pytest

from paxoskv import client
from paxoskv.errors import OutcomeUnknown
from tests.client.fake import FakeNode, FakeStore, hold

PATIENCE_S = 60.0


def found_again(node: FakeNode) -> None:
    node.cut()
    node.store = FakeStore()
    node.store.on_applied.append(node.feed)


async def put_and_see(kv: client.Client, watch: client.Watch, count: int) -> None:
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
