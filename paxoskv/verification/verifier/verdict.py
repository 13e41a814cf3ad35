"""The data recorded in a run, and its checks by several independent methods."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from paxoskv.verification.checker import Operation, Verdict as HistoryVerdict, judge
from paxoskv.verification.checker.unknown_outcomes import product
from paxoskv.verification.verifier.cluster_under_test import Sample
from paxoskv.verification.verifier.expiry_checks import STOPPING_TIME, ObservedLifetime, Period, Skew, wrong_expiries
from paxoskv.verification.verifier.nemesis import Injection
from paxoskv.verification.verifier.watch_recorder import WatchEvent, unseen
from paxoskv.verification.verifier.workload import counter_number

CHANGES = ("put", "cas")
"""The operations that write a unique value."""

LASTING = (*CHANGES, "incr", "append", "txn")
"""The operations that change a key at their own revision. Transactions here either move amounts or only read."""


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
    lives: the leases and keys that were left to expire. skews: when clocks ran at a wrong speed.
    compacted: key -> the revision up to which a watch was complete when it ended with Compacted.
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
    lives: Sequence[ObservedLifetime] = ()
    skews: Sequence[Skew] = ()
    compacted: Mapping[bytes, int] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of a run.

    faults: how many were injected. A run without any proves nothing. history: the checker's verdict.
    lost_writes, phantoms, wrong_counters: one message for each. unseen: the same for writes that a watch missed or
    changed. unbalanced: the same for torn transactions. recipe_flaws: the same for locks, elections and queues.
    wrong_expiries: the same for leases and keys that ended early or late.
    agreed: whether all nodes reached the same slot. digests_equal: whether nodes at the same slot always had the same
    state.
    """

    faults: int
    history: HistoryVerdict
    lost_writes: tuple[str, ...]
    phantoms: tuple[str, ...]
    wrong_counters: tuple[str, ...]
    unseen: tuple[str, ...]
    unbalanced: tuple[str, ...]
    recipe_flaws: tuple[str, ...]
    wrong_expiries: tuple[str, ...]
    agreed: bool
    digests_equal: bool
    surprises: tuple[str, ...]

    @property
    def linearizable(self) -> bool | None:
        """Whether one order explains every reply. None if that is undecided, which fails the run."""
        return self.history.acceptable

    @property
    def passed(self) -> bool:
        """Whether nothing at all is wrong."""
        return not self.complaints()

    def complaints(self) -> list[str]:
        """Return a message for each problem, the most serious first."""
        found = [f"lost: {line}" for line in self.lost_writes]
        if self.linearizable is not True:
            found.append(
                "the history is not linearizable" if self.linearizable is False else "the history is undecided"
            )
        found += [f"phantom value: {line}" for line in self.phantoms]
        found += [f"counter: {line}" for line in self.wrong_counters]
        found += [f"watch: {line}" for line in self.unseen]
        found += [f"torn: {line}" for line in self.unbalanced]
        found += [f"recipe: {line}" for line in self.recipe_flaws]
        found += [f"expiry: {line}" for line in self.wrong_expiries]
        if not self.digests_equal:
            found.append("nodes at the same slot have different states")
        if not self.agreed:
            found.append("the nodes did not reach the same slot after everything was healed")
        if not self.faults:
            found.append("no fault was injected, so the run proves nothing: run it longer, or choose other faults")
        return found + [f"surprise: {line}" for line in self.surprises]


def judge_run(evidence: Evidence) -> Verdict:
    """Judge a run."""
    by_key: dict[bytes, list[Operation]] = {}
    for operation in evidence.operations:
        for key in operation.keys:
            by_key.setdefault(key, []).append(operation)
    states = evidence.states
    stops = [
        Period(one.began_ns / 1e9, one.ended_ns / 1e9) for one in evidence.injections if one.fault in STOPPING_TIME
    ]
    return Verdict(
        faults=len(evidence.injections),
        history=judge(evidence.operations),
        lost_writes=tuple(_lost(by_key, evidence.finals)),
        phantoms=tuple(_phantoms(by_key)),
        wrong_counters=tuple(_wrong_counters(evidence.counters, evidence.finals)),
        unseen=(*unseen(evidence.operations, evidence.news, evidence.compacted), *evidence.etcd_unseen),
        unbalanced=tuple(evidence.unbalanced),
        recipe_flaws=tuple(evidence.recipe_flaws),
        wrong_expiries=tuple(wrong_expiries(evidence.lives, evidence.skews, stops)),
        agreed=states is not None,
        digests_equal=len(set((states or {}).values())) <= 1 and not evidence.disagreements,
        surprises=(*evidence.surprises, *evidence.disagreements),
    )


def _lost(by_key: Mapping[bytes, Sequence[Operation]], finals: Mapping[bytes, Final]) -> Iterator[str]:
    """Yield acknowledged writes that are neither present at the end nor overwritten by a later change."""
    for key, operations in by_key.items():
        final = finals.get(key)
        if final is None:
            yield f"{key.decode()}: could not be read at the end of the run"
            continue
        if final.value is None and any(op.f == "delete" and op.outcome != "fail" for op in operations):
            continue  # only the checker can tell which write the delete removed
        for op in operations:
            lasts = op.f in LASTING and op.surely_changes
            if lasts and op.outcome == "ok" and op.revision is not None and op.revision > final.modified:
                written = f"{op.f} of {product(op) or op.txn!r} at revision {op.revision}"
                yield f"{key.decode()}: {written}, but the key's final revision is {final.modified}"


def _phantoms(by_key: Mapping[bytes, Sequence[Operation]]) -> Iterator[str]:
    """Yield reads of values whose write had not begun, or certainly did not happen.

    Counters and appended texts are left to the checker, because no operation writes their values directly.
    """
    for key, operations in by_key.items():
        if any(op.f in ("incr", "append", "txn") for op in operations):
            continue
        begun = {product(op): op.began for op in operations if op.f in CHANGES and op.outcome != "fail"}
        failed = {product(op) for op in operations if op.f in CHANGES and op.outcome == "fail"}
        for op in operations:
            if op.result is None or op.ended is None or begun.get(op.result, op.ended) < op.ended:
                continue
            why = "whose write was reported as failed" if op.result in failed else "which had not been written"
            yield f"{key.decode()}: {op.result!r} was read, {why}"


def _wrong_counters(counters: Mapping[bytes, Counter], finals: Mapping[bytes, Final]) -> Iterator[str]:
    """Yield the counters whose final value the additions cannot explain."""
    for key, counter in counters.items():
        if key in finals and not 0 <= counter_number(finals[key].value) - counter.added <= counter.perhaps_added:
            yield (
                f"{key.decode()} is {counter_number(finals[key].value)} after {counter.added} acknowledged "
                f"additions and {counter.perhaps_added} of unknown outcome"
            )
