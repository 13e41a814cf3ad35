"""Chooses the keys of a file to import, and holds them back until the whole file has been checked."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from tempfile import SpooledTemporaryFile
from typing import NamedTuple

from msgspec import msgpack

from paxoskv.cli.common.failures import UsageFailure
from paxoskv.cli.common.options import shown
from paxoskv.cli.common.progress import ProgressLine
from paxoskv.cli.migration.import_parser import BadLine, Line
from paxoskv.kv.operations import TTL_MS_MAX

BATCH_KEYS = 128
"""Keys per transaction: as many as it may have operations."""

BATCH_BYTES = 256 << 10

MEMORY_BYTES_MAX = 32 << 20
"""More batches than this wait in a temporary file, which has no name and ends with the process."""

LEASED = "with a lease or a TTL"
"""The reason for skipping a key that would become permanent."""
_EXPIRED = "expired"

_decode = msgpack.Decoder(tuple[float, list[Line]]).decode


class ImportOptions(NamedTuple):
    """The options for a file. strip: the prefix to remove from every key. add: the prefix to add.

    skip_leased: None if the user has not said what becomes of the keys of leases.
    """

    overwrite: bool
    skip_leased: bool | None
    strip: bytes
    add: bytes
    from_line: int
    keep_ttl: bool
    allow_empty: bool


def chosen(lines: Iterable[Line], rules: ImportOptions, skipped: Counter[str]) -> Iterator[Line]:
    """Yield the lines to import, with their new keys, and count the others by reason. Raises: BadLine."""
    for line in lines:
        if why := _why_skipped(line, rules):
            skipped[why] += 1
            continue
        if not line.key.startswith(rules.strip):
            raise BadLine(line.number, f"key {shown(line.key)} does not begin with {shown(rules.strip)}")
        key = rules.add + line.key.removeprefix(rules.strip)
        if not key:
            raise BadLine(line.number, f"key {shown(line.key)} is empty without its prefix")
        line.key = key
        if not rules.keep_ttl:
            line.ttl_s = None
        yield line


def _why_skipped(line: Line, rules: ImportOptions) -> str | None:
    """Raises: BadLine for a TTL that is to be kept, but cannot be read or stored."""
    if line.number < rules.from_line:
        return f"before line {rules.from_line}"
    if not line.has_lease:
        return None
    if line.ttl_s is None and not line.bad_ttl:
        return None if rules.skip_leased is False else LEASED
    if not rules.keep_ttl:
        return LEASED if rules.skip_leased else None
    is_too_long = (line.ttl_s or 0) * 1000 > TTL_MS_MAX  # as from a Unix time in milliseconds
    if line.bad_ttl or is_too_long:
        problem = line.bad_ttl or f"key {shown(line.key)} would live for over 100 years: check the unit of its expiry"
        raise BadLine(line.number, f"{problem}. To make the keys permanent, use --no-keep-ttl")
    return None if line.ttl_s else _EXPIRED


@contextmanager
def spooled(lines: Iterable[Line], skipped: Counter[str], progress: ProgressLine) -> Iterator[Iterator[list[Line]]]:
    """Read all lines, and give their batches to the block. So a fault in the last line prevents the first write.

    Raises: UsageFailure, and what reading the lines raises.
    """
    with SpooledTemporaryFile(MEMORY_BYTES_MAX, prefix="paxoskv-") as spool:
        sizes: list[int] = []
        key_count = 0
        for batch in _batches(lines):
            try:
                sizes.append(spool.write(msgpack.encode((time.monotonic(), batch))))
                spool.flush()
            except OSError as error:
                with suppress(OSError):  # Closing tries the same write again, and its error would hide this one.
                    spool.close()
                problem = f"cannot keep the keys in a temporary file: {error.strerror or error}"
                raise UsageFailure(f"{problem}. Set TMPDIR to a writable directory with room for them") from None
            key_count += len(batch)
            progress.show(f"import: {key_count:,} keys read")
        spool.seek(0)
        yield _aged((_decode(spool.read(size)) for size in sizes), skipped)


def _aged(batches: Iterable[tuple[float, list[Line]]], skipped: Counter[str]) -> Iterator[list[Line]]:
    """Take the time since a batch was read off its TTLs, so that a slow input or cluster prolongs no key's life."""
    for read_s, batch in batches:
        waited_s = time.monotonic() - read_s
        for line in batch:
            if line.ttl_s is not None:
                line.ttl_s -= waited_s
        alive = [line for line in batch if line.ttl_s is None or line.ttl_s > 0]
        if len(alive) < len(batch):
            skipped[_EXPIRED] += len(batch) - len(alive)
        if alive:
            yield alive


def _batches(lines: Iterable[Line]) -> Iterator[list[Line]]:
    """Yield batches of lines that fit in a transaction. No batch has the same key twice."""
    batch: dict[bytes, Line] = {}
    size = 0
    for line in lines:
        if batch and (line.key in batch or len(batch) == BATCH_KEYS or size + len(line.value) > BATCH_BYTES):
            yield list(batch.values())
            batch, size = {}, 0
        batch[line.key] = line
        size += len(line.value)
    if batch:
        yield list(batch.values())
