"""`get --wait` and `get --default`."""

from __future__ import annotations

import asyncio
import logging
from unittest.mock import AsyncMock

import pytest

from paxoskv.net import protocol
from tests.cli.conftest import Outcome, Shell
from tests.client.fake import hold, refuse, serve
from tests.support import eventually

pytestmark = pytest.mark.core


async def waiting(shell: Shell, *arguments: str) -> asyncio.Task[Outcome]:
    """Start a `get`, and return once it has asked for its watch."""
    task = asyncio.create_task(shell("get", *arguments, "--wait", "1m"))
    await eventually(lambda: shell.nodes[0].received("watch"))
    return task


async def test_a_key_that_exists_needs_no_watch(shell: Shell) -> None:
    shell.seed({b"k": b"v"})
    assert await shell("get", "k", "--wait", "1m", "--default", "d") == Outcome(0, b"v\n", "")
    assert not shell.nodes[0].received("watch")


async def test_only_the_key_itself_ends_the_wait(shell: Shell) -> None:
    task = await waiting(shell, "k", "--default", "d", "-o", "json")
    shell.seed({b"k2": b"other", b"k": b"v"})
    entry = {"key": "k", "value": "v", "created": 2, "modified": 2, "version": 1, "lease": 0}
    assert (await task).document == {**entry, "found": True, "revision": 2, "slot": None}


@pytest.mark.parametrize("action", [hold, refuse(protocol.TOO_MANY_WATCHES)])
async def test_a_key_that_comes_and_goes_before_the_watch_begins_is_not_missed(shell: Shell, action) -> None:
    leader = shell.nodes[0]
    leader.always["watch"] = action
    task = await waiting(shell, "k")
    shell.seed({b"k": b"v"})
    shell.delete(b"k")
    leader.always.clear()
    leader.release()
    assert await task == Outcome(0, b"v\n", "")


async def test_the_wait_continues_through_a_failover(shell: Shell) -> None:
    task = await waiting(shell, "k")
    old, new, other = shell.nodes
    await old.stop()
    shell.seed({b"k": b"v"})
    new.point_to(new)
    other.point_to(new)
    assert await task == Outcome(0, b"v\n", "")


async def test_the_wait_outlasts_the_timeout_while_the_cluster_starts(shell: Shell) -> None:
    for node in shell.nodes:
        node.greeting = b""
    task = asyncio.create_task(shell("get", "k", "--wait", "1m", timeout_s=0.1))
    await eventually(lambda: task.done() or shell.nodes[0].accepted > 2)
    shell.seed({b"k": b"v"})
    for node in shell.nodes:
        node.greeting = None
    assert await task == Outcome(0, b"v\n", "")


async def test_the_key_is_read_again_after_a_compaction(shell: Shell) -> None:
    def compacted(connection, request) -> None:
        shell.seed({b"k": b"v"})
        connection.send(request[1], protocol.COMPACTED, "compacted", 0, 1)

    shell.nodes[0].always["watch"] = compacted
    assert await shell("get", "k", "--wait", "1m") == Outcome(0, b"v\n", "")


async def test_base64_encodes_the_value_that_was_waited_for(shell: Shell) -> None:
    task = await waiting(shell, "a2V5", "--base64")
    shell.seed({b"a2V5": b"v"})
    assert await task == Outcome(0, b"dg==\n", "")


@pytest.fixture
def time_ends_at_the_watch(monkeypatch: pytest.MonkeyPatch) -> None:
    """The wait runs out right after its first read, however slow the machine is."""
    monkeypatch.setattr("paxoskv.cli.data.wait_for_key._next_put", AsyncMock(side_effect=TimeoutError))


@pytest.mark.usefixtures("time_ends_at_the_watch")
async def test_the_last_read_finds_what_the_watch_has_not_reported(shell: Shell) -> None:
    def answer_and_create(connection, request) -> None:
        serve(connection, request)
        shell.seed({b"k": b"v"})

    shell.nodes[0].plan["get"].append(answer_and_create)
    assert await shell("get", "k", "--wait", "1m") == Outcome(0, b"v\n", "")


@pytest.mark.parametrize("wait", ["0", "50ms"])
async def test_a_key_that_stays_missing_is_exit_code_1_or_the_default(shell: Shell, wait: str) -> None:
    assert await shell("get", "k", "--wait", wait) == Outcome(1, b"", "paxoskv: key 'k' does not exist\n")
    assert await shell("get", "k", "--wait", wait, "--default", "d") == Outcome(0, b"d\n", "")


@pytest.mark.usefixtures("time_ends_at_the_watch")
@pytest.mark.parametrize("wait", ["0", "1m"])
async def test_a_default_does_not_hide_an_outage(shell: Shell, wait: str) -> None:
    for node in shell.nodes:
        node.always["get"] = refuse(protocol.UNAVAILABLE)
    if wait != "0":  # an earlier read that found nothing does not count
        shell.nodes[0].plan["get"].append(serve)
    done = await shell("get", "k", "--wait", wait, "--default", "d", timeout_s=0.3)
    assert (done.code, done.out) == (3, b"")


async def test_a_refusal_ends_the_wait_at_once_with_one_message(shell: Shell, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(logging.getLogger("paxoskv"), "propagate", False)  # or pytest's handlers take the log
    for node in shell.nodes:
        node.greeting = b"HTTP/1.1 400 Bad Request\r\n\r\n"
    done = await shell("get", "k", "--wait", "1h", "--default", "d")
    assert (done.code, done.out, done.err.count("\n")) == (2, b"", 1)


@pytest.mark.parametrize(
    ("arguments", "printed"),
    [(["", "--raw"], b""), ([""], b"\n"), (["-"], b"-\n"), (["\udcff", "--raw"], b"\xff"), (["d", "--base64"], b"d\n")],
)
async def test_a_default_is_printed_as_given(shell: Shell, arguments: list[str], printed: bytes) -> None:
    assert await shell("get", "k", "--default", *arguments) == Outcome(0, printed, "")


async def test_json_shows_whether_the_key_was_there(shell: Shell) -> None:
    shell.seed({b"empty": b""})
    documents = [(await shell("get", key, "--default", "d", "-o", "json")).document for key in ("empty", "missing")]
    assert [(one["value"], one["found"], one["revision"]) for one in documents] == [("", True, 1), ("d", False, 1)]


async def test_nobody_can_wait_for_a_past_revision(shell: Shell) -> None:
    done = await shell("get", "k", "--wait", "1", "--revision", "1")
    assert (done.code, "not both" in done.err) == (2, True)


@pytest.mark.parametrize("denied", ["get", "watch"])
async def test_a_key_that_the_user_may_not_read_is_not_waited_for(shell: Shell, denied: str) -> None:
    shell.nodes[0].always[denied] = refuse(protocol.DENIED)
    assert (await shell("get", "k", "--wait", "1m", "--default", "d")).code == 77
