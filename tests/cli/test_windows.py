"""What the command line decides on Windows, in a process that only believes to run there.

The tour under Wine tests the calls of the system itself.
"""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
from collections.abc import Iterator
from importlib import metadata
from pathlib import Path
from types import SimpleNamespace

import pytest

import paxoskv.testing
from paxoskv.cli.app import COMMANDS, UNIX_ONLY
from paxoskv.cli.diagnose.sysdump import versions
from tests.backup.making import verified_backup
from tests.cli.conftest import PIPE, Process, ending, line

AS_ON_WINDOWS = """
import sys
from paxoskv.internal import systems
systems.IS_WINDOWS = True
sys.modules.update(dict.fromkeys(["curses", "uvloop", "paxoskv.node", "paxoskv.storage.journal"]))
"""
"""None in `sys.modules` makes an import fail."""
MAIN = "from paxoskv.__main__ import main; main()"
NOWHERE = "127.0.0.1:1"


@pytest.fixture(scope="module")
def endpoints() -> Iterator[str]:
    with paxoskv.testing.node() as node:
        yield node.endpoints


async def start(*words: str, endpoints: str = NOWHERE, program: str = MAIN) -> Process:
    return await asyncio.create_subprocess_exec(
        *(sys.executable, "-c", AS_ON_WINDOWS + program, "--timeout", "60", *words),
        stdin=PIPE,
        stdout=PIPE,
        stderr=PIPE,
        env=os.environ | {"PAXOSKV_ENDPOINTS": endpoints, "PYTHONIOENCODING": "cp1252"},
    )


async def outcome(*words: str, given: bytes = b"", **options: str) -> tuple[int, bytes, str]:
    process = await start(*words, **options)
    process.stdin.write(given)
    process.stdin.close()
    return await ending(process)


async def test_every_command_is_listed_and_loads_without_a_node() -> None:
    program = "from paxoskv.cli.app import *; sys.exit(any(run([name, '--help']) for name in COMMANDS))"
    code, helps, messages = await outcome(program=program)
    assert (code, messages, helps.count(b"Usage: paxoskv ")) == (0, "", len(COMMANDS))
    listed = (await outcome("--help"))[1].decode()
    assert [name for name in COMMANDS if f"\n  {name} " not in listed] == []


@pytest.mark.parametrize(
    "words",
    [
        *(f"{name} any --words" for name in sorted(UNIX_ONLY)),
        *(f"{name} --dir here" for name in ("doctor", "top", "sysdump dump.tgz")),
        "watch key --exec true",
        "lock name true",
        "elect name me true",
    ],
)
async def test_what_needs_unix_says_so_in_one_line_before_it_asks_a_node(words: str) -> None:
    code, out, messages = await outcome("-o", "json", *words.split())
    error = json.loads(out)["error"]
    assert (code, messages) == (2, f"paxoskv: {error}\n")
    assert error.endswith(" does not work on Windows: run it in WSL or in a container")


async def test_pipes_carry_bytes_and_utf_8_whatever_the_code_page(endpoints: str) -> None:
    value = bytes(range(256)) + b"\r\n"
    assert (await outcome("put", "bytes", "-", given=value, endpoints=endpoints))[0] == 0
    assert await outcome("get", "bytes", "--raw", endpoints=endpoints) == (0, value, "")
    assert await outcome("get", "鍵", endpoints=endpoints) == (1, b"", "paxoskv: key '鍵' does not exist\n")


async def test_a_backup_goes_into_a_pipe_and_leaves_no_copy(
    endpoints: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    code, out, _ = await outcome("backup", "-", endpoints=endpoints)
    assert (code, os.listdir(tmp_path)) == (0, [])
    (tmp_path / "backup").write_bytes(out)
    assert verified_backup(tmp_path / "backup").size_bytes == len(out)


async def test_top_prints_samples(endpoints: str) -> None:
    code, out, _ = await outcome("top", "--limit", "2", "--interval", "0.1", endpoints=endpoints)
    assert (code, out.count(b"writes/s")) == (0, 2)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
async def test_a_leader_without_a_command_resigns_at_a_signal(endpoints: str, number: int) -> None:
    leader = await start("elect", "boss", "me", endpoints=endpoints)
    first = await line(leader)
    leader.send_signal(number)
    assert ((await ending(leader))[0], first.startswith(b"elected")) == (130, True)
    assert (await outcome("elect", "--who", "boss", endpoints=endpoints))[0] == 1


async def test_advice_has_double_quotes_and_still_names_the_cluster(endpoints: str) -> None:
    await outcome("put", "my folder\\/key", "", endpoints=endpoints)
    code, _, messages = await outcome("--endpoints", endpoints, "ls", "my folder\\")
    assert (code, messages.partition("slash: ")[2]) == (0, f'paxoskv --endpoints {endpoints} ls "my folder\\/"\n')


LATE_REFUSALS = """
del sys.modules["paxoskv.node"], sys.modules["paxoskv.storage.journal"]  # The fake node needs them.
import asyncio
import paxoskv
from paxoskv.diagnosis.survey import ask
from tests.client.fake import fake_cluster
from tests.virtual_time import VirtualLoop, on_virtual_time

async def connect_pair(loop, target, at_once=VirtualLoop.connect_pair):
    try:
        return await at_once(loop, target)
    except ConnectionRefusedError:
        await asyncio.sleep(2)
        raise

async def main():
    stopped = ["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"]
    async with fake_cluster() as (node,):
        print((await ask([node.endpoint, stopped[0]], 5)).rows[1]["unreachable"])
    try:
        async with paxoskv.connect(stopped, timeout_s=5, wait=True):
            pass
    except paxoskv.Unavailable as error:
        print(str(error).count("connection refused"))

VirtualLoop.connect_pair = connect_pair
on_virtual_time(main)()
"""


async def test_a_refusal_that_takes_two_seconds_is_named_as_one() -> None:
    assert await outcome(program=LATE_REFUSALS) == (0, b"refused\n3\n", "")


def test_sysdump_omits_a_dependency_of_another_system(monkeypatch: pytest.MonkeyPatch) -> None:
    ours = SimpleNamespace(version="1", requires=["click>=8", "only-elsewhere; sys_platform == 'win32'"])
    real = metadata.distribution
    monkeypatch.setattr(metadata, "distribution", lambda name: ours if name == "paxoskv" else real(name))
    assert list(versions()["packages"]) == ["click"]
