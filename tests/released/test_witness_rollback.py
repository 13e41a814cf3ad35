"""0.16.0 does not know the witness, and leaves it behind. That refuses nothing after the next upgrade (P86)."""

import pytest

import paxoskv
from paxoskv.launcher.process import THIS
from paxoskv.storage.witness import read_witness
from paxoskv.verification.testbed.cluster import Cluster
from paxoskv.verification.testbed.shim.library import Shim
from scripts.upgrade import COMMITS, PATIENCE_S
from tests.released.history import earlier_release

pytestmark = pytest.mark.cluster


@pytest.mark.parametrize("end", [Cluster.terminate, Cluster.kill], ids=["stopped", "killed"])
async def test_a_node_goes_back_and_forward_again_with_every_write(tmp_path, end):
    previous = earlier_release(COMMITS["0.16.0"], tmp_path / "released")
    cluster = await Cluster.found(tmp_path, 1, Shim(tmp_path / "no shim", "not needed"), 0, {}, previous)
    node, witnesses = cluster.member(1), []
    try:
        for starts, build in enumerate((THIS, previous, THIS), 1):
            node.build = build
            await cluster.start(1)
            async with paxoskv.connect(cluster.endpoints, timeout_s=PATIENCE_S) as kv:
                assert (await kv.incr("starts")).value == starts
            await end(cluster, 1)
            witnesses.append(read_witness(node.directory))
    finally:
        await cluster.close()
    assert witnesses[0].seq == witnesses[1].seq < witnesses[2].seq
