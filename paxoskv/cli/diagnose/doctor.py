"""`doctor`: list the problems of a cluster and their remedies."""

from __future__ import annotations

from pathlib import Path

import click

from paxoskv.cli.common.failures import DONE, NOT_MET, UNAVAILABLE
from paxoskv.cli.common.options import ClientOptions, client_options
from paxoskv.cli.common.output import print_document
from paxoskv.cli.diagnose.surveys import directory_option, find_target
from paxoskv.client.admin import advice
from paxoskv.client.admin.advice import Problem
from paxoskv.client.admin.survey import Survey


@click.command("doctor")
@directory_option
@client_options()
def doctor_command(client: ClientOptions, directory: Path | None) -> int:
    """List the cluster's problems, the worst first, each with a remedy.

    The exit code is 0 if the cluster is healthy, 1 if it works with warnings, and 3 if it accepts no writes or is
    unreachable.
    """
    survey = find_target(client, directory).survey(client.timeout_s)
    found = advice.problems(survey)
    if client.as_json:
        problems = [problem._asdict() for problem in found]
        verdict, notes = advice.verdict(survey, found), _notes(survey, found)
        print_document({"verdict": verdict, "problems": problems, "notes": notes, **survey.document()})
    else:
        click.echo(text_of(survey, found))
    if not survey.serves:
        return UNAVAILABLE
    return NOT_MET if found else DONE


def text_of(survey: Survey, found: list[Problem]) -> str:
    """Return the verdict and key facts, followed by two lines for each problem, and the notes."""
    problems = [f"{one.severity}: {one.what}\n    {one.remedy}" for one in found]
    return "\n".join([advice.heading(survey, found), *problems, *(f"note: {note}" for note in _notes(survey, found))])


def _notes(survey: Survey, found: list[Problem]) -> list[str]:
    """Return what the operator should know although it is no problem."""
    notes = (advice.quota_use(survey), advice.way_back(survey), advice.pair_of_voters(survey))
    return [note for note in notes if note and not any(note == problem.what for problem in found)]
