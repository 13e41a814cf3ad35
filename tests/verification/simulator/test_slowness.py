"""The simulator demands progress on long links and slow disks, and notices each needless wait (I14)."""

import pytest

from paxoskv.node.keys.write_forwarding import Forwards
from paxoskv.node.peers.mesh import Mesh
from paxoskv.verification.simulator import run_seed
from paxoskv.verification.simulator.faults import slowness
from paxoskv.verification.simulator.plans.plan import Plan
from paxoskv.verification.simulator.run import run_plan


def run(monkeypatch, round_trip_s, sync_s, weather="lost packets", weather_s=0, seed=1, outage_trip_s=None):
    monkeypatch.setattr(slowness, "OUTAGE_TRIPS_S", (outage_trip_s,))
    monkeypatch.setattr(slowness, "WEATHERS", (weather,))
    monkeypatch.setattr(slowness, "WEATHER_S", weather_s)
    monkeypatch.setattr(slowness, "CALM_S", slowness.CALM_S if weather_s else 0)
    monkeypatch.setattr(slowness, "ROUND_TRIPS_S", (round_trip_s,))
    monkeypatch.setattr(slowness, "SYNCS_S", (sync_s,))
    return run_seed(seed, 3, (slowness.SLOWNESS,))


@pytest.mark.parametrize(("round_trip_s", "sync_s"), [(0.15, 0.0), (0.002, 2.0)])
def test_a_slow_cluster_serves_as_fast_as_it_can(monkeypatch, round_trip_s, sync_s):
    assert run(monkeypatch, round_trip_s, sync_s).violation == ""


@pytest.mark.parametrize(
    ("constant", "value", "complaint"),
    [
        ("paxoskv.paxos.leader.LINK_SHARE_MIN", 9, "usually takes"),
        ("paxoskv.paxos.reads.LONG_LINK_S", 9, "a get usually takes"),
        ("paxoskv.node.keys.pipelined_lease_time.OWED_BYTES_MAX", 0, "usually takes"),
    ],
)
def test_a_rule_that_ignores_the_cost_of_waiting_is_noticed(monkeypatch, constant, value, complaint):
    monkeypatch.setattr(constant, value)
    result = run(monkeypatch, 0.15, 0.0, seed=4)  # Not every seed makes most renewals meet an open slot.
    assert result.rule == "I14"
    assert complaint in result.violation


@pytest.mark.parametrize("weather", slowness.WEATHERS)
def test_a_cluster_keeps_its_leader_while_delays_vary(monkeypatch, weather):
    assert run(monkeypatch, 0.15, 0.0, weather, 5).violation == ""


@pytest.mark.parametrize(
    ("constant", "weather"),
    [
        ("paxoskv.paxos.connectivity.PATIENCE_DELAYS", "lost packets"),
        ("paxoskv.paxos.connectivity.PATIENCE_DELAYS", "full queues"),
        ("paxoskv.paxos.timing.Timing.hung_s", "uneven syncs"),
    ],
)
def test_an_impatient_leader_is_noticed(monkeypatch, constant, weather):
    monkeypatch.setattr(constant, 0)
    result = run(monkeypatch, 0.15, 0.0, weather, 10)
    assert result.rule == "I14"
    assert weather in result.violation


@pytest.mark.parametrize("makes_way", [True, False])
def test_a_full_node_that_campaigns_for_ever_is_noticed(monkeypatch, makes_way):
    if not makes_way:
        monkeypatch.setattr("paxoskv.paxos.replica.Replica._leaves_it_to_another", lambda *_: False)
        monkeypatch.setattr("paxoskv.paxos.election.Election.stand_back", lambda *_: None)
    result = run(monkeypatch, 0.0, 0.0, outage_trip_s=0.3)
    assert result.violation == "" if makes_way else "an outage beside a full disk" in result.violation


def test_a_follower_that_takes_a_full_link_for_an_outage_is_noticed(monkeypatch):
    """P72."""
    forward = Mesh.forward
    monkeypatch.setattr(Forwards, "_is_full", lambda *_: False)
    monkeypatch.setattr(
        Mesh, "forward", lambda mesh, to, *rest: not mesh.links[to].is_full() and forward(mesh, to, *rest)
    )
    assert "a follower" in run(monkeypatch, 0.002, 0.0).violation


def test_an_early_renewal_that_is_not_repeated_is_noticed(monkeypatch):
    monkeypatch.setattr("paxoskv.node.keys.pipelined_lease_time.EarlyRenewals.add", lambda *_: None)
    assert run(monkeypatch, 0.15, 0.0).rule == "I8"


def test_programs_wait_long_enough_for_a_cluster_that_takes_one_command_per_round_trip():
    settings = {"election_timeout_s": 0.8, "window": 1, "batch_commands_max": 1}
    habits = {"workers": 4, "reads": 0.01, "timeout_s": 0.5}
    usual = Plan(seed=3, nodes=3, safety_s=1.0, programs=4, settings=settings, habits=habits)
    assert run_plan(slowness.slow_plan(usual)).violation == ""
