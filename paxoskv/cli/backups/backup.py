"""`backup`: save the state of a running cluster in one file."""

from __future__ import annotations

import logging
import os
import socket
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Literal

import click

from paxoskv.aio import Client
from paxoskv.backup.destinations import Destination
from paxoskv.backup.rotation import name_at, rotate
from paxoskv.backup.schema import BackupDamaged
from paxoskv.cli.backups.standard_streams import destination_of
from paxoskv.cli.common.async_runner import connected, run_loop
from paxoskv.cli.common.atomic_files import STANDARD_STREAM, FileName, print_written
from paxoskv.cli.common.failures import CORRUPT, DONE, USAGE, Failure, UsageFailure, unwritable
from paxoskv.cli.common.options import ClientOptions, client_options
from paxoskv.cli.common.output import count_text, print_document
from paxoskv.cli.common.progress import ProgressLine
from paxoskv.cli.common.relayed_advice import message_of
from paxoskv.client import internals_for_recipes
from paxoskv.client.admin.backup import LOGGER
from paxoskv.client.results import BackupResult
from paxoskv.errors import DiskFull, NoAnswer, PaxoskvError
from paxoskv.internal.advice import advice
from paxoskv.net import protocol


@click.command("backup")
@click.argument("path", metavar="FILE", type=FileName(takes_stream=True))
@click.option("--overwrite", is_flag=True, help="If FILE exists, replace it atomically when the backup is complete.")
@click.option(
    "--keep-days",
    type=click.IntRange(min=1),
    metavar="N",
    help="FILE is a folder: add a backup to it, and keep the newest of each of the last N days that have one.",
)
@click.option(
    "--consistency",
    type=click.Choice(["linearizable", "stale"]),
    default="linearizable",
    help="stale backs up one node's state, even without a quorum (default: linearizable).",
)
@client_options()
def backup_command(
    client: ClientOptions,
    path: Path,
    overwrite: bool,
    keep_days: int | None,
    consistency: Literal["linearizable", "stale"],
) -> int:
    """Save all keys and leases at one revision to FILE, an SQLite database.

    The backup is taken from one of the --endpoints, preferably a follower. FILE appears once it is complete and
    verified. Use - for standard output. `paxoskv restore` creates a new cluster from a backup.

    \b
      paxoskv backup monday.db
      (umask 077; paxoskv backup - | gzip > monday.db.gz)
      paxoskv backup --keep-days 14 /mnt/backups

    --keep-days is for a daily schedule. It records each run as the job paxoskv-backup.keep-days, so that `doctor` warns
    when backups fail or stop. If the folder has no room, the oldest backups are deleted first, but never the last two.
    A file is never deleted if it has another kind of name, or if its name is a date in the future.
    """
    if keep_days:
        if path == STANDARD_STREAM or os.path.isfile(path):
            raise UsageFailure(f"--keep-days needs a folder, and {path} is not one")
        # Two runs in one second have the same name.
        path, overwrite = path / name_at(time.time()), True
    progress = ProgressLine()

    def show(received: int, size: int) -> None:
        progress.show(f"backup: {received >> 20:,} of {size >> 20:,} MiB" if received < size else "backup: verifying")

    def warn(text: str) -> None:
        progress.print(advice("warning: {}", text))

    async def back_up(file: Destination, kv: Client) -> BackupResult:
        save = partial(kv._backup, file, consistency, show)
        return await (_recorded(kv, rotate(path, keep_days, save, warn), warn) if keep_days else save())

    try:
        with _warnings_to(warn), _explained(path, consistency), destination_of(path, overwrite, client.as_json) as file:
            made = run_loop(connected(client, partial(back_up, file)))
    finally:
        progress.end()
    if client.as_json:
        print_document({"file": str(path), **made._asdict()})
    else:
        keys = count_text(made.keys, "key")
        print_written(path, f"revision {made.revision}, {keys}, {made.size_bytes:,} bytes, from node {made.node}")
    return DONE


@contextmanager
def _warnings_to(warn: Callable[[str], None]) -> Iterator[None]:
    """Show what `Client.backup` logs about its file like the command's other warnings."""

    class Handler(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            warn(record.getMessage())

    logger, handler = logging.getLogger(LOGGER), Handler()
    logger.addHandler(handler)
    try:
        yield
    finally:
        logger.removeHandler(handler)


@contextmanager
def _explained(path: Path, consistency: str) -> Iterator[None]:
    """Give the errors of a backup their remedies and exit codes."""
    try:
        yield
    except NoAnswer as error:  # `client_options` adds this advice to the other errors of a missing quorum
        if consistency == "stale":
            raise
        raise type(error)(f"{error}. Without a quorum, --consistency stale saves the state of one node") from error
    except PaxoskvError:  # some of these are also OSErrors
        raise
    except BackupDamaged as error:
        raise Failure(CORRUPT, "corrupt", f"the backup did not read back as it was written: {error}") from None
    except FileExistsError as error:
        raise Failure(
            USAGE, "exists", f"{error.filename}: {error.strerror}. Choose another name, or use --overwrite"
        ) from None
    except OSError as error:
        raise unwritable(error.filename or path, error) from None


async def _recorded(kv: Client, backup: Awaitable[BackupResult], warn: Callable[[str], None]) -> BackupResult:
    """Take a backup, and tell the cluster how it has ended."""
    began_s = time.monotonic()

    async def record(error: str) -> None:
        duration_ms = round((time.monotonic() - began_s) * 1000)
        try:
            await internals_for_recipes.read(
                kv, tuple, protocol.RECORD_BACKUP, duration_ms, socket.gethostname(), os.getpid(), error
            )
        except PaxoskvError as problem:
            warn(
                advice(
                    "this run was not recorded, so `paxoskv doctor` and the alerts do not know of it: {}",
                    message_of(problem),
                )
            )

    try:
        made = await backup
    except (DiskFull, BackupDamaged) as error:
        await record(str(error))
        raise
    except PaxoskvError:  # the cluster could not record this either, so the job becomes overdue
        raise
    except OSError as error:
        await record(f"cannot write the backup: {error.strerror}")
        raise
    await record("")
    return made
