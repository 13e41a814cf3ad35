"""`backup`: save the state of a running cluster in one file."""

from __future__ import annotations

from pathlib import Path
from typing import Literal

import click

from paxoskv.cli.common.atomic_files import FileName, print_written, written_to
from paxoskv.cli.common.failures import DONE, USAGE, Failure, unwritable
from paxoskv.cli.common.options import ClientOptions, client_options
from paxoskv.cli.common.output import count_text, print_document
from paxoskv.cli.common.progress import ProgressLine
from paxoskv.cli.common.runner import connected, run_loop
from paxoskv.errors import PaxoskvError, Unavailable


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
    except Unavailable as error:
        if consistency == "stale":
            raise
        raise type(error)(f"{error}. Without a quorum, --consistency stale saves the state of one node") from error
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
