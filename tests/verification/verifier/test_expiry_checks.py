"""The judge of expiries finds leases that end early or late, and blames no slow machine."""

from __future__ import annotations

from pathlib import Path
from random import Random

import pytest

from paxoskv.node.replication import log_time
from paxoskv.verification.verifier import expiry_checks
from paxoskv.verification.verifier.expiry_checks import (
    STOPPING_TIME,
    ObservedLifetime,
    Period,
    Probe,
    Skew,
    wrong_expiries,
)
from paxoskv.verification.verifier.faults import FAULTS
from paxoskv.verification.verifier.nemesis import Injection
from paxoskv.verification.verifier.report import document_of, figures_of
from paxoskv.verification.verifier.verdict import judge_run
from tests.verification.verifier.evidences import S, evidence


def gone_after(lived_s: float) -> ObservedLifetime:
    """Return a lease of 2 s that was requested at 100 s."""
    return ObservedLifetime("the lease", 2.0, 100.0, gone_s=100 + lived_s)


def alive_for(lived_s: float, every_s: float = 0.1, leadership_s: float = 1000.0) -> ObservedLifetime:
    """Return a lease of 2 s that was requested at 100 s, and never seen to end."""
    ages_s = [step * every_s for step in range(round(lived_s / every_s) + 1)]
    probes = [Probe(100 + age_s, 100.001 + age_s, (int(age_s / leadership_s), 1)) for age_s in ages_s]
    return ObservedLifetime("the lease", 2.0, 100.0, probes=probes)


def is_blamed(life: ObservedLifetime, skews=(), stops=()) -> bool:
    return any(wrong_expiries([life], skews, stops))


@pytest.mark.parametrize(("lived_s", "is_early"), [(1.0, True), (1.99, True), (1.999, False), (60.0, False)])
def test_a_lease_that_is_gone_before_its_time_is_early(lived_s, is_early):
    assert is_blamed(gone_after(lived_s)) == is_early


@pytest.mark.parametrize(
    ("skew", "lived_s", "is_early"),
    [
        (Skew(99, 103, 2.0), 1.0, False),
        (Skew(99, 103, 2.0), 0.9, True),
        (Skew(101, 103, 2.0), 1.5, False),
        (Skew(101, 103, 2.0), 1.4, True),
        (Skew(99, 103, 1.1), 1.7, True),
        (Skew(90, 99, 2.0), 1.9, True),
        (Skew(102, 104, 2.0), 1.9, True),
        (Skew(99, 103, 0.5), 2.0, False),
    ],
)
def test_a_fast_clock_excuses_only_the_time_that_it_gained(skew, lived_s, is_early):
    assert is_blamed(gone_after(lived_s), [skew]) == is_early


@pytest.mark.parametrize(("lived_s", "is_late"), [(2.0, False), (6.4, False), (6.7, True)])
def test_a_lease_that_outlives_the_bound_is_late(lived_s, is_late):
    assert is_blamed(alive_for(lived_s)) == is_late


def test_slow_writes_excuse_only_a_few_times_their_duration():
    assert not is_blamed(alive_for(9, every_s=1))
    assert is_blamed(alive_for(10, every_s=1))


def test_each_leader_starts_the_bound_anew():
    assert not is_blamed(alive_for(30, leadership_s=6))
    assert is_blamed(alive_for(30, leadership_s=7))


def test_a_long_silence_does_not_excuse_the_time_after_it():
    life = alive_for(30)
    del life.probes[1:200]
    assert is_blamed(life)


def test_a_slow_clock_excuses_only_the_time_that_it_lost():
    assert not is_blamed(alive_for(12), [Skew(99, 120, 0.5)])
    assert is_blamed(alive_for(14), [Skew(99, 120, 0.5)])
    assert not is_blamed(alive_for(6), [Skew(99, 120, 2.0)]), "the fast clock may be that of a follower"


def test_full_disks_excuse_only_the_time_up_to_their_end():
    assert not is_blamed(alive_for(12), stops=[Period(105, 106)])
    assert is_blamed(alive_for(13), stops=[Period(105, 106)])


def test_a_renewed_lease_can_be_early_but_not_late():
    short, long = gone_after(1), alive_for(30)
    short.was_renewed = long.was_renewed = True
    assert (is_blamed(short), is_blamed(long)) == (True, False)


def test_no_delay_of_requests_or_answers_gets_a_correct_cluster_blamed():
    random = Random(1)

    def delay_s() -> float:
        return random.random() * random.choice((0.001, 0.001, 0.1, slowest_s))

    for _ in range(300):
        slowest_s, life = random.choice((0.001, 1, 10)), ObservedLifetime("the lease", random.choice((0.5, 2, 8)), 0.0)
        granted_s = delay_s()
        ends_s = granted_s + life.ttl_s + random.choice((0, 2 + life.ttl_s / 10))
        sent_s = granted_s + delay_s()
        while (applied_s := sent_s + delay_s()) < ends_s:
            life.probes.append(Probe(sent_s, applied_s + delay_s(), (1, 1)))
            sent_s = life.probes[-1].answered_s + 0.1
        life.gone_s = applied_s + delay_s()
        assert not is_blamed(life)


def test_a_wrong_expiry_fails_the_run_and_is_in_its_document():
    made = evidence(lives=[gone_after(1), gone_after(2), alive_for(12)])
    verdict = judge_run(made)
    early, late = verdict.complaints()
    assert early == "expiry: the lease ended early: it was gone 1.000 s after its TTL of 2 s was requested"
    assert late.startswith("expiry: the lease ended late")
    document = document_of(made, verdict, figures_of(made), Path("history"), Path("page"))
    assert (document["passed"], document["expiries"], len(document["wrong_expiries"])) == (False, 2, 2)


@pytest.mark.parametrize(("fault", "passes"), [("disk-full-all", True), ("slow-fsync", False)])
def test_only_a_fault_that_stops_time_excuses_a_late_lease(fault, passes):
    injection = Injection(fault, "nodes", "all nodes", 105 * S, 105 * S, 106 * S, 106 * S)
    assert judge_run(evidence(lives=[alive_for(12)], injections=[injection])).passed == passes


def test_the_judge_has_the_bound_of_the_server_and_names_real_faults():
    assert (expiry_checks.LATE_S, expiry_checks.LATE_SHARE) == (log_time.ALLOWANCE_S, log_time.ALLOWANCE_SHARE)
    assert STOPPING_TIME.issubset(FAULTS)
