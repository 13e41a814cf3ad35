"""A few digests of old slots, chosen so that any two replicas have one in common (P49).

A digest is recorded at regular intervals. Older ones are thinned out to one for each doubling of the distance, by
keeping the multiples of higher powers of two. Two replicas that are n slots apart therefore share one that is little
more than n slots before the slower one. A replica that was away or has just started can be compared before it has
caught up.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from paxoskv.internal.untrusted_input import shown
from paxoskv.kv.snapshots.snapshot import BadSnapshot


def add(milestones: dict[int, str], slot: int, digest: str, every: int) -> None:
    """Record the digest of `slot`, a multiple of `every`, and thin out the older ones."""
    milestones[slot] = digest
    for one in list(milestones):
        number, newest = one // every, slot // every
        if newest - number >= 2 * (number & -number):
            del milestones[one]


def of(head: Mapping[str, Any]) -> dict[int, str]:
    """Return the milestones in a snapshot's head. It may have none. Raises: BadSnapshot."""
    found = dict(head.get("milestones", ()))
    if any((type(slot), type(digest)) != (int, str) for slot, digest in found.items()):
        raise BadSnapshot(f"its milestones are {shown(head['milestones'])}")
    return found
