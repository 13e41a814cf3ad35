"""Simulated replicas do not guess (P59, P61), and say why they wait. Each test plays one story under load."""

from __future__ import annotations

from contextlib import nullcontext
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest

from paxoskv.embedded import bootstrap_peer_port
from paxoskv.embedded.control import to_options
from paxoskv.embedded.found_or_join import Outcome
from paxoskv.kv.members import VOTER
from paxoskv.node.members import auto_resize_rules, cluster_resizer, waits
from paxoskv.node.members.waits import State
from paxoskv.node.replication.reconfiguration_planner import ADD, ChangeRequest
from paxoskv.verification.simulator import run_plan
from paxoskv.verification.simulator.machines import loop
from paxoskv.verification.simulator.workloads.rolling_deploys import Machine, Orchestrator
from scripts.deploy.seeds import draw_deploys

DISKS = pytest.mark.parametrize("is_fresh", [False, True], ids=["kept disks", "fresh disks"])


@pytest.fixture(params=[1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 6))])
def play(request, monkeypatch):
    """Return a function that plays a story in a cluster of three, and returns the violation."""

    def play(story):
        def run_story(self, _):
            run(self, 0)
            story(self)
            self._check()
            for machine in self._spare:
                machine.wipe()

        monkeypatch.setattr(Orchestrator, "run", run_story)
        return run_plan(replace(draw_deploys(request.param, 1), events=())).violation

    run = Orchestrator.run
    return play


@pytest.fixture
def warns(monkeypatch):
    """Return a function that waits for the warning of a state."""

    def warns(self, state):
        self._demand(lambda: any(state.value in call.args[0] for call in log.warning.mock_calls), f"no {state}")

    monkeypatch.setattr(waits, "log", log := Mock())
    return warns


def hide(self, machine):
    """Let no connection reach a machine, as if its name were not published. Return the function that ends this."""
    network, port = self._scene.network, int(machine.address.rpartition(":")[2])
    connect = network.connect
    network.connect = lambda process, factory, to: (
        process.loop.create_future() if to == port else connect(process, factory, to)
    )
    return lambda: delattr(network, "connect")


def test_only_a_replica_with_the_token_of_the_cluster_is_added(play):
    def story(self):
        self._intrude(True)
        self._launch(self._take_spare(True))

    assert play(story) == ""


def test_a_cluster_that_got_its_token_later_grows_and_keeps_strangers_out(play):
    def story(self):
        for machine in (*self._running, *self._spare):
            machine._token = "later"
        self._roll(self._running, is_fresh=False)
        self._launch(self._take_spare(True))
        self._intrude(True)

    assert play(story) == ""


def test_a_replica_with_a_later_token_waits_until_the_members_have_it(play):
    def story(self):
        old, new = list(self._running), self._take_spare(True)
        self._operate(ChangeRequest(ADD, 0, new.address), lambda: new.address in self._members())
        new._token = "later"
        new.start(self._addresses)
        assert not self._wait(lambda: new.node, 1)
        for machine in old:
            machine._token = "later"
        self._roll(old, is_fresh=False)
        self._add(new)

    assert play(story) == ""


def test_a_member_replaces_its_directory_whatever_token_it_names(play):
    def story(self):
        self._running[0]._token = "another"
        self._roll(self._running[:1], is_fresh=True)

    assert play(story) == ""


def test_a_replica_stays_out_of_an_older_cluster_that_ignores_its_token(play, monkeypatch):
    def story(self):
        stranger = self._stranger
        stranger.start([stranger.address, *self._addresses])
        self._demand(lambda: stranger.address in self._members(), "it is not added")
        self._check()
        assert not self._wait(lambda: stranger.node or stranger.address in self._members(), 2)
        stranger.kill()

    monkeypatch.setattr(cluster_resizer, "is_other_token", lambda *_: False)
    monkeypatch.setattr(cluster_resizer, "SAME_TOKEN", "a change of members is under way")
    assert play(story) == ""


def test_a_move_without_faults_can_empty_every_disk(play):
    def story(self):
        before = {machine.node for machine in self._running}
        self._move(is_fresh=True)
        assert before.isdisjoint(machine.node for machine in self._running)

    assert play(story) == ""


def test_a_replica_that_stops_while_the_quorum_is_lost_keeps_its_disk(play):
    def story(self):
        old = self._running.pop()
        self._launch(self._take_spare(True))
        old.kill()
        self._spare.append(old)
        needed, node = self._running[0], self._running[0].node
        needed.kill()
        self._roll([needed], is_fresh=True)
        assert needed.node is node
        self._roll(self._running[1:2], is_fresh=False)

    assert play(story) == ""


def test_an_ordinary_node_stays_a_member_while_it_is_down(play, monkeypatch):
    assert play(lambda self: self._reboot(True)) == ""
    monkeypatch.setattr(auto_resize_rules, "was_listed", lambda *_: True)
    assert "no list has ever named" in play(lambda self: self._reboot(True))


def test_a_list_is_remembered_through_a_restart_of_all(play):
    def story(self):
        self._wait(lambda: False, 1)
        for machine in self._running:
            machine.kill()
        self._spare.append(self._running.pop())
        self._launch(*self._running)

    assert play(story) == ""


