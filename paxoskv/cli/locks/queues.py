"""`queues`: the table of all queues, and the commands on the items of one."""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable
from datetime import datetime
from typing import get_args
from urllib.parse import quote

import click

from paxoskv.aio import Client
from paxoskv.cli.common.async_runner import perform
from paxoskv.cli.common.failures import DONE, NOT_MET, Failure
from paxoskv.cli.common.options import ClientOptions, client_options, read_value, root_options, shown
from paxoskv.cli.common.output import blob_field, print_result
from paxoskv.cli.common.progress import ProgressLine
from paxoskv.cli.common.questions import confirm
from paxoskv.cli.common.typo_suggestions import HelpfulGroup
from paxoskv.cli.common.wildcard_hint import hint_at_wildcard
from paxoskv.cli.locks.queue_listings import collected, print_items, print_keys, print_queues
from paxoskv.client.admin import queue_listing, queue_tending
from paxoskv.client.admin.queue_listing import State
from paxoskv.client.admin.queues import queue_reports
from paxoskv.internal.advice import advice
from paxoskv.internal.command_lines import command_line
from paxoskv.kv.recipe_keys.queue_keys import QueueLayout
from paxoskv.recipes.base.wait_queue import described, directory
from paxoskv.recipes.queue.access import ClientAccess
from paxoskv.recipes.queue.items import item_from_list
from paxoskv.recipes.queue.operations import Operations
from paxoskv.recipes.queue.queue import Queue
from paxoskv.recipes.queue.schedules import KeyedItems

_number_argument = click.argument("number", required=False)
_yes_option = click.option("--yes", is_flag=True, help="Do not ask.")


@click.group("queues", cls=HelpfulGroup, invoke_without_command=True)
@root_options
@click.pass_context
def queues_command(context: click.Context, /, **options: object) -> object:
    """Count the items of each queue that you may read, or list and change the items of one.

    An item is waiting for its time, ready for a worker, claimed by one, retrying after a delay, or parked after its
    last attempt. OLDEST READY is the time since the first ready item in line was put or requeued, if the node knows it.

    NOTE counts what needs a person. An overdue item has waited for a minute in which no worker took anything, a hung
    one is a minute past its time limit, and a failing one has failed three times. No worker can read an unreadable
    schedule, and a returning item has been sent back by its work for an hour.

    \b
      paxoskv queues
      paxoskv queues list tasks --parked
      paxoskv queues requeue tasks 7
    """
    if context.invoked_subcommand is None:
        return context.invoke(list_command, **options)
    if any(value is not None for value in options.values()):
        raise click.UsageError(f"Give the options after `{context.invoked_subcommand}`, or before `queues`.")
    return None


@queues_command.command("list", short_help="List the schedules or the items of a queue.")
@click.argument("name", required=False)
@click.argument("prefix", default="")
@click.option("--items", is_flag=True, help="List all items, with their numbers, next attempts and last errors.")
@click.option("--ready", is_flag=True, help="List the items that a worker can take.")
@click.option("--claimed", is_flag=True, help="List the items that are running.")
@click.option("--retrying", is_flag=True, help="List the items that wait for their next attempt.")
@click.option("--parked", is_flag=True, help="List the items that get no further attempt.")
@client_options()
def list_command(client: ClientOptions, name: str | None, prefix: str, **flags: bool) -> int:
    """List the keys of the queue NAME that begin with PREFIX, with their schedules. Without NAME, list the queues.

    With an option, list items instead, and with PREFIX only those of such keys. A key whose time has come has no item
    until a worker takes it. The table shows the start of each value, and JSON all of it. The exit code is 1 if there is
    no such queue.
    """
    chosen, start = [flag for flag, is_set in flags.items() if is_set], os.fsencode(prefix)
    if len(chosen) > 1:
        raise click.UsageError(f"Give either --{chosen[0]} or --{chosen[1]}. --items lists the items in all states.")
    if name is None:
        if chosen:
            raise click.UsageError(advice("Name the queue, as in `paxoskv queues list NAME --parked`."))
        print_queues(perform(client, queue_reports), client.as_json)
    elif chosen:
        state = next((one for one in get_args(State) if flags[one]), None)
        found = _in_queue(client, name, lambda queue: collected(queue_listing.item_pages(ClientAccess(queue), state)))
        items = [item_from_list(quote(os.fsencode(name)), row) for row in found if row.key.encode().startswith(start)]
        hint_at_wildcard(start, len(items))
        print_items(items, state, client.as_json)
    else:
        keys = _in_queue(client, name, lambda queue: collected(queue_listing.key_pages(ClientAccess(queue), start)))
        hint_at_wildcard(start, len(keys))
        print_keys(keys, client.as_json)
    return DONE


