"""The output of every soak: a line each minute, and the verdict."""

from __future__ import annotations

import asyncio
import sys
import time
from collections.abc import Callable
from typing import NoReturn

import click

MINUTE_S = 60.0


class Report:
    """Collects problems, and prints each at once. Times count from its creation."""

    def __init__(self) -> None:
        self.complaints: list[str] = []
        self._began_s = time.monotonic()

    @property
    def elapsed_s(self) -> float:
        """The duration of the run so far."""
        return time.monotonic() - self._began_s

    def complain(self, what: str) -> None:
        """Record a problem."""
        self.complaints.append(what)
        self.say(f"WRONG: {what}")

    def say(self, what: str) -> None:
        """Print a line with its time."""
        minutes, seconds = divmod(int(self.elapsed_s), 60)
        click.echo(f"{minutes:3}:{seconds:02}  {what}")

    async def tell_each_minute(self, progress: Callable[[], str]) -> NoReturn:
        """Print how it goes, until cancelled."""
        while True:
            await asyncio.sleep(MINUTE_S - self.elapsed_s % MINUTE_S)
            self.say(progress())

    def end(self) -> NoReturn:
        """Print the verdict and leave with its exit code."""
        self.say(f"FAILED: {len(self.complaints)} things went wrong" if self.complaints else "PASSED")
        for complaint in self.complaints:
            click.echo(f"  {complaint}")
        sys.exit(bool(self.complaints))
