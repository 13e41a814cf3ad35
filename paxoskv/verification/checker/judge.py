"""The checker's entry point: splits a history by key, searches each part, and combines the results."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from paxoskv.verification.checker import counterexample, depth_first_search, state_set_search
from paxoskv.verification.checker.counterexample import Counterexample
from paxoskv.verification.checker.events import INFO, text_field
from paxoskv.verification.checker.history import Operation, end_of
from paxoskv.verification.checker.model import flaw, split
from paxoskv.verification.checker.revision_order import VIOLATED, OrderViolation, RevisionReport, check_revisions
from paxoskv.verification.checker.unknown_outcomes import settle

BUDGET_STEPS = 2_000_000
"""The default budget for one key, in steps. A step tries one operation."""
STEPS_PER_OPERATION = 2_500
"""The budget per operation, if that gives more. With 8 clients on one key, a few hundred steps are usual."""
DEPTH_FIRST_SHARE = 20
"""The depth-first search gets the budget divided by this. It either succeeds quickly or not at all."""

Progress = Callable[[int, int], None]
"""Called with the number of keys checked so far and the total."""


@dataclass(frozen=True, slots=True)
class KeyVerdict:
    """The verdict on one key, or on the keys that transactions link to it.

    linearizable: None if the budget ran out. steps: the cost.
    """

    key: bytes
    operations: int
    linearizable: bool | None
    steps: int


@dataclass(frozen=True, slots=True)
class Verdict:
    """The verdict on a history.

    linearizable: whether one order explains all outcomes. None if no key is known to be wrong, but some are undecided.
    revisions: the check of the revisions and slots in the replies. unknown: operations without a known outcome.
    counterexample: for the key that went wrong first, or else for the first wrong revision. None if nothing is wrong.
    """

    linearizable: bool | None
    revisions: RevisionReport
    operations: int
    unknown: int
    keys: tuple[KeyVerdict, ...]
    counterexample: Counterexample | None

    @property
    def acceptable(self) -> bool | None:
        """The overall verdict: False if outcomes or revisions are wrong, None if that is undecided."""
        return False if self.revisions.status == VIOLATED else self.linearizable


class _Judged(NamedTuple):
    """culprit: if the key is wrong, the operation whose completion revealed it."""

    verdict: KeyVerdict
    culprit: Operation | None


def judge(operations: Iterable[Operation], budget: int | None = None, progress: Progress | None = None) -> Verdict:
    """Check whether one order of the operations explains all outcomes and respects real time.

    Each key is checked separately, or with the keys that transactions link to it. A history is linearizable if and only
    if the history of every such group is. Keys start absent. If replies carry revisions, these are checked across all
    keys.
    budget: the steps allowed per key. The default follows from `BUDGET_STEPS` and `STEPS_PER_OPERATION`.
    """
    by_key = split(operations)
    revisions = check_revisions(by_key)
    judged: list[_Judged] = []
    for key, own in by_key.items():
        steps = max(BUDGET_STEPS, STEPS_PER_OPERATION * len(own)) if budget is None else budget
        judged.append(_judge_key(key, own, steps, revisions.orders.get(key, ())))
        if progress is not None:
            progress(len(judged), len(by_key))
    every = [op for own in by_key.values() for op in own]
    known = {one.verdict.linearizable for one in judged}
    return Verdict(
        linearizable=False if False in known else None if None in known else True,
        revisions=revisions,
        operations=len(every),
        unknown=sum(op.outcome == INFO for op in every),
        keys=tuple(one.verdict for one in judged),
        counterexample=_counterexample(by_key, judged, revisions),
    )


def _judge_key(key: bytes, operations: Sequence[Operation], budget: int, claimed: Sequence[Operation]) -> _Judged:
    """Check one key. claimed: the order given by its revisions, if there is one."""
    history = settle(operations)
    found = depth_first_search.search(history, max(1, budget // DEPTH_FIRST_SHARE))
    if found.linearizable:
        wrong = flaw(operations, found.order)
        assert wrong is None, f"the depth-first search found an invalid order: {wrong}"
        return _Judged(KeyVerdict(key, len(operations), True, found.steps), None)
    if found.linearizable is None and claimed and flaw(operations, claimed) is None:
        return _Judged(KeyVerdict(key, len(operations), True, found.steps), None)
    swept = state_set_search.search(history, budget)
    steps = found.steps + swept.steps
    if swept.linearizable is None and found.linearizable is False:
        return _Judged(KeyVerdict(key, len(operations), False, steps), max(history.required, key=end_of))
    return _Judged(KeyVerdict(key, len(operations), swept.linearizable, steps), swept.culprit)


def _counterexample(
    by_key: Mapping[bytes, Sequence[Operation]], judged: Iterable[_Judged], revisions: RevisionReport
) -> Counterexample | None:
    culprits = [one.culprit for one in judged if one.culprit is not None]
    if culprits:
        first = min(culprits, key=end_of)
        own = next(own for own in by_key.values() if any(op.began == first.began for op in own))
        return counterexample.from_search(own, first)
    if revisions.disorders:
        every = [op for own in by_key.values() for op in own]
        return counterexample.from_disorder(every, revisions.disorders[0])
    return None


# The verdict as a JSON document, with keys and values as histories write them


def verdict_document(verdict: Verdict, wall_s: float) -> dict[str, Any]:
    """Return what `paxoskv check -o json` prints. wall_s: the duration of the check."""
    found = verdict.counterexample
    return {
        "linearizable": verdict.linearizable,
        "ops": verdict.operations,
        "keys": len(verdict.keys),
        "wall_s": round(wall_s, 3),
        "counterexample": None if found is None else counterexample_document(found),
        "acceptable": verdict.acceptable,
        "unknown": verdict.unknown,
        "steps": sum(key.steps for key in verdict.keys),
        "wrong_keys": [_key(key) for key in verdict.keys if key.linearizable is False],
        "undecided_keys": [_key(key) for key in verdict.keys if key.linearizable is None],
        "revisions": verdict.revisions.status,
        "revisions_checked": verdict.revisions.checked,
        "revision_problems": [_disorder(disorder) for disorder in verdict.revisions.disorders],
    }


def counterexample_document(found: Counterexample) -> dict[str, Any]:
    """Return a contradiction. `accused` is the index of the operation whose completion revealed it."""
    return {
        "kind": found.kind,
        "why": found.why,
        **text_field("key", found.accused.key),
        "operations": [operation_document(op) for op in found.operations],
        "accused": next(place for place, op in enumerate(found.operations) if op.began == found.accused.began),
        "right_answers": [text_field("value", answer) for answer in found.right_answers],
        "context": len(found.context),
    }


def operation_document(operation: Operation) -> dict[str, Any]:
    """Return an operation. `value` is its argument, and `result` is what a get has read."""
    return {
        "line": operation.line,
        "process": operation.process,
        "f": operation.f,
        **text_field("key", operation.key),
        **text_field("value", operation.value),
        **text_field("result", operation.result),
        **({} if operation.txn is None else {**text_field("txn", operation.txn), **text_field("told", operation.told)}),
        "outcome": operation.outcome,
        "invoked_ns": operation.invoked_ns,
        "completed_ns": operation.completed_ns,
        "revision": operation.revision,
        "slot": operation.slot,
        "error": operation.error,
    }


def _key(key: KeyVerdict) -> dict[str, Any]:
    return {**text_field("key", key.key), "ops": key.operations, "steps": key.steps}


def _disorder(disorder: OrderViolation) -> dict[str, Any]:
    operations = [operation_document(op) for op in disorder.operations]
    return {"kind": disorder.kind, "why": disorder.why, "operations": operations}
