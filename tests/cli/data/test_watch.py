"""`watch`: its output, its starting revision, and the commands that it runs."""

from __future__ import annotations

import asyncio
import json
import os
import signal
from pathlib import Path

import pytest

from paxoskv.net import protocol
from tests.cli.conftest import Outcome, Shell, Spawn, ending, line
from tests.client.fake import refuse, serve
from tests.support import eventually

pytestmark = pytest.mark.core


async def watching(shell: Shell, *arguments: str) -> asyncio.Task[Outcome]:
    """Begin to watch, in JSON if asked for; return when the watch stands."""
    task = asyncio.create_task(shell("watch", *arguments, timeout_s=60))
    await eventually(lambda: any(node.received("watch") for node in shell.nodes))
    return task


async def test_changes_are_told_in_order(shell: Shell) -> None:
    watch = await watching(shell, "w/", "--prefix", "--limit", "2")
    shell.seed({b"other": b"", b"w/b": b"1", b"w/a": b"2"})
    told = await watch
    assert (told.code, told.out) == (0, b"PUT\tw/b\t1\nPUT\tw/a\t2\n")
    assert told.err == "paxoskv: watching from revision 1\n"


async def test_json_is_one_document_a_line(shell: Shell) -> None:
    shell.seed({b"k": b"1"})
    watch = await watching(shell, "k", "--previous", "--limit", "2", "-o", "json")
    shell.seed({b"k": b"2"})
    shell.delete(b"k")
    put, delete = map(json.loads, (await watch).out.splitlines())
    assert (put["type"], put["key"], put["value"], put["create"], put["revision"]) == ("put", "k", "2", False, 2)
    assert put["previous"]["value"] == "1"
    assert (delete["type"], delete["key"], delete["previous"]["value"]) == ("delete", "k", "2")
    assert delete.keys() == {"type", "key", "previous", "create", "revision"}


async def test_the_past_is_told_first(shell: Shell) -> None:
    shell.seed({b"a": b"1", b"b": b"2", b"c": b"3"})
    told = await shell("watch", "a", "--end", "c", "--revision", "2", "--limit", "1")
    assert told.out == b"PUT\tb\t2\n"
    assert "from revision 2" in told.err


async def test_watch_with_initial_prints_the_current_values_first(shell: Shell) -> None:
    """So a file that a change writes is there from the beginning."""
    shell.seed({b"app": b"1", b"apple": b"1"})
    watch = await watching(shell, "app", "--initial", "--limit", "2", "--exec", "cat; echo")
    shell.seed({b"app": b"2"})
    told = await watch
    assert (told.code, told.out) == (0, b"PUT\tapp\t1\n1\nPUT\tapp\t2\n2\n")
    both = await shell("watch", "app", "--prefix", "--initial", "--limit", "2", "-o", "json")
    assert [json.loads(line)["key"] for line in both.out.splitlines()] == ["app", "apple"]
    assert (await shell("watch", "app", "--initial", "--revision", "1")).code == 2


async def test_kinds_of_changes_can_be_left_out(shell: Shell) -> None:
    shell.seed({b"k": b"1"})
    shell.delete(b"k")
    assert (await shell("watch", "k", "--revision", "1", "--no-put", "--limit", "1")).out == b"DELETE\tk\n"
    both = await shell("watch", "k", "--no-put", "--no-delete")
    assert (both.code, both.out) == (2, b"")


async def test_a_watch_from_a_compacted_revision_fails(shell: Shell) -> None:
    shell.seed({b"a": b"1", b"b": b"2"})
    await shell("compact", "2")
    outcome = await shell("watch", "a", "--revision", "1", "-o", "json")
    assert (outcome.code, outcome.document["code"]) == (1, "compacted")


async def test_a_command_finds_value_and_key(shell: Shell, tmp_path: Path) -> None:
    shell.seed({b"k": b"\x00v\n"})
    shell.delete(b"k")
    command = f'cat >> {tmp_path}/values; echo "$PAXOSKV_WATCH_TYPE $PAXOSKV_WATCH_KEY $PAXOSKV_WATCH_REVISION"'
    told = await shell("watch", "k", "--revision", "1", "--limit", "2", "--exec", command)
    assert told.out == b"PUT\tk\t\x00v\n\nput k 1\nDELETE\tk\ndelete k 2\n"
    assert (tmp_path / "values").read_bytes() == b"\x00v\n"


async def test_a_key_with_a_zero_byte_is_not_put_into_the_environment(shell: Shell) -> None:
    shell.seed({b"k\0": b"v"})
    command = 'echo "key: ${PAXOSKV_WATCH_KEY-none}"'
    told = await shell("watch", "k", "--prefix", "--revision", "1", "--limit", "1", "--exec", command)
    assert told.out.splitlines()[-1] == b"key: none"


@pytest.mark.parametrize(("command", "code"), [("exit 7", 7), ("kill -9 $$", 137), ("no-such-command-at-all", 127)])
async def test_a_command_that_fails_ends_the_watch(shell: Shell, command: str, code: int) -> None:
    shell.seed({b"k": b"v"})
    outcome = await shell("watch", "k", "--revision", "1", "--exec", command)
    assert outcome.code == code
    assert "failed for revision 1: the watch ends" in outcome.err


async def test_a_line_is_printed_at_once(shell: Shell, spawn: Spawn) -> None:
    shell.seed({b"k": b"v"})
    watch = await spawn("watch", "k", "--revision", "1")
    assert await line(watch) == b"PUT\tk\tv\n"
    watch.send_signal(signal.SIGTERM)
    assert (await ending(watch))[0] == -signal.SIGTERM


LARGER_THAN_A_PIPE = bytes(range(251)) * 2000


@pytest.mark.parametrize(("command", "size"), [("cat", len(LARGER_THAN_A_PIPE)), ("head -c 9", 9), ("true", 0)])
async def test_a_command_reads_as_much_of_a_large_value_as_it_wants(
    shell: Shell, tmp_path: Path, command, size
) -> None:
    shell.seed({b"k": LARGER_THAN_A_PIPE})
    told = await shell("watch", "k", "--revision", "1", "--limit", "1", "--exec", f"{command} > {tmp_path}/value")
    assert (told.code, (tmp_path / "value").read_bytes()) == (0, LARGER_THAN_A_PIPE[:size])


async def test_a_process_that_is_left_behind_holds_up_no_watch_and_gets_the_whole_value(shell, spawn, tmp_path) -> None:
    """The process begins to read only after the watch has exited."""
    shell.seed({b"k": LARGER_THAN_A_PIPE})
    os.mkfifo(tmp_path / "value")
    command = f"exec 3<&0 >/dev/null 2>&1; cat <&3 >{tmp_path}/value &"
    watch = await spawn("watch", "k", "--revision", "1", "--limit", "1", "--exec", command)
    assert (await ending(watch))[0] == 0
    assert await asyncio.to_thread((tmp_path / "value").read_bytes) == LARGER_THAN_A_PIPE


async def test_the_hint_for_a_prefix_with_a_star_needs_no_leader(shell: Shell) -> None:
    def without_leader(connection, request) -> None:
        (serve if request[2] == protocol.STALE else refuse(protocol.UNAVAILABLE))(connection, request)

    shell.seed({b"w/*a": b"1"})
    for node in shell.nodes:
        node.always["range"] = without_leader
    told = await shell("watch", "w/*", "--prefix", "--revision", "1", "--limit", "1", timeout_s=20)
    assert (told.code, told.out) == (0, b"PUT\tw/*a\t1\n")
