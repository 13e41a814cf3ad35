"""`watch --exec --coalesce`: one run for a burst, and a last run that sees the last state."""

from __future__ import annotations

import asyncio
import json
import os
import shlex
import sys
from pathlib import Path

import pytest

from paxoskv import Client, Unavailable
from tests.cli.conftest import Shell

pytestmark = pytest.mark.core

TELL = 'echo "run $PAXOSKV_WATCH_REVISION ${PAXOSKV_WATCH_TYPE-} ${PAXOSKV_WATCH_KEY-} $(cat)"'
WEB = ("watch", "web/", "--prefix", "--coalesce")
INSTANCES = {b"web/%d" % number: b"up" for number in range(40)}


def runs(out: bytes) -> list[list[str]]:
    return [line.split()[1:] for line in out.decode().splitlines() if line.startswith("run ")]


async def test_changes_during_a_run_cause_one_more_run_and_are_all_printed(shell: Shell, tmp_path: Path) -> None:
    shell.seed(INSTANCES)
    os.mkfifo(gate := tmp_path / "gate")
    command = f"{TELL}; if test -e {gate}; then cat {gate}; rm {gate}; fi"
    watch = asyncio.create_task(shell(*WEB, "--initial", "--limit", "80", "--exec", command))
    with await asyncio.to_thread(gate.open, "w"):
        for key in INSTANCES:
            shell.delete(key)
    told = await watch
    assert (told.code, runs(told.out)) == (0, [["40"], ["80"]])
    assert (told.out.count(b"PUT\t"), told.out.count(b"DELETE\t")) == (40, 40)


async def test_the_command_runs_at_the_start_even_if_the_list_is_empty(shell: Shell) -> None:
    """Otherwise a proxy would keep the instances that left while the watch was down."""
    told = await shell(*WEB, "--initial", "--exec", f"{TELL}; exit 7")
    assert (told.code, runs(told.out)) == (7, [["0"]])
    assert "failed for revision 0: the watch ends" in told.err


@pytest.mark.parametrize(("is_deleted", "run"), [(False, ["2", "put", "k", "new"]), (True, ["3", "delete", "k"])])
async def test_the_command_gets_the_current_value_of_a_single_key(shell: Shell, is_deleted: bool, run) -> None:
    shell.seed({b"k": b"old"})
    shell.seed({b"k": b"new"})
    if is_deleted:
        shell.delete(b"k")
    told = await shell("watch", "k", "--revision", "1", "--limit", "2", "--coalesce", "--exec", TELL)
    assert runs(told.out) == [run]


async def test_the_command_reads_the_cluster_that_a_flag_has_named(shell: Shell) -> None:
    shell.seed(INSTANCES)
    python = shlex.quote(sys.executable)
    command = f'test "$PAXOSKV_ENDPOINTS" = {shell.endpoints} && {python} -m paxoskv range web/ --count'
    told = await shell(*WEB, "--initial", "--limit", "1", "--exec", command)
    assert (told.code, told.out.splitlines()[0]) == (0, b"40")


async def test_a_compaction_causes_a_run_and_the_watch_goes_on(shell: Shell, tmp_path: Path) -> None:
    shell.seed(INSTANCES)
    await shell("compact", "30")
    os.mkfifo(gate := tmp_path / "gate")
    command = f"{TELL} >> {tmp_path}/runs; if test -e {gate}; then cat {gate}; rm {gate}; fi"
    watch = asyncio.create_task(shell(*WEB, "--revision", "1", "--limit", "1", "-o", "json", "--exec", command))
    with await asyncio.to_thread(gate.open, "w"):
        shell.delete(b"web/7")
    told = await watch
    assert (told.code, json.loads(told.out)["key"]) == (0, "web/7")
    assert runs((tmp_path / "runs").read_bytes()) == [["40"], ["41"]]
    assert "changes up to revision 40 may be missing in the output" in told.err


async def test_an_outage_delays_the_run(shell: Shell, monkeypatch: pytest.MonkeyPatch) -> None:
    sync, outage = Client.sync, [Unavailable("no quorum")] * 2

    async def sync_after_outage(kv: Client):
        if outage:
            raise outage.pop()
        return await sync(kv)

    monkeypatch.setattr(Client, "sync", sync_after_outage)
    shell.seed(INSTANCES)
    told = await shell(*WEB, "--revision", "1", "--limit", "40", "--exec", TELL)
    assert (told.code, runs(told.out), outage) == (0, [["40"]], [])


@pytest.mark.parametrize(
    ("options", "cause"),
    [((), "add --exec"), (("--exec", "true", "--no-put"), "omit"), (("--exec", "true", "--no-delete"), "omit")],
)
async def test_options_that_make_no_sense_are_refused(shell: Shell, options, cause: str) -> None:
    told = await shell(*WEB, *options)
    assert (told.code, cause in told.err) == (2, True)
