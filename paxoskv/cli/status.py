"""`status`: one row per endpoint."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import click

from paxoskv.cli.failures import DONE, UNAVAILABLE
from paxoskv.cli.options import ClientOptions, client_options
from paxoskv.cli.output import print_document, table
from paxoskv.cli.surveys import remote_target
from paxoskv.client import advice
from paxoskv.client.survey import VOTER, Survey


@click.command("status")
@client_options()
def status_command(client: ClientOptions) -> int:
    """Show the status of the nodes at the endpoints, and of all other members.

    The exit code is 3 unless there is a leader that can commit writes.
    """
    return show(remote_target(client).survey(client.timeout_s), client.as_json)


def show(survey: Survey, as_json: bool) -> int:
    """Print a survey, and return the exit code."""
    if as_json:
        print_document(survey.document())
    else:
        click.echo(text_of(survey))
        leader = survey.leader
        if different := advice.versions(survey):
            click.echo(f"mixed versions: {different}")
        if survey.serves and (tolerated := advice.tolerated(survey)):
            click.echo(tolerated)
        click.echo("no leader is known" if leader is None else f"node {leader} leads")
    return DONE if survey.serves else UNAVAILABLE


def text_of(survey: Survey) -> str:
    """Return a survey as a table."""
    heading = ["NODE", "ENDPOINT", "ROLE", "BALLOT", "COMMIT", "APPLIED", "REVISION", "VERSION", "STATE"]
    lonely = {member.node for member in survey.members if not survey.reaches(member)}
    rows = [heading, *(_cells(row, row["node"] in lonely) for row in survey.rows)]
    if any(row.get("part") not in (None, VOTER) for row in survey.rows):
        parts = ["PART", *(str(row.get("part") or "-") for row in survey.rows)]
        rows = [[cells[0], part, *cells[1:]] for cells, part in zip(rows, parts, strict=True)]
    return table(rows)


def _cells(row: Mapping[str, Any], is_lonely: bool) -> list[str]:
    cells = [row["node"], row["endpoint"], row["role"]]
    ballot = ".".join(map(str, row["ballot"])) if row["ballot"] else None
    cells += [ballot, row["commit_slot"], row["applied_slot"], row["revision"], advice.build_of(row) or None]
    state = "healthy" if row["healthy"] else row["error"] or "not healthy"
    if row["healthy"] and is_lonely:
        state = "unreachable for its peers"
    if row.get("process", "running") != "running":
        state = "quarantined" if row.get("quarantined") else row["process"]
    return [*("-" if cell is None else str(cell) for cell in cells), state]
