"""Runs command lines, each in a process and a folder of its own: python -m scripts.fuzz.confinement ENDPOINT

It reads one `Case` per line of its input, and prints one `Ending` per line, both in JSON. It forks for each case,
because starting Python would take far longer than the command. A command ends early once it has accepted its input:
when it waits, starts another program, takes a port without being a node, or would connect to anything but ENDPOINT.
"""

from __future__ import annotations

import gc
import json
import os
import resource
import sys
import tempfile
import threading
import time
import traceback
from importlib import import_module
from pathlib import Path
from typing import Any, NamedTuple, NoReturn

import click

from paxoskv.cli import app
from paxoskv.cli.common.failures import BUG, DONE, TRACEBACK_VARIABLE
from paxoskv.client_config.access_fallbacks import ENDPOINTS_VARIABLE
from paxoskv.internal.small_files import BYTES_MAX

ENDLESS, HUGE = "<endless>", "<huge>"
"""They stand for the content of a pipe that never ends, and of a file that does not fit into memory. Both are zeros."""
ENDLESS_LINES, ENDLESS_UTF_16 = "<endless lines>", "<endless lines in UTF-16>"
"""They stand for pipes of short lines that never end. Many readers stop at a zero byte, but not at such text."""
_REPEATED = {ENDLESS: b"\0", ENDLESS_LINES: b"yes\n", ENDLESS_UTF_16: "yes\n".encode("utf-16-le")}
LONG_BLOCK = "<long block>"
"""It stands for a PEM block that is nearly as large as a PEM file may be."""
STANDARD_INPUT = "standard-input"

MEMORY_BYTES_MAX = 3 << 29
CPU_S_MAX = 30
_IDLE_S, _IDLE_CPU_S = 0.5, 0.01
"""A command that uses less than this processor time in such a period is waiting."""
_WORK_S, _SIMULATION_S = 120, 2
"""How long a busy command may go on. A valid plan can ask for a simulation of any length."""
_ERRORS_CHARS_MAX = 3000


class Case(NamedTuple):
    """A command line. files: their contents by path. Surrogates stand for bytes, as in the names of files."""

    words: list[str]
    environment: dict[str, str]
    files: dict[str, str]


class Ending(NamedTuple):
    """code: the exit code, or minus the number of a signal. errors: the end of standard error."""

    code: int
    errors: str


def run(case: Case, endpoint: str) -> Ending:
    """Run a case in a child process."""
    with tempfile.TemporaryDirectory() as folder, tempfile.TemporaryFile() as errors:
        if (child := os.fork()) == 0:
            os.dup2(errors.fileno(), 2)
            try:
                _become(case, folder, endpoint)
            except BaseException:  # noqa: BLE001 (the child must never return into the parent's loop)
                traceback.print_exc()
                os._exit(BUG)
        code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        errors.seek(0)
        return Ending(code, errors.read().decode(errors="replace")[-_ERRORS_CHARS_MAX:])


def _become(case: Case, folder: str, endpoint: str) -> NoReturn:
    os.chdir(folder)
    os.environ.clear()
    os.environ.update({"HOME": folder, TRACEBACK_VARIABLE: "1", ENDPOINTS_VARIABLE: endpoint, **case.environment})
    tempfile.tempdir = folder
    for name, content in {STANDARD_INPUT: "", **case.files}.items():
        _create(Path(name), content)
    os.dup2(os.open(STANDARD_INPUT, os.O_RDONLY), 0)
    os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
    sys.stdin = os.fdopen(0)
    resource.setrlimit(resource.RLIMIT_CPU, (CPU_S_MAX, CPU_S_MAX))
    if sys.platform == "linux":  # Other systems do not enforce it.
        resource.setrlimit(resource.RLIMIT_AS, (MEMORY_BYTES_MAX, MEMORY_BYTES_MAX))

    def end_at_the_border(event: str, arguments: tuple[Any, ...]) -> None:
        is_elsewhere = event == "socket.connect" and ":".join(map(str, arguments[1])) != endpoint
        is_probe = event == "socket.bind" and case.words[0] != "node"  # as of the default ports of a local cluster
        if is_elsewhere or is_probe or event in ("subprocess.Popen", "os.fork", "os.exec", "os.posix_spawn"):
            os._exit(DONE)

    sys.addaudithook(end_at_the_border)
    longest_s = _SIMULATION_S if case.words[0] == "simulate" else _WORK_S
    threading.Thread(target=_end_when_waiting, args=[longest_s], daemon=True).start()
    os._exit(app.run(case.words))


def _create(file: Path, content: str) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    if content in _REPEATED:
        os.mkfifo(file)
        threading.Thread(target=_fill, args=[os.open(file, os.O_RDWR), _REPEATED[content]], daemon=True).start()
    elif content == HUGE:
        file.touch()
        os.truncate(file, MEMORY_BYTES_MAX)
    elif content == LONG_BLOCK:
        file.write_bytes(b"-----BEGIN PUBLIC KEY-----\n%b-----END PUBLIC KEY-----\n" % (b"A\n" * (BYTES_MAX // 2 - 99)))
    else:
        file.write_bytes(content.encode(errors="surrogateescape"))


def _fill(pipe: int, repeated: bytes) -> NoReturn:
    """Write the same bytes again and again, and fail the case if it reads more of them than it could hold."""
    chunk = repeated * ((1 << 20) // len(repeated))
    for _ in range(MEMORY_BYTES_MAX // len(chunk)):
        os.write(pipe, chunk)
    os.write(2, b"the command does not stop reading an endless file")
    os._exit(BUG)


def _end_when_waiting(longest_s: float) -> NoReturn:
    for _ in range(round(longest_s / _IDLE_S)):
        before_s = time.process_time()
        time.sleep(_IDLE_S)
        if time.process_time() - before_s < _IDLE_CPU_S:
            break
    os._exit(DONE)


def main() -> None:
    """Run the cases on standard input."""
    for verb in app.COMMANDS.values():
        import_module(verb.module)
    gc.freeze()
    for line in sys.stdin:
        click.echo(json.dumps(run(Case(*json.loads(line)), sys.argv[1])))


if __name__ == "__main__":
    main()
