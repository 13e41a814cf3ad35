"""A node's status counts its stalls and the changes of the leader for 15 minutes."""

from dataclasses import replace
from types import SimpleNamespace

from paxoskv.node.runtime.loop_lag import Watchdog
from paxoskv.node.status.report import Counts
from paxoskv.paxos.settings import Role
from tests.node.lab import FakeMesh
from tests.nodes import config_in, running


def test_a_stall_counts_for_15_minutes():
    clock = SimpleNamespace(now_s=0.0)
    watchdog = Watchdog(clock=lambda: clock.now_s)
    for _ in range(1000):
        watchdog.expect(0)
        clock.now_s += 1
        watchdog.measure()
    clock.now_s += 800.5
    assert watchdog.recent_stalls.report() == {"period_s": 900, "count": 100, "last_ago_s": 800.5}
    clock.now_s += 100
    assert watchdog.recent_stalls.report() == {"period_s": 900, "count": 0, "last_ago_s": None}


def test_neither_the_first_leader_nor_the_same_one_again_is_a_change():
    replica = SimpleNamespace(role=Role.FOLLOWER, leader=None)
    counts, seen = Counts(SimpleNamespace(replica=replica, clock=float), FakeMesh()), []
    for leader in (2, None, 2, None, 3, 2):
        former, replica.leader = replica.leader, leader
        counts.on_role(former)
        seen.append(counts.recent_leader_changes.report()["count"])
    assert seen == [0, 0, 0, 0, 1, 2]


async def test_the_status_has_both_counts(tmp_path, ports):
    async with running(replace(config_in(tmp_path, ports), ballast_bytes=0)) as node:
        status = await node.status()
    assert status["recent_leader_changes"] == {"period_s": 900, "count": 0, "last_ago_s": None}
    assert status["recent_stalls"]["count"] == status["loop_stalls"]
