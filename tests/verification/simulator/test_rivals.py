"""A directory that once ran alone turns up among simulated replicas that are replaced again and again (P62, P63)."""

from __future__ import annotations

import faulthandler
from dataclasses import replace

import pytest

from paxoskv.storage.identity import Identity
from paxoskv.verification.simulator import run_plan
from paxoskv.verification.simulator.machines.cluster import Cluster
from paxoskv.verification.simulator.machines.disk import Disk
from paxoskv.verification.simulator.machines.node import SimulatedNode, Watcher
from paxoskv.verification.simulator.workloads import rolling_deploys
from scripts.deploy.seeds import draw_deploys

STRAY = 80


@pytest.mark.parametrize("replacements", [4, pytest.param(300, marks=pytest.mark.long)])
def test_a_stray_gives_way_after_each_deploy_and_no_member_ever_does(replacements: int, monkeypatch) -> None:
    faulthandler.cancel_dump_traceback_later()  # the long run takes minutes on a loaded machine
    check, let_in, reasons = rolling_deploys.Orchestrator._check, Cluster.let_in, []
    address = "127.0.0.1:6100"
    listed = [address]

    def let_in_with_list(self, *arguments):
        node = let_in(self, *arguments)
        node.listed = (*listed, node.config.listen_peer)  # if it gave way, the cluster would fail the run
        return node

    def check_and_start_a_stray(self, *unlisted):
        check(self, *unlisted)
        cluster, listed[1:] = self._scene.cluster, self._addresses
        cluster.network.hosts[6100] = STRAY
        some = next(iter(cluster.nodes.values())).config
        addresses = {"listen_peer": address, "listen_client": "127.0.0.1:6101", "advertise_client": ""}
        config = replace(some, node=STRAY, cluster={STRAY: address}, join="", **addresses)
        disk = Disk(cluster.world, Identity(config.cluster_id, STRAY, "stray"), cluster._marks)
        stray = SimulatedNode(cluster.world, cluster.network, config, disk, Watcher(), 0.0)
        stray.listed = tuple(listed)
        stray.start()
        self._demand(lambda: not stray.is_up, "the stray serves")
        reasons.append(stray.exit_reason)
        disk.close()

    monkeypatch.setattr(Cluster, "let_in", let_in_with_list)
    monkeypatch.setattr(rolling_deploys.Orchestrator, "_check", check_and_start_a_stray)
    assert run_plan(draw_deploys(2, replacements)).violation == ""
    assert reasons
    assert all("another cluster answers at" in reason for reason in reasons)
