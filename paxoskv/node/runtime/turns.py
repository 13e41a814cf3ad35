"""The part of the event loop that a node uses, so that the simulator can replace it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol


class Timer(Protocol):
    """A scheduled call, such as asyncio's TimerHandle."""

    def cancel(self) -> None:
        """Cancel the call."""


CallSoon = Callable[[Callable[[], None]], object]
"""Runs a function at the end of this turn of the event loop."""

CallLater = Callable[[float, Callable[[], None]], Timer]
"""Runs a function after the given number of seconds."""


class Turns(Protocol):
    """The event loop, or a simulated one."""

    def call_soon(self, function: Callable[[], None], /) -> object:
        """Run a function at the end of this turn."""

    def call_later(self, delay_s: float, function: Callable[[], None], /) -> Timer:
        """Run a function after some seconds."""
