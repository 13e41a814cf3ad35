"""`range`: the keys of a prefix or an interval."""

from __future__ import annotations

from typing import Any

import click

from paxoskv.cli.common.failures import DONE
from paxoskv.cli.common.options import (
    ClientOptions,
    base64_option,
    client_options,
    end_option,
    read_options,
    span,
    to_bytes,
)
from paxoskv.cli.common.output import (
    age,
    entry_document,
    place,
    print_document,
    print_entries,
    print_message,
    print_result,
)
from paxoskv.cli.common.runner import perform
from paxoskv.client import Client, Continuation
from paxoskv.client.ops import ORDERS

PAGE_ENTRIES = 1000


@click.command("range")
@click.argument("key", metavar="PREFIX")
@end_option
@click.option("--limit", type=click.IntRange(min=1), help="Print at most this many keys.")
@click.option("--sort-by", type=click.Choice(ORDERS), help="Sort by this field; JSON also has the total count.")
@click.option("--descending", is_flag=True, help="Print in descending order.")
@click.option("--keys-only", is_flag=True, help="Print no values.")
@click.option("--count", "is_count", is_flag=True, help="Print only how many keys there are.")
@click.option("--after", metavar="KEY", help="Start after this key, to continue a listing.")
@click.option("--created-since", type=click.IntRange(min=1), metavar="R", help="Created at R or later.")
@click.option("--modified-since", type=click.IntRange(min=1), metavar="R", help="Changed at R or later.")
@base64_option
@read_options
@client_options()
def range_command(
    client: ClientOptions,
    key: str,
    end: str | None,
    is_count: bool,
    is_base64: bool,
    created_since: int | None,
    modified_since: int | None,
    after: str | None,
    limit: int | None,
    descending: bool,
    keys_only: bool,
    min_revision: int | None,
    sort_by: str | None,
    **others: Any,
) -> int:
    """Print the keys that begin with PREFIX and their values, in order of the keys: KEY, a tab, VALUE.

    An empty PREFIX ("") means all keys. Long ranges are read in pages of 1,000 keys, all at one revision.

    \b
      paxoskv range config/
      paxoskv range a --end c                     from a up to but excluding c
      paxoskv range log/ --descending --limit 1   the last one
      paxoskv range jobs/ --sort-by created       the oldest first
      paxoskv range jobs/ --count
      paxoskv range "" --revision 17              all keys at that revision
    """
    which = span(key, end is None, end, is_base64) | others
    which |= {"created": (created_since or 0, 0), "modified": (modified_since or 0, 0)}
    if is_count:
        if any(one not in (None, False) for one in (limit, descending, keys_only, after, min_revision, sort_by)):
            raise click.UsageError(
                "--count can only be combined with --end, --revision, --consistency and the filters."
            )
        result = perform(client, lambda kv: kv.count(**which))
        print_result(client.as_json, {"count": result.keys, **place(result)}, result.keys)
        return DONE
    if sort_by is not None:
        if after is not None or min_revision is not None:
            raise click.UsageError("--sort-by cannot be used with --after or --min-revision.")
        return _sorted(client, keys_only, by=sort_by, limit=limit or 0, descending=descending, **which)
    last = None if after is None else to_bytes(after, is_base64)
    which |= {"after": last, "descending": descending, "min_revision": min_revision}
    document = perform(client, lambda kv: _read(kv, client.as_json, limit, keys_only, **which))
    if client.as_json:
        print_document(document)
    if not document["count"] and key.endswith("*") and end is None:
        print_message(f"no key begins with {key!r}, and a prefix has no wildcard: leave the * out")
    return DONE


def _sorted(client: ClientOptions, keys_only: bool, **arguments: Any) -> int:
    result = perform(client, lambda kv: kv.sorted_range(keys_only=keys_only, **arguments))
    if client.as_json:
        entries = [entry_document(entry, keys_only) for entry in result.entries]
        counts = {"count": len(entries), "total": result.total, "more": result.more}
        print_document({"entries": entries, **counts, **place(result)})
    else:
        print_entries(result.entries, keys_only)
    return DONE


async def _read(kv: Client, as_json: bool, limit: int | None, keys_only: bool, **arguments: Any) -> dict[str, Any]:
    """Read at most `limit` entries, page by page. Print them, or with `as_json` collect them in the returned document.

    arguments: the other arguments of `Client.range`.
    """
    entries: list[dict[str, Any]] = []
    count = 0
    continuation: Continuation | None = None
    while True:
        size = PAGE_ENTRIES if limit is None else min(limit - count, PAGE_ENTRIES)
        page = await kv.range(continuation=continuation, limit=size, keys_only=keys_only, **arguments)
        if as_json:
            entries += [entry_document(entry, keys_only) for entry in page.entries]
        else:
            print_entries(page.entries, keys_only)
        count += len(page.entries)
        continuation = page.continuation
        if continuation is None or count == limit:
            return {"entries": entries, "count": count, "more": page.more, **place(page), **age(page.age_s)}
