"""How long a job and a candidate pause after a failure, and when they stop trying."""

import logging

import pytest

from paxoskv.client.recipes import periods, rounds, terms
from paxoskv.client.recipes.rounds import Due, Rounds
from paxoskv.client.recipes.schedules import Fixed
from paxoskv.client.recipes.work import UnusableWork
from paxoskv.errors import Unavailable
from tests.support import Clock

DAY_S = 86_400


@pytest.fixture
def clock(monkeypatch):
    clock = Clock()
    clock.now_s = 20_000.0 * DAY_S
    monkeypatch.setattr(periods, "now_s", clock)
    monkeypatch.setattr(rounds, "RETRY_S", 0.5)
    return clock


def pause_s(timing, clock):
    began_s = clock.now_s
    for seconds in timing.pauses():
        clock.now_s += seconds
    return clock.now_s - began_s


def tries(job, due, error=None):
    with job.round():
        if (may_try := job.may_try(due)) and error:
            raise error
    return may_try


def test_the_pause_after_a_failed_run_doubles_up_to_a_limit(clock, monkeypatch):
    monkeypatch.setattr(rounds, "LONGEST_S", 3.0)
    job = Rounds("job", Fixed(DAY_S), lambda: False, clock)
    for expected_s in (1, 2, 3, 3):
        assert (tries(job, Due(1, 0), KeyError), tries(job, Due(1, 0))) == (True, False)
        assert pause_s(job, clock) == expected_s


@pytest.mark.parametrize("due", [Due(2, 0), Due(1, 7)], ids=["the next period", "a request"])
def test_another_run_is_tried_at_once_and_its_pauses_begin_anew(clock, due):
    job = Rounds("job", Fixed(DAY_S), lambda: False, clock)
    for _ in range(3):
        pause_s(job, clock)
        assert tries(job, Due(1, 0), KeyError)
    assert (tries(job, due, KeyError), pause_s(job, clock)) == (True, rounds.FIRST_S)


def test_a_job_looks_again_at_the_start_of_the_next_period_at_the_latest(clock):
    job = Rounds("job", Fixed(8), lambda: False, clock)
    assert [(tries(job, None), pause_s(job, clock)) for _ in range(3)] == [(False, 5), (False, 3), (False, 5)]


def test_each_outage_is_logged_once_and_shortens_the_pause(clock, caplog):
    job, pauses_s = Rounds("job", Fixed(DAY_S), lambda: False, clock), []
    for is_down in (True, True, False, True):
        with job.round():
            if is_down:
                raise Unavailable("no leader")
        pauses_s.append(pause_s(job, clock))
    assert (pauses_s, [record.levelno for record in caplog.records]) == ([1, 1, 5, 1], [logging.WARNING] * 2)


def test_a_closed_client_ends_a_job_quietly_and_unusable_work_ends_it_loudly(clock, caplog):
    job = Rounds("job", Fixed(DAY_S), lambda: True, clock)
    tries(job, Due(1, 0), Unavailable("closed"))
    assert (pause_s(job, clock), caplog.records) == (0, [])
    with pytest.raises(UnusableWork):
        tries(job, Due(1, 0), UnusableWork)


def test_the_pause_of_a_leader_grows_only_while_its_work_fails_soon(clock, monkeypatch):
    monkeypatch.setattr(terms, "LONGEST_S", 3.0)
    candidate, pauses_s = terms.Terms("election", lambda: False, clock), []
    for lasted_s, error in [(0, KeyError)] * 4 + [(0, Unavailable("lost")), (4, KeyError), (0, TimeoutError)]:
        with candidate.term(), candidate.work(None):
            clock.now_s += lasted_s
            raise error
        pauses_s.append(candidate.pause_s)
    with candidate.term():
        raise TimeoutError  # of the campaign
    assert (pauses_s, candidate.pause_s) == ([1, 2, 3, 3, terms.RETRY_S, 1, 2], terms.RETRY_S)


@pytest.mark.parametrize("logs_tracebacks", [True, False])
def test_a_failed_run_is_logged_with_its_traceback_unless_that_is_turned_off(clock, caplog, logs_tracebacks):
    job = Rounds("job", Fixed(DAY_S), lambda: False, clock)
    job.logs_tracebacks = logs_tracebacks
    tries(job, Due(1, 0), KeyError)
    assert [bool(record.exc_info) for record in caplog.records] == [logs_tracebacks]


def test_a_long_pause_after_a_failure_does_not_stop_the_looks(clock, monkeypatch):
    monkeypatch.setattr(rounds, "FIRST_S", 12.0)
    job = Rounds("job", Fixed(DAY_S), lambda: False, clock)
    looks = [(tries(job, Due(1, 0), KeyError), pause_s(job, clock)) for _ in range(4)]
    assert looks == [(True, 5), (False, 5), (False, 2), (True, 5)]


def test_an_error_without_a_message_is_logged_once_too(clock, caplog):
    job = Rounds("job", Fixed(DAY_S), lambda: False, clock)
    for _ in range(2):
        with job.round():
            raise TimeoutError
    assert len(caplog.records) == 1
