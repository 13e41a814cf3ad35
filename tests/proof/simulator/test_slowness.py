"""The simulator demands progress on long links and slow disks, and notices each needless wait (I14)."""

import pytest

from paxoskv.proof.simulator import run_seed
from paxoskv.proof.simulator.faults import slowness


def run(monkeypatch, round_trip_s, sync_s):
    monkeypatch.setattr(slowness, "ROUND_TRIPS_S", (round_trip_s,))
    monkeypatch.setattr(slowness, "SYNCS_S", (sync_s,))
    return run_seed(1, 3, (slowness.SLOWNESS,))


@pytest.mark.parametrize(("round_trip_s", "sync_s"), [(0.15, 0.0), (0.002, 2.0)])
def test_a_slow_cluster_serves_as_fast_as_it_can(monkeypatch, round_trip_s, sync_s):
    assert run(monkeypatch, round_trip_s, sync_s).violation == ""


@pytest.mark.parametrize(
    ("constant", "value", "sync_s", "complaint"),
    [
        ("paxoskv.paxos.leader.LINK_SHARE_MIN", 9, 0.0, "usually takes"),
        ("paxoskv.paxos.reads.LONG_LINK_S", 9, 0.0, "a get usually takes"),
        ("paxoskv.node.keys.early_renewals.OWED_BYTES_MAX", 0, 0.0, "usually takes"),
        ("paxoskv.paxos.roles.SYNCS_MAX", 0, 1.0, "syncs of 1.0 s"),
    ],
)
def test_a_rule_that_ignores_the_cost_of_waiting_is_noticed(monkeypatch, constant, value, sync_s, complaint):
    monkeypatch.setattr(constant, value)
    result = run(monkeypatch, 0.15, sync_s)
    assert result.rule == "I14"
    assert complaint in result.violation


def test_an_early_renewal_that_is_not_repeated_is_noticed(monkeypatch):
    monkeypatch.setattr("paxoskv.node.keys.early_renewals.EarlyRenewals.add", lambda *_: None)
    assert run(monkeypatch, 0.15, 0.0).rule == "I8"
