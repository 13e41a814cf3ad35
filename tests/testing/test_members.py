"""Nodes come and go while a test uses the cluster."""

from __future__ import annotations

import asyncio

import pytest

import paxoskv
from paxoskv import testing

PATIENCE_S = 60.0
SETTINGS = {"election_timeout_s": 1.0, "election_jitter_s": 0.5}


@pytest.mark.long
def test_nodes_are_added_replaced_and_removed_by_both_faces() -> None:
    with testing.cluster(settings=SETTINGS) as cluster, cluster.client(timeout_s=PATIENCE_S) as kv:
        kv.put("written", "before")
        cluster.kill(3)
        assert cluster.replace(3) == 4
        assert cluster.nodes == [1, 2, 4]
        with pytest.raises(ValueError, match=r"there is no node 3: this cluster has nodes \[1, 2, 4\]"):
            cluster.restart(3)

        assert asyncio.run(cluster.aio.add()) == 5
        cluster.partition([5])  # links of newcomers are cut like those of founders
        kv.put("written", "after")
        told = cluster.status(5)
        assert told is not None
        assert told["revision"] == 1
        cluster.heal()

        cluster.remove(1)
        assert cluster.nodes == [2, 4, 5]
        with paxoskv.sync.connect(cluster.endpoints, timeout_s=PATIENCE_S) as other:
            assert other.get("written").value == b"after"
