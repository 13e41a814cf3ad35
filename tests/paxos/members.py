"""A tiny state machine that tracks only the members of the cluster (P17).

A test proposes a change as a value: `change((1, 2, 4), listeners=(3,))`. A change is ignored if the previous one has
not taken effect yet.
"""

from __future__ import annotations

from collections.abc import Iterable

from paxoskv.paxos.ballot import NodeId, Slot, Value
from paxoskv.paxos.configurations import Configuration, Configurations
from paxoskv.paxos.quorum import Quorums

_MARK = b"members "


def change(members: Iterable[NodeId], listeners: Iterable[NodeId] = (), phase2: int | None = None) -> Value:
    """Return a value that makes these the members."""
    parts = (" ".join(map(str, nodes)) for nodes in (members, listeners, [] if phase2 is None else [phase2]))
    return _MARK + "/".join(parts).encode()


def after(configurations: Configurations, slot: Slot, value: Value) -> Configurations:
    """Return what is known of the members once `value` in `slot` is applied."""
    known = configurations.known
    if not value.startswith(_MARK) or slot < known[-1].first_slot:
        return configurations
    members, listeners, phase2 = ([*map(int, part.split())] for part in value[len(_MARK) :].decode().split("/"))
    quorums = Quorums.of(members, *phase2)
    new = Configuration(slot + configurations.alpha, quorums, tuple(listeners))
    return Configurations((*known, new), configurations.alpha)
