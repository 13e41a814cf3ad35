"""Nodes with a memory limit on a live cluster, which writers fill."""

import faulthandler
from random import Random

import pytest

from paxoskv.cli.local.directory_layout import certify
from paxoskv.verification.verifier.faults import FAULTS, memory
from tests.verification.verifier.conftest import live_cluster

pytestmark = [pytest.mark.cluster, pytest.mark.long, pytest.mark.linux, pytest.mark.asyncio(loop_scope="module")]


@pytest.mark.parametrize("has_tls", [False, True], ids=["plain", "TLS"])
async def test_no_node_runs_out_of_memory_and_one_is_replaced(tmp_path, monkeypatch, has_tls):
    faulthandler.cancel_dump_traceback_later()  # a loaded machine may need minutes, and each wait has its own deadline
    monkeypatch.setattr(memory, "ALONE_S", 1.0)
    monkeypatch.setattr(memory, "FULL_S", 1.0)
    monkeypatch.setattr(memory, "WAYS", {name: memory.WAYS[name] for name in ("leases", "kept replies")})
    if certificates := has_tls and tmp_path / "certs":
        certify(certificates, range(1, 5))
    async with live_cluster(tmp_path, 3, has_http=True, certificates=certificates or None) as live:
        async with FAULTS["memory"].inject(live.stage, Random(1)) as hit:
            assert "300 MiB" in hit
        assert live.cluster.nodes[-1] == 4
        await live.is_sound()
