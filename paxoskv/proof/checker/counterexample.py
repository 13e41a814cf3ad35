"""The contradiction in an invalid history, ready for display: its operations, its cause and its context."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from paxoskv.proof.checker import configurations
from paxoskv.proof.checker.causes import cause_of
from paxoskv.proof.checker.events import GET, OK
from paxoskv.proof.checker.model import Held
from paxoskv.proof.checker.operations import Operation
from paxoskv.proof.checker.revisions import Disorder
from paxoskv.proof.checker.shrink import known_at, shrink
from paxoskv.proof.checker.unknowns import product, settle

ANSWERS_TRIED_MAX = 8
"""The most values that are tried as a correct answer."""
ANSWERS_STEPS = 50_000
"""The budget of each try. A value that is undecided within it is not reported."""


@dataclass(frozen=True, slots=True)
class Counterexample:
    """Operations that no order explains.

    kind: a short name. why: an explanation. operations: the contradiction, in order of invocation. accused: the
    operation whose completion revealed it. right_answers: values that a get could have read instead, as far as found.
    is_minimal: every operation is needed. False if the search for that took too long.
    context: other operations on the same keys that were concurrent with one of these.
    """

    kind: str
    why: str
    operations: tuple[Operation, ...]
    accused: Operation
    right_answers: tuple[Held, ...]
    is_minimal: bool
    context: tuple[Operation, ...]


def from_search(operations: Sequence[Operation], culprit: Operation) -> Counterexample:
    """Return the contradiction among the operations of one key, which are not linearizable.

    culprit: the operation at whose completion the search ran out of configurations.
    """
    assert culprit.ended is not None, f"a search gives up at a completion: {culprit}"
    known = known_at(operations, culprit.ended)
    core = shrink(known, culprit)
    originals = {op.began: op for op in operations}
    contradiction = tuple(originals[op.began] for op in core.operations)
    accused = originals[max(core.operations, key=lambda op: -1 if op.ended is None else op.ended).began]
    kind, why = cause_of(contradiction, accused, operations)
    answers = _right_answers(known, accused) if accused.f == GET else ()
    context = _surroundings(operations, contradiction)
    return Counterexample(kind, why, contradiction, accused, answers, core.is_minimal, context)


def from_disorder(operations: Iterable[Operation], disorder: Disorder) -> Counterexample:
    """Return the contradiction for inconsistent revisions or slots. operations: the whole history."""
    contradiction = tuple(sorted(disorder.operations, key=lambda op: op.began))
    keys = {op.key for op in contradiction}
    context = _surroundings([op for op in operations if op.key in keys], contradiction)
    return Counterexample(disorder.kind, disorder.why, contradiction, disorder.operations[-1], (), True, context)


def _surroundings(operations: Iterable[Operation], contradiction: Sequence[Operation]) -> tuple[Operation, ...]:
    within = {op.began for op in contradiction}
    others = [op for op in operations if op.counts and op.began not in within]
    return tuple(op for op in others if any(_overlap(op, one) for one in contradiction))


def _overlap(one: Operation, other: Operation) -> bool:
    """Return whether two operations overlapped in the time for which their clients waited."""
    first, second = sorted((one, other), key=lambda op: op.invoked_ns)
    return first.completed_ns is None or first.completed_ns >= second.invoked_ns


def _right_answers(known: Sequence[Operation], accused: Operation) -> tuple[Held, ...]:
    """Return the first few values that the get could have read without a contradiction."""
    rest = [op for op in known if op.began != accused.began]
    met = configurations.held_during(settle(known), accused, ANSWERS_STEPS)
    values = [state for state in met if state is None or isinstance(state, bytes)]
    values += [product(op) for op in rest if not op.is_observer and _overlap(op, accused)]
    candidates = sorted(set(values), key=lambda value: (value is None, value or b""))[:ANSWERS_TRIED_MAX]
    return tuple(value for value in candidates if _explains(rest, accused._replace(result=value, outcome=OK)))


def _explains(rest: Sequence[Operation], read: Operation) -> bool:
    return configurations.search(settle([*rest, read]), ANSWERS_STEPS).linearizable is True
