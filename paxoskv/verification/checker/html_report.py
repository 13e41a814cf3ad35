"""The verdict as a page: an explanation, a timeline, and a table of the operations.

The picture shows the order of events and is not to scale: milliseconds and seconds would not fit into one picture, and
only the order matters. The times of the important operations are written below it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from paxoskv.verification.checker.counterexample import Counterexample
from paxoskv.verification.checker.events import CAS, FAIL, GET, INFO, OK
from paxoskv.verification.checker.formatting import (
    TABLE_HEADS,
    answers_text,
    elapsed_text,
    operation_text,
    table_row,
    value_text,
)
from paxoskv.verification.checker.history import Operation
from paxoskv.verification.checker.judge import KeyVerdict, Verdict
from paxoskv.verification.report.document import (
    CHARACTER_PX,
    Block,
    Element,
    Legend,
    Picture,
    Report,
    Section,
    Table,
    Text,
    fitted,
    group,
    label,
    line,
    rect,
)
from paxoskv.verification.report.viewer import render

CONTEXT_MAX = 24
"""The most concurrent operations that are drawn around the contradiction. The latest ones are chosen."""
SAMPLE_MAX = 120
"""Operations that are drawn of a history without a contradiction."""
KEYS_MAX = 200

HEADLINES = {True: "Linearizable", False: "Not linearizable", None: "Undecided"}

ROW_PX = 34
BAR_PX = 22
STEP_PX = 16
PADDING_PX = 7
LEFT_PX = 96
RIGHT_PX = 34
WIDTH_PX_MIN = 640
TOP_PX = 14
AXIS_ROW_PX = 15
AXIS_ROWS = 2
AXIS_PX = AXIS_ROW_PX * AXIS_ROWS + 12
CONTEXT_LABEL_MAX = 12
VALUE_LABEL_MAX = 18

LEGEND = {
    "red strong": "revealed the contradiction",
    "blue": "part of it: may change the key",
    "teal": "part of it: only reads the key",
    "blue pale": "concurrent with one of these",
    "blue dashed": "outcome unknown: may happen at any later time, or never",
}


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
    heads = (*TABLE_HEADS, "Slot")
    rows = [[*table_row(op, since_ns), "" if op.slot is None else str(op.slot)] for op in operations]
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


# Lays out operations as bars from invocation to completion, with one row for each process


class Bar(NamedTuple):
    """An operation in the picture. first, last: its columns; last is None if it may still happen."""

    operation: Operation
    is_context: bool
    label: str
    first: int
    last: int | None


def timeline(
    operations: Sequence[Operation], context: Sequence[Operation] = (), accused: Operation | None = None
) -> Picture:
    """Return the picture of `operations`. Those of `context` are drawn pale.

    accused: the operation to highlight. Without one, the picture has no times.
    """
    bars = _bars(operations, context)
    columns = _columns(bars)
    processes = dict.fromkeys(bar.operation.process for bar in bars)
    rows = {process: TOP_PX + ROW_PX * (row + 0.5) for row, process in enumerate(processes)}
    width, height = columns[-1] + RIGHT_PX, TOP_PX + ROW_PX * len(rows)
    shapes = [line(LEFT_PX - 8, y, width, y, "grid") for y in rows.values()]
    shapes += [label(f"process {process}", LEFT_PX - 16, y, "grey end") for process, y in rows.items()]
    if accused is not None:
        shapes += _axis(bars, columns, height)
        height += AXIS_PX
    shapes += [_bar(bar, rows[bar.operation.process], columns, bar.operation is accused) for bar in bars]
    return Picture("timeline of operations", width, height, shapes)


def label_text(operation: Operation, with_key: bool = False) -> str:
    """Return the text of a bar: `put '1'`, `get → '1'`, `cas '1' → '2' ✗`."""
    key = f" {_short(operation.key)}" if with_key else ""
    if operation.txn is not None:
        return "txn " + " ".join(f"{step.f}{_short(step.key)}" for step in operation.steps)
    if operation.f == GET:
        answer = {OK: f" → {_short(operation.result)}", INFO: " → ?", FAIL: " ✗"}[operation.outcome]
        return f"get{key}{answer}"
    if isinstance(operation.value, tuple):
        expected, new = operation.value
        text = f"{CAS}{key} {_short(expected)} → {_short(new)}"
    else:
        text = operation.f + key + ("" if operation.value is None else f" {_short(operation.value)}")
    return text + {OK: "", INFO: " ?", FAIL: " ✗"}[operation.outcome]


def _short(value: bytes | None) -> str:
    text = value_text(value)
    return text if len(text) <= VALUE_LABEL_MAX else f"{text[: VALUE_LABEL_MAX - 2]}…'"


def _bars(operations: Sequence[Operation], context: Sequence[Operation]) -> list[Bar]:
    """Return the bars in the order of invocation. Each event that is shown has a column."""
    shown = sorted([*operations, *context], key=lambda op: op.began)
    places = {place for op in shown for place in (op.began, op.ended) if place is not None}
    column = {place: number for number, place in enumerate(sorted(places))}
    with_key = len({op.key for op in shown}) > 1
    return [
        Bar(
            op,
            op in context,
            label_text(op, with_key),
            column[op.began],
            None if op.ended is None else column[op.ended],
        )
        for op in shown
    ]


def _columns(bars: Sequence[Bar]) -> list[float]:
    """Return the x of each column, and of the right end: far enough apart for the labels of the bars between them."""
    count = 1 + max(max(bar.first, bar.last or 0) for bar in bars)
    spread = [LEFT_PX + float(STEP_PX) * number for number in range(count + 1)]
    for bar in sorted(bars, key=lambda bar: count if bar.last is None else bar.last):
        last = count if bar.last is None else bar.last
        characters = min(len(bar.label), CONTEXT_LABEL_MAX) if bar.is_context else len(bar.label)
        missing = characters * CHARACTER_PX + 2 * PADDING_PX - (spread[last] - spread[bar.first])
        if missing > 0:
            spread[last:] = [place + missing for place in spread[last:]]
    stretch = max(1.0, WIDTH_PX_MIN / (spread[-1] - LEFT_PX))
    return [LEFT_PX + (place - LEFT_PX) * stretch for place in spread]


def _axis(bars: Sequence[Bar], columns: Sequence[float], bottom: float) -> Iterator[Element]:
    """Yield guides and times at the events of the operations that matter; times that would overlap change rows."""
    shown = [bar for bar in bars if not bar.is_context]
    since_ns = min(bar.operation.invoked_ns for bar in shown)
    marks = {columns[bar.first]: bar.operation.invoked_ns for bar in shown}
    for bar in shown:
        if bar.last is not None and bar.operation.completed_ns is not None:
            marks[columns[bar.last]] = bar.operation.completed_ns
    free_from = [0.0] * AXIS_ROWS
    for x, time_ns in sorted(marks.items()):
        text = elapsed_text(time_ns, since_ns)
        row = next((row for row in range(AXIS_ROWS) if free_from[row] <= x), None)
        yield line(x, TOP_PX, x, bottom + 4, "grid dashed")
        if row is not None:
            free_from[row] = x + (len(text) + 1) * CHARACTER_PX
            yield label(text, x, bottom + AXIS_ROW_PX * (row + 0.8), "grey")


def _bar(bar: Bar, y: float, columns: Sequence[float], is_accused: bool) -> Element:
    x, end = columns[bar.first], columns[-1 if bar.last is None else bar.last]
    style = "red strong" if is_accused else "teal" if bar.operation.is_observer else "blue"
    if bar.is_context:
        style += " pale"
    if bar.last is None:
        style += " dashed"
    text = label(fitted(bar.label, end - x - 2 * PADDING_PX), x + PADDING_PX, y)
    return group(style, _tooltip(bar.operation), rect(x, y - BAR_PX / 2, end - x, BAR_PX), text)


def _tooltip(operation: Operation) -> str:
    lines = [operation_text(operation), f"invoked at {operation.invoked_ns:,} ns"]
    if operation.completed_ns is not None:
        lines.append(f"completed at {operation.completed_ns:,} ns")
    for name, number in (("revision", operation.revision), ("slot", operation.slot)):
        if number is not None:
            lines.append(f"{name} {number}")
    return "\n".join([*lines, *([operation.error] if operation.error else [])])
