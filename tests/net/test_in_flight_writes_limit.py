"""The limit on open bytes falls when a cluster is shared by many senders, and recovers afterwards."""

import pytest

from paxoskv.net.in_flight_writes_limit import BYTES_MIN, BYTES_START, IDLE_S, ByteLimit

MB = 1_000_000


@pytest.mark.parametrize(
    ("took_s", "is_overloaded", "size_bytes"),
    [(0.4, True, BYTES_START), (2.0, False, BYTES_START), (2.0, True, BYTES_MIN)],
)
def test_only_long_queues_under_overload_push_the_limit_below_its_start(took_s, is_overloaded, size_bytes):
    limit = ByteLimit()
    limit.on_answered(MB, 0.0, 0.1, is_wanted=True)
    if is_overloaded:
        limit.on_timed_out(None, 0.1)
    for sent_s in range(1, 20):
        limit.on_answered(MB, sent_s, sent_s + took_s, is_wanted=True)
    assert limit.size_bytes == size_bytes


def test_the_limit_recovers_from_a_timeout_although_the_cluster_stays_slow():
    limit = ByteLimit()
    limit.on_answered(MB, 0.0, 0.01, is_wanted=True)
    limit.on_timed_out(1.0, 6.0)
    for sent_s in range(7, 13):
        limit.on_answered(MB, sent_s, sent_s + 0.7, is_wanted=True)
    assert limit.size_bytes >= BYTES_START


@pytest.mark.parametrize(("timeout_s", "size_bytes"), [(0.01, BYTES_START), (5.0, BYTES_MIN)])
def test_a_long_timeout_lowers_the_limit_until_the_sender_has_been_idle(timeout_s, size_bytes):
    limit = ByteLimit()
    limit.on_sent(MB, 0.0)
    limit.on_timed_out(0.0, timeout_s)
    limit.on_ended(MB, timeout_s)
    assert limit.size_bytes == size_bytes
    limit.on_sent(MB, timeout_s + IDLE_S + 1)
    assert limit.size_bytes == BYTES_START
