"""Host names that only the processes of a soak can resolve, with a configurable delay.

`python -m scripts.soak.names node ...` runs `paxoskv node ...` in such a process. No real name server is asked.
"""

from __future__ import annotations

import json
import os
import runpy
import socket
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from paxoskv.launcher.ports import LOOPBACK

DOMAIN = ".soak.test"
ORDERS = "PAXOSKV_SOAK_NAMES"
"""The variable that names the file with the delays."""

_ask_the_system = socket.getaddrinfo


class NameServer:
    """Controls the name lookups of all processes of a soak, including this one."""

    def __init__(self, file: Path) -> None:
        self._file = file
        os.environ[ORDERS] = str(file)
        self.heal()
        install()

    def heal(self) -> None:
        """Answer at once."""
        self._order({})

    def slow(self, delay_s: float) -> None:
        """Delay every lookup."""
        self._order({"": delay_s})

    def forget(self, name: str) -> None:
        """Make lookups of one name fail temporarily."""
        self._order({name: None})

    def _order(self, delays: Mapping[str, float | None]) -> None:
        """Set the delay in seconds by name. "" stands for all names, and None makes the lookup fail."""
        new = self._file.with_suffix(".new")
        new.write_text(json.dumps(delays))
        new.replace(self._file)


def install() -> None:
    """Let this process know the names."""
    socket.getaddrinfo = _look_up


def _look_up(host: Any, port: Any, *more: Any, **named: Any) -> Any:
    if not isinstance(host, str) or not host.endswith(DOMAIN):
        return _ask_the_system(host, port, *more, **named)
    delays = json.loads(Path(os.environ[ORDERS]).read_text())
    delay_s = delays.get(host, delays.get("", 0.0))
    if delay_s is None:
        raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
    time.sleep(delay_s)
    return _ask_the_system(LOOPBACK, port, *more, **named)


if __name__ == "__main__":
    install()
    runpy.run_module("paxoskv", run_name="__main__", alter_sys=True)
