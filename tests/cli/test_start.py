"""The commands that scripts call in loops import only what they need."""

from __future__ import annotations

import asyncio
import sys

import pytest

from tests.cli.conftest import PIPE, Shell, ending

UNNEEDED = {
    *("paxoskv.node", "paxoskv.paxos", "paxoskv.storage", "paxoskv.web", "paxoskv.kv.state_machine", "paxoskv.backup"),
    *(
        "paxoskv.recipes",
        "paxoskv.sync",
        "paxoskv.launcher",
        "paxoskv.verification",
        "paxoskv.cli.data.wait_for_key",
        "paxoskv.cli.locks",
        "paxoskv.diagnosis",
    ),
    *("uvloop", "sortedcontainers", "sqlite3", "cryptography", "click.shell_completion"),
    *("pathlib", "hashlib", "difflib", "tempfile", "tomllib", "importlib.metadata"),
}

PROGRAM = """
import sys, asyncio, click, msgpack, msgspec
unavoidable = set(sys.modules)
from paxoskv.__main__ import main
try:
    main()
finally:
    print(*sys.modules.keys() - unavoidable, file=sys.stderr)
"""


@pytest.mark.parametrize("line", ["get k", "put k w", "delete k", "range k"])
async def test_a_plain_command_imports_no_heavy_module(shell: Shell, line: str) -> None:
    shell.seed({b"k": b"v"})
    arguments = "--endpoints", shell.endpoints, "--timeout", "60", *line.split()
    process = await asyncio.create_subprocess_exec(sys.executable, "-c", PROGRAM, *arguments, stdout=PIPE, stderr=PIPE)
    code, _, loaded = await ending(process)
    assert code == 0, loaded
    assert "paxoskv.client" in loaded.split()
    assert UNNEEDED.intersection(loaded.split()) == set()


async def test_a_backup_imports_neither_the_node_nor_the_checker() -> None:
    command = sys.executable, "-c", PROGRAM, "backup", "--help"
    code, _, loaded = await ending(await asyncio.create_subprocess_exec(*command, stdout=PIPE, stderr=PIPE))
    assert code == 0, loaded
    assert "paxoskv.cli.backups.backup" in loaded.split()
    assert {"paxoskv.node", "paxoskv.verification"}.intersection(loaded.split()) == set()
