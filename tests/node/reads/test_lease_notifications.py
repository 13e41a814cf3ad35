"""A client that follows its leases hears when one of them loses a key (P27)."""

from struct import pack

import pytest

from paxoskv.kv import commands, operations as ops
from paxoskv.net import protocol
from paxoskv.node.request_types import Caller
from tests.node.lab import Answers
from tests.node.live import LiveNode
from tests.virtual_time import on_virtual_time

pytestmark = pytest.mark.core


class Client(Answers):
    def __init__(self, node, user=None):
        super().__init__()
        self.node, self.caller, self.notify = node, Caller("", user), self.send

    async def follow(self, *leases):
        """Return how many keys each lease has."""
        return (
            await self.node.ask(
                protocol.FOLLOW_KEYS, pack(f"<{len(leases)}Q", *leases), bytes(8 * len(leases)), client=self
            )
        )[-1]

    @property
    def detached(self):
        return [lease for _, kind, lease in self.pushed if kind == protocol.DETACHED]


@pytest.mark.parametrize("loss", [ops.delete(b"a"), ops.put(b"a", b""), (commands.REVOKE, 1)])
@on_virtual_time
async def test_a_loss_is_told_once_and_only_for_its_own_lease(loss):
    node = LiveNode()
    client, (first, second, empty) = Client(node), [await node.grant() for _ in range(3)]
    await node.put(b"a", b"b", lease=first)
    await node.put(b"c", lease=second)
    assert await client.follow(first, second, empty, 99, first) == [2, 1, 0, 0, 2]
    for write in (loss, ops.delete(b"b")):
        await node.write(write)
        assert (client.detached, node.service.is_state_awaited()) == ([first], True)
    await node.write(ops.delete(b"c"))
    assert (client.detached, node.service.is_state_awaited()) == ([first, second], False)


@on_virtual_time
async def test_a_connection_that_is_replaced_is_told_to_ask_again():
    node = LiveNode()
    former, latest, lease = Client(node), Client(node), await node.grant()
    await node.put(b"k", lease=lease)
    for client in (former, latest):
        await client.follow(lease)
    assert (former.detached, latest.detached) == ([lease], [])
    await node.write(ops.delete(b"k"))
    assert (former.detached, latest.detached) == ([lease], [lease])


@on_virtual_time
async def test_the_lease_of_another_user_looks_empty_and_keeps_its_follower():
    """P56."""
    node = LiveNode()
    await node.enforce()
    root, ana, lease = Client(node, "root"), Client(node, "ana"), await node.grant()
    await node.put(b"a/k", lease=lease)
    assert [await client.follow(lease) for client in (root, ana)] == [[1], [0]]
    await node.write(ops.delete(b"a/k"))
    assert (root.detached, ana.detached) == ([lease], [])


@pytest.mark.parametrize("size_bytes", [7, 8 * protocol.FOLLOWED_MAX + 8])
@on_virtual_time
async def test_a_broken_or_endless_list_of_leases_is_a_fault_of_the_connection(size_bytes):
    with pytest.raises(protocol.ProtocolError, match="can be followed at once"):
        await LiveNode().ask(protocol.FOLLOW_KEYS, bytes(size_bytes), bytes(size_bytes))


@on_virtual_time
async def test_only_the_key_of_a_token_is_counted():
    node = LiveNode()
    client, lease = Client(node), await node.grant()
    for key in (b"own", b"other"):
        await node.put(key, lease=lease)
    request = (protocol.FOLLOW_KEYS, pack("<2Q", lease, lease), pack("<2Q", 1, 0))
    assert (await node.ask(*request, client=client))[-1] == [1, 2]
    await node.write(ops.delete(b"own"))
    await node.put(b"own", lease=lease)
    assert ((await node.ask(*request, client=client))[-1], client.detached) == ([0, 2], [lease])
    with pytest.raises(protocol.ProtocolError, match="needs one token"):
        await node.ask(protocol.FOLLOW_KEYS, bytes(8), b"")
