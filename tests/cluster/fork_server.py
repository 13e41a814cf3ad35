"""Nodes from a process that has imported everything already: imports are most of what it takes to start one.

What they do from then on is what `paxoskv node` does. They share a PYTHONHASHSEED: `tests/kv/test_determinism.py` and
`paxoskv verify` run with different ones.
"""

from __future__ import annotations

import ctypes
import os
import signal
import sys
from collections.abc import Mapping, Sequence
from multiprocessing import active_children, forkserver, get_context, resource_tracker
from pathlib import Path

from paxoskv.launcher.process import NodeProcess

_PR_SET_PDEATHSIG = 1
_FORKS = get_context("forkserver")
_FORKS.set_forkserver_preload(["paxoskv.cli.admin.node", "paxoskv.node.process.main", "aiosqlite", "uvloop"])


class ForkedProcess(NodeProcess):
    """A node that is forked instead of executed."""

    def _spawn(self, command: Sequence[str], environment: Mapping[str, str], output: int) -> _Child:
        return _Child(command[command.index("node") :], environment, self.log)


class _Child:
    def __init__(self, arguments: Sequence[str], environment: Mapping[str, str], log: Path) -> None:
        self._process = _FORKS.Process(target=_live, args=(list(arguments), dict(environment), log), daemon=True)
        self._process.start()
        self.pid = self._process.pid

    def poll(self) -> int | None:
        return self._process.exitcode

    def wait(self) -> int:
        self._process.join()
        return self._process.exitcode

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            os.kill(self.pid, number)


def close() -> None:
    """End the process that makes them, and the one that it brings along; the next node starts them again."""
    assert not (left := active_children()), f"tests left nodes behind: {left}"
    forkserver._forkserver._stop()
    resource_tracker._resource_tracker._stop()


def _live(arguments: list[str], environment: Mapping[str, str], log: Path) -> None:
    """Become what `paxoskv ARGUMENTS > LOG 2>&1 < /dev/null` is, in a session of its own; die with who made it."""
    os.setsid()
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    output = os.open(log, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644)
    for number, file in enumerate((os.open(os.devnull, os.O_RDONLY), output, output)):
        os.dup2(file, number)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    os.environ.clear()
    os.environ.update(environment)
    sys.argv = ["paxoskv", *arguments]
    from paxoskv.__main__ import main

    main()