@queues_command.command("put", short_help="Add an item, or replace that of a key.")
@click.argument("name")
@click.argument("value")
@click.option("--key", metavar="KEY", help="Replace whatever this key has that has not begun.")
@click.option("--at", metavar="TIME", help="When the item is due, such as 2030-01-31T06:00+01:00.")
@click.option("--cron", metavar="EXPRESSION", help="Make an item at each of its times. It needs --key.")
@click.option("--timezone", metavar="ZONE", help="The time zone of --cron, such as Europe/Berlin (default: UTC).")
@client_options(has_own_key=True)
def put_command(
    client: ClientOptions,
    name: str,
    value: str,
    key: str | None,
    at: str | None,
    cron: str | None,
    timezone: str | None,
) -> int:
    """Put VALUE into the queue NAME. If VALUE is -, the exact bytes of standard input are used.

    An item without a key or a time gets its number at once, which is printed. Here --key names the item, so give the
    --cert and --key of TLS before `queues`.

    \b
      paxoskv queues put tasks report --key acme/report --cron '0 6 * * *'
    """
    if key is not None and click.get_current_context().params["cert"] is not None:
        raise click.UsageError("Here --key names the item, so give the --cert and --key of TLS before `queues`.")
    if cron is None and timezone is not None:
        raise click.UsageError("--timezone needs --cron. The time of --at has a zone of its own.")
    if cron is not None and (key is None or at is not None):
        raise click.UsageError("--cron takes no --at, and needs --key, by which you can change or remove it.")
    whole, due = os.fsencode(name), None if at is None else _to_time(at)
    item_key, data = None if key is None else os.fsencode(key), read_value(value, is_base64=False)
    number = perform(client, lambda kv: Queue(kv, whole).put(data, key=item_key, at=due, cron=cron, timezone=timezone))
    print_result(client.as_json, {**blob_field("name", whole), "number": number}, "OK" if number is None else number)
    return DONE


@queues_command.command("remove", short_help="Remove a key with its schedule and its item.")
@click.argument("name")
@click.argument("key")
@client_options()
def remove_command(client: ClientOptions, name: str, key: str) -> int:
    """Remove KEY from the queue NAME, with its schedule and its item. A worker that has the item loses its claim.

    The exit code is 1 if there is no such key.
    """
    whole, item_key = os.fsencode(name), os.fsencode(key)
    if not _in_queue(client, name, lambda queue: KeyedItems(queue).remove(item_key)):
        command = command_line("paxoskv queues list", whole)
        raise Failure(NOT_MET, "no_such_key", advice("there is no key {}: `{}` lists all", shown(item_key), command))
    document = {**blob_field("name", whole), **blob_field("key", item_key)}
    print_result(client.as_json, document, f"{shown(item_key)} is removed")
    return DONE


@queues_command.command("requeue", short_help="Put parked items back into their queue.")
@click.argument("name")
@_number_argument
@click.option("--parked", is_flag=True, help="Requeue all parked items, instead of NUMBER.")
@client_options()
def requeue_command(client: ClientOptions, name: str, number: str | None, parked: bool) -> int:
    """Put the parked item NUMBER back into the queue NAME, with all its attempts.

    The exit code is 1 if it is not parked.
    """
    if (item := _to_number(number, parked)) is None:
        return _do_chore(client, name, queue_tending.REQUEUE_PARKED, "requeued")
    if not _in_queue(client, name, lambda queue: queue_tending.requeue(ClientAccess(queue), item)):
        command = command_line("paxoskv queues list", os.fsencode(name), parked=True)
        raise Failure(NOT_MET, "not_parked", advice("item {} is not parked: `{}` lists all that are", item, command))
    return _print_change(client, name, {"number": item}, f"item {item} is ready again")


@queues_command.command("discard", short_help="Delete an item that is not running, or all parked ones.")
@click.argument("name")
@_number_argument
@click.option("--parked", is_flag=True, help="Delete all parked items, instead of NUMBER. This asks first.")
@_yes_option
@client_options()
def discard_command(client: ClientOptions, name: str, number: str | None, parked: bool, yes: bool) -> int:
    """Delete the item NUMBER of the queue NAME. A schedule that has made the item goes on.

    The exit code is 1 if there is no such item, or if it is running.
    """
    if (item := _to_number(number, parked)) is None:
        if not yes:
            _, _, count = _in_queue(client, name, _counts)
            confirm(f"Delete the parked items of {shown(os.fsencode(name))}, now {count:,}?", "nothing was deleted")
        return _do_chore(client, name, queue_tending.DISCARD_PARKED, "discarded")
    if not _in_queue(client, name, lambda queue: queue_tending.discard(ClientAccess(queue), item)):
        command = command_line("paxoskv queues list", os.fsencode(name), items=True)
        raise Failure(NOT_MET, "not_parked", advice("item {} is running or has gone: `{}` lists all", item, command))
    return _print_change(client, name, {"number": item}, f"item {item} is discarded")


