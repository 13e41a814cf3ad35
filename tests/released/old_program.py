"""A program that uses the blocking client of the previous release, and does what a test tells it."""

import ast
import os
import subprocess
import sys
from contextlib import contextmanager

from paxoskv.kv.validation import PREVIOUS_VERSION
from scripts.upgrade import PREVIOUS_RELEASE
from tests.released.history import earlier_release

INTERPRETER = """
import contextlib, pickle, sys
import paxoskv
from paxoskv import sync

def error_of(call):
    try:
        call()
    except paxoskv.PaxoskvError as error:
        return type(error).__name__

with sync.connect(sys.argv[1], timeout_s=60) as kv, contextlib.ExitStack() as stack:
    for line in sys.stdin:
        print(repr(eval(line)), flush=True)
"""


class OldProgram:
    """Evaluates expressions with the old client. Each must have a literal as its value. `error_of` names an error."""

    def __init__(self, process):
        self._process = process

    def begin(self, expression):
        print(expression, file=self._process.stdin, flush=True)

    def result(self):
        return ast.literal_eval(self._process.stdout.readline())

    def __call__(self, expression):
        self.begin(expression)
        return self.result()


@contextmanager
def old_program(endpoints, folder):
    """Unpack the previous release in a folder, and run such a program with it."""
    earlier_release(PREVIOUS_RELEASE, package := folder / "package")
    command = sys.executable, "-P", "-c", INTERPRETER, endpoints
    environment = os.environ | {"PYTHONPATH": str(package)}
    with subprocess.Popen(
        command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            program = OldProgram(process)
            assert program("paxoskv.__version__").startswith(PREVIOUS_VERSION)
            yield program
        finally:
            process.kill()
