"""How a node notices that its own disk is slow or has stopped (P18).

`issue` begins a write and returns its ticket. `on_written` reports that all writes up to a ticket are synced.

A disk is stalled if writes wait and none has finished for TIMEOUT_S, which is 0.4 s.
"""

from __future__ import annotations

import pytest

from paxoskv.paxos.ballot import Ballot, Vote
from paxoskv.paxos.disk_health import DiskProgress
from paxoskv.paxos.effects import SavePromise, SaveVote

pytestmark = pytest.mark.core

TIMEOUT_S = 0.4


def test_a_disk_with_nothing_to_write_is_not_stalled() -> None:
    assert not DiskProgress(TIMEOUT_S).is_stalled(now=1000.0)


def test_a_disk_that_does_not_return_is_stalled_after_the_timeout() -> None:
    disk = DiskProgress(TIMEOUT_S)
    disk.issue(now=10.0)
    assert not disk.is_stalled(now=10.39)
    assert disk.is_stalled(now=10.41)


def test_a_slow_disk_that_makes_progress_is_not_stalled() -> None:
    disk = DiskProgress(TIMEOUT_S)
    first, second = disk.issue(now=10.0), disk.issue(now=10.0)
    assert second == first + 1

    # The first of two writes finishes, which restarts the timeout of 0.4 s.
    disk.on_written(first, now=10.3)
    assert not disk.is_stalled(now=10.69)
    assert disk.is_stalled(now=10.71)


def test_a_finished_write_also_finishes_all_earlier_ones() -> None:
    disk = DiskProgress(TIMEOUT_S)
    disk.issue(now=10.0)
    ticket = disk.issue(now=10.0)
    disk.on_written(ticket, now=10.1)
    assert not disk.is_stalled(now=99.0)


def test_idle_time_before_a_write_does_not_count() -> None:
    """The timeout of 0.4 s counts from the start of the second write, and not from the end of the first."""
    disk = DiskProgress(TIMEOUT_S)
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


def test_a_finished_write_reports_the_highest_durable_commit_slot() -> None:
    """Each stored vote also records how far the log was chosen when it was cast: its `commit_slot`.

    `on_written` returns the highest of those among the writes that it finishes, or 0 if there is none.
    """
    disk = DiskProgress(TIMEOUT_S)
    ballot = Ballot(round=1, node=1)
    first = disk.issue(
        now=1.0,
        writes=[
            SavePromise(ballot),
            SaveVote(slot=5, vote=Vote(ballot, b""), commit_slot=4),
            SaveVote(slot=6, vote=Vote(ballot, b""), commit_slot=3),
        ],
    )
    second = disk.issue(now=1.0, writes=[SaveVote(slot=7, vote=Vote(ballot, b""), commit_slot=6)])
    assert disk.on_written(first, now=1.1) == 4
    assert disk.on_written(second, now=1.2) == 6

    # A promise records no commit slot.
    ticket = disk.issue(now=1.3, writes=[SavePromise(ballot)])
    assert disk.on_written(ticket, now=1.4) == 0

    # But its sync also covers an earlier vote.
    disk.issue(now=1.5, writes=[SaveVote(slot=8, vote=Vote(ballot, b""), commit_slot=7)])
    ticket = disk.issue(now=1.5, writes=[SavePromise(Ballot(round=2, node=1))])
    assert disk.on_written(ticket, now=1.6) == 7


def test_slowness_is_lasting_only_after_two_recent_syncs_or_while_one_hangs():
    """One slow sync in the past does not make a slow disk.

    `sync_s` is the duration of the last sync, and `lasting_sync_s` that of the shorter of the last two. A sync that is
    still running raises both.
    """
    disk = DiskProgress(TIMEOUT_S)

    # The first sync has been running for 1 s.
    ticket = disk.issue(now=10.0)
    assert disk.lasting_sync_s(now=11.0) == 1.0

    # It finishes after 2 s, and is then a single outlier.
    disk.on_written(ticket, now=12.0)
    assert (disk.sync_s(now=12.0), disk.lasting_sync_s(now=12.0)) == (2.0, 0.0)

    # A second sync takes 3 s. The shorter of the two counts until time 76, a minute after the second has ended.
    ticket = disk.issue(now=13.0)
    disk.on_written(ticket, now=16.0)
    assert (disk.lasting_sync_s(now=75.0), disk.lasting_sync_s(now=77.0)) == (2.0, 0.0)