@queues_command.command("empty", short_help="Delete all items and schedules of a queue.")
@click.argument("name")
@_yes_option
@client_options()
def empty_command(client: ClientOptions, name: str, yes: bool) -> int:
    """Delete the ready, retrying and parked items of the queue NAME, and all its keys with their times and schedules.

    This asks first. Running work ends as usual, and what is put meanwhile may stay.
    """
    if not yes:
        items, keys, parked = _in_queue(client, name, _counts)
        held = f"items: {items + parked:,}, schedules and times ahead: {keys:,}"
        confirm(f"Delete all that is not running in {shown(os.fsencode(name))} ({held})?", "nothing was deleted")
    return _do_chore(client, name, queue_tending.CLEAR, "deleted")


@queues_command.command("pause", short_help="Let no consumer take anything from a queue.")
@click.argument("name")
@client_options()
def pause_command(client: ClientOptions, name: str) -> int:
    """Let no consumer take anything from the queue NAME until `resume`. Running work ends, and puts go on.

    Workers of version 0.17.0 do not know of pauses, and go on.
    """
    _in_queue(client, name, lambda queue: queue_tending.set_paused(ClientAccess(queue), True))
    return _print_change(client, name, {"is_paused": True}, f"{shown(os.fsencode(name))} is paused")


@queues_command.command("resume", short_help="End the pause of a queue.")
@click.argument("name")
@client_options()
def resume_command(client: ClientOptions, name: str) -> int:
    """Let consumers take from the queue NAME again. A schedule that has missed times makes one item for them all."""
    _in_queue(client, name, lambda queue: queue_tending.set_paused(ClientAccess(queue), False))
    return _print_change(client, name, {"is_paused": False}, f"{shown(os.fsencode(name))} is resumed")


def _do_chore(client: ClientOptions, name: str, chore: queue_tending.Chore, outcome: str) -> int:
    progress = ProgressLine()

    def show(done: int) -> None:
        progress.show(f"{done:,} {outcome}")

    try:
        count = _in_queue(client, name, lambda queue: queue_tending.do_all(ClientAccess(queue), chore, show))
    finally:
        progress.end()
    return _print_change(client, name, {outcome: count}, f"{count:,} {outcome}")


def _print_change(client: ClientOptions, name: str, fields: dict[str, object], text: str) -> int:
    print_result(client.as_json, {**blob_field("name", os.fsencode(name)), **fields}, text)
    return DONE


async def _counts(queue: Operations) -> list[int]:
    """Return how many items, waiting keys and parked items a queue has."""
    folders = queue.keys.items, queue.keys.all_waiting, queue.keys.all_parked
    return [(await queue.kv.count(folder)).key_count for folder in folders]


def _in_queue[T](client: ClientOptions, name: str, work: Callable[[Operations], Awaitable[T]]) -> T:
    """Run `work` with a queue. Raises: Failure if there is none, so that a typo does not look like an empty queue."""
    whole = os.fsencode(name)
    keys = QueueLayout(directory(whole, "queue"))

    async def checked(kv: Client) -> T:
        if (await kv.get(keys.last)).entry is None:
            message = advice("there is no queue {}: `paxoskv queues` lists all", shown(whole))
            raise Failure(NOT_MET, "no_such_queue", message)
        return await work(Operations(kv, keys.base, described(keys.base)))

    return perform(client, checked)


def _to_number(text: str | None, is_for_all: bool) -> int | None:
    """Return the number of an item, or None for all parked ones. Raises: UsageError."""
    if (text is None) != is_for_all:
        raise click.UsageError("Give either the NUMBER of an item, or --parked for all parked items.")
    try:
        return None if text is None else queue_tending.to_number(text)
    except ValueError as error:
        raise click.UsageError(f"{error}.") from None


def _to_time(text: str) -> datetime:
    """Raises: UsageError."""
    try:
        time = datetime.fromisoformat(text)
    except ValueError:
        time = None
    if time is None or time.tzinfo is None:
        raise click.UsageError(f"--at needs a time with its zone, such as 2030-01-31T06:00+01:00, not {text!r:.60}.")
    return time
