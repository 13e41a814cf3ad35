"""The outcome of a change of members that has to wait."""

import asyncio

import pytest
from msgpack import unpackb

import paxoskv
from paxoskv.client.admin import members
from paxoskv.net import protocol
from tests.client.fake import drop, fake_cluster, hold, raw, refuse


def refuse_slowly(connection, request):
    asyncio.get_running_loop().call_later(0.3, refuse(protocol.UNAVAILABLE), connection, request)


@pytest.mark.parametrize("timeout_s", [4, 5, 6, 7])
@pytest.mark.parametrize(("action", "error"), [(refuse_slowly, paxoskv.Unavailable), (hold, paxoskv.OutcomeUnknown)])
async def test_a_change_is_in_doubt_only_if_the_node_stops_answering(action, error, timeout_s):
    async with fake_cluster() as (node,), paxoskv.connect(node.endpoint, timeout_s=timeout_s) as kv:
        node.always["change"] = action
        with pytest.raises(error):
            await members.change(kv, members.PROMOTE, 4)


async def test_a_change_is_only_rehearsed_while_it_has_to_wait():
    async with fake_cluster() as (node,), paxoskv.connect(node.endpoint, timeout_s=60) as kv:
        node.plan["change"].extend([refuse(protocol.UNAVAILABLE), drop])
        node.always["change"] = raw(protocol.OK, [1, 1], 1, 1, 4, 1, 0, [])
        assert (await members.change(kv, members.PROMOTE, 4)).node == 4
        assert [bool(unpackb(payload)[-1]) for payload in node.received("change")] == [False, True, True, False]
