"""`status`: one row per endpoint."""

from __future__ import annotations

import re
import shutil
import sys
import textwrap
from collections.abc import Callable, Mapping
from typing import Any

import click

from paxoskv.cli.common.asked_cluster import aimed
from paxoskv.cli.common.failures import DONE, UNAVAILABLE
from paxoskv.cli.common.options import ClientOptions, client_options
from paxoskv.cli.common.output import print_document, table
from paxoskv.cli.diagnose.status_queries import remote_target, suggest_start
from paxoskv.diagnosis import problems
from paxoskv.diagnosis.survey import VOTER, Survey

_DISPENSABLE = ("COMMIT", "APPLIED", "BALLOT", "VERSION", "REVISION")
"""The columns that are omitted, in this order, until the table fits."""

_STATE_WIDTH_MAX = len("quarantined")
"""A longer state is printed below the table, unless there is room for everything."""


@click.command("status")
@click.option("--wide", is_flag=True, help="Print all columns, even if they do not fit the terminal.")
@client_options()
def status_command(client: ClientOptions, wide: bool) -> int:
    """Show the status of the nodes at the endpoints, and of all other members.

    The exit code is 3 unless there is a leader that can commit writes.
    """
    survey = remote_target(client).survey(client.timeout_s)
    code = show(survey, client.as_json, wide)
    suggest_start(client, survey)
    return code


def show(survey: Survey, as_json: bool, is_wide: bool = False, aim: Callable[[str], str] = str) -> int:
    """Print a survey, and return the exit code. aim: points the commands in a sentence at a local cluster."""
    if as_json:
        print_document(survey.document())
    else:
        width = shutil.get_terminal_size().columns if sys.stdout.isatty() and not is_wide else sys.maxsize
        click.echo(text_of(survey, width))
        for line in _summary(survey):
            click.echo(_wrapped(aimed(aim(line)), width))
    return DONE if survey.serves else UNAVAILABLE


def _summary(survey: Survey) -> list[str]:
    """Return the sentences below the table."""
    lines = []
    if different := problems.versions(survey):
        lines.append(f"mixed versions: {different}")
    if rollback := problems.rollback(survey):
        lines.append(rollback)
    if use := problems.quota_use(survey):
        lines.append(use)
    if survey.serves and (tolerated := problems.tolerated(survey)):
        lines.append(tolerated)
    return [*lines, problems.leadership(survey)]


def text_of(survey: Survey, width: int = sys.maxsize) -> str:
    """Return a survey as a table of at most `width` characters a line, as far as its endpoints allow."""
    lonely = {member.node for member in survey.members if not survey.reaches(member)}
    rows = [_cells(row, row["node"] in lonely) for row in survey.rows]
    columns = ["NODE", "PART", "ENDPOINT", "ROLE", "BALLOT", "COMMIT", "APPLIED", "REVISION", "VERSION", "STATE"]
    if all(row["PART"] in ("-", VOTER) for row in rows):
        columns.remove("PART")

    def text() -> str:
        return table([columns, *([row[name] for name in columns] for row in rows)])

    def fits() -> bool:
        return max(map(len, text().splitlines())) <= width

    notes = [] if fits() else _move_long_states(rows)
    for name in _DISPENSABLE:
        if not fits():
            columns.remove(name)
    return "\n".join([text(), *(_wrapped(note, width) for note in notes)])


def _move_long_states(rows: list[dict[str, str]]) -> list[str]:
    """Replace each long state with one word, and return the states as sentences."""
    notes = []
    for row in rows:
        if len(row["STATE"]) > _STATE_WIDTH_MAX:
            name = row["ENDPOINT"] if row["NODE"] == "-" else f"node {row['NODE']}"
            notes.append(f"{name}: {row['STATE'].removeprefix(row['ENDPOINT'] + ': ')}")
            row["STATE"] = "unreachable" if row["ROLE"] == "-" else "not healthy"
    return notes


def _wrapped(line: str, width: int) -> str:
    """Break a line between words, but not within a command, which could then not be pasted."""
    tied = re.sub("`[^`]*`", lambda command: command[0].replace(" ", "\0"), line)
    lines = textwrap.fill(tied, width, subsequent_indent="  ", break_long_words=False, break_on_hyphens=False)
    return lines.replace("\0", " ")


def _cells(row: Mapping[str, Any], is_lonely: bool) -> dict[str, str]:
    """Return the cells of a node, by column."""
    state = "healthy" if row["healthy"] else row["error"] or "not healthy"
    if row["healthy"] and is_lonely:
        state = "unreachable for its peers"
    if row.get("process", "running") != "running":
        state = "quarantined" if row.get("quarantined") else row["process"]
    cells = {
        "NODE": row["node"],
        "PART": row.get("part"),
        "ENDPOINT": row["endpoint"],
        "ROLE": row["role"],
        "BALLOT": ".".join(map(str, row["ballot"])) if row["ballot"] else None,
        "COMMIT": row["commit_slot"],
        "APPLIED": row["applied_slot"],
        "REVISION": row["revision"],
        "VERSION": problems.build_of(row) or None,
        "STATE": state,
    }
    return {name: "-" if cell is None else str(cell) for name, cell in cells.items()}