@DISKS
def test_a_statefulset_shrinks_from_five_to_three_and_to_one(play, is_fresh):
    def story(self):
        self._grow(is_fresh=False)
        self._scale_down(is_fresh)
        self._check()
        self._scale_down(is_fresh=False)
        self._check()
        removed = self._spare[-1]
        removed.wipe()
        removed.start(self._addresses)
        assert not self._wait(lambda: len(self._members()) > 1, 2), "a surplus replica does not ask to be added"
        removed.kill()

    assert play(story) == ""


@pytest.mark.parametrize("cluster_exists", [True, False])
def test_an_empty_replica_that_nobody_reaches_founds_unless_it_is_told_of_its_cluster(
    play, warns, monkeypatch, cluster_exists
):
    async def decide_and_join(machine):
        config = to_options("d", machine.address, [machine.address], {}).provisional()
        port = bootstrap_peer_port.FoundingPort(config, str, "", lambda nonce: None)
        if cluster_exists:
            port.forbid_founding()
        outcomes.append(await port.decide(lambda: None, lambda: True))
        await join(machine)

    def story(self):
        machine = self._running[0]
        self._stop(machine)
        machine.wipe()
        publish = hide(self, machine)
        machine.start(self._addresses)
        self._wait(lambda: outcomes, 8)
        publish()
        if cluster_exists:
            warns(self, State.SEEKING)

    outcomes = []
    join = Machine._join
    listen = loop.Loop.create_server
    monkeypatch.setattr(
        loop.Loop, "create_server", lambda self, make, sock, **_: listen(self, make, sock=sock, backlog=0)
    )
    monkeypatch.setattr(
        bootstrap_peer_port, "bind", AsyncMock(side_effect=lambda at, _: nullcontext(int(at.split(":")[1])))
    )
    monkeypatch.setattr(Machine, "_join", decide_and_join)
    assert (play(story), outcomes) == ("", [Outcome.JOIN if cluster_exists else Outcome.FOUND])


def test_a_needed_voter_waits_for_a_replica_that_returns_empty_after_twenty_seconds(play, warns):
    def story(self):
        _, absent, needed = self._running
        self._stop(absent)
        absent.wipe()
        self._world.after(20, lambda: absent.start(self._addresses))
        self._roll([needed], is_fresh=True)
        warns(self, State.STOPPING)

    assert play(story) == ""


def test_a_replica_that_nobody_can_dial_and_one_without_a_quorum_say_so(play, warns):
    def story(self):
        first, *others = self._running
        self._stop(first)
        publish = hide(self, first)
        first.start(self._addresses)
        warns(self, State.UNREACHABLE)
        publish()
        self._check()
        waits.log.reset_mock()
        for machine in others:
            machine.kill()
        warns(self, State.LEADERLESS)
        self._launch(*others)

    assert play(story) == ""


def test_a_new_replica_waits_for_a_quorum_before_it_has_applied_its_own_admission(play, warns):
    def story(self):
        old, new = list(self._running), self._take_spare(True)
        new.start(self._addresses)
        self._demand(lambda: new.node, "the replica is not admitted")
        for machine in old:
            machine.kill()
        warns(self, State.LEADERLESS)
        self._launch(*old, new)

    assert play(story) == ""


def test_a_replica_that_a_shrink_has_left_alone_names_the_voters_and_its_advice_finishes_the_shrink(play, warns):
    def story(self):
        _, *surplus = self._running
        del self._running[1:]
        self._roll(self._running, is_fresh=False)
        for machine in surplus:
            machine.kill()
        warns(self, State.SHRINKING)
        voters = ", ".join(sorted(machine.address for machine in surplus))
        assert f"members omits the silent voters {voters}. " in waits.log.warning.call_args.args[0]
        self._launch(*surplus)
        for machine in surplus:
            self._stop(machine)
        self._spare += surplus

    assert play(story) == ""


def test_a_list_that_misspells_its_own_replica_halts_the_deploy(play, warns):
    def story(self):
        first = self._running[0]
        self._stop(first)
        first.start(["misspelled:1", *self._addresses[1:]])
        warns(self, State.SURPLUS)
        assert (first.is_ready, self._members()[first.address]) == (False, VOTER)
        self._roll([first], is_fresh=False)

    assert play(story) == ""


def test_a_replica_that_an_operator_has_added_without_a_vote_says_so(play, warns):
    def story(self):
        machine = self._spare[0]
        self._operate(ChangeRequest(ADD, 0, machine.address), lambda: machine.address in self._members())
        machine.start([*self._addresses, machine.address])
        warns(self, State.LEARNER)
        machine.kill()

    assert play(story) == ""


@pytest.mark.parametrize(
    ("state", "name", "value"),
    [
        (State.UNHEALTHY, "paxoskv.node.state.health.Health.error", "the disk is full"),
        (State.BEHIND, "paxoskv.node.replication.staleness.Freshness.age_ms", None),
        (State.RESIZING, "paxoskv.node.members.auto_resize_rules.why_not_arrived", "a change of members is under way"),
    ],
    ids=["unhealthy", "behind", "resizing"],
)
def test_a_problem_that_another_part_reports_gets_its_warning(play, warns, monkeypatch, state, name, value):
    def story(self):
        self._stop(first := self._running[0])
        with monkeypatch.context() as patch:
            patch.setattr(name, lambda *_: value)
            first.start(self._addresses)
            warns(self, state)

    assert play(story) == ""
