"""Embedded replicas are deployed again and again in the simulator, with their readiness as the only gate (P61)."""

from __future__ import annotations

import faulthandler
import math
from dataclasses import replace

import pytest

from paxoskv.node.members.auto_resize_rules import ABSENCE_WAIT_S, UNLISTED, Record, Records
from paxoskv.node.members.cluster_resizer import Resizer
from paxoskv.node.members.waits import State
from paxoskv.node.replication.reconfiguration_planner import REMOVE, ChangeRequest
from paxoskv.verification.simulator import run_plan
from paxoskv.verification.simulator.workloads import rolling_deploys
from scripts.deploy.seeds import draw_deploys


def violation_of_deploy(monkeypatch, deploy) -> str:
    """Simulate three replicas without load, with `deploy` in place of the orchestrator's random deploys."""
    monkeypatch.setattr(rolling_deploys.Orchestrator, "run", deploy)
    plan = draw_deploys(1, 1)
    return run_plan(replace(plan, habits={**plan.habits, "operations_max": 0})).violation


@pytest.mark.parametrize("replacements", [6, pytest.param(300, marks=pytest.mark.long)])
def test_a_cluster_follows_its_lists_through_many_replacements(replacements: int) -> None:
    faulthandler.cancel_dump_traceback_later()  # the long run takes minutes on a loaded machine
    result = run_plan(draw_deploys(1, replacements))
    assert result.violation == ""
    assert result.marks["node gone for good"] >= replacements - 2
    assert result.operations > replacements


@pytest.mark.long
@pytest.mark.parametrize("seed", [111, 116, 802765176])
def test_a_move_survives_two_faults(seed: int) -> None:
    assert run_plan(draw_deploys(seed, 12)).violation == ""


def test_a_replica_that_is_ready_too_early_is_seen(monkeypatch) -> None:
    monkeypatch.setattr(rolling_deploys, "PATIENCE_S", 10.0)
    monkeypatch.setattr(Resizer, "why_not_ready", lambda self: None)
    monkeypatch.setattr(rolling_deploys.Orchestrator, "_stop", lambda self, machine: machine.kill())
    assert run_plan(draw_deploys(1, 12)).rule == "P61"


@pytest.mark.parametrize(("fate", "waited_s"), [("pauses", ABSENCE_WAIT_S), ("dies", ABSENCE_WAIT_S), ("stops", 2.0)])
def test_a_needed_replica_gives_up_its_wait_only_if_its_last_peer_stops_too(monkeypatch, fate, waited_s) -> None:
    """P81. A peer that stops is gone before the replica looks at its report."""
    times_s = []

    def deploy(self, replacements):
        absent, needed, last = self._running
        for machine in self._running:
            machine.start(self._addresses)
        self._check()
        absent.kill()
        self._wait(lambda: False, 2.0)
        began_s, left = self._world.now, []
        needed.node.process.report(lambda: left.append(needed.node.server.resizer.leave()))
        self._wait(lambda: False, 2.05)
        links = self._scene.network.links(self._scene.ids)
        if fate == "pauses":
            self._scene.cut(links, "hold")
            self._wait(lambda: False, 3.0)
            self._scene.restore(links)
        else:
            if fate == "stops":
                last.node.process.report(last.node.server.resizer.leave, False)
                self._wait(lambda: False, 0.01)
            last.kill()
        self._wait(left[0].is_set, 2 * ABSENCE_WAIT_S)
        times_s.append(self._world.now - began_s)
        needed.kill()
        for machine in self._running:
            machine.start(self._addresses)
        self._check()

    assert violation_of_deploy(monkeypatch, deploy) == ""
    assert times_s == [pytest.approx(waited_s, abs=0.5)]


def test_a_needed_replica_gives_up_its_wait_if_its_last_peer_is_an_ordinary_node_that_stops(monkeypatch) -> None:
    """P81."""
    has_left = []

    def deploy(self, replacements):
        absent, needed, ordinary = self._running
        ordinary._is_replica = False
        for machine in self._running:
            machine.start([absent.address, needed.address])
        self._wait(lambda: False, 5.0)
        self._stop(absent)
        left = []
        needed.node.process.report(lambda: left.append(needed.node.server.resizer.leave()))
        has_left.append(self._wait(lambda: any(one.is_set() for one in left), 2.0))
        self._stop(ordinary)
        has_left.append(self._wait(left[0].is_set, 0.5))
        needed.kill()
        for machine in self._running:
            machine.start([absent.address, needed.address])
        self._wait(lambda: False, 5.0)

    assert violation_of_deploy(monkeypatch, deploy) == ""
    assert has_left == [False, True]


