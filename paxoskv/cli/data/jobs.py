"""Periodic jobs on the command line: their last runs for `locks`, and `rerun`."""

from __future__ import annotations

import os

import click

from paxoskv.cli.common.failures import DONE, NOT_MET, Failure
from paxoskv.cli.common.options import ClientOptions, client_options
from paxoskv.cli.common.output import blob_field, print_message, print_result
from paxoskv.cli.common.runner import perform
from paxoskv.client import Client, ops
from paxoskv.client.recipes.job_records import Records
from paxoskv.client.recipes.line import directory
from paxoskv.errors import PermissionDenied
from paxoskv.kv.job_runs import LAST, SCANNED_KEYS_MAX, JobRun, parse_run


async def last_runs(kv: Client, prefix: bytes) -> dict[bytes, JobRun]:
    """Return the last runs of the jobs whose names begin with a prefix, or say why they are left out."""
    try:
        if (await kv.count(prefix)).keys > SCANNED_KEYS_MAX:
            print_message(f"last runs of jobs are not listed among more than {SCANNED_KEYS_MAX} keys: give a PREFIX")
            return {}
        keys = [entry.key async for entry in kv.scan(prefix, keys_only=True) if entry.key.endswith(LAST)]
    except PermissionDenied:
        print_message("last runs of jobs are not listed: give a PREFIX whose keys you may read")
        return {}
    entries = (await kv.get_many(keys)).entries
    return {key.removesuffix(LAST): run for key, entry in entries.items() if (run := parse_run(entry.value))}


@click.command("rerun")
@click.argument("name")
@client_options()
def rerun_command(client: ClientOptions, name: str) -> int:
    """Let the job NAME run again in the current period.

    A job that follows a schedule, by `lock --forever` or `run_forever`, starts within seconds. Any other job runs when
    it is next started. The exit code is 1 if there is no such job, or if it is running.

    \b
      paxoskv rerun nightly
    """
    perform(client, lambda kv: _reopen(kv, name))
    print_result(client.as_json, blob_field("name", os.fsencode(name)), f"{name!r} is due again")
    return DONE


async def _reopen(kv: Client, name: str) -> None:
    """Reopen the period for the schedule of the last run, or for all if no run is recorded. Raises: Failure."""
    line = ops.keys(directory(os.fsencode(name), "job"))
    records = await Records.read(kv, os.fsencode(name))
    last = records.last_run
    if records and await kv.txn(compare=[ops.absent(line)], then=records.reopening(last and last.schedule)):
        return
    if records or (await kv.range(start=line.start, end=line.end, limit=1)).entries:
        raise Failure(NOT_MET, "job_running", f"the job {name!r} is running: try again when it has ended")
    raise Failure(NOT_MET, "no_such_job", f"there is no job {name!r}: `paxoskv locks` lists those that have run")
