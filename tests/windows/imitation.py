"""Runs a module in a Python that poses as Windows: python -m tests.windows.imitation MODULE ARGUMENT...

It lacks the names that Windows lacks, and the calls of Windows do nothing. That shows what can be imported, and what is
refused. Only the tour under Wine shows that the rest works.
"""

import asyncio
import ctypes
import importlib
import io
import os
import runpy
import select
import signal
import sys
import time
from unittest import mock

LIBRARIES = "aiosqlite click click.testing getpass multiprocessing.util pytest shutil tempfile uuid zoneinfo"
"""These would believe the pose, so they are imported first."""
MISSING_MODULES = "_curses curses fcntl grp pty pwd resource syslog termios tty uvloop"
MISSING_NAMES = {
    os: "fchown fork geteuid getuid killpg register_at_fork sysconf uname O_CLOEXEC O_DIRECTORY O_NOFOLLOW O_NONBLOCK",
    select: "poll PIPE_BUF",
    signal: "pthread_sigmask SIGALRM SIGCHLD SIGCONT SIGHUP SIGKILL SIGPIPE SIGQUIT SIGSTOP SIGTSTP SIGUSR1 SIGUSR2",
    time: "clock_gettime CLOCK_BOOTTIME CLOCK_MONOTONIC",
}


def pose():
    for name in LIBRARIES.split():
        importlib.import_module(name)
    sys.modules.update(dict.fromkeys(MISSING_MODULES.split()), msvcrt=mock.Mock())
    asyncio.new_event_loop().close()  # Python chooses the kind of its loops by the platform, when it makes the first.
    signal.SIGBREAK = signal.SIGQUIT
    for module, names in MISSING_NAMES.items():
        for name in names.split():
            vars(module).pop(name, None)
    asyncio.ProactorEventLoop = type("ProactorEventLoop", (asyncio.SelectorEventLoop,), {})
    io._WindowsConsoleIO = type("Console", (), {})  # pytest looks for it
    ctypes.WinDLL = mock.Mock()
    sys.platform = "win32"


if __name__ == "__main__":
    pose()
    del sys.argv[0]
    runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
