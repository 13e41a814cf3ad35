"""How a node notices that its own disk is slow or has stopped (P18).

`issue` begins a write and returns its ticket. `on_written` reports that all writes up to a ticket are synced.
"""

from __future__ import annotations

import pytest

from paxoskv.paxos.ballot import Ballot, Vote
from paxoskv.paxos.disk_health import DiskProgress
from paxoskv.paxos.effects import SavePromise, SaveVote

pytestmark = pytest.mark.core


def test_a_disk_with_nothing_to_write_is_not_stalled() -> None:
    assert not DiskProgress(timeout_s=0.4).is_stalled(now=1000.0)


def test_a_disk_that_does_not_return_is_stalled_after_the_timeout() -> None:
    disk = DiskProgress(timeout_s=0.4)
    disk.issue(now=10.0)
    assert not disk.is_stalled(now=10.39)
    assert disk.is_stalled(now=10.41)


def test_a_slow_disk_that_makes_progress_is_not_stalled() -> None:
    disk = DiskProgress(timeout_s=0.4)
    first, second = disk.issue(now=10.0), disk.issue(now=10.0)
    assert second == first + 1

    # The first of two writes finishes, which restarts the timeout of 0.4 s.
    disk.on_written(first, now=10.3)
    assert not disk.is_stalled(now=10.69)
    assert disk.is_stalled(now=10.71)


def test_a_finished_write_also_finishes_all_earlier_ones() -> None:
    disk = DiskProgress(timeout_s=0.4)
    disk.issue(now=10.0)
    ticket = disk.issue(now=10.0)
    disk.on_written(ticket, now=10.1)
    assert not disk.is_stalled(now=99.0)


def test_idle_time_before_a_write_does_not_count() -> None:
    """The timeout of 0.4 s counts from the start of the second write, and not from the end of the first."""
    disk = DiskProgress(timeout_s=0.4)
    ticket = disk.issue(now=10.0)
    disk.on_written(ticket, now=10.1)
    disk.issue(now=50.0)
    assert not disk.is_stalled(now=50.39)


def test_a_full_disk_is_stalled_whatever_it_still_writes() -> None:
    """P9: a full disk still stores promises in its reserve, but that does not make it usable."""
    disk = DiskProgress(timeout_s=0.4)
    disk.is_full = True
    assert disk.is_stalled(now=10.0)

    # A successful write changes nothing.
    ticket = disk.issue(now=10.0)
    assert disk.is_stalled(now=10.0)
    disk.on_written(ticket, now=10.1)
    assert disk.is_stalled(now=10.1)

    # Free space does.
    disk.is_full = False
    assert not disk.is_stalled(now=10.1)


BALLOT = Ballot(round=1, node=1)


def vote_record(slot: int, commit_slot: int) -> SaveVote:
    return SaveVote(slot=slot, vote=Vote(BALLOT, b""), commit_slot=commit_slot)


def test_a_finished_write_reports_the_highest_durable_commit_slot() -> None:
    """Chosen slots may leave memory only when the disk knows that they are chosen.

    Each stored vote records how far the log was chosen, and `on_written` returns the highest such slot of a write.
    """
    disk = DiskProgress(timeout_s=0.4)
    votes = [vote_record(slot=5, commit_slot=4), vote_record(slot=6, commit_slot=3)]
    first = disk.issue(now=1.0, writes=[SavePromise(BALLOT), *votes])
    second = disk.issue(now=1.0, writes=[vote_record(slot=7, commit_slot=6)])
    assert disk.on_written(first, now=1.1) == 4
    assert disk.on_written(second, now=1.2) == 6

    only_a_promise = disk.issue(now=1.3, writes=[SavePromise(BALLOT)])
    assert disk.on_written(only_a_promise, now=1.4) == 0, "a promise records no commit slot"


def test_a_finished_write_also_reports_the_commit_slot_of_an_earlier_write() -> None:
    """One sync covers both writes, so the commit slot that is stored with the vote gets no report of its own."""
    disk = DiskProgress(timeout_s=0.4)
    disk.issue(now=1.5, writes=[vote_record(slot=8, commit_slot=7)])
    later_write = disk.issue(now=1.5, writes=[SavePromise(Ballot(round=2, node=1))])
    durable_commit_slot = disk.on_written(later_write, now=1.6)
    assert durable_commit_slot == 7


def test_slowness_is_lasting_only_after_two_recent_syncs_or_while_one_hangs():
    """One outlier must not make a disk seem slow. `lasting_sync_s` estimates the time of a sync without outliers."""
    disk = DiskProgress(timeout_s=0.4)

    # A sync that is still running counts at once.
    ticket = disk.issue(now=10.0)
    assert disk.lasting_sync_s(now=11.0) == 1.0

    # It finishes after 2 s, and is then a single outlier.
    disk.on_written(ticket, now=12.0)
    assert disk.sync_s(now=12.0) == 2.0, "the plain estimate is the time of the last sync"
    assert disk.lasting_sync_s(now=12.0) == 0.0

    # A second sync takes 3 s. The shorter of the two now counts, for one minute.
    ticket = disk.issue(now=13.0)
    disk.on_written(ticket, now=16.0)
    a_minute_later = 16.0 + 60
    assert disk.lasting_sync_s(now=a_minute_later - 1) == 2.0
    assert disk.lasting_sync_s(now=a_minute_later + 1) == 0.0
