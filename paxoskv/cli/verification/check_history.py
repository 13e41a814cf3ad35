"""`check`: test whether a recorded history is linearizable."""

from __future__ import annotations

import time
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from typing import TextIO

import click

from paxoskv.cli.common.atomic_files import FileName
from paxoskv.cli.common.failures import DONE, NOT_MET, UNAVAILABLE, USAGE, Failure, unwritable
from paxoskv.cli.common.options import output_option, standard_input
from paxoskv.cli.common.output import count_text, escape, print_document, table
from paxoskv.cli.common.progress import ProgressLine
from paxoskv.verification.checker import (
    BUDGET_STEPS,
    Counterexample,
    HistoryError,
    Operation,
    Verdict,
    judge,
    read_history,
)
from paxoskv.verification.checker.formatting import (
    TABLE_HEADS,
    answers_text,
    table_row,
    value_text,
)
from paxoskv.verification.checker.html_report import verdict_page
from paxoskv.verification.checker.judge import verdict_document

NOT_LINEARIZABLE = NOT_MET
UNDECIDED = UNAVAILABLE
"""Exit codes of this command: 0 linearizable, 1 not, 2 unusable input, 3 undecided."""

ROWS_MAX = 30
"""Operations of a contradiction that are printed, the last ones."""

EXIT_CODES = {True: DONE, False: NOT_LINEARIZABLE, None: UNDECIDED}
WORDS = {True: "linearizable", False: "not linearizable", None: "undecided"}


@click.command("check")
@click.argument("history")
@click.option("--html", type=FileName(dir_okay=False), help="Write an HTML report to this file.")
@click.option(
    "--budget",
    type=click.IntRange(min=1),
    metavar="N",
    help=f"Maximum search steps per key (default: {BUDGET_STEPS:,}, more for long histories).",
)
@output_option
def check_command(history: str, html: Path | None, budget: int | None, as_json: bool) -> int:
    """Check that HISTORY is linearizable: that one store, running one operation at a time, could have produced it.

    HISTORY is a file, or - for standard input, with one JSON object per line, in time order:

    \b
    {"process": 0, "type": "invoke", "f": "put", "key": "a", "value": "1", "time": 10}
    {"process": 1, "type": "invoke", "f": "get", "key": "a", "value": null, "time": 20}
    {"process": 0, "type": "ok", "f": "put", "key": "a", "value": "1", "time": 30}
    {"process": 1, "type": "ok", "f": "get", "key": "a", "value": "1", "time": 40}

    \b
    type   invoke, then ok, fail (not applied) or info (outcome unknown)
    f      put, get, delete, cas (value: [expected, new]), append, incr or txn
    time   nanoseconds of one clock

    A txn has the key null. It runs "then" if each key in "if" has the given value, and otherwise "else". Its steps
    are get, put, delete, append and incr. Only get and incr have a result. Numbers are in quotes. Its values are:

    \b
    invoke  {"if": [["b", null]], "then": [["put", "b", "2"], ["get", "b"]], "else": []}
    ok      {"succeeded": true, "results": [null, "2"]}

    A process runs one operation at a time, and uses a new number after info. Keys start absent; null is the
    value of an absent key. A cas that fails found an unexpected value, unless the event has an "error".
    Events may carry the revision and the slot of the reply, which are then checked as well.

    If no order explains the answers, the conflicting operations are printed with an explanation. --html draws
    them. If the search runs out of steps, try a larger --budget.

    \b
    Exit codes:  0 linearizable    1 not linearizable, or inconsistent revisions
                 3 undecided       2 HISTORY cannot be used
    """
    operations = _read(history)
    with _writable(html) as page:
        start_s = time.perf_counter()
        verdict = judge(operations, budget, _show_progress)
        wall_s = time.perf_counter() - start_s
        if page is not None:
            page.write(verdict_page(verdict, operations, "standard input" if history == "-" else history, wall_s))
    if as_json:
        print_document(verdict_document(verdict, wall_s))
    else:
        click.echo(_text(verdict, wall_s))
        if html is not None:
            click.echo(f"\nThe picture: {escape(str(html))}")
    return EXIT_CODES[verdict.acceptable]


def _read(history: str) -> list[Operation]:
    if history == "-":
        standard_input()
    try:
        return read_history(history)
    except HistoryError as error:
        raise Failure(USAGE, "bad_history", f"{history} is not a valid history: {error}") from None
    except OSError as error:
        raise Failure(USAGE, "unreadable", f"cannot read {history}: {error.strerror}") from None


def _writable(path: Path | None) -> AbstractContextManager[TextIO | None]:
    """Open the report file before the check, so that a bad path fails early."""
    if path is None:
        return nullcontext()
    try:
        return path.open("w", encoding="utf-8")
    except OSError as error:
        raise unwritable(path, error) from None


def _show_progress(done: int, keys: int) -> None:
    """Count the keys on a terminal."""
    ProgressLine().show(f"check: {done} of {keys} keys" if done < keys else "")


def _text(verdict: Verdict, wall_s: float) -> str:
    counted = f"{count_text(verdict.operations, 'operation')} on {count_text(len(verdict.keys), 'key')}"
    lines = [
        f"{WORDS[verdict.linearizable]}: {counted}, {verdict.unknown:,} of unknown outcome, checked in {wall_s:.2f} s",
        f"revisions: {verdict.revisions.status}, {verdict.revisions.checked:,} replies carry one",
    ]
    if not verdict.operations:
        lines.append("The history is empty: nothing was checked.")
    undecided = [value_text(key.key) for key in verdict.keys if key.linearizable is None]
    if undecided:
        more = f" and {len(undecided) - 5} more" if len(undecided) > 5 else ""
        lines.append(f"undecided: {', '.join(undecided[:5])}{more}; try a larger --budget")
    if verdict.counterexample is not None:
        lines += ["", _contradiction(verdict.counterexample)]
    return "\n".join(lines)


def _contradiction(found: Counterexample) -> str:
    since_ns = min(op.invoked_ns for op in found.operations)
    rows = [["", *map(str.upper, TABLE_HEADS)]]
    rows += [[">" if op is found.accused else "", *table_row(op, since_ns)] for op in found.operations[-ROWS_MAX:]]
    lines = [f"{found.kind}: {found.why}", table(rows)]
    if len(found.operations) > ROWS_MAX:
        lines.append(f"and {len(found.operations) - ROWS_MAX:,} operations before these: see --html or -o json")
    if found.right_answers:
        lines.append(f"A correct answer would have been {answers_text(found.right_answers)}.")
    return "\n".join(lines)
