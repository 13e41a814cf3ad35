"""`backup`: save the state of a running cluster in one file."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Literal

import click

from paxoskv.backup.founding import NotEmpty
from paxoskv.backup.schema import BackupDamaged, NotABackup
from paxoskv.cli.common.atomic_files import FileName, print_written, written_to
from paxoskv.cli.common.failures import CORRUPT, DONE, USAGE, Failure, UsageFailure, unwritable
from paxoskv.cli.common.options import ClientOptions, client_options
from paxoskv.cli.common.output import print_document
from paxoskv.cli.common.progress import ProgressLine
from paxoskv.cli.common.runner import connected, run_loop
from paxoskv.cli.migration.import_formats import name_of
from paxoskv.errors import PaxoskvError
from paxoskv.node.runtime.exits import as_failure
from paxoskv.proof.checker.words import count_text
from paxoskv.storage.errors import StorageError


@click.command("backup")
@click.argument("path", metavar="FILE", type=FileName(takes_stream=True))
@click.option("--overwrite", is_flag=True, help="If FILE exists, replace it atomically when the backup is complete.")
@click.option(
    "--consistency",
    type=click.Choice(["linearizable", "stale"]),
    default="linearizable",
    help="stale backs up one node's state, even without a quorum (default: linearizable).",
)
@client_options()
def backup_command(
    client: ClientOptions, path: Path, overwrite: bool, consistency: Literal["linearizable", "stale"]
) -> int:
    """Save all keys and leases at one revision to FILE, an SQLite database.

    The backup is taken from one of the --endpoints, preferably a follower. FILE appears once it is complete and
    verified. Use - for standard output. `paxoskv restore` creates a new cluster from a backup.

    \b
      paxoskv backup monday.db
      paxoskv backup - | gzip > monday.db.gz
    """
    progress = ProgressLine()

    def show(received: int, size: int) -> None:
        progress.show(f"backup: {received >> 20:,} of {size >> 20:,} MiB" if received < size else "backup: verifying")

    try:
        with written_to(path, client.as_json) as file:
            made = run_loop(
                connected(
                    client, lambda kv: kv.backup(file, overwrite=overwrite, consistency=consistency, progress=show)
                )
            )
    except PaxoskvError:  # some of these are also OSErrors
        raise
    except FileExistsError as error:
        raise Failure(
            USAGE, "exists", f"{error.filename}: {error.strerror}. Choose another name, or use --overwrite"
        ) from None
    except OSError as error:
        raise unwritable(error.filename or path, error) from None
    finally:
        progress.end()
    if client.as_json:
        print_document({"file": str(path), **made._asdict()})
    else:
        keys = count_text(made.keys, "key")
        print_written(path, f"revision {made.revision}, {keys}, {made.size_bytes:,} bytes, from node {made.node}")
    return DONE


@contextmanager
def explained(path: Path) -> Iterator[None]:
    """Translate errors of a backup file, or of a directory restored from it. Raises: Failure."""
    try:
        yield
    except BackupDamaged as error:
        raise Failure(CORRUPT, "corrupt", str(error)) from None
    except NotABackup as error:
        raise UsageFailure(f"{error}{_what_else(path)}") from None
    except NotEmpty as error:
        raise UsageFailure(str(error)) from None
    except StorageError as error:
        raise Failure(as_failure(error).code, "storage", str(error)) from None
    except OSError as error:
        raise UsageFailure(f"{error.filename or path}: {error.strerror or error}") from None


def _what_else(path: Path) -> str:
    """Return a hint about a file that is not a backup."""
    beginning = b""
    with suppress(OSError), path.open("rb") as file:
        beginning = file.read(64)
    if name := name_of(beginning, "restore"):
        return f". This is {name}"
    return ". If it is an export, `paxoskv import` reads it" if beginning.lstrip()[:1] in (b"{", b"[") else ""
