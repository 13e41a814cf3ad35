"""Periodic jobs on the command line: `jobs`, `rerun`, and their last runs for `locks`."""

from __future__ import annotations

import os
from typing import Any, Literal, get_args

import click

from paxoskv.aio import Client
from paxoskv.cli.common.async_runner import perform
from paxoskv.cli.common.failures import DONE, NOT_MET, Failure
from paxoskv.cli.common.options import ClientOptions, client_options
from paxoskv.cli.common.output import blob_field, escape, print_document, print_message, print_result, table, time_text
from paxoskv.cli.common.relayed_advice import relayed
from paxoskv.cli.common.wildcard_hint import hint_at_wildcard
from paxoskv.client.admin.jobs import change_job, job_names, job_reports, last_runs_of
from paxoskv.errors import BadRequest, PermissionDenied, Refused
from paxoskv.internal.advice import advice
from paxoskv.internal.command_lines import command_line
from paxoskv.kv.recipe_keys import backup_job
from paxoskv.kv.recipe_keys.job_reports import Action, NotPossible, Report
from paxoskv.kv.recipe_keys.job_runs import JobRun
from paxoskv.recipes.base.wait_queue import directory

_OUTCOMES = {"pause": "is paused", "resume": "is resumed", "rerun": "is due again", "forget": "is forgotten"}
_BACKUP_OUTCOMES = {
    "pause": "has only its alarm paused",
    "resume": "has its alarm resumed",
    "rerun": "only records the backups",
    "forget": "is forgotten until the next scheduled backup",
}
_BACKUP_EFFECTS = {
    "pause": "only the alarm is paused: backups are still taken and old ones deleted, but failures are not reported",
    "rerun": advice("this starts no backup: to take one now, run `paxoskv backup --keep-days DAYS FOLDER`"),
}
_BACKUP_SCHEDULE = (
    "the schedule of the backups is in whatever runs `paxoskv backup --keep-days`: the systemd unit "
    "paxoskv-backup.timer, the Compose service `backup`, a CronJob of Kubernetes, or your crontab"
)


async def last_runs(kv: Client, prefix: bytes) -> dict[bytes, JobRun]:
    """Return the last runs of the jobs whose names begin with a prefix, or say why they are left out."""
    try:
        names = await job_names(kv, prefix)
    except BadRequest as error:
        print_message(f"last runs of jobs are not listed: {error}")
        return {}
    except PermissionDenied:
        print_message("last runs of jobs are not listed: give a PREFIX whose keys you may read")
        return {}
    return await last_runs_of(kv, names)


@click.command("jobs")
@click.argument("action", type=click.Choice(["list", *get_args(Action)]), default="list")
@click.argument("name", default="")
@click.option("--schedule", help="Forget only this schedule of the job, as the list shows it.")
@client_options()
def jobs_command(client: ClientOptions, action: Action | Literal["list"], name: str, schedule: str | None) -> int:
    """List the jobs that you may read, or change the job NAME. After `list`, NAME is a prefix.

    A job is waiting, running, failed, hung, overdue or paused. `pause` lets a running attempt end. `forget` deletes the
    record, so a worker that still has the job may run this period again. The exit code is 1 if there is no such job, or
    if its state does not allow the change.

    A job is overdue when it is a minute late. If its period is shorter, it may be late by one period or 10 s, whichever
    is longer. A job without a scheduler is overdue only after a whole period without a run, unless it has a cron
    expression and its last run began on time.

    The job paxoskv-backup.keep-days only records scheduled backups, which a timer outside paxoskv starts. `pause`
    silences their alarm but stops no backup, and `rerun` starts none.

    \b
      paxoskv jobs
      paxoskv jobs pause nightly
    """
    if schedule is not None and action != "forget":
        raise click.UsageError("--schedule works only with `forget`.")
    if action != "list":
        if not name:
            raise click.UsageError(advice("Name the job: `{}`.", command_line("paxoskv jobs", action, "NAME")))
        return _change(client, name, action, schedule)
    found = perform(client, lambda kv: job_reports(kv, os.fsencode(name)))
    hint_at_wildcard(os.fsencode(name), len(found))
    if client.as_json:
        print_document({"jobs": [_document(*one) for one in found], "count": len(found)})
    elif found:
        click.echo(table([("JOB", "SCHEDULE", "NEXT RUN", "LAST SUCCESS", "STATE"), *(_row(*one) for one in found)]))
    else:
        print_message("no job was found")
    return DONE


@click.command("rerun")
@click.argument("name")
@client_options()
def rerun_command(client: ClientOptions, name: str) -> int:
    """Let the job NAME run again in the current period.

    A job that follows a schedule, by `lock --forever` or `run_forever`, starts within seconds. Any other job runs when
    it is next started. The exit code is 1 if there is no such job, or if it is running or paused.

    \b
      paxoskv rerun nightly
    """
    return _change(client, name, "rerun")


def _change(client: ClientOptions, name: str, action: Action, schedule: str | None = None) -> int:
    async def change(kv: Client) -> None:
        directory(os.fsencode(name), "job")  # refuses a name that no job can have
        try:
            await change_job(kv, os.fsencode(name), action, schedule)
        except NotPossible as error:
            raise Failure(NOT_MET, error.code, relayed(Refused, str(error))) from None

    perform(client, change)
    is_of_backups = os.fsencode(name) == backup_job.NAME
    outcome = (_BACKUP_OUTCOMES if is_of_backups else _OUTCOMES)[action]
    print_result(client.as_json, blob_field("name", os.fsencode(name)), f"{name!r} {outcome}")
    if is_of_backups and action in _BACKUP_EFFECTS:
        print_message(_BACKUP_EFFECTS[action])
        print_message(_BACKUP_SCHEDULE)
    return DONE


def _document(name: bytes, report: Report) -> dict[str, Any]:
    fields = {field: one._asdict() if isinstance(one, JobRun) else one for field, one in report._asdict().items()}
    return {**blob_field("name", name), **fields}


def _row(name: bytes, report: Report) -> tuple[str, ...]:
    state = f"{report.state}: {report.error}" if report.error else report.state
    if report.attempt and report.state != "paused":
        state += f" on {report.attempt.host} process {report.attempt.pid}"
    following = "-" if report.next_s is None else time_text(report.next_s)
    success = time_text(report.last_success.started_s) if report.last_success else "-"
    return escape(name), escape(report.schedule), following, success, escape(state)
