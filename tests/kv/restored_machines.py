"""Machines that are restored from snapshots, and what to compare them by."""

from __future__ import annotations

import msgpack

from paxoskv.kv.history.recent_changes import RevisionEvents
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.replies import Reply
from paxoskv.kv.state.range_queries import Query
from paxoskv.kv.state_machine import Machine
from tests.kv.logs import LIMITS


def reloaded(machine: Machine, limits: KvLimits) -> Machine:
    """Return a machine made from a snapshot; its digest says that nothing is missing."""
    other = Machine(limits)
    loading = other.loading()
    for piece in machine.snapshot():
        loading.take(piece)
    other.loaded(loading)
    assert other.digest() == machine.digest()
    assert list(other.rights.held()) == list(machine.rights.held())
    return other


def restored(pieces: list[bytes], limits: KvLimits = LIMITS) -> Machine:
    machine = Machine(limits)
    loading = machine.loading()
    for piece in pieces:
        loading.take(piece)
    machine.loaded(loading)
    return machine


def normal(replies: list[Reply]) -> bytes:
    """A record in a reply may be a view of the store's memory: on the wire there is no difference."""
    packed: bytes = msgpack.packb(replies)
    return packed


def look(machine: Machine) -> list[object]:
    """All that readers can see."""
    records = machine.query(Query(b"", b"")).records
    return [records, machine.list_leases(0, 99), machine.next_expiry_ms, machine.sessions, machine.digest()]


def history(machine: Machine) -> list[RevisionEvents]:
    """What watches and past reads find."""
    first = machine.compacted_revision + 1
    return list(machine.events(first, machine.revision)) if first <= machine.revision else []
