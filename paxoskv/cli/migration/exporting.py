"""`export`: print keys as JSON Lines, all at one revision."""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import click

from paxoskv.aio import Client, Continuation, Entry
from paxoskv.cli.common.async_runner import perform
from paxoskv.cli.common.atomic_files import STANDARD_STREAM, FileName, replaced
from paxoskv.cli.common.failures import DONE, NOT_MET, Failure
from paxoskv.cli.common.options import ClientOptions, client_options
from paxoskv.cli.common.output import OutputLost, count_text, entry_document, escape, print_result
from paxoskv.cli.common.progress import ProgressLine
from paxoskv.cli.common.wildcard_hint import hint_at_wildcard
from paxoskv.cli.migration.export_stream import ExportStream
from paxoskv.errors import Compacted
from paxoskv.internal.advice import advice
from paxoskv.internal.file_modes import Content

Write = Callable[[str], object]


@click.command("export")
@click.argument("prefix", default="")
@click.option("--file", "path", type=FileName(takes_stream=True), help="Write to a private FILE instead of stdout.")
@client_options()
def export_command(client: ClientOptions, prefix: str, path: Path | None) -> int:
    """Print the keys that start with PREFIX, or all keys, as JSON Lines for `paxoskv import`.

    All keys are read at one revision. With --file, FILE is created or replaced only when the export is complete. On
    standard output, an export that does not finish ends inside a line, which `import` refuses. A key with a TTL has its
    remaining seconds in ttl_s.

    \b
      paxoskv export config/ > config.jsonl
      paxoskv export --file monday.jsonl
    """
    progress = ProgressLine()
    try:
        if path in (None, STANDARD_STREAM):
            _print(client, os.fsencode(prefix), progress)
            return DONE
        keys, revision = perform(client, lambda kv: _save(kv, os.fsencode(prefix), path, progress))
    except Compacted as error:
        raise Failure(
            NOT_MET,
            "compacted",
            advice(
                "the export is incomplete because its revision was compacted ({}). Try again, export fewer keys at a"
                " time, or use `paxoskv backup`, which compaction does not affect",
                error,
            ),
        ) from None
    finally:
        progress.end()
    print_result(
        client.as_json,
        {"file": str(path), "keys": keys, "revision": revision},
        escape(f"{path}: revision {revision}, {count_text(keys, 'key')}"),
    )
    return DONE


def _print(client: ClientOptions, prefix: bytes, progress: ProgressLine) -> None:
    """Export to standard output. Raises: PaxoskvError, OutputLost."""
    stream = ExportStream()
    try:
        perform(client, lambda kv: _write(kv, prefix, stream.write, progress))
    except OutputLost:
        raise
    except Exception:
        if client.as_json:  # The error follows as a line of its own, which `import` refuses.
            with suppress(OutputLost):
                stream.finish()
        raise
    stream.finish()


async def _save(kv: Client, prefix: bytes, path: Path, progress: ProgressLine) -> tuple[int, int]:
    """Export to a file. The draft is gone before the client closes, which a second signal may cut short."""
    with replaced(path, Content.CONFIDENTIAL) as file:
        return await _write(kv, prefix, file.write, progress)


async def _write(kv: Client, prefix: bytes, write: Write, progress: ProgressLine) -> tuple[int, int]:
    """Write all keys, a page at a time; return how many they are, and the revision. Raises: Compacted."""
    keys = 0
    continuation: Continuation | None = None
    while True:
        page = await kv.range(prefix, continuation=continuation)
        write("".join(f"{json.dumps(document)}\n" for document in await _documents(kv, page.entries)))
        keys += len(page.entries)
        continuation = page.continuation
        if continuation is None:
            hint_at_wildcard(prefix, keys)
            return keys, page.revision
        progress.show(f"export: {keys:,} keys")


async def _documents(kv: Client, entries: Sequence[Entry]) -> list[dict[str, Any]]:
    """Describe entries, with the remaining time of those that expire.

    The lease field of such an entry is its deadline in milliseconds, so one request tells the time of all.
    """
    documents = [entry_document(entry) for entry in entries]
    if last := max((entry.lease for entry in entries if entry.expires), default=0):
        last_s = (await kv.time_to_live(last)).remaining_s
        for entry, document in zip(entries, documents, strict=True):
            if entry.expires:
                document["ttl_s"] = max(0.0, round(last_s - (last - entry.lease) / 1000, 3))
    return documents
