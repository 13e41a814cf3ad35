"""The oracle sees every broken rule of the cores, and takes late, repeated and lost messages for what they are."""

from __future__ import annotations

import pytest

from paxoskv.kv import commands
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.state_machine import Machine
from paxoskv.paxos.ballot import NOOP, Ballot, Vote
from paxoskv.paxos.effects import Effects, SaveVote
from paxoskv.paxos.messages import Accepted, Envelope, Learn, Prepare, Promise
from paxoskv.paxos.replica import Replica, Role
from tests.verification.simulator.scripted import Bench

B1, B2, B3 = Ballot(1, 1), Ballot(2, 2), Ballot(3, 1)


def promise(ballot: Ballot) -> Promise:
    return Promise(ballot, 0, 1, 0, 0, (), (), 1, 0)


def test_a_quorum_of_votes_under_one_ballot_chooses() -> None:
    bench = Bench()
    bench.propose(B1, 1, b"x")
    bench.vote(1, B1, 1, b"x")
    bench.vote(1, B1, 1, b"x")
    assert bench.oracle.chosen == {}, "one node twice is no quorum (P11)"
    bench.vote(3, B1, 1, b"x")
    assert bench.oracle.chosen == {1: b"x"}
    bench.take_for_chosen(2, 1, b"x")
    bench.propose(B3, 1, b"x")
    assert bench.verdict == ""


def test_votes_of_two_ballots_make_no_quorum() -> None:
    bench = Bench()
    bench.propose(B1, 1, b"x")
    bench.propose(B2, 1, b"x")
    bench.vote(1, B1, 1, b"x")
    bench.vote(2, B2, 1, b"x")
    assert bench.oracle.chosen == {}


def test_a_second_value_in_a_slot_is_seen() -> None:
    bench = Bench()
    bench.propose(B2, 1, b"y")
    bench.choose(B1, 1, b"x")
    assert bench.verdict == "P2b", "proposed above the choice, before it was known"


def test_a_slot_that_a_lower_ballot_chooses_again_with_another_value_is_seen() -> None:
    """I1. Both nodes cast their older votes late, and have never announced a promise that would forbid them."""
    bench = Bench()
    bench.choose(B2, 1, b"y")
    bench.choose(B1, 1, b"x")
    assert bench.verdict == "I1"


def test_another_value_above_the_choice_is_seen_when_it_is_proposed() -> None:
    bench = Bench()
    bench.choose(B1, 1, b"x")
    bench.propose(B2, 1, b"y")
    assert bench.verdict == "P2b"


def test_another_value_below_the_choice_is_harmless() -> None:
    bench = Bench()
    bench.propose(B1, 1, b"y")
    bench.choose(B2, 1, b"x")
    assert bench.verdict == ""


def test_two_values_of_one_ballot_are_seen() -> None:
    bench = Bench()
    bench.propose(B1, 1, b"x")
    bench.oracle.on_step(bench.replicas[2], Effects(persist=[SaveVote(1, Vote(B1, b"y"), 0)]))
    assert bench.verdict == "one value per ballot"


@pytest.mark.parametrize("slot", [1, 2])
def test_choosing_a_value_without_a_quorum_of_votes_is_a_violation(slot: int) -> None:
    bench = Bench()
    bench.choose(B1, 1, b"x")
    bench.take_for_chosen(3, slot, b"y")
    assert bench.verdict == "I3"


def test_a_learn_message_with_an_unchosen_value_is_seen() -> None:
    bench = Bench()
    bench.choose(B1, 1, b"x")
    bench.hear(2, Learn(1, 0, ((1, Vote(B1, NOOP)),)))
    assert bench.verdict == "I3"


def test_a_vote_that_is_not_durable_is_seen() -> None:
    """I2."""
    bench = Bench()
    bench.propose(B1, 1, b"x")
    bench.vote(2, B1, 1, b"x", durable=False)
    assert bench.verdict == "I2"


def test_a_promise_that_is_not_durable_is_seen() -> None:
    bench = Bench()
    bench.say(2, promise(B1))
    assert bench.verdict == "I2"


def test_a_vote_below_a_promise_is_seen() -> None:
    """P1a."""
    bench = Bench()
    bench.propose(B1, 1, b"x")
    bench.disks[2].promise = B2
    bench.say(2, promise(B2))
    bench.vote(2, B1, 1, b"x")
    assert bench.verdict == "P1a"


def test_a_vote_delivered_after_a_later_promise_is_not_a_violation() -> None:
    """P31: late messages are no lies."""
    bench = Bench()
    bench.propose(B1, 1, b"x")
    bench.disks[2].votes[1], bench.disks[2].promise = Vote(B1, b"x"), B2
    late = Accepted(B1, 1)
    bench.oracle.on_step(bench.replicas[2], Effects(send_synced=[Envelope(1, late)]))
    bench.say(2, promise(B2))
    bench.hear(2, late)
    assert bench.verdict == ""


