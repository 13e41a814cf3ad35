"""H5: which clients are disconnected when too many answers wait."""

import pytest

from paxoskv.backlog import BYTES_MAX, STALLED_BYTES_MAX, STALLED_CHECKS, Backlog

MIB = 1 << 20


class Transport:
    def __init__(self, backlog, buffered_bytes=0, queued_bytes=0, has_windows=False):
        self.buffered_bytes, self.is_aborted = buffered_bytes, False
        backlog.add(self, has_windows=has_windows)
        backlog.count(self, queued_bytes)

    def get_write_buffer_size(self):
        return self.buffered_bytes

    def get_extra_info(self, name):
        return "127.0.0.1", 1

    def is_closing(self):
        return self.is_aborted

    def abort(self):
        self.is_aborted = True


def wait(backlog, meanwhile=lambda: None):
    for _ in range(STALLED_CHECKS):
        meanwhile()
        backlog.check()


def test_stalled_clients_are_disconnected_until_the_rest_fits_and_readers_are_not():
    backlog = Backlog()
    reader, streamer = Transport(backlog, 20 * MIB), Transport(backlog, MIB, 20 * MIB)
    unsent = Transport(backlog, 0, 20 * MIB)  # the node is still converting its answer
    stalled = [Transport(backlog, 10 * MIB) for _ in range(50)]

    def read():
        assert not any(one.is_aborted for one in stalled)
        reader.buffered_bytes -= 1
        backlog.count(streamer, 20 * MIB)

    wait(backlog, read)
    assert not any(one.is_aborted for one in (reader, streamer, unsent))
    assert STALLED_BYTES_MAX < backlog.size_bytes <= STALLED_BYTES_MAX + 21 * MIB


@pytest.mark.parametrize("clients", [1, 3])
def test_one_client_may_pause_in_the_largest_response(clients):
    backlog = Backlog()
    paused = [Transport(backlog, 0, 300 * MIB, has_windows=True) for _ in range(clients)]
    wait(backlog)
    assert sum(not one.is_aborted for one in paused) == 1


def test_a_burst_is_cut_off_at_once_at_the_upper_limit():
    backlog = Backlog()
    small = Transport(backlog, MIB)
    for _ in range(1000):
        Transport(backlog, 5 * MIB)
        assert backlog.size_bytes <= BYTES_MAX * 9 / 8
    assert not small.is_aborted


def test_closed_and_drained_connections_count_for_nothing():
    backlog = Backlog()
    closed, drained = Transport(backlog, MIB, MIB), Transport(backlog, MIB)
    closed.abort()
    drained.buffered_bytes = 0
    backlog.check()
    backlog.count(closed, MIB)
    assert backlog.size_bytes == 0
