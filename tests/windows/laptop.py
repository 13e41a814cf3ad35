"""Runs programs and commands in the Windows Python that `python -m scripts.windows` provides, or else in this one."""

import os
import re
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from scripts.windows.wine import PYTHON_VARIABLE
from tests.manual import ROOT

WINDOWS_PYTHON = os.environ.get(PYTHON_VARIABLE)
PYTHON = WINDOWS_PYTHON or sys.executable
PATIENCE_S = 100
PIPES = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
"""Under Wine, Python cannot start with a terminal or a file as one of its streams."""
WINES_COMPLAINT = re.compile(rb"Exception ignored [^\n]*signal wakeup fd.*?WinError 10035[^\n]*\n", re.DOTALL)
"""Wine refuses one of two simultaneous sends on a socket. Ctrl-C can cause two on the socket that wakes a loop."""

only_windows = pytest.mark.skipif(not WINDOWS_PYTHON, reason="needs Wine: `python -m scripts.windows` runs it")


class Laptop:
    """A machine with its own working directory and saved logins. variables: they name its cluster."""

    def __init__(self, directory: Path, variables):
        self.directory = directory
        self.variables = os.environ | {"PYTHONPATH": str(ROOT), "XDG_CONFIG_HOME": str(directory), **variables}

    @contextmanager
    def python(self, *arguments):
        """Start Python, and kill it if it outlives the block."""
        command = [PYTHON, "-W", "error", *map(str, arguments)]
        with subprocess.Popen(command, cwd=self.directory, env=self.variables, **PIPES) as process:
            try:
                yield process
            finally:
                process.kill()

    def program(self, function, *arguments):
        """Start a function of `programs`."""
        return self.python("-m", function.__module__, function.__name__, *arguments)

    def run(self, function, *arguments):
        """Run a function of `programs` to its end, and return what it has printed."""
        with self.program(function, *arguments) as process:
            return output_of(process).decode()

    def command(self, *arguments, given=b""):
        """Run a command of paxoskv that must succeed, and return its output."""
        with self.python("-m", "paxoskv", *arguments) as process:
            return output_of(process, given, may_warn=True)


def output_of(process, given=b"", *, may_warn=False):
    """Wait until a process has succeeded, and return the rest of its output."""
    out, errors = process.communicate(given, PATIENCE_S)
    errors = WINES_COMPLAINT.sub(b"", errors)
    assert process.returncode == 0, (out + errors).decode(errors="replace")
    assert b"Traceback" not in errors if may_warn else not errors, errors.decode(errors="replace")
    return out
