"""The model's answer to who waits in the line of a recipe, which ACQUIRE reports (P27)."""

from __future__ import annotations

from collections.abc import Mapping

from paxoskv.kv.recipe_keys import wait_queues
from paxoskv.verification.simulator.reference.model_history import Record
from paxoskv.verification.simulator.reference.model_operations import DEADLINES


def names_of(keys: Mapping[bytes, Record]) -> dict[bytes, bytes]:
    """Return NAME for each key `NAME/LEASE` that is attached to the lease LEASE, as etcd's clients put them."""
    leased = {key: record[4] for key, record in keys.items() if record[4] and record[4] not in DEADLINES}
    signed = {key: lease if lease < 2**63 else lease - 2**64 for key, lease in leased.items()}
    names = {key: key.removesuffix(b"/%x" % lease) for key, lease in signed.items()}
    return {key: name for key, name in names.items() if name not in (key, b"")}


def line_of(
    directory: bytes, keys: Mapping[bytes, Record], shared: Mapping[int, bool], overdue: range
) -> tuple[bytes, ...] | None:
    """Return the waiters in the order of their arrival, or None if there may be too many.

    shared: whether each lease has no owner. overdue: the deadlines of keys that have expired but are still stored.
    """
    name = directory[: directory.rindex(b"/.")]
    ours = [key for key in keys if key.startswith(directory)]
    named = [key for key, its_name in names_of(keys).items() if its_name == name]
    if len(ours) + len(named) > wait_queues.AHEAD_MAX:
        return None
    waiters = [key for key in ours if keys[key][4] not in overdue] + [key for key in named if shared[keys[key][4]]]
    return tuple(sorted(waiters, key=lambda key: (keys[key][1], key)))
