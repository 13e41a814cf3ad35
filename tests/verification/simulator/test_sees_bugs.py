"""Rules of production code are broken on purpose: each is seen within a few seeds, or the judges would be blind."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any, NamedTuple

import pytest

from paxoskv.kv.state.sessions import Session
from paxoskv.node.keys.proposals import Proposals
from paxoskv.node.replication.engine import Engine
from paxoskv.node.replication.log_time import LogClock
from paxoskv.paxos.acceptor import Acceptor
from paxoskv.paxos.candidate import Candidate
from paxoskv.paxos.election import Election
from paxoskv.paxos.learner import Learner
from paxoskv.paxos.reads import LeaderReads
from paxoskv.verification.simulator import Plan, Result, run_seed
from paxoskv.verification.simulator.checks import final_liveness
from paxoskv.verification.simulator.plans.random_plans import draw
from paxoskv.verification.simulator.plans.shrink import Shrinker
from paxoskv.verification.simulator.run import run_plan

SEEDS = 300

Patch = Callable[[pytest.MonkeyPatch], None]


def without_saving_promises(patch: pytest.MonkeyPatch) -> None:
    keep = Acceptor.keep_promise

    def forgetful(self: Acceptor, ballot: Any, out: Any) -> None:
        keep(self, ballot, out)
        out.persist = [write for write in out.persist if type(write).__name__ != "SavePromise"]

    patch.setattr(Acceptor, "keep_promise", forgetful)


def without_saving_votes(patch: pytest.MonkeyPatch) -> None:
    vote = Acceptor._vote

    def forgetful(self: Acceptor, slot: int, made: Any, out: Any) -> None:
        vote(self, slot, made, out)
        out.persist = [write for write in out.persist if type(write).__name__ != "SaveVote"]

    patch.setattr(Acceptor, "_vote", forgetful)


def without_waiting_for_the_disk(patch: pytest.MonkeyPatch) -> None:
    carry_out = Engine._carry_out

    def hasty(self: Engine, out: Any, *more: Any, **options: Any) -> None:
        out.send_now, out.send_synced = [*out.send_now, *out.send_synced], []
        carry_out(self, out, *more, **options)

    patch.setattr(Engine, "_carry_out", hasty)


def with_stale_promises(patch: pytest.MonkeyPatch) -> None:
    """P11."""
    on_promise = Candidate.on_promise

    def credulous(self: Candidate, sender: int, msg: Any) -> None:
        own, self.ballot = self.ballot, msg.ballot
        on_promise(self, sender, msg)
        self.ballot = own

    patch.setattr(Candidate, "on_promise", credulous)


def without_the_check_of_commits(patch: pytest.MonkeyPatch) -> None:
    """P14."""

    def trusting(self: Learner, out: Any) -> None:
        while (
            self._log.commit_slot < max(self._told.values(), default=0) and self._log.commit_slot + 1 in self._log.votes
        ):
            self.choose_next(out)

    patch.setattr(Learner, "_follow", trusting)


def without_kept_replies(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Session, "keep", lambda self, seq, reply: None)


def with_reads_that_nobody_confirmed(patch: pytest.MonkeyPatch) -> None:
    finish = LeaderReads.finish_rounds

    def hasty(self: LeaderReads, *arguments: Any) -> None:
        for one in self._rounds:
            one.acks |= set(range(1, 10))
        finish(self, *arguments)

    patch.setattr(LeaderReads, "finish_rounds", hasty)


def with_time_behind_open_slots(patch: pytest.MonkeyPatch) -> None:
    """P26, as in release 0.2.0."""
    patch.setattr(LogClock, "may_advance", True)


def with_ttls_that_do_not_wait_for_the_time(patch: pytest.MonkeyPatch) -> None:
    """P26."""
    patch.setattr("paxoskv.node.keys.pipelined_lease_time.BatchTime.must_wait", lambda *_: False)
    patch.setattr("paxoskv.node.keys.pipelined_lease_time.EarlyRenewals.add", lambda self, commands: None)


def with_bytes_that_stay_in_flight(patch: pytest.MonkeyPatch) -> None:
    create = Proposals.__init__

    def leaking(self: Proposals, *arguments: Any, **options: Any) -> None:
        create(self, *arguments, **options)
        self.bytes_in_flight += 1

    patch.setattr(Proposals, "__init__", leaking)


def without_elections(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Election, "may_start_pre_vote", lambda self, now: False)


class Bug(NamedTuple):
    """break_it: patches production code. rules: which of them may be found broken. kinds: the faults that it takes.

    is_rare: few lives show it, and a scenario sees it anyway; so it is among the long tests.
    first_seed: where the search begins, if earlier seeds are known to pass.
    """

    break_it: Patch
    rules: set[str]
    kinds: tuple[str, ...] = ()
    is_rare: bool = False
    first_seed: int = 1


BUGS = {
    "promises are not saved": Bug(without_saving_promises, {"I2"}),
    "votes are not saved": Bug(without_saving_votes, {"I2"}),
    "messages do not wait for the disk": Bug(without_waiting_for_the_disk, {"I2"}),
    "promises of other ballots count": Bug(
        with_stale_promises, {"P2b", "I1", "I3", "I4"}, ("late promises",), is_rare=True, first_seed=129
    ),
    "commits need no vote of their ballot": Bug(
        without_the_check_of_commits, {"I3", "P2b"}, ("isolate", "split", "duel", "kill"), is_rare=True, first_seed=17
    ),
    "replies are not kept": Bug(without_kept_replies, {"I5", "I6"}, ("reset", "kill"), is_rare=True),
    "reads are not confirmed": Bug(with_reads_that_nobody_confirmed, {"P23"}, ("zombie leader",)),
    "batches behind open slots carry time": Bug(with_time_behind_open_slots, {"I8"}, ("overtaken leader",)),
    "TTLs start before the log has the time": Bug(with_ttls_that_do_not_wait_for_the_time, {"I8"}),
}


def first_failure(bug: Bug) -> Result:
    for seed in range(bug.first_seed, bug.first_seed + SEEDS):
        result = run_seed(seed, kinds=bug.kinds)
        if not result.passed:
            return result
    raise AssertionError(f"not seen in {SEEDS} seeds")


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[pytest.mark.long] if bug.is_rare else []) for name, bug in BUGS.items()]
)
def test_a_broken_rule_is_seen(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    bug = BUGS[name]
    bug.break_it(monkeypatch)
    assert first_failure(bug).rule in bug.rules


@pytest.mark.parametrize(
    ("break_it", "rule"), [(with_bytes_that_stay_in_flight, "I10"), (without_elections, "I11")], ids=["I10", "I11"]
)
def test_the_end_of_a_run_sees_what_is_stuck(break_it: Patch, rule: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(final_liveness, "PROGRESS_S", 3.0)
    monkeypatch.setattr(final_liveness, "QUIET_S", 3.0)
    plan = Plan(seed=1, nodes=3, safety_s=0.1, programs=1, turn_s=0.002)
    assert run_plan(plan).passed
    break_it(monkeypatch)
    assert run_plan(plan).rule == rule


@pytest.mark.long
def test_a_failing_plan_shrinks_to_what_it_needs(monkeypatch: pytest.MonkeyPatch) -> None:
    """Votes that are not saved need no fault at all to be seen."""
    without_saving_votes(monkeypatch)
    plan = draw(2, kinds=("kill", "pause"))
    # The shrinker has to skip the invalid plan that keeps this heartbeat and drops the long timeout.
    plan = replace(plan, knobs={}, programs=1, settings={"election_timeout_s": 0.8, "heartbeat_s": 0.2, "window": 2})
    assert plan.events
    shrinker = Shrinker(plan, run_plan(plan), runs_max=60)
    smallest = shrinker.shrink()
    assert smallest.events == ()
    assert len(smallest.settings) < len(plan.settings)
    assert run_plan(smallest).rule == shrinker.result.rule == "I2"
