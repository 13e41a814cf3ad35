"""`locks`, `unlock` and `--who`: see who holds a lock, and take it away."""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import Any

import click

from paxoskv.aio import Client
from paxoskv.cli.common.async_runner import perform
from paxoskv.cli.common.failures import DONE, NOT_MET, Failure
from paxoskv.cli.common.options import ClientOptions, client_options, shown
from paxoskv.cli.common.output import blob_field, escape, print_document, print_message, table, time_text
from paxoskv.cli.common.questions import confirm
from paxoskv.cli.common.wildcard_hint import hint_at_wildcard
from paxoskv.cli.locks.jobs import last_runs
from paxoskv.client import ops
from paxoskv.client.transport.request import cause_of
from paxoskv.errors import PaxoskvError
from paxoskv.internal.advice import advice
from paxoskv.internal.command_lines import command_line
from paxoskv.kv.recipe_keys.job_runs import JobRun
from paxoskv.kv.recipe_keys.lock_holders import VALUE_BYTES, HolderOrWaiter, WaitQueueInfo
from paxoskv.kv.recipe_keys.wait_queues import KINDS
from paxoskv.recipes.lock_listing import lines_below, lines_of

Placed = tuple[WaitQueueInfo, HolderOrWaiter]


@click.command("locks")
@click.argument("prefix", default="")
@client_options()
def locks_command(client: ClientOptions, prefix: str) -> int:
    """List everything that is held under a name that begins with PREFIX, with the host and the process of each holder.

    That is locks of all kinds, elections and jobs, and also barriers, members of partitioners and claims of queues.
    Only what you may read is listed, with the first 200 holders of each. `paxoskv lock --who NAME` also lists the
    waiters. The last run of each job follows.
    """

    async def listed(kv: Client) -> tuple[list[WaitQueueInfo], dict[bytes, JobRun]]:
        return [line async for line in lines_below(kv, os.fsencode(prefix))], await last_runs(kv, os.fsencode(prefix))

    found, runs = perform(client, listed)
    hint_at_wildcard(os.fsencode(prefix), len(found) + len(runs))
    if client.as_json:
        jobs = [{**blob_field("name", name), **run._asdict()} for name, run in runs.items()]
        print_document({"locks": list(map(_line_document, found)), "count": len(found), "jobs": jobs})
        return DONE
    if found:
        rows = [_row(line, party) for line in found for party in line.parties if party.is_holder]
        click.echo(table([("NAME", "KIND", "TOKEN", "HOLDER", "SINCE", "WAITING", "VALUE"), *rows]))
    else:
        print_message("nothing is held")
    if runs:
        rows = [_run_row(name, run) for name, run in runs.items()]
        click.echo("\n" * bool(found) + table([("JOB", "LAST RUN", "TOOK", "RUNNER", "OUTCOME"), *rows]))
    return DONE


@click.command("unlock")
@click.argument("name")
@click.option("--token", type=click.IntRange(min=1), help="Free only the holder with this token.")
@click.option("--yes", is_flag=True, help="Do not ask.")
@client_options()
def unlock_command(client: ClientOptions, name: str, token: int | None, yes: bool) -> int:
    """Take the lock, semaphore, election or job NAME away from its holders, after asking.

    The next waiter starts at once. The old holder is told at the same time, but may need a while to stop. Stopping its
    process is safer. Only the holders that were shown are freed, and the exit code is 1 if none is.

    The claim of a queue's item, and the member of a barrier or a partitioner, is freed only with the --token that
    `paxoskv locks` shows. Such an item is ready again, and its attempt counts. Claims that a worker has made together
    share a token.
    """
    whole = os.fsencode(name)
    lines = perform(client, lambda kv: lines_of(kv, whole))
    held = [(line, party) for line, party in _parties(lines) if party.is_holder]
    # A queue may have the name of a lock, and most of its claims are those of healthy workers.
    chosen = [(line, party) for line, party in held if (party.token == token if token else line.kind.encode() in KINDS)]
    if held and not token and not chosen:
        message = advice(
            "the holders of the {} {} are freed only by their tokens, which `{}` shows: add --token TOKEN",
            held[0][0].kind,
            shown(whole),
            command_line("paxoskv locks", whole),
        )
        raise Failure(NOT_MET, "token_needed", message)
    if not chosen:
        raise Failure(NOT_MET, "not_held", f"nobody holds {shown(whole)}" + (f" with token {token}" if token else ""))
    if not yes:
        _confirm(whole, chosen)
    freed = perform(client, lambda kv: _free(kv, chosen))
    if not freed:
        raise Failure(NOT_MET, "not_held", f"nothing was freed: the holder has released {shown(whole)} meanwhile")
    if client.as_json:
        print_document({"freed": [{"kind": line.kind, **_party_document(party)} for line, party in freed]})
    else:
        click.echo("\n".join(f"freed  {_described(line, party)}" for line, party in freed))
    return DONE


