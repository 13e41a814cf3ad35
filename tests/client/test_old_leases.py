"""A lease ends with the cluster that granted it, and its holder is told at once (P27)."""

import pytest

import paxoskv
from tests.client.mishaps import PATIENCE_S, found_again, put_and_see


async def test_a_lease_is_lost_as_soon_as_the_client_knows_that_the_cluster_was_founded_again(node, kv):
    """A renewal would not show it: the new cluster may have given the number to another client."""
    async with kv.watch("k") as watch:
        lease = await kv.lease(3600).__aenter__()
        await put_and_see(kv, watch, 30)
        assert not lease.lost.is_set()
        found_again(node)
        with pytest.raises(paxoskv.AnotherCluster):
            await watch.next(PATIENCE_S)
        assert lease.lost.is_set()
        with pytest.raises(paxoskv.LeaseLost):
            await lease.__aexit__(None, None, None)
