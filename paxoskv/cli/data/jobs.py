"""Periodic jobs on the command line: how `lock` runs one, their last runs for `locks`, and `rerun`."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass

import click

from paxoskv.cli.common.failures import DONE, NOT_MET, Failure
from paxoskv.cli.common.options import ClientOptions, client_options
from paxoskv.cli.common.output import blob_field, print_message, print_result
from paxoskv.cli.common.runner import perform
from paxoskv.client import Client, PeriodicJob, ops
from paxoskv.client.recipes.job_records import Records
from paxoskv.client.recipes.line import directory
from paxoskv.errors import PermissionDenied
from paxoskv.kv.job_runs import LAST, SCANNED_KEYS_MAX, JobRun, parse_run


@dataclass
class CommandJob:
    """A job whose work is a command.

    held: holds the job during a block. child: runs the command with more variables, and reports a stop signal.
    """

    job: PeriodicJob
    held: Callable[[], AbstractAsyncContextManager[None]]
    child: Callable[[Mapping[str, str], Callable[[], None]], Awaitable[int]]
    _is_stopped: bool = False

    async def run(self) -> int:
        """Run the command unless this period is done, and return its exit code. Raises: LeaseLost, Failure."""
        job, wanted = self.job, self.job.period
        if await job.is_done(wanted):
            return DONE
        async with self.held():
            period = await job._begin(wanted)
            if period is None:
                return DONE
            try:
                code = await self.child({"PAXOSKV_JOB_DUE": job.due.isoformat()}, self._stop)
            except Failure as failure:
                await job._fail(str(failure))
                raise
            await (job.finish(period) if code == DONE else job._fail(f"exit code {code}"))
            return code

    async def run_forever(self) -> int:
        """Run the command in each period, until a signal arrives. If that ends a run, return its exit code."""
        rounds, code = self.job._rounds(asyncio.get_running_loop().time), DONE
        rounds.logs_tracebacks = False
        while not rounds.is_over():
            with rounds.round():
                if rounds.may_try(await self.job._find_due(rounds.began_s)):
                    code = NOT_MET  # until it is known
                    code = await self.run()
                    if code != DONE and not self._is_stopped:
                        raise ChildProcessError(f"exit code {code}")
            if self._is_stopped:
                break
            for pause_s in rounds.pauses():
                await asyncio.sleep(pause_s)
        return code

    def _stop(self) -> None:
        self._is_stopped = True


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
