"""The limit on open bytes falls when a cluster is shared by many senders, and recovers afterwards."""

import pytest

from paxoskv.net.in_flight_writes_limit import BYTES_MAX, BYTES_MIN, BYTES_START, IDLE_S, ByteLimit

MB = 1_000_000


def answer(limit, size_bytes, took_s, is_wanted):
    """The write was sent at second 1."""
    limit.on_answered(size_bytes, 1.0, 1.0 + took_s, is_wanted)


def full_limit(fastest_s=0.1):
    limit = ByteLimit()
    limit.on_sent(BYTES_START, 0.0)
    answer(limit, MB, fastest_s, is_wanted=False)
    limit.is_overloaded = True
    return limit


@pytest.mark.parametrize(
    ("took_s", "is_wanted", "share"),
    [(0.15, True, 2), (0.15, False, 1), (0.4, True, 1), (2.0, False, 1), (2.0, True, 1 / 6)],
)
def test_a_round_of_answers_changes_the_limit_only_while_writes_wait(took_s, is_wanted, share):
    limit = full_limit()
    for _ in range(6):
        answer(limit, BYTES_START // 6, took_s, is_wanted)
    assert limit.size_bytes == share * BYTES_START


def test_the_refusals_of_one_round_halve_the_limit_once_and_it_then_grows_slowly():
    limit = full_limit()
    for _ in range(3):
        limit.on_refused()
    assert limit.size_bytes == BYTES_START / 2
    answer(limit, MB, 0.1, is_wanted=True)
    assert limit.size_bytes == BYTES_START / 2 + MB / 8

    limit.on_sent(MB, 1.0)
    limit.on_refused()
    assert limit.size_bytes < BYTES_START / 3


def test_slow_answers_do_not_lower_the_limit_of_a_follower_even_after_a_refusal():
    limit = ByteLimit()
    limit.on_sent(BYTES_START, 0.0)
    limit.on_refused()
    for took_s in (0.1, 2.0, 2.0):
        answer(limit, MB, took_s, is_wanted=True)
    assert limit.size_bytes >= BYTES_START / 2


@pytest.mark.parametrize(
    ("took_s", "is_overloaded", "grows"), [(0.5, False, False), (2.0, True, False), (2.0, False, True)]
)
def test_a_first_answer_counts_as_distance_only_if_it_is_far_slower_without_overload(took_s, is_overloaded, grows):
    limit = full_limit()
    limit.is_overloaded = is_overloaded
    limit.on_ended(BYTES_START, 1.0)
    limit.on_sent(BYTES_START, 1.0)
    answer(limit, MB, took_s, is_wanted=True)
    assert (limit.size_bytes > BYTES_START) == grows


def test_an_overload_ends_when_no_write_waits():
    limit = full_limit()
    for is_wanted in (False, True):
        answer(limit, MB, 2.0, is_wanted)
    assert limit.size_bytes == BYTES_START


def test_slow_answers_make_no_room_for_further_writes():
    """Lease renewals would wait behind those on a slow link."""
    limit = full_limit()
    while limit.open_bytes > BYTES_MIN:
        assert not limit.fits(MB // 5)
        answer(limit, MB // 5, 2.0, is_wanted=True)
        limit.on_ended(MB // 5, 2.0)


@pytest.mark.parametrize(("took_s", "growth"), [(0.15, 1), (0.4, 1 / 8)])
def test_the_limit_recovers_quickly_from_a_slowdown_once_the_queue_is_gone(took_s, growth):
    limit = full_limit()
    answer(limit, BYTES_START, 2.0, is_wanted=True)
    answer(limit, MB, took_s, is_wanted=True)
    assert limit.size_bytes == BYTES_MIN + growth * MB


def test_a_delay_that_remains_at_the_lowest_limit_is_no_queue_once_writes_time_out():
    limit, sizes = full_limit(0.01), []
    for _ in range(60):
        limit.on_timed_out()
        answer(limit, MB, 0.7, is_wanted=True)
        sizes.append(limit.size_bytes)
    assert min(sizes) == BYTES_MIN
    assert sizes[-1] > BYTES_START


@pytest.mark.parametrize(("idle_s", "size_bytes"), [(IDLE_S / 2, BYTES_START / 2), (IDLE_S + 1, BYTES_START)])
def test_a_refusal_is_forgotten_when_the_sender_has_been_idle(idle_s, size_bytes):
    limit = full_limit()
    limit.on_refused()
    limit.on_ended(BYTES_START, 1.0)
    limit.on_sent(MB, 1.0 + idle_s)
    assert (limit.size_bytes, limit.is_overloaded) == (size_bytes, idle_s < IDLE_S)


@pytest.mark.parametrize("show", [ByteLimit.on_refused, lambda limit: answer(limit, MB, 0.01, is_wanted=False)])
def test_a_refusal_or_a_fast_answer_shows_that_a_slow_first_answer_was_not_caused_by_distance(show):
    limit = ByteLimit()
    limit.set_distance(1.0)
    assert limit.size_bytes == BYTES_MAX
    show(limit)
    limit.on_sent(MB, 0.0)
    assert limit.size_bytes == BYTES_START