async def show(kv: Client, name: str, as_json: bool, kind: str | None = None) -> int:
    """Print the holders and the waiters of a name. kind: only those of this recipe, and of etcd's clients."""
    everybody = _parties(await lines_of(kv, os.fsencode(name)))
    found = [(line, party) for line, party in everybody if kind in (None, line.kind) or _is_etcds(line, party)]
    if as_json:
        print_document({"contenders": [{**_party_document(party), "kind": line.kind} for line, party in found]})
    else:
        for line, party in found:
            click.echo(f"{'holds' if party.is_holder else 'waits'}  {_described(line, party)}")
    return DONE if found else NOT_MET


async def describe_holders(kv: Client, name: str, kinds: Sequence[str], but: bytes | None) -> list[str]:
    """Describe who holds a name with one of these recipes, or through etcd's API. but: a key to leave out."""
    return [
        _described(line, party)
        for line, party in _parties(await lines_of(kv, os.fsencode(name)))
        if party.is_holder and party.key != but and (line.kind in kinds or _is_etcds(line, party))
    ]


def _parties(lines: Sequence[WaitQueueInfo]) -> list[Placed]:
    """Return the parties in order of arrival. A client of etcd is in every line, and holds only if it does in all."""
    found: dict[bytes, Placed] = {}
    for line in lines:
        for party in line.parties:
            if party.key not in found or not party.is_holder:
                found[party.key] = line, party
    return sorted(found.values(), key=lambda placed: placed[1].token)


def _confirm(name: bytes, chosen: Sequence[Placed]) -> None:
    """Raises: UsageError if nobody can be asked; Failure unless the answer is yes."""
    for line, party in chosen:
        click.echo(f"holds  {_described(line, party)}", err=True)
    confirm(f"A holder may still be working. Free {shown(name)}?", "nothing was freed")


async def _free(kv: Client, chosen: Sequence[Placed]) -> list[Placed]:
    """Delete the keys of holders, and return those that were still there. A successor is never hit."""
    freed: list[Placed] = []
    try:
        for line, party in chosen:
            if await kv.txn(compare=[ops.created(party.key, "=", party.token)], then=[ops.delete(party.key)]):
                freed.append((line, party))
    except PaxoskvError as error:
        if freed:
            error.args = (f"freed {len(freed)} of {len(chosen)} holders, and then failed: {cause_of(error)}",)
        raise
    return freed


def _line_document(line: WaitQueueInfo) -> dict[str, Any]:
    holders = [_party_document(party, VALUE_BYTES) for party in line.parties if party.is_holder]
    counts = {"holding": line.holding, "waiting": line.waiting}
    return {**blob_field("name", line.name), "kind": line.kind, **counts, "holders": holders}


def _party_document(party: HolderOrWaiter, value_bytes: int | None = None) -> dict[str, Any]:
    origin = party.origin
    return {
        **blob_field("value", party.value[:value_bytes]),
        "token": party.token,
        "holds": party.is_holder,
        **blob_field("key", party.key),
        "host": origin and origin.host.decode(errors="backslashreplace"),
        "pid": origin and origin.process,
        "since_s": party.since_s,
    }


def _row(line: WaitQueueInfo, party: HolderOrWaiter) -> Sequence[str]:
    value = "" if escape(party.value) == _process(line, party) else escape(party.value[:VALUE_BYTES])
    process, since = _process(line, party) or "-", _since(party) or "-"
    return escape(line.name), line.kind, str(party.token), process, since, str(line.waiting), value


def _run_row(name: bytes, run: JobRun) -> Sequence[str]:
    runner = f"{escape(run.host)} process {run.pid}"
    outcome = f"failed: {escape(run.error)}" if run.error else "done"
    return escape(name), time_text(run.started_s), f"{run.duration_s:.1f} s", runner, outcome


def _described(line: WaitQueueInfo, party: HolderOrWaiter) -> str:
    """Return `TOKEN  VALUE  (KIND, PROCESS, since TIME)`. Without a value, the process takes its place."""
    process, since = _process(line, party), _since(party)
    value = escape(party.value) or process
    details = [line.kind, "" if process == value else process, since and f"since {since}"]
    return f"{party.token}  {value}  ({', '.join(filter(None, details))})"


def _process(line: WaitQueueInfo, party: HolderOrWaiter) -> str:
    if party.origin is not None:
        return f"{escape(party.origin.host)} process {party.origin.process}"
    return f"etcd client {escape(party.key)}" if _is_etcds(line, party) else ""


def _is_etcds(line: WaitQueueInfo, party: HolderOrWaiter) -> bool:
    return not party.key.startswith(line.name + b"/.")


def _since(party: HolderOrWaiter) -> str:
    return "" if party.since_s is None else time_text(party.since_s)
