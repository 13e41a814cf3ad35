"""`delete` and `compact`: remove keys, and their history."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import click

from paxoskv.aio import Client, DeleteRangeResult, DeleteResult, Entry
from paxoskv.cli.common.async_runner import perform
from paxoskv.cli.common.failures import DONE, NOT_MET, Failure
from paxoskv.cli.common.options import (
    ClientOptions,
    all_option,
    base64_option,
    bounded_span,
    check_raw,
    client_options,
    end_option,
    from_key_option,
    prefix_option,
    print_value,
    raw_option,
    read_value,
    shown,
)
from paxoskv.cli.common.output import (
    entry_document,
    optional_document,
    place,
    print_document,
    print_entries,
    print_message,
    print_result,
)
from paxoskv.cli.common.wildcard_hint import hint_at_wildcard
from paxoskv.errors import PermissionDenied
from paxoskv.internal.advice import advice
from paxoskv.internal.command_lines import command_line
from paxoskv.kv.recipe_keys import wait_queues


@click.command("delete")
@click.argument("key")
@prefix_option
@end_option
@from_key_option
@all_option
@click.option("--with-locks", is_flag=True, help="Allow a range in which a lock is held. Its holder loses it.")
@click.option("--limit", type=click.IntRange(min=0), help="Delete at most this many keys.")
@click.option("--expect", metavar="VALUE", help="Require that KEY has this value. - reads it from standard input.")
@click.option("--revision", type=click.IntRange(min=1), help="Require that KEY was last modified at this revision.")
@click.option("--previous", is_flag=True, help="Print the deleted values.")
@raw_option
@base64_option
@client_options()
def delete_command(
    client: ClientOptions,
    key: str,
    is_prefix: bool,
    end: str | None,
    is_from_key: bool,
    is_all: bool,
    with_locks: bool,
    limit: int | None,
    expect: str | None,
    revision: int | None,
    previous: bool,
    is_raw: bool,
    is_base64: bool,
) -> int:
    """Delete KEY. The exit code is 1 if it does not exist, or does not meet the condition.

    A range of keys is deleted at one revision, whatever its size. An empty KEY or END needs --all, because it is often
    a variable that was not set. A range in which you can see a held lock, election or job needs --with-locks.

    \b
      paxoskv delete config/color
      paxoskv delete owner --expect me    only if it still has this value
      paxoskv delete jobs/ --prefix
      paxoskv delete a --range c          from a up to but excluding c
    """
    where = bounded_span(key, is_prefix, end, is_from_key, is_base64, is_all)
    check_raw(is_raw, client.as_json, has_value=previous and "key" in where)
    if expect is not None and revision is not None:
        raise click.UsageError("Give --expect or --revision, not both.")
    if "key" in where:
        if limit is not None:
            raise click.UsageError("--limit requires --prefix or --range.")
        condition: dict[str, Any] = {} if revision is None else {"revision": revision}
        if expect is not None:
            condition["expect"] = read_value(expect, is_base64)
        result = perform(client, lambda kv: kv.delete(where["key"], previous=previous, **condition))
        _print_one(client, result, previous, is_raw)
        if not result.deleted:
            other = "".join(f" or does not match --{name}" for name in condition)
            print_message(f"key {shown(where['key'])} does not exist{other}, nothing was deleted")
        return DONE if result.deleted else NOT_MET
    if expect is not None or revision is not None:
        raise click.UsageError("--expect and --revision apply to one key, not to --prefix or --range.")

    async def delete_range(kv: Client) -> DeleteRangeResult:
        if not with_locks and limit != 0:
            await _refuse_held_locks(kv, where, limit)
        return await kv.delete_range(**where, limit=limit, previous=previous, everything=is_all)

    outcome = perform(client, delete_range)
    hint_at_wildcard(where.get("prefix", b""), outcome.deleted or outcome.more)
    return _print_several(client, outcome, previous)


@click.command("compact")
@click.argument("revision", type=click.IntRange(min=1))
@client_options()
def compact_command(client: ClientOptions, revision: int) -> int:
    """Discard the values from before REVISION, and the changes up to it.

    Older revisions can no longer be read or watched. Current values are not affected.
    """
    result = perform(client, lambda kv: kv.compact(revision))
    print_result(
        client.as_json,
        {"compacted_revision": revision, **place(result)},
        f"compacted the history before revision {revision}",
    )
    return DONE


async def _refuse_held_locks(kv: Client, where: Mapping[str, Any], limit: int | None) -> None:
    """Raises: Failure if the deletion would free a lock, whose next holder would then work beside the present one."""
    with suppress(PermissionDenied):  # A role may allow deleting keys without reading them.
        async for entry in kv.scan(**where, limit=limit, keys_only=True):
            if entry.lease and (name := _lock_name(entry)):
                message = advice(
                    "the lock {} is held, so nothing was deleted: see `{}`. Wait for its release, or pass --with-locks",
                    shown(name),
                    command_line("paxoskv locks", name),
                )
                raise Failure(NOT_MET, "lock_held", message)


def _lock_name(entry: Entry) -> bytes | None:
    """Return the name of the lock, election or job that a key with a lease holds or awaits, or None."""
    name, kind = wait_queues.split(entry.key[: entry.key.rfind(b"/") + 1])
    if name and kind in wait_queues.KINDS:
        return name
    return wait_queues.etcd_lock_name(entry.key, entry.lease) if wait_queues.is_random(entry.lease) else None


def _print_one(client: ClientOptions, result: DeleteResult, previous: bool, is_raw: bool) -> None:
    if client.as_json:
        before: dict[str, Any] = {"previous": optional_document(result.previous)} if previous else {}
        print_document({"deleted": result.deleted, **place(result), **before})
    elif result.previous is not None:
        print_value(result.previous.value, is_raw)
    elif result.deleted:
        click.echo(f"deleted, revision {result.revision}")


def _print_several(client: ClientOptions, result: DeleteRangeResult, previous: bool) -> int:
    if client.as_json:
        before = {"previous": [entry_document(entry) for entry in result.previous]} if previous else {}
        print_document({"deleted": result.deleted, "more": result.more, **place(result), **before})
    elif previous:
        print_entries(result.previous)
    elif result.deleted:
        rest = ", there are more" if result.more else ""
        click.echo(f"deleted {result.deleted}, revision {result.revision}{rest}")
    if not result.deleted:
        print_message(f"{'--limit is 0' if result.more else 'there are no such keys'}, nothing was deleted")
        return NOT_MET
    return DONE
