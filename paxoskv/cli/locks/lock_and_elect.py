"""`lock` and `elect`: hold a lock or leadership while a command runs, or until Ctrl-C."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any

import click

from paxoskv.aio import Client, Election, Lock, PeriodicJob
from paxoskv.cli.common.async_runner import connected, perform, run_loop
from paxoskv.cli.common.failures import DONE, NOT_MET, Failure, refuse_on_windows
from paxoskv.cli.common.options import ClientOptions, Seconds, client_options
from paxoskv.cli.common.output import blob_field, format_value, optional_document, print_document, print_message
from paxoskv.cli.locks import lock_job_exclusion
from paxoskv.cli.locks.lock_holders import describe_holders, show
from paxoskv.cli.locks.locked_subprocess import check_command, run_child
from paxoskv.cli.locks.scheduled_command import CommandJob
from paxoskv.errors import LeaseLost, NoAnswer, PaxoskvError, Unavailable
from paxoskv.recipes.base.clock_periods import LONGEST_S
from paxoskv.recipes.base.schedules import to_schedule
from paxoskv.recipes.locks import Holding

LONG_WAIT_S = 5.0
"""A command that has waited this long says for whom."""


class _LockCommand(click.Command):
    """Everything after NAME belongs to CMD, including options. NAME may begin with one dash, but not with two."""

    allow_interspersed_args = False

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        ctx.ignore_unknown_options = ctx.resilient_parsing  # Completion gets no error from the first attempt.
        try:
            return super().parse_args(ctx, list(args))
        except click.NoSuchOption as error:
            if error.option_name.startswith("--"):
                raise
        ctx.ignore_unknown_options = True
        return super().parse_args(ctx, args)


_ttl_option = click.option(
    "--ttl",
    "ttl_s",
    type=Seconds(0.5, 86_400),
    default=10.0,
    help="Time without a keepalive after which the lock or leadership expires (default: 10).",
)
_wait_option = click.option(
    "--wait",
    "wait_s",
    type=Seconds(0, 1e9),
    help="Exit with code 1 after waiting SECONDS. 0 does not wait (default: no limit).",
)

_who_option = click.option(
    "--who", is_flag=True, help="List the holders and the waiters in order. Exit code 1 if there are none."
)


@click.command("lock", cls=_LockCommand)
@_ttl_option
@_wait_option
@_who_option
@click.option(
    "--once-per",
    "period_s",
    type=Seconds(1, LONGEST_S),
    help="Run CMD once per period across all hosts: 1h for each hour, 24h for each day (UTC).",
)
@click.option("--cron", metavar="EXPR", help="Run CMD once from each time of a cron expression to the next.")
@click.option("--timezone", metavar="ZONE", help="The zone of --cron, or of the days of --once-per (default: UTC).")
@click.option("--forever", is_flag=True, help="Keep running, and run CMD at the start of each period.")
@click.option(
    "--max-attempts",
    type=click.IntRange(1),
    metavar="N",
    help="With --forever, try CMD at most N times in each period, on all hosts together (default: no limit).",
)
@click.option(
    "--time-limit",
    "time_limit_s",
    type=Seconds(0.1, LONGEST_S),
    help="Stop CMD when it has run for SECONDS, and exit with code 124. A job's run has then failed.",
)
@click.argument("name")
@click.argument("command", nargs=-1, type=click.UNPROCESSED, metavar="CMD...")
@client_options()
def lock_command(
    client: ClientOptions,
    name: str,
    command: tuple[str, ...],
    ttl_s: float,
    wait_s: float | None,
    who: bool,
    forever: bool,
    time_limit_s: float | None,
    **schedule: Any,
) -> int:
    """Run CMD while holding the lock NAME, and exit with its exit code. Put options before NAME.

    Waiters, including `etcdctl lock NAME`, get the lock in order of arrival. After 5 s of waiting, this command names
    the holder on standard error. CMD gets these environment variables:

    \b
      PAXOSKV_LOCK_TOKEN   a fencing token that increases with each holder
      PAXOSKV_LOCK_KEY     the lock's key: compare created("KEY") = TOKEN in a txn, so that
                           the write fails once the lock is lost
      PAXOSKV_LOCK_NAME, PAXOSKV_ENDPOINTS

    The lock is released when CMD exits, including after Ctrl-C. SIGTERM is forwarded to CMD, which may take as long as
    it needs. The lock is lost if its key is deleted, or if no node is reachable or this machine pauses for longer than
    --ttl. CMD and its descendants then get SIGTERM, and SIGKILL 10 s later, and the exit code is 4. If this command is
    killed or its terminal closes, they are stopped before anyone else can get the lock. At --time-limit they get the
    same two signals, and the lock is held until they have ended.

    CMD inherits standard input, output and error, and each descriptor that its arguments name as /dev/fd/N or
    /proc/self/fd/N, so `paxoskv lock db -- cat <(echo hello)` works. All other descriptors are closed.

    With --once-per or --cron, every host can start this command. One runs CMD, with the start of the period in
    PAXOSKV_JOB_DUE. The others wait for it and exit with code 0. If CMD fails or its host dies, the next host runs it.
    The job and a plain `paxoskv lock` of the same NAME wait for each other, unless one has started the other.

    \b
      paxoskv lock images ./shrink.sh --all
      paxoskv lock --wait 0 images ./shrink.sh             exit code 1 if the lock is taken
      paxoskv lock --time-limit 10m images ./shrink.sh     exit code 124 if it takes longer
      paxoskv lock --once-per 86400 nightly ./backup.sh    once a day, whichever host comes first
      paxoskv lock --cron '30 3 * * *' --timezone Europe/Berlin --forever nightly ./backup.sh
      paxoskv lock --who images
    """
    words = _words(command)
    _check_schedule(forever, wait_s, **schedule)
    if who:
        if words:
            raise click.UsageError("--who does not run a command: omit CMD.")
        return perform(client, lambda kv: show(kv, name, client.as_json))
    if not words:
        raise click.UsageError("Missing argument 'CMD...'.")
    refuse_on_windows("`lock` with a command")

    async def work(kv: Client) -> int:
        holding = _lock(kv, name, schedule, time_limit_s, ttl_s=ttl_s, value=lock_job_exclusion.owner(name))
        return await _run(kv, client, holding, name, words, wait_s, forever, time_limit_s)

    if forever:  # A refused login ends the command, but a store that is down does not.
        with suppress(Unavailable):
            return run_loop(connected(client, work), shares_streams=True)
    return run_loop(connected(client, work, wait=not forever), shares_streams=True)


def _check_schedule(
    forever: bool,
    wait_s: float | None,
    period_s: float | None,
    cron: str | None,
    timezone: str | None,
    max_attempts: int | None,
) -> None:
    """Check the options of a job before any node is asked. Raises: UsageError, BadRequest."""
    if period_s is not None and cron is not None:
        raise click.UsageError("Give only one of --once-per and --cron.")
    if forever and wait_s is not None:
        raise click.UsageError("--forever always waits for the host that runs CMD: omit --wait.")
    if max_attempts is not None and not forever:
        raise click.UsageError("--max-attempts needs --forever: without it, each command makes one attempt.")
    if period_s is not None or cron is not None:
        to_schedule(period_s, cron, timezone)
    elif forever or timezone is not None:
        raise click.UsageError("--forever and --timezone need --cron or --once-per.")


def _lock(
    kv: Client, name: str, schedule: Mapping[str, Any], time_limit_s: float | None, **more: Any
) -> Lock | PeriodicJob:
    """Return the lock, or the periodic job if there is a schedule."""
    if not any(schedule.values()):
        return Lock(kv, os.fsencode(name), **more)
    return PeriodicJob(kv, os.fsencode(name), **schedule, time_limit_s=time_limit_s, **more)


@click.command("elect")
@_ttl_option
@_wait_option
@_who_option
@click.option("--listen", is_flag=True, help="Only print the leader, and each new one, until Ctrl-C.")
@click.argument("name")
@click.argument("value", required=False)
@click.argument("command", nargs=-1, type=click.UNPROCESSED, metavar="[CMD...]")
@client_options()
def elect_command(
    client: ClientOptions,
    name: str,
    value: str | None,
    command: tuple[str, ...],
    who: bool,
    listen: bool,
    **waiting: Any,
) -> int:
    """Campaign in the election NAME. Once elected, lead until Ctrl-C or until CMD exits.

    VALUE identifies the leader to observers. CMD is run as by `paxoskv lock`; put -- before it if it has options. The
    exit code is 4 if leadership is lost.

    \b
      paxoskv elect scheduler host7:80
      paxoskv elect scheduler host7:80 -- ./scheduler.sh --now
      paxoskv elect --listen scheduler
    """
    if (who, listen, value is not None).count(True) != 1:
        raise click.UsageError("Give exactly one of VALUE, --listen and --who.")
    if who:
        return perform(client, lambda kv: show(kv, name, client.as_json, "election"))
    if listen:
        return run_loop(connected(client, lambda kv: _listen(kv, name, client.as_json)))
    if command:
        refuse_on_windows("`elect` with a command")
    return run_loop(
        connected(client, lambda kv: _campaign(kv, client, name, os.fsencode(value or ""), command, **waiting)),
        shares_streams=True,
    )


def _words(command: Sequence[str]) -> Sequence[str]:
    """Return CMD without a leading --. Raises: UsageError if it begins with an option."""
    if command[:1] == ("--",):
        return command[1:]
    if command and command[0].startswith("-"):
        raise click.UsageError(f"{command[0]!r} is not a command: put paxoskv's options before the NAME.")
    return command


async def _campaign(
    kv: Client,
    client: ClientOptions,
    name: str,
    value: bytes,
    command: Sequence[str],
    ttl_s: float,
    wait_s: float | None,
) -> int:
    """Campaign, and lead while the command runs, or until we are interrupted. Raises: LeaseLost, Failure."""
    election = Election(kv, os.fsencode(name), value=value, ttl_s=ttl_s)
    if command:
        return await _run(kv, client, election, name, command, wait_s)
    async with _held(kv, election, name, wait_s):
        if client.as_json:
            print_document({**blob_field("key", election.key), **blob_field("value", value), "token": election.token})
        else:
            click.echo(f"elected, token {election.token}")
        await election.lost.wait()
    return DONE


async def _listen(kv: Client, name: str, as_json: bool) -> int:
    """Print the leader, now and after every change."""
    async for leader in Election(kv, os.fsencode(name)).observe():
        if as_json:
            print_document({"leader": optional_document(leader)})
        else:
            click.echo(format_value(leader.value) if leader is not None else b"")
    return DONE


async def _run(
    kv: Client,
    client: ClientOptions,
    holding: Holding,
    name: str,
    command: Sequence[str],
    wait_s: float | None,
    forever: bool = False,
    time_limit_s: float | None = None,
) -> int:
    """Run the command while holding the lock or job, and return its exit code. Raises: LeaseLost, Failure."""
    check_command(command[0])
    held = partial(_held, kv, holding, name, wait_s)

    async def child(more: Mapping[str, str], on_signal: Callable[[], None] = lambda: None) -> int:
        variables = {
            "PAXOSKV_LOCK_TOKEN": str(holding.token),
            "PAXOSKV_LOCK_KEY": os.fsdecode(holding.key),
            "PAXOSKV_LOCK_NAME": name,
            "PAXOSKV_ENDPOINTS": client.endpoints,
            **lock_job_exclusion.variables(),
            **client.access.variables(),
            **more,
        }
        limit_s = None if isinstance(holding, PeriodicJob) else time_limit_s  # A job keeps and records its own.
        return await run_child(command, holding, variables, on_signal, limit_s)

    if isinstance(holding, PeriodicJob):
        job = CommandJob(holding, held, child)
        return await (job.run_forever() if forever else job.run())
    async with held():
        return await child({})


@asynccontextmanager
async def _held(kv: Client, holding: Holding, name: str, wait_s: float | None) -> AsyncIterator[None]:
    """Hold the lock during the block.

    Raises: LeaseLost if it is lost; Failure if another client holds it; Unavailable if no node answers.
    """
    reporting = asyncio.create_task(_report_wait(kv, holding, name))
    try:
        await lock_job_exclusion.acquire(holding, wait_s)
    except NoAnswer:
        raise
    except TimeoutError:
        raise Failure(NOT_MET, "not_acquired", f"{name!r} is held by somebody else after {wait_s:g} s") from None
    finally:
        reporting.cancel()
    try:
        yield
    except BaseException:
        with suppress(LeaseLost):  # the original error is more useful
            await holding.release()
        raise
    await holding.release()


async def _report_wait(kv: Client, holding: Holding, name: str) -> None:
    """Say once for whom this command waits, if it waits long."""
    kinds = ("election",) if isinstance(holding, Election) else ("lock", "job")
    while True:
        await asyncio.sleep(LONG_WAIT_S)
        with suppress(PaxoskvError):  # the wait itself reports an outage
            own_key = next((place.key for place in holding._holders.held), None)  # Only its owner may ask `is_held`.
            if others := await describe_holders(kv, name, kinds, but=own_key):
                print_message(f"waiting for {name!r}, which is held by: {'; '.join(others)}")
                return
