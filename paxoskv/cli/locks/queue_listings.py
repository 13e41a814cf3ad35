"""The tables and documents of `queues`: all queues, and the keys or the items of one."""

from collections.abc import AsyncIterator, Sequence
from datetime import datetime
from typing import Any

import click
from msgspec.structs import asdict

from paxoskv.cli.common.output import blob_field, escape, print_document, print_message, table, time_text
from paxoskv.cli.common.progress import ProgressLine
from paxoskv.client.admin.queue_listing import ListedKey, Page, State
from paxoskv.kv.recipe_keys.lock_holders import VALUE_BYTES
from paxoskv.kv.recipe_keys.queue_reports import QueueReport
from paxoskv.recipes.queue.items import Item


async def collected[T](pages: AsyncIterator[Page[T]]) -> list[T]:
    """Return the rows of all pages, and show meanwhile how many there are."""
    rows: list[T] = []
    progress = ProgressLine()
    try:
        async for page in pages:
            rows += page.rows
            progress.show(f"{len(rows):,} listed")
    finally:
        progress.end()
    return rows


def print_queues(reports: Sequence[QueueReport], as_json: bool) -> None:
    """Print the counts of each queue."""
    if as_json:
        print_document({"queues": list(map(_queue_document, reports)), "count": len(reports)})
    else:
        heading = "QUEUE", "WAITING", "READY", "CLAIMED", "RETRYING", "PARKED", "OLDEST READY", "NOTE"
        _print_table(heading, list(map(_queue_row, reports)), "no queue was found")


def print_keys(keys: Sequence[ListedKey], as_json: bool) -> None:
    """Print the keys of a queue with their schedules."""
    if as_json:
        print_document({"keys": list(map(_key_document, keys)), "count": len(keys)})
    else:
        _print_table(("KEY", "SCHEDULE", "DUE", "VALUE", "ERROR"), list(map(_key_row, keys)), "no key was found")


def print_items(items: Sequence[Item], state: State | None, as_json: bool) -> None:
    """Print the items of a queue that are in a state, or all."""
    if as_json:
        print_document({state or "items": list(map(_item_document, items)), "count": len(items)})
    else:
        heading = "NUMBER", "STATE", "ATTEMPTS", "KEY", "DUE", "NEXT ATTEMPT", "VALUE", "ERROR"
        _print_table(heading, list(map(_item_row, items)), f"no {f'{state} ' if state else ''}item was found")


def _print_table(heading: Sequence[str], rows: Sequence[Sequence[str]], if_empty: str) -> None:
    if rows:
        click.echo(table([heading, *rows]))
    else:
        print_message(if_empty)


def _queue_document(report: QueueReport) -> dict[str, Any]:
    fields = asdict(report)
    return {**blob_field("name", fields.pop("name")), **fields}


def _queue_row(report: QueueReport) -> Sequence[str]:
    counts = report.waiting, report.ready, report.claimed, report.retrying, report.parked
    age = "-" if report.oldest_ready_s is None else f"{report.oldest_ready_s:,.1f} s"
    troubles = [f"{count:,} {trouble}" for trouble, count in report.troubles.items()]
    note = ", ".join(["paused"] * report.is_paused + troubles)
    return escape(report.name), *(f"{count:,}" for count in counts), age, note


def _key_document(listed: ListedKey) -> dict[str, Any]:
    fields = listed._asdict()
    return {"key": fields.pop("key"), **blob_field("value", fields.pop("value")), **fields}


def _key_row(listed: ListedKey) -> Sequence[str]:
    times = f"{listed.cron} {listed.timezone or 'UTC'}" if listed.cron else "once"
    return listed.key, times, _time_text(listed.due_s), _start_of(listed.value), listed.error or "-"


def _item_document(item: Item) -> dict[str, Any]:
    return {
        "number": item.number,
        "id": item.id,
        "state": item.state,
        **blob_field("value", item.value),
        "attempts": item.attempts,
        "key": item.key,
        "due_s": item.due and item.due.timestamp(),
        "next_attempt_s": item.next_attempt and item.next_attempt.timestamp(),
        "error": item.error,
        "earlier": item.earlier,
    }


def _item_row(item: Item) -> Sequence[str]:
    state = item.state + f" (and {item.earlier:,} earlier)" * bool(item.earlier)
    facts = str(item.number), state, str(item.attempts), item.key or "-"
    return *facts, _moment_text(item.due), _moment_text(item.next_attempt), _start_of(item.value), item.error or "-"


def _moment_text(moment: datetime | None) -> str:
    return "-" if moment is None else _time_text(moment.timestamp())


def _time_text(time_s: float) -> str:
    try:
        return time_text(time_s)
    except OverflowError, ValueError, OSError:  # such as `datetime.max`, which the local zone may move to year 10000
        return f"{time_s:.0f} s after 1970"


def _start_of(value: bytes) -> str:
    return escape(value[:VALUE_BYTES]) + "..." * (len(value) > VALUE_BYTES)