@pytest.mark.parametrize("closing_s", [0.0, 0.2])
@pytest.mark.parametrize("kept", range(3))
def test_a_cluster_shrinks_to_one_if_both_surplus_replicas_stop_together(monkeypatch, kept, closing_s) -> None:
    """P61. A replica is still heard while it closes, so the leader could keep it as a voter and remove the other."""

    def deploy(self, replacements):
        for machine in self._running:
            machine.start(self._addresses)
        self._check()
        surplus = self._running
        self._running = [surplus.pop(kept)]
        self._roll(self._running, is_fresh=False)
        servers, left, ends_s = {machine: machine.node.server for machine in surplus}, {}, {}
        for machine, server in servers.items():
            machine.node.process.report(lambda one: left.update({one: one.resizer.leave()}), server)

        def have_stopped():
            for machine, server in servers.items():
                if server in left and left[server].is_set():
                    ends_s.setdefault(machine, self._world.now + closing_s)
                if machine.node.server is not server or self._world.now >= ends_s.get(machine, math.inf):
                    machine.kill()
            return not any(machine.listed for machine in surplus)

        assert self._wait(have_stopped, ABSENCE_WAIT_S / 2)
        self._check()
        for machine in surplus:
            machine.wipe()

    assert violation_of_deploy(monkeypatch, deploy) == ""


# A removal that the leader has announced to the members, and then has not made


def records_of_leader(deploys) -> Records:
    leader = deploys._scene.leader()
    return {} if leader is None else leader.server.resizer._records


def add_a_replica_that_nobody_else_lists(deploys):
    for machine in deploys._running:
        machine.start(deploys._addresses)
    deploys._skip_numbers()
    deploys._check()
    newcomer = deploys._spare[0]
    newcomer.start([*deploys._addresses, newcomer.address])
    deploys._demand(lambda: newcomer.node is not None, "the replica does not join")
    return newcomer


def kill_until_its_removal_is_announced(deploys, machine, monkeypatch, is_wiped=False) -> None:
    """Start the replica again, and let the leader make changes only after it has heard the replica."""
    listed, record = machine.listed, Record(machine.node.node, UNLISTED)
    machine.kill()
    if is_wiped:
        machine.wipe()
    with monkeypatch.context() as slow:
        slow.setattr(Resizer, "_ask", lambda self, request: None)
        deploys._demand(lambda: records_of_leader(deploys).get(machine.address) == record, "no removal is announced")
        machine.start(listed)
        deploys._wait(lambda: False, 5.0)


@pytest.mark.parametrize("is_wiped", [False, True], ids=["kept disk", "fresh disk"])
def test_a_new_replica_that_appears_just_before_its_removal_becomes_ready(is_wiped, monkeypatch) -> None:
    def deploy(deploys, _) -> None:
        newcomer = add_a_replica_that_nobody_else_lists(deploys)
        kill_until_its_removal_is_announced(deploys, newcomer, monkeypatch, is_wiped)
        assert newcomer.node.server.resizer.unready().state is State.BEHIND, "its warning blames no operator"
        deploys._demand(lambda: newcomer.is_ready, "the replica gets no vote")

    assert violation_of_deploy(monkeypatch, deploy) == ""


def test_a_replica_that_has_escaped_its_removal_stays_away_after_that_of_an_operator(monkeypatch) -> None:
    def deploy(deploys, _) -> None:
        replica = add_a_replica_that_nobody_else_lists(deploys)
        deploys._demand(lambda: replica.is_ready, "the replica gets no vote")
        kill_until_its_removal_is_announced(deploys, replica, monkeypatch)
        listed, node = replica.listed, replica.node.node
        deploys._operate(ChangeRequest(REMOVE, node), lambda: replica.is_obsolete or replica.node.node != node)
        replica.kill()
        replica.start(listed)
        assert not deploys._wait(lambda: replica.is_ready, 10.0)
        replica.kill()

    assert violation_of_deploy(monkeypatch, deploy) == ""
