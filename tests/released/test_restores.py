"""The raise after a restore, between this version and 0.17.0, which does not know it (P87)."""

import subprocess
import time

import pytest

from paxoskv.launcher.process import THIS
from scripts.upgrade import COMMITS, PATIENCE_S
from tests.released.history import earlier_release
from tests.released.only_node import OnlyNode

pytestmark = pytest.mark.cluster


@pytest.fixture
def released(tmp_path):
    return earlier_release(COMMITS["0.17.0"], tmp_path / "released")


@pytest.fixture
def node(tmp_path, ports) -> OnlyNode:
    return OnlyNode(tmp_path, ports)


async def test_the_release_refuses_a_restored_directory_and_leaves_it_usable(node, released, tmp_path):
    node.restore(THIS)
    refusing = node.start(released)
    assert await refusing.wait(PATIENCE_S) != 0
    assert "requires a newer version" in refusing.output()
    started_us = time.time_ns() // 1000
    async with node.running(THIS) as kv:
        assert (await kv.put("k", "v")).revision > started_us
        backup = [*released, "backup", tmp_path / "later", "--endpoints", node.endpoint]
        subprocess.run(backup, check=True, capture_output=True)  # noqa: ASYNC221 - nothing else runs meanwhile


async def test_a_directory_that_the_release_has_restored_keeps_its_revision(node, released):
    node.restore(released)
    restored_us = time.time_ns() // 1000
    assert await node.write(THIS) < restored_us


async def test_an_upgraded_cluster_that_was_never_restored_can_go_back(node, released):
    revisions = [await node.write(released, "--bootstrap"), await node.write(THIS), await node.write(released)]
    assert revisions == [1, 2, 3]
