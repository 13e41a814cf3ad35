"""The simulator demands that a burst of large puts keeps its rate, is rarely sent again, and ends no lock (I15)."""

import pytest

from paxoskv.client.transport.write_window import Lane
from paxoskv.node.keys.write_forwarding import Forwards
from paxoskv.verification.simulator import run_seed
from paxoskv.verification.simulator.faults import overload


@pytest.mark.parametrize("seed", [pytest.param(1, id="through followers"), pytest.param(6, id="at a small leader")])
def test_ten_times_the_load_harms_nobody(seed):
    result = run_seed(seed, 3, (overload.OVERLOAD,))
    assert (result.violation, result.faults) == ("", {overload.OVERLOAD: 1})


@pytest.mark.long
def test_eight_clients_do_not_take_their_shared_queue_for_distance():
    assert run_seed(679763864, None, (overload.OVERLOAD,)).violation == ""


@pytest.mark.long
def test_eight_clients_keep_their_rate_while_the_overload_lasts(monkeypatch):
    """The nodes of this seed accept more writes than they can finish within the timeout."""
    monkeypatch.setattr(overload, "BURST_S", 20.0)
    assert run_seed(80, 3, (overload.OVERLOAD,)).violation == ""


def test_a_run_sees_clients_that_send_everything_at_once(monkeypatch):
    monkeypatch.setattr(overload, "BURST_S", 1.0)
    monkeypatch.setattr(overload, "RATE_SHARE_MIN", 0)
    monkeypatch.setattr(Lane, "fits", lambda lane, place: True)
    assert "values were sent for each" in run_seed(6, 3, (overload.OVERLOAD,)).violation


def test_a_run_sees_a_follower_that_does_not_serve_its_client(monkeypatch):
    monkeypatch.setattr(overload, "BURST_S", 1.0)
    monkeypatch.setattr(overload, "RATE_SHARE_MIN", 0)
    monkeypatch.setattr(overload, "COPIES_MAX", 100)
    monkeypatch.setattr(Forwards, "_is_full", lambda *_: True)
    assert "a call through a follower failed" in run_seed(6, 3, (overload.OVERLOAD,)).violation
