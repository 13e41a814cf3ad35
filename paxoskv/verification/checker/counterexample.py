"""The contradiction in an invalid history, ready for display: its operations, its cause and its context."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from paxoskv.verification.checker import state_set_search
from paxoskv.verification.checker.events import APPEND, CAS, DELETE, FAIL, GET, INFO, OK
from paxoskv.verification.checker.formatting import held_text, operation_text, sight_text, value_text
from paxoskv.verification.checker.history import Operation
from paxoskv.verification.checker.model import Held
from paxoskv.verification.checker.revision_order import OrderViolation
from paxoskv.verification.checker.shrink import Pieces, known_at, seen_by, shrink
from paxoskv.verification.checker.unknown_outcomes import adds_up, product, settle

ANSWERS_TRIED_MAX = 8
"""The most values that are tried as a correct answer."""
ANSWERS_STEPS = 50_000
"""The budget of each try. A value that is undecided within it is not reported."""

PIECES_BYTES_MAX = 100_000
"""Longer values are not split into pieces."""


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


def from_disorder(operations: Iterable[Operation], disorder: OrderViolation) -> Counterexample:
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
    met = state_set_search.held_during(settle(known), accused, ANSWERS_STEPS)
    values = [state for state in met if state is None or isinstance(state, bytes)]
    values += [product(op) for op in rest if not op.is_observer and _overlap(op, accused)]
    candidates = sorted(set(values), key=lambda value: (value is None, value or b""))[:ANSWERS_TRIED_MAX]
    return tuple(value for value in candidates if _explains(rest, accused._replace(result=value, outcome=OK)))


def _explains(rest: Sequence[Operation], read: Operation) -> bool:
    return state_set_search.search(settle([*rest, read]), ANSWERS_STEPS).linearizable is True


# Classifies a contradiction with the usual name of the anomaly, such as "stale read"


class Cause(NamedTuple):
    """kind: a short name. why: a sentence or two."""

    kind: str
    why: str


def cause_of(contradiction: Sequence[Operation], accused: Operation, operations: Iterable[Operation]) -> Cause:
    """Return the anomaly.

    accused: the operation whose completion revealed the contradiction. operations: all operations on its key.
    """
    case = _Case(contradiction, accused, tuple(operations))
    has_rules = accused.f in (GET, CAS) and not adds_up(case.operations)
    causes = (rule(case) for rule in _RULES) if has_rules else ()
    showed = f"No order explains these operations together. The contradiction appeared at {operation_text(accused)}."
    return next((cause for cause in causes if cause is not None), Cause("contradiction", showed))


class _Case:
    """A contradiction, and the facts that the rules need.

    seen: the value that the accused operation found, or that a failed cas expected.
    makers: the other operations, including failed ones, that may have written all or part of that value.
    """

    def __init__(self, contradiction: Sequence[Operation], accused: Operation, operations: Sequence[Operation]) -> None:
        self.contradiction = contradiction
        self.operations = operations
        self.accused = accused
        self.seen = seen_by(accused)
        self.text = sight_text(accused)
        self.makers = [op for op in operations if op.f != GET and op.began != accused.began]
        self.appends = [op for op in self.makers if op.f == APPEND]

    def earlier(self) -> Iterator[Operation]:
        """Yield the operations of the contradiction that had completed before the accused one began."""
        return (op for op in self.contradiction if op.ended is not None and op.ended < self.accused.began)

    def in_time(self, operation: Operation) -> bool:
        """Whether an operation may have happened before the accused one ended."""
        return operation.outcome in (OK, INFO) and (self.accused.ended is None or operation.began < self.accused.ended)


def _failed_compare(case: _Case) -> Cause | None:
    """A cas failed although the key held the expected value."""
    if not (case.accused.f == CAS and case.accused.outcome == FAIL):
        return None
    return Cause(
        "wrong compare", f"{case.text}, but the key {held_text(case.seen)} for the whole duration of the call."
    )


def _never_written(case: _Case) -> Cause | None:
    """A value was never written, or only by a write that failed or had not begun."""
    if case.seen is None or Pieces(case.seen, [op for op in case.makers if case.in_time(op)]).possible:
        return None
    happened = [op for op in case.makers if op.outcome in (OK, INFO)]
    if Pieces(case.seen, happened).possible:
        late = next(op for op in happened if _is_part(op, case.seen) and not case.in_time(op))
        return Cause(
            "read from the future", f"{case.text} before it was written: {operation_text(late)} began only later."
        )
    if Pieces(case.seen, case.makers).possible:
        failed = next(op for op in case.makers if op.outcome == FAIL and _is_part(op, case.seen))
        return Cause("aborted read", f"{case.text}, whose write did not happen: {operation_text(failed)}.")
    return Cause("thin-air read", f"{case.text}, which no operation ever wrote.")


def _is_part(operation: Operation, value: bytes) -> bool:
    made = product(operation)
    return made is not None and (made in value if operation.f == APPEND else value.startswith(made))


def _double_compare(case: _Case) -> Cause | None:
    """Two cas found the same value, and both replaced it."""
    rivals = [
        op
        for op in case.contradiction
        if op.f == CAS and op.outcome == OK and op is not case.accused and seen_by(op) == case.seen
    ]
    if case.accused.f != CAS or not rivals:
        return None
    both = f"{operation_text(rivals[0])}, and {operation_text(case.accused)}"
    found = "the key absent" if case.seen is None else value_text(case.seen)
    return Cause("lost update", f"Two cas found {found} and replaced it, but only one of them could have: {both}.")


def _overwritten(case: _Case) -> Cause | None:
    """A value was found although it had certainly been replaced before the operation began."""
    done = [op for op in case.makers if op.f != APPEND and product(op) == case.seen and op.outcome in (OK, INFO)]
    if not done and case.seen is not None:
        return None
    ends = [-1 if op.began > _end(case.accused) else _end(op) for op in done]
    last = max(ends, default=-1)
    for op in case.earlier():
        if op.is_observer or op.began < last or (op.f != APPEND and product(op) == case.seen):
            continue
        if case.seen is None:
            why = f"{case.text}, although {operation_text(op)} had completed and nothing has removed it since."
            return Cause("lost write", why)
        if op.f == DELETE:
            return Cause("resurrected value", f"{case.text}, which had been removed before by {operation_text(op)}.")
        kind = "stale read" if case.accused.f == GET else "stale compare"
        return Cause(kind, f"{case.text}, which had been replaced before by {operation_text(op)}.")
    return None


def _end(operation: Operation) -> float:
    """Return the position of an operation's completion, or infinity if it may still happen."""
    return float("inf") if operation.ended is None else operation.ended


