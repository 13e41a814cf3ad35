"""The data recorded in a run, before it is checked."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from paxoskv.proof.checker import Operation
from paxoskv.proof.verifier.nemesis import Injection
from paxoskv.proof.verifier.observer import Sample
from paxoskv.proof.verifier.watch_recorder import WatchEvent


@dataclass(frozen=True, slots=True)
class Final:
    """A key's value after all faults were healed. modified: the revision of its last change, or 0 if it is absent."""

    value: bytes | None
    modified: int


@dataclass(frozen=True, slots=True)
class Counter:
    """The additions to a counter that were acknowledged, and those of unknown outcome."""

    added: int
    perhaps_added: int


@dataclass(frozen=True, slots=True)
class Evidence:
    """Everything that was recorded in a run. Times are nanoseconds of the monotonic clock.

    settings: those of all nodes, apart from their addresses.
    began_ns, ended_ns: the period of faults. The clients start a little earlier and stop a little later.
    states: node -> (applied_slot, digest) once all nodes were at the same slot. None if they never were.
    news: key -> the events of its watch. unbalanced: a message for each bank whose accounts did not add up.
    disagreements, surprises: messages. Any of them fails the run.
    not_run: kind of fault -> why it was not injected. links: the proxies' counts, by direction and kind.
    etcd_operations: how many were answered through etcd's API. etcd_unseen: the errors of its watches.
    recipe_writes: how many the workers of recipes had acknowledged. None without them. recipe_flaws: their errors.
    """

    nodes: int
    clients: int
    seed: int
    settings: Mapping[str, object]
    began_ns: int
    ended_ns: int
    operations: Sequence[Operation]
    injections: Sequence[Injection]
    samples: Sequence[Sample]
    states: Mapping[int, tuple[int, str]] | None
    disagreements: Sequence[str]
    surprises: Sequence[str]
    finals: Mapping[bytes, Final]
    counters: Mapping[bytes, Counter]
    not_run: Mapping[str, str]
    links: Mapping[str, Mapping[str, int]]
    news: Mapping[bytes, Sequence[WatchEvent]]
    unbalanced: Sequence[str]
    etcd_operations: int = 0
    etcd_unseen: Sequence[str] = ()
    recipe_writes: int | None = None
    recipe_flaws: Sequence[str] = ()
