"""Each worker's record of the values that it takes from a queue. Only the worker knows where a value went."""

from __future__ import annotations

import json
import logging
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import TracebackType
from typing import NamedTuple, Self

import paxoskv


class Taken(NamedTuple):
    """The contents of all journals.

    values: those that were taken, in no order. open: attempts in which the worker died, or that had an unknown outcome.
    Each may have lost a value. warnings: what the client has logged.
    """

    values: list[str]
    open: set[str]
    warnings: list[str]


class Attempt:
    """An attempt to take one value."""

    def __init__(self, journal: Journal, visit: str) -> None:
        self._journal = journal
        self._visit = visit

    def got(self, value: str) -> None:
        """Record the value that was taken."""
        self._journal.note("got", self._visit, value)


class Journal:
    """The journal file of one worker. Each line reaches the kernel before the worker continues."""

    def __init__(self, path: Path) -> None:
        self._file = path.open("ab", buffering=0)
        self.handler = _Handler(self)

    @classmethod
    def of_this_process(cls, directory: str) -> Journal:
        """Return the journal of the process that calls this."""
        return cls(path_of(Path(directory), os.getpid()))

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._file.close()

    def note(self, what: str, visit: str, value: str = "") -> None:
        """Write a line."""
        if not self._file.closed:
            self._file.write(json.dumps([what, visit, value]).encode() + b"\n")

    @contextmanager
    def attempt(self, visit: str) -> Iterator[Attempt]:
        """Note the beginning and the end of an attempt, unless its outcome is unknown."""
        self.note("begins", visit)
        try:
            yield Attempt(self, visit)
        except (paxoskv.OutcomeUnknown, paxoskv.SessionExpired):
            raise
        except BaseException:
            self.note("ends", visit)
            raise
        self.note("ends", visit)


class _Handler(logging.Handler):
    def __init__(self, journal: Journal) -> None:
        super().__init__(logging.WARNING)
        self._journal = journal

    def emit(self, record: logging.LogRecord) -> None:
        """Keep a warning of the client."""
        self._journal.note("warning", "", record.getMessage())


def path_of(directory: Path, process: int) -> Path:
    """Return the path of a worker's journal, which exists from the worker's start."""
    return directory / f"journal-{process}"


def read_all(directory: Path) -> Taken:
    """Return what all workers have noted."""
    taken = Taken([], set(), [])
    for path in sorted(directory.glob("journal-*")):
        for line in path.read_text().splitlines():
            what, visit, value = json.loads(line)
            if what == "begins":
                taken.open.add(visit)
            elif what == "ends":
                taken.open.discard(visit)
            elif what == "got":
                taken.values.append(value)
            else:
                taken.warnings.append(value)
    return taken
