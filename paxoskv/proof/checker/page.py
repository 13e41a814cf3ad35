"""The verdict as a page: an explanation, a timeline, and a table of the operations."""

from __future__ import annotations

from collections.abc import Sequence

from paxoskv.proof.checker.counterexample import Counterexample
from paxoskv.proof.checker.judge import KeyVerdict, Verdict
from paxoskv.proof.checker.operations import Operation
from paxoskv.proof.checker.timeline import LEGEND, timeline
from paxoskv.proof.checker.words import (
    answers_text,
    call_text,
    completion_text,
    elapsed_text,
    number_text,
    outcome_text,
    value_text,
)
from paxoskv.proof.report.document import Block, Legend, Report, Section, Table, Text
from paxoskv.proof.report.viewer import render

CONTEXT_MAX = 24
"""The most concurrent operations that are drawn around the contradiction. The latest ones are chosen."""
SAMPLE_MAX = 120
"""Operations that are drawn of a history without a contradiction."""
KEYS_MAX = 200

HEADLINES = {True: "Linearizable", False: "Not linearizable", None: "Undecided"}


def verdict_page(verdict: Verdict, operations: Sequence[Operation], source: str, wall_s: float) -> str:
    """Return the page. operations: the history. source: where it came from. wall_s: the duration of the check."""
    headline = HEADLINES[verdict.linearizable]
    if verdict.linearizable and verdict.acceptable is False:
        headline = "Linearizable, but not in the order of its revisions"
    counterexample = verdict.counterexample
    shown = _sample(verdict, operations) if counterexample is None else counterexample_section(counterexample)
    facts = {
        "operations": f"{verdict.operations:,}",
        "keys": f"{len(verdict.keys):,}",
        "of unknown outcome": f"{verdict.unknown:,}",
        f"revisions ({verdict.revisions.checked:,} replies carry one)": verdict.revisions.status,
        "to judge": f"{wall_s:.2f} s",
    }
    return render(Report(headline, source, verdict.acceptable, facts, [shown, _keys(verdict.keys)]))


def counterexample_section(found: Counterexample) -> Section:
    """Return the operations that contradict each other: explained, drawn and listed."""
    context = sorted(found.context, key=lambda op: op.began)[-CONTEXT_MAX:]
    keys = ", ".join(value_text(key) for key in dict.fromkeys(op.key for op in found.operations))
    blocks: list[Block] = [Text(found.why, "strong")]
    if found.right_answers:
        blocks.append(Text(f"A correct answer would have been {answers_text(found.right_answers)}."))
    blocks += [
        Text(_count(found)),
        Legend(LEGEND),
        timeline(found.operations, context, found.accused),
        Text("The picture shows the order of events. It is not to scale."),
        _table(found.operations, found.accused),
    ]
    return Section(found.kind.capitalize(), blocks, f"key {keys}")


def _sample(verdict: Verdict, operations: Sequence[Operation]) -> Section:
    """Return the picture of the beginning of the history, or of the first key that is undecided."""
    undecided = [key.key for key in verdict.keys if key.linearizable is None]
    chosen = [op for op in operations if not undecided or op.key == undecided[0]]
    if not chosen:
        return Section("The history is empty: nothing was judged", [])
    what = f"key {value_text(undecided[0])}, which is undecided" if undecided else "the history"
    part = f"The first {SAMPLE_MAX} operations" if len(chosen) > SAMPLE_MAX else "All operations"
    return Section(f"{part} of {what}", [timeline(chosen[:SAMPLE_MAX])])


def _count(found: Counterexample) -> str:
    if len(found.operations) == 1:
        return "This operation is wrong whatever the others did."
    needed = "; each of them is needed for the contradiction" if found.is_minimal else ""
    return f"{len(found.operations)} operations that no order explains{needed}."


def _table(operations: Sequence[Operation], accused: Operation) -> Table:
    since_ns = min(op.invoked_ns for op in operations)
    heads = ("Line", "Process", "Key", "Operation", "Outcome", "Invoked", "Completed", "Revision", "Slot")
    rows = [
        (
            str(op.line),
            str(op.process),
            value_text(op.key),
            call_text(op),
            outcome_text(op),
            elapsed_text(op.invoked_ns, since_ns),
            completion_text(op, since_ns),
            number_text(op.revision),
            number_text(op.slot),
        )
        for op in operations
    ]
    return Table(heads, rows, marked=[number for number, op in enumerate(operations) if op is accused])


def _keys(keys: Sequence[KeyVerdict]) -> Section:
    """Return a table of the keys: the wrong ones first, then the undecided ones."""
    shown = sorted(keys, key=lambda key: (key.linearizable is True, key.linearizable is None))[:KEYS_MAX]
    rows = [
        (value_text(key.key), f"{key.operations:,}", HEADLINES[key.linearizable].lower(), f"{key.steps:,}")
        for key in shown
    ]
    marked = [number for number, key in enumerate(shown) if not key.linearizable]
    table = Table(("Key", "Operations", "Verdict", "Steps"), rows, ("Operations", "Steps"), marked)
    return Section("Keys", [table], f"the first {KEYS_MAX} of {len(keys):,}" if len(keys) > KEYS_MAX else "")
