"""The trial's end of the connection to guest/agent.py."""

from __future__ import annotations

from collections.abc import Callable
from multiprocessing.connection import Client
from typing import cast

import click

from scripts.cluster import wait_for
from scripts.deploy.guest.agent import PORT

PATIENCE_S = 1200.0
"""The limit for anything that a machine does. On a busy host, three boots take many minutes."""


class Remote:
    """Waits until the agent at `host` listens, and then calls its functions. Raises: ClickException."""

    def __init__(self, host: str) -> None:
        self._name = f"the agent at {host}"
        self._link = wait_for(self._name, lambda: Client((host, PORT)), PATIENCE_S, pause_s=1)

    def __call__[**P, T](self, function: Callable[P, T], *arguments: P.args, **keywords: P.kwargs) -> T:
        self._link.send((function.__name__, arguments, keywords))
        if not self._link.poll(PATIENCE_S):
            raise click.ClickException(f"{self._name} has not finished `{function.__name__}` in {PATIENCE_S:g} s")
        result, error = self._link.recv()
        if error:
            raise click.ClickException(f"{self._name} has failed:\n{error}")
        return cast(T, result)

    def close(self) -> None:
        """Hang up, which ends the agent."""
        self._link.close()
