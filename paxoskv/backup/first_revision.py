"""Decides at which revision a restored cluster is founded, and which clock may then raise it (P87).

Only the backup and the operator's choice count here, so nodes that are restored one by one get the same state.
`paxoskv.kv.state.pending_raise` explains why the revision is raised to a clock afterwards.
"""

from __future__ import annotations

from paxoskv.backup.schema import BackupMetadata
from paxoskv.kv.state.pending_raise import PendingRaise


def first_revision(facts: BackupMetadata, chosen: int) -> int:
    """Return the number at which revisions, leases and sessions stand until the first leader raises them.

    It is not below the backup's time, so a backup of the new cluster keeps that bound even if a wrong clock dates it.
    chosen: the operator's lower bound, or 0.
    """
    return max(_reached(facts), chosen)


def pending_raise(facts: BackupMetadata, chosen: int) -> PendingRaise:
    """Return the mark for the founding state. chosen: as for `first_revision`."""
    reached = _reached(facts)
    return PendingRaise(floor_us=0 if chosen > reached else reached)


def _reached(facts: BackupMetadata) -> int:
    """Return the backup's time in microseconds, or the highest number that its cluster had issued if that is more."""
    return max(facts.taken_at_us, facts.revision, facts.leases_granted, facts.sessions_opened)