def test_a_restart_that_forgot_a_promise_is_seen() -> None:
    bench = Bench()
    bench.disks[2].promise = B2
    bench.say(2, promise(B2))
    bench.recover(2, promised=B1)
    assert bench.verdict == "I2"


def test_a_restart_that_forgot_a_vote_is_seen() -> None:
    bench = Bench()
    bench.propose(B1, 1, b"x")
    bench.vote(2, B1, 1, b"x")
    bench.recover(2, promised=B1)
    assert bench.verdict == "I2"


def test_a_restart_that_knows_the_chosen_value_under_another_ballot_has_forgotten_nothing() -> None:
    bench = Bench()
    bench.choose(B1, 1, b"x")
    bench.propose(B3, 1, b"x")
    bench.say(2, Accepted(B3, 1))
    bench.recover(2, promised=B3, open_votes={1: Vote(B1, b"x")})
    assert bench.verdict == ""


def test_a_restart_that_takes_a_vote_for_chosen_that_was_not_is_seen() -> None:
    """P14."""
    bench = Bench()
    bench.propose(B2, 1, b"stale")
    bench.vote(3, B2, 1, b"stale")
    bench.choose(B3, 1, b"x")
    bench.recover(3, promised=B3, compacted_slot=1, commit_slot=1, known_slot=1)
    assert bench.verdict == ""
    bench.recover(3, promised=B3, commit_slot=1, known_slot=1)
    assert bench.verdict == "I3"


def test_a_node_with_a_damaged_disk_is_not_blamed_for_lost_votes() -> None:
    bench = Bench()
    bench.propose(B1, 1, b"x")
    bench.vote(2, B1, 1, b"x")
    bench.disks[2].ruined = "a bit has flipped"
    bench.recover(2)
    assert bench.verdict == ""


def test_a_ballot_that_was_heard_of_and_used_again_is_seen() -> None:
    """P65."""
    bench = Bench()
    bench.say(1, Prepare(B1, 1))
    bench.disks[1].promise = B1
    bench.recover(1, promised=B1)
    bench.say(1, Prepare(B1, 1))
    assert bench.verdict == "P65"


def test_a_ballot_that_nobody_heard_of_may_be_used_again() -> None:
    bench = Bench()
    bench.oracle.on_step(bench.replicas[1], Effects(send_synced=[Envelope(2, Prepare(B1, 1))]))
    bench.recover(1)
    bench.say(1, Prepare(B1, 1))
    assert bench.verdict == ""


def test_two_leaders_of_one_ballot_are_seen(monkeypatch: pytest.MonkeyPatch) -> None:
    """I12."""
    bench = Bench()
    monkeypatch.setattr(Replica, "ballot", B1)
    for node in (1, 2):
        bench.replicas[node].role = Role.LEADER
        bench.oracle.on_step(bench.replicas[node], Effects(role_changed=True))
    assert bench.verdict == "I12"


@pytest.mark.parametrize(("second_ms", "verdict"), [(1, ""), (2, "I5")])
def test_two_states_after_the_same_slot_are_seen(second_ms: int, verdict: str) -> None:
    """I5. The replies are the same, so only the digests can tell."""
    bench = Bench()
    bench.world.now += 1.0
    chosen = commands.encode_batch(1, [])
    bench.choose(B1, 1, chosen)
    for node, elapsed_ms in ((1, 1), (2, second_ms)):
        machine = Machine(KvLimits())
        replies = machine.apply(1, commands.encode_batch(elapsed_ms, []))
        bench.oracle.on_applied(node, 1, chosen, replies, machine)
    assert bench.verdict == verdict


class LeaseOwner(Bench):
    """A log, from slot 1 on, and a machine that applies it; `pass_s` is the time before each proposal."""

    def __init__(self, expiry_keys_max: int = 100) -> None:
        limits = KvLimits(lease_ttl_ms_min=1, expiry_keys_max=expiry_keys_max)
        super().__init__(limits)
        self._machine = Machine(limits)
        self._slot = 0

    @property
    def leases(self) -> int:
        """How many exist."""
        return self._machine.leases

    def go_on(self, ballot: Ballot, elapsed_ms: int, *batch: bytes, pass_s: float = 0.0) -> None:
        """A leader proposes a batch, which is chosen and applied."""
        self.world.now += pass_s
        self._slot += 1
        value = commands.encode_batch(elapsed_ms, list(batch))
        self.choose(ballot, self._slot, value)
        self.oracle.on_applied(1, self._slot, value, self._machine.apply(self._slot, value), self._machine)


GRANT = (commands.open_session(), commands.grant(1, 1, 0, 500))


def test_a_lease_that_ends_in_its_time_passes() -> None:
    bench = LeaseOwner()
    bench.go_on(B1, 0, *GRANT)
    bench.go_on(B1, 501, pass_s=0.501)
    assert bench.verdict == ""


