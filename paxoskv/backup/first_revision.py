"""Decides at which revision a restored cluster starts, so that it issues no fencing token again (P27, P28).

A backup cannot know what its cluster has issued since, nor what an earlier restore has. The clock can. No cluster
writes a million times a second, so the time in microseconds is ahead of every cluster that has started at 0, or at an
earlier time. The same holds for the numbers of leases and sessions, which start there too.
"""

from __future__ import annotations

from paxoskv.backup.schema import BackupMetadata

FROM_THE_CLOCK = "$(date +%s)000000"
"""The time in microseconds, in a shell."""


class UnsafeRevision(Exception):
    """A restore could issue a number again. The message says what to do."""


def first_revision(
    facts: BackupMetadata, chosen: int | None, now_us: int, *, is_whole_cluster: bool, may_be_low: bool
) -> int:
    """Return the revision at which a restored cluster starts.

    chosen: the operator's revision, if any. is_whole_cluster: whether this one restore creates all members.
    may_be_low: the operator vouches for a revision below the backup's time, as when that time is wrong.
    Raises: UnsafeRevision.
    """
    issued = highest_number(facts)
    if chosen is not None:
        if chosen <= issued:
            raise UnsafeRevision(
                f"--revision must be above {issued}, the highest number in the backup, and above all that its cluster"
                f" has issued since. Compute {FROM_THE_CLOCK} once, and give that number to every node"
            )
        if chosen < facts.taken_at_us and not may_be_low:
            raise UnsafeRevision(
                f"--revision {chosen} is below the backup's time in microseconds ({facts.taken_at}), so the new cluster"
                f" could issue old fencing tokens again. Compute {FROM_THE_CLOCK} once, on a correct clock, and give"
                " that number to every node. If you know that no earlier cluster has reached your number, add"
                " --allow-low-revision"
            )
        return chosen
    if now_us < facts.taken_at_us or now_us <= issued:
        ahead = f"time, {facts.taken_at}" if now_us < facts.taken_at_us else f"revision, {issued}, read as microseconds"
        raise UnsafeRevision(
            f"this machine's clock is behind the backup's {ahead}, so a cluster that starts at the present time could"
            " issue old fencing tokens again. Correct the clock, or give --revision a number above all that the old"
            " cluster has issued, and add --allow-low-revision"
        )
    if not is_whole_cluster:
        raise UnsafeRevision(
            "nodes that are restored one by one need the same --revision, and a new one for each restore. Add"
            f" --revision {now_us} for this node and all others. In a script, compute {FROM_THE_CLOCK} once"
        )
    return now_us


def highest_number(facts: BackupMetadata) -> int:
    """Return the highest revision, lease number or session number that a backup's cluster had issued."""
    return max(facts.revision, facts.leases_granted, facts.sessions_opened)
