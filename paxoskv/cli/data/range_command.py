"""`range`: the keys of a prefix or an interval."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing
from itertools import islice
from operator import attrgetter
from typing import Any, NoReturn
lazy import sqlite3

import click
from msgpack import unpackb

from paxoskv.aio import Client, Continuation, Entry
from paxoskv.cli.common.async_runner import perform
from paxoskv.cli.common.failures import DONE, Unfinished, unwritable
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
    print_entries,
    print_result,
)
from paxoskv.cli.common.wildcard_hint import hint_at_wildcard
from paxoskv.client.ops import ORDERS, Order
from paxoskv.client.results import CountOfKeys
from paxoskv.errors import PaxoskvError
from paxoskv.internal.msgpack_encoder import pack

PAGE_ENTRIES = 1000
_PAGE_BYTES = 128 << 10
_OPENING = '{"entries": ['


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
    sort_by: Order | None,
    **others: Any,
) -> int:
    """Print the keys that begin with PREFIX and their values, in order of the keys: KEY, a tab, VALUE.

    An empty PREFIX ("") means all keys. Long ranges are read in pages of 1,000 keys, all at one revision.
    A long range is sorted in temporary files of its size, or of up to three times that for a sort by value. With a
    --limit of at most 1,000 it is sorted in memory.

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
    prefix = which.get("prefix", b"")
    if is_count:
        if any(one not in (None, False) for one in (limit, descending, keys_only, after, min_revision, sort_by)):
            raise click.UsageError(
                "--count can only be combined with --end, --revision, --consistency and the filters."
            )
        result = perform(client, lambda kv: kv.count(**which))
        print_result(client.as_json, {"count": result.keys, **place(result)}, result.keys)
        hint_at_wildcard(prefix, result.keys)
        return DONE
    listing = _Listing(client.as_json, keys_only)
    if sort_by is not None:
        if after is not None or min_revision is not None:
            raise click.UsageError("--sort-by cannot be used with --after or --min-revision.")
        sort = _sort_in_memory if limit is not None and limit <= PAGE_ENTRIES else _sort_on_disk
        sort(client, listing, sort_by, descending, limit or 0, **which)
    else:
        last = None if after is None else to_bytes(after, is_base64)
        which |= {"after": last, "descending": descending, "min_revision": min_revision}
        perform(client, lambda kv: _read(kv, listing, limit, **which))
    hint_at_wildcard(prefix, listing.count)
    return DONE


class _Listing:
    """Prints entries as they arrive, also in JSON, so that memory does not grow with the range."""

    def __init__(self, as_json: bool, keys_only: bool) -> None:
        self.keys_only = keys_only
        self.count = 0
        self.as_json = as_json

    def add(self, entries: Sequence[Entry]) -> None:
        if not self.as_json:
            print_entries(entries, self.keys_only)
        else:
            for at in range(0, len(entries), PAGE_ENTRIES):
                documents = [entry_document(entry, self.keys_only) for entry in entries[at : at + PAGE_ENTRIES]]
                sys.stdout.write((", " if self.count or at else _OPENING) + json.dumps(documents)[1:-1])
        self.count += len(entries)

    def end(self, **fields: Any) -> None:
        if self.as_json:
            click.echo(f"{'' if self.count else _OPENING}], {json.dumps({'count': self.count, **fields})[1:]}")

    def fail(self, error: PaxoskvError) -> NoReturn:
        if not (self.as_json and self.count):
            raise error
        sys.stdout.write("], ")
        raise Unfinished from error


def _sort_in_memory(
    client: ClientOptions, listing: _Listing, by: Order, descending: bool, limit: int, **which: Any
) -> None:
    """Print the first few entries. The node sends only the best ones of each page."""
    which |= {"by": by, "descending": descending, "limit": limit, "keys_only": listing.keys_only}
    result = perform(client, lambda kv: kv.sorted_range(**which))
    listing.add(result.entries)
    listing.end(total=result.total, more=result.more, **place(result))


def _sort_on_disk(
    client: ClientOptions, listing: _Listing, by: Order, descending: bool, limit: int, **which: Any
) -> None:
    """Print any number of entries. SQLite sorts them in temporary files, once they outgrow a few megabytes."""

    async def fetch(kv: Client) -> CountOfKeys:
        count = await kv.count(**{**which, "created": (0, 0), "modified": (0, 0)})
        pages = kv._pages(
            descending=descending,
            limit=limit + 1 if limit and by == "key" else None,
            keys_only=listing.keys_only and by != "value",
            **{**which, "revision": count.revision or None},
        )
        async for page in pages:
            shown = [entry._replace(value=b"") for entry in page] if listing.keys_only and by == "value" else page
            rows = zip(map(attrgetter("key"), page), map(attrgetter(by), page), map(pack, shown), strict=True)
            database.executemany("INSERT INTO entries VALUES (?, ?, ?)", rows)
        return count

    try:
        with closing(sqlite3.connect("")) as database:
            database.execute("CREATE TABLE entries (key, field, entry)")
            count = perform(client, fetch)  # print afterwards, because Ctrl-C cannot interrupt a busy event loop
            order = f"field {'DESC' if descending else 'ASC'}, key"
            database.execute(f"CREATE INDEX sorted ON entries ({order})")  # So the sort does not copy the entries.
            rows = database.execute(f"SELECT entry FROM entries INDEXED BY sorted ORDER BY {order}")
            for page in _pages_of(islice(rows, min(limit, sys.maxsize) if limit else None)):
                listing.add(page)
            listing.end(total=count.keys, more=rows.fetchone() is not None, **place(count))
    except sqlite3.OperationalError as error:
        raise unwritable(
            "a temporary file for the sort (set TMPDIR to another folder)", OSError(0, str(error))
        ) from None


def _pages_of(rows: Iterable[tuple[bytes]]) -> Iterator[list[Entry]]:
    """Yield packed entries in pages, so that memory does not grow with the range."""
    page: list[Entry] = []
    size_bytes = 0
    for (packed,) in rows:
        page.append(Entry._make(unpackb(packed)))
        if (size_bytes := size_bytes + len(packed)) >= _PAGE_BYTES:
            yield page
            page, size_bytes = [], 0
    yield page


async def _read(kv: Client, listing: _Listing, limit: int | None, **arguments: Any) -> None:
    """Print at most `limit` entries, page by page. arguments: others for `Client.range`."""
    continuation: Continuation | None = None
    while True:
        size = PAGE_ENTRIES if limit is None else min(limit - listing.count, PAGE_ENTRIES)
        try:
            page = await kv.range(continuation=continuation, limit=size, keys_only=listing.keys_only, **arguments)
        except PaxoskvError as error:
            listing.fail(error)
        listing.add(page.entries)
        continuation = page.continuation
        if continuation is None or listing.count == limit:
            break
    # Only JSON shows `more`, and the search for another key may be long.
    more = listing.as_json and await _has_more(kv, listing, continuation, **arguments)
    listing.end(more=more, **place(page), **age(page.age_s))


async def _has_more(kv: Client, listing: _Listing, continuation: Continuation | None, **arguments: Any) -> bool:
    """Return whether another key follows. After a page of the past or with a filter, none may."""
    while continuation is not None:
        try:
            page = await kv.range(continuation=continuation, limit=1, keys_only=True, **arguments)
        except PaxoskvError as error:
            listing.fail(error)
        if page.entries:
            return True
        continuation = page.continuation
    return False