def test_a_lease_that_ends_before_its_time_by_any_clock_is_seen() -> None:
    """I8: log time runs ahead of the world, as it would for a leader that counts too much."""
    bench = LeaseOwner()
    bench.go_on(B1, 0, *GRANT)
    bench.go_on(B1, 501, pass_s=0.4)
    assert bench.verdict == "I8"


def test_time_from_before_a_grant_is_seen_although_the_lease_lives_on() -> None:
    """I8: the lease was granted 0.1 s ago."""
    bench = LeaseOwner()
    bench.go_on(B1, 0, *GRANT)
    bench.go_on(B1, 200, pass_s=0.1)
    assert (bench.verdict, bench.leases) == ("I8", 1)


def test_a_new_leader_that_counts_time_twice_is_seen() -> None:
    """I8: the lease was granted 0.3 s ago, and the log resumes with more."""
    bench = LeaseOwner()
    bench.go_on(B1, 0, *GRANT)
    bench.go_on(B2, 0, commands.resume(1, 600), pass_s=0.3)
    bench.go_on(B2, 501, pass_s=0.1)
    assert bench.verdict == "I8"


@pytest.mark.parametrize("steps", [1, 4], ids=["in one slot", "in several"])
@pytest.mark.parametrize(
    ("node", "changes", "verdict"),
    [
        pytest.param(1, [(1.0, 0.11, 1.0)], "", id="a jump of the leader"),
        pytest.param(1, [(0.0, 0.0, 1.3)], "", id="a fast leader"),
        pytest.param(1, [(1.0, 0.09, 1.0)], "I8", id="too short a jump"),
        pytest.param(1, [(0.0, 0.0, 1.2)], "I8", id="too little speed"),
        pytest.param(1, [(0.0, 0.0, 0.5)], "I8", id="a slow leader"),
        pytest.param(1, [(0.9, 3600.0, 1.0)], "I8", id="a jump before the grant"),
        pytest.param(1, [(0.0, 0.0, 2.0), (0.9, 0.0, 1.0)], "I8", id="speed before the grant"),
        pytest.param(2, [(1.0, 3600.0, 2.0)], "I8", id="a follower's clock"),
    ],
)
def test_a_lease_may_end_early_only_by_the_gain_of_its_leaders_clock(node, changes, verdict, steps):
    """The lease of 0.5 s is granted at 1 s, and ends at 1.4 s."""
    bench = LeaseOwner()
    for change in changes:
        bench.world.gains.on_change(node, *change)
    bench.go_on(B1, 0, *GRANT, pass_s=1.0)
    for _ in range(steps):
        bench.go_on(B1, 504 // steps, pass_s=0.4 / steps)
    assert (bench.leases, bench.verdict) == (0, verdict)


@pytest.mark.parametrize(
    ("batch", "verdict"), [((), "P18"), ((commands.extend(),), ""), ((commands.resume(1, 0),), "")]
)
def test_a_new_leader_may_expire_only_leases_that_it_has_extended(batch: tuple[bytes, ...], verdict: str) -> None:
    """P18, P26."""
    bench = LeaseOwner()
    bench.go_on(B1, 0, *GRANT)
    bench.go_on(B2, 0, *batch, pass_s=0.3)
    bench.go_on(B2, 501, pass_s=0.6)
    assert bench.verdict == verdict


def test_a_deferred_expiry_is_attributed_to_the_leader_that_counted_the_time() -> None:
    """Two leases are due in a slot that ends one of them; a new leader's first no-op ends the other."""
    bench = LeaseOwner(expiry_keys_max=1)
    bench.go_on(B1, 0, *GRANT, commands.grant(1, 2, 0, 500))
    bench.go_on(B1, 501, pass_s=0.501)
    assert bench.leases == 1
    bench.go_on(B2, 0)
    assert (bench.leases, bench.verdict) == (0, "")


def test_a_machine_that_tells_other_events_than_happened_is_seen(monkeypatch: pytest.MonkeyPatch) -> None:
    """P29."""
    bench = LeaseOwner()
    monkeypatch.setattr(Machine, "events", lambda *asked: iter(()))
    bench.go_on(B1, 0, commands.open_session(), commands.put(1, 1, 0, b"k", b"1"))
    assert bench.verdict == "P29"


@pytest.mark.parametrize(("now_ms", "verdict"), [(0, ""), (1, "P16")])
def test_a_state_in_which_nothing_was_applied_is_that_of_a_new_machine(now_ms: int, verdict: str) -> None:
    """A node may write a checkpoint of it: large votes wait for their choice behind a slow link."""
    bench, machine = Bench(), Machine(KvLimits())
    machine.now_ms = now_ms
    bench.oracle.on_state(1, machine)
    assert bench.verdict == verdict
