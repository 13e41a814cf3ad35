"""No command replaces a link like /dev/stdout. The links here are the test's own, because it may run as root."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

import paxoskv
from tests.cli.conftest import Shell, Spawn, ending
from tests.client.admin.backups import give

pytestmark = pytest.mark.linux


@pytest.mark.parametrize(
    ("line", "descriptor"), [("backup --overwrite", 1), ("sysdump --overwrite", 1), ("backup", 2), ("sysdump", 2)]
)
async def test_a_link_to_a_standard_stream_is_refused(
    shell: Shell, spawn: Spawn, tmp_path: Path, line: str, descriptor: int
) -> None:
    """Standard output is a file here, and standard error a pipe."""
    give(shell.nodes[0])
    (tmp_path / "fd").symlink_to("/proc/self/fd")
    (tmp_path / "stream").symlink_to(f"fd/{descriptor}")
    (link := tmp_path / "link").symlink_to("stream")
    with (tmp_path / "output").open("wb") as output:
        code, _, err = await ending(await spawn(*line.split(), str(link), stdout=output.fileno()))
    assert (code, "give - as FILE" in err) == (2, True)
    assert (link.is_symlink(), sorted(os.listdir(tmp_path))) == (True, ["fd", "link", "output", "stream"])


async def test_the_client_refuses_such_a_link_too(shell: Shell, tmp_path: Path) -> None:
    give(shell.nodes[0])
    (link := tmp_path / "link").symlink_to("/proc/self/fd/1")
    async with paxoskv.connect(shell.endpoints) as kv:
        with pytest.raises(OSError, match="leads to a standard stream"):
            await kv.backup(link, overwrite=True)
    assert link.is_symlink()


async def test_an_ordinary_link_is_replaced_even_if_its_target_takes_the_output(
    shell: Shell, spawn: Spawn, tmp_path: Path
) -> None:
    give(shell.nodes[0])
    (link := tmp_path / "link").symlink_to("output")
    with (tmp_path / "output").open("wb") as output:
        code, _, _ = await ending(await spawn("backup", "--overwrite", str(link), stdout=output.fileno()))
    assert (code, link.is_symlink()) == (0, False)
