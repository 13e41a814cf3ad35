"""The initial state of a cluster. The whole log builds on it, so all members must have the same one (P50)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import reduce
from typing import Any, NamedTuple

from paxoskv.internal.untrusted_input import shown
from paxoskv.kv import digest
from paxoskv.kv.limits import RULES, KvLimits
from paxoskv.kv.permissions import Permissions
from paxoskv.kv.snapshots.snapshot import BadSnapshot
from paxoskv.kv.state.pending_raise import PendingRaise, with_pending_raise


class Founding(NamedTuple):
    """The state of a cluster before the first command in its log. It is empty, or that of a backup.

    slot: the last slot that the state covers, or 0 if it is empty. digest: see `Machine.digest`.
    is_first: False if the cluster was created by a version that did not record its initial state. This is then the
    oldest known state, and the initial one was older.
    """

    slot: int
    digest: str
    is_first: bool

    def contradicts(self, other: Founding) -> bool:
        """Whether two members that report these cannot have begun with the same state."""
        if self.is_first and other.is_first:
            return self != other
        if self.is_first or other.is_first:
            first, later = (self, other) if self.is_first else (other, self)
            return first.slot >= later.slot
        return False

    def __str__(self) -> str:
        if not self.is_first:
            return f"a state older than that of slot {self.slot}"
        return f"a backup of slot {self.slot} (digest {self.digest})" if self.slot else "no data"


def founding_of(head: Mapping[str, Any]) -> Founding:
    """Return the initial state of a cluster, given the head of a snapshot. Raises: BadSnapshot.

    A snapshot may lack it there. A restored backup still shows it until the log has changed the state.
    """
    if "founding" not in head:
        return Founding(head["applied_slot"], head["digest"], is_first=head["history"] == head["rules"])
    slot, its_digest, is_first = head["founding"]
    if (type(slot), type(its_digest), type(is_first)) != (int, str, bool):
        raise BadSnapshot(f"it names {shown(head['founding'])} as the state that its cluster began with")
    return Founding(slot, its_digest, is_first)


def founding_head(
    limits: KvLimits,
    slot: int,
    now_ms: int,
    revision: int,
    pending: PendingRaise,
    contents: int,
    leases: int,
    rights: Permissions,
    set_limits: Iterable[int] = (),
) -> dict[str, Any]:
    """Return the head, for `compose`, of the initial state of a restored cluster.

    revision: also the number of the newest lease and of the newest session. pending: the raise that they all await.
    contents, leases: the digests of all records and of all leases.
    set_limits: those that the state has instead of `limits`. They enter the digest, so that a member is refused if an
    older version has restored it without them.
    """
    rules = digest_of_rules(limits)
    history = reduce(digest.mix, set_limits, rules)
    beginning = with_pending_raise(rights.mixed_into(history), pending)
    state = digest.of_state(beginning, contents, revision, leases, revision, revision, now_ms, slot)
    head: dict[str, Any] = {"applied_slot": slot, "batch_slot": slot, "has_resumed": True, "now_ms": now_ms}
    head |= {"revision": revision, "granted": revision, "opened": revision, "pending_raise": pending}
    return head | {"history": history, "rules": rules, "digest": state, "founding": Founding(slot, state, True)}


def digest_of_rules(limits: KvLimits) -> int:
    """Return a digest of the limits that affect the results of commands. All replicas need the same ones (P26)."""
    state = 0
    for rule in RULES:
        state = digest.mix(state, getattr(limits, rule))
    return state
