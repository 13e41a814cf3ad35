"""Pastes advised commands into a real shell, and reports the words that the programs would get."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile

import pytest

AWKWARD = 'Ana\'s  "big" $(echo x) $HOME; * \\ é'
"""A name for a file, a key or a user, which a shell changes unless it is quoted well."""


def pasted(line: str, shell: str = "bash") -> list[list[str]]:
    """Return the words of each command in `line`, in order. No program runs, because the shell can find none."""
    program = shutil.which(shell) or pytest.skip(f"{shell} is not installed")
    # The output of a command in a pipe is not ours, so the words go to standard error, after those of the one before.
    record = 'record() { while read -r _; do :; done; printf "%s\\0" "$#" "$@" >&2; }'
    names = ("paxoskv", "rm", "mv", "cp", "chmod", "chown", "nc", "systemctl", "openssl", "jq", "gunzip", "sysctl")
    script = "\n".join([record, *(f'{name}() {{ record {name} "$@"; }}' for name in names), "PATH=/nowhere", line])
    with tempfile.TemporaryDirectory() as folder:
        done = subprocess.run(
            [program, "-c", script], cwd=folder, env={}, stdin=subprocess.DEVNULL, capture_output=True, timeout=60
        )
    assert (done.returncode, done.stdout) == (0, b""), (line, done.stderr)
    *fields, rest = map(os.fsdecode, done.stderr.split(b"\0"))
    assert not rest, (line, rest)
    commands = []
    while fields:
        end = 1 + int(fields[0])
        commands.append(fields[1:end])
        del fields[:end]
    return commands
