"""Atomic output files, and - as the name of standard input or output."""

from __future__ import annotations

import os
import shutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TextIO

import click

from paxoskv.cli.common.failures import USAGE, Failure, UsageFailure, unwritable
from paxoskv.cli.common.options import standard_input
from paxoskv.errors import PaxoskvError
from paxoskv.storage.temp_directory import scratch_directory

STANDARD_STREAM = Path("-")


class FileName(click.Path):
    """A file name. takes_stream: whether - is allowed, meaning standard input or output."""

    def __init__(self, takes_stream: bool = False, dir_okay: bool = True) -> None:
        super().__init__(dir_okay=dir_okay, path_type=Path)
        self._takes_stream = takes_stream

    def convert(self, value: str | os.PathLike[str], param: click.Parameter | None, ctx: click.Context | None) -> Path:
        if os.fspath(value) == "-":
            if not self._takes_stream:
                self.fail("standard output is used for the result. For a file named -, write ./-", param, ctx)
            return STANDARD_STREAM
        path = Path(os.fsdecode(super().convert(value, param, ctx)))
        return path.absolute() if path == STANDARD_STREAM else path


@contextmanager
def replaced(path: Path) -> Iterator[TextIO]:
    """Yield a temporary file that atomically replaces `path` at the end. After an error, `path` is unchanged.

    Raises: Failure, before the block runs, if `path` cannot be written.
    """
    target = path.resolve()  # a link stays a link
    if path.exists() and not path.is_file():  # test `path`: /dev/stdout in a pipe resolves to no file
        raise Failure(USAGE, "unwritable", f"cannot write {path}: it is not a regular file")
    draft = target.with_name(f".paxoskv-{os.getpid()}.new")
    try:
        if target.exists() and not os.access(target, os.W_OK):
            raise PermissionError(None, "Permission denied")
        stream = draft.open("x", encoding="utf-8", newline="\n")
    except OSError as error:
        raise unwritable(path, error) from None
    except BaseException:  # A signal can arrive when the file exists already.
        draft.unlink(missing_ok=True)
        raise
    try:
        with stream:
            yield stream
            stream.flush()
            os.fsync(stream.fileno())
        draft.replace(target)
    except PaxoskvError:  # some of these are also OSErrors
        raise
    except OSError as error:
        raise unwritable(path, error) from None
    finally:
        draft.unlink(missing_ok=True)


@contextmanager
def written_to(path: Path, as_json: bool) -> Iterator[Path]:
    """Yield `path`, or for - a temporary file that is copied to standard output at the end. Raises: Failure."""
    if path != STANDARD_STREAM:
        yield path
        return
    if as_json:
        raise UsageFailure("a FILE of - cannot be combined with -o json: both use standard output")
    if sys.__stdout__ is None:  # sys.stdout would discard the data
        raise UsageFailure("standard output is closed: give a file name instead of -")
    if sys.stdout.isatty():
        raise UsageFailure(
            "standard output is a terminal: give a file name, or use a pipe such as `| gzip > monday.gz`"
        )
    with scratch_directory() as folder:
        draft = Path(folder, "whole")
        yield draft
        with draft.open("rb") as file:
            shutil.copyfileobj(file, sys.stdout.buffer)
        sys.stdout.flush()


def print_written(path: Path, text: str) -> None:
    """Print a summary of a written file. It goes to stderr if the file went to stdout."""
    is_output = path == STANDARD_STREAM
    click.echo(f"{'standard output' if is_output else path}: {text}", err=is_output)


@contextmanager
def read_from(path: Path) -> Iterator[Path]:
    """Yield a seekable file: `path`, or for - a copy of standard input. Raises: Failure."""
    if path != STANDARD_STREAM:
        yield path
        return
    with scratch_directory() as folder:
        copy = Path(folder, "standard input")
        try:
            with copy.open("wb") as file:
                shutil.copyfileobj(standard_input().buffer, file)
        except OSError as error:
            problem = f"standard input cannot be copied into {folder}: {error.strerror or error}"
            raise Failure(USAGE, "unwritable", f"{problem}. Set TMPDIR to another directory") from None
        yield copy