def _appended(case: _Case) -> Cause | None:
    """A value consists of appends, but some are missing, repeated or out of order."""
    if case.seen is None or not case.appends or len(case.seen) > PIECES_BYTES_MAX:
        return None
    pieces = Pieces(case.seen, case.makers)
    times = Counter(op.value for op in case.appends)
    for op in case.appends:
        text = product(op)
        assert text is not None, f"an append has a text: {op}"
        if case.seen.count(text) > times[text] and (found := pieces.counts(text).fewest) > times[text]:
            often = "once" if times[text] == 1 else f"{times[text]} times"
            why = f"{case.text}, which holds {value_text(text)} {found} times, appended only {often}"
            return Cause("duplicated append", f"{why}: {operation_text(op)}.")
    for op in case.earlier():
        if op.f == APPEND and pieces.counts(product(op) or b"").most == 0:
            return Cause("lost append", f"{case.text}, which lacks an earlier append: {operation_text(op)}.")
    if not any(op.f == APPEND for op in case.contradiction):
        return None
    return Cause("reordered appends", f"{case.text}: the appends cannot have happened in this order.")


def _going_back(case: _Case) -> Cause | None:
    """Successive reads saw values in a different order than they were written."""
    looked = [op for op in case.earlier() if op.is_observer or op.f == CAS]
    if not looked:
        return None
    told = "; ".join(sight_text(op) for op in (*looked, case.accused))
    return Cause("reads go back", f"The key cannot have held these values in this order: {told}.")


def _impossible(case: _Case) -> Cause | None:
    """A value can only come from operations that cannot have been executed themselves."""
    others = [op for op in case.contradiction if op is not case.accused]
    if any(op.f != CAS or product(op) != case.seen for op in others):
        return None
    return Cause("impossible value", f"{case.text}, but no write of that value can have happened before it.")


_RULES = (_failed_compare, _never_written, _double_compare, _overwritten, _appended, _going_back, _impossible)
"""The simplest rule comes first. Each returns None if it does not apply."""
