"""A command that fails after its change was made never says "not applied"."""

from unittest.mock import AsyncMock

import pytest

import paxoskv
from paxoskv.cli.migration.from_etcd.mirror import Mirror
from paxoskv.client.admin import upgrade
from paxoskv.errors import Overloaded, Unavailable
from paxoskv.kv.members import LEARNER, VOTER
from paxoskv.net import protocol
from tests.client import fake
from tests.client.fake import drop, raw, refuse, serve

MEMBERS = raw(protocol.OK, [1, 1], 1, 1, 4, 1, 0, [[1, VOTER, "a:1", "", 0], [4, LEARNER, "a:4", "", 0]])


async def failure(shell, command):
    """Return the exit code and the error of a command whose last request is refused until its timeout."""
    done = await shell(*command.split(), "--endpoints", shell.nodes[0].endpoint, "-o", "json", timeout_s=1)
    return done.code, done.document["error"]


@pytest.mark.parametrize(
    ("command", "status", "code", "start"),
    [
        ("member remove 2", protocol.DISK_FULL, 4, "the change was applied"),
        ("member promote 4", protocol.UNAVAILABLE, 4, "the change was applied"),
        ("member move 2=a:9", protocol.OVERLOADED, 4, "the change was applied"),
        ("member quorum 1", protocol.DENIED, 4, "the change was applied"),
        ("member add a:4", protocol.UNAVAILABLE, 3, "node 4 was added as a learner"),
        ("member replace 2 a:4", protocol.OVERLOADED, 3, "node 4 was added as a learner"),
    ],
)
async def test_a_wait_that_fails_after_a_change_of_members_says_what_was_done(shell, command, status, code, start):
    shell.nodes[0].always |= {"change": MEMBERS, "members": refuse(status)}
    found, error = await failure(shell, command)
    assert (found, error[: len(start)]) == (code, start)
    assert "scripted refusal" in error
    assert "not applied" not in error


@pytest.mark.parametrize(("flag", "code", "words"), [("", 4, "safe to repeat"), ("--dry-run", 3, "scripted refusal")])
async def test_a_change_whose_answer_is_lost_may_have_been_applied_unless_it_is_a_dry_run(shell, flag, code, words):
    shell.nodes[0].plan["change"].append(drop)
    for node in shell.nodes:
        node.always["change"] = refuse(protocol.NOT_CHANGED)
    done = await shell("member", "remove", "2", *flag.split())
    assert done.code == code
    assert words in done.err


async def test_a_transfer_whose_answer_is_lost_says_where_to_find_the_leader(shell, monkeypatch):
    monkeypatch.setitem(fake.KINDS, protocol.TRANSFER, "transfer")
    shell.nodes[0].plan["transfer"].append(drop)
    for node in shell.nodes:
        node.always["transfer"] = refuse(protocol.UNAVAILABLE)
    _, error = await failure(shell, "transfer 2")
    assert "not applied" not in error
    assert "`paxoskv status`" in error
    async with paxoskv.connect(shell.nodes[0].endpoint) as kv:
        with pytest.raises(Unavailable, match=r"^scripted refusal"):
            await kv.with_timeout(1).transfer(2)


@pytest.mark.parametrize("error", [Unavailable("not applied: busy"), Overloaded("not applied, busy", 1)])
async def test_an_upgrade_whose_wait_fails_may_be_finished(shell, monkeypatch, error):
    async def ask(kv, is_rehearsal):
        if not is_rehearsal:
            raise error

    monkeypatch.setattr(upgrade, "_ask", ask)
    shell.nodes[0].always["members"] = MEMBERS
    done = await shell("upgrade", "finish")
    assert done.code == 4
    assert "may or may not be finished (busy)" in done.err


async def test_nobody_is_told_to_repeat_an_addition_whose_promotion_was_applied(shell):
    shell.nodes[0].plan["members"].append(MEMBERS)
    shell.nodes[0].always |= {"change": MEMBERS, "members": refuse(protocol.DENIED)}
    done = await shell("member", "add", "a:4")
    assert done.code == 4
    assert "the change was applied" in done.err
    assert "repeat" not in done.err.lower()


async def test_an_import_that_fails_after_its_first_keys_is_incomplete(shell, tmp_path, monkeypatch):
    # The pause outlasts the timeout. A retry could be unanswered at the deadline, which makes the outcome unknown.
    disk_full = refuse(protocol.DISK_FULL, retry_after_ms=60_000)

    def all_but_the_second(connection, request):
        (disk_full if "second" in repr(request) else serve)(connection, request)

    monkeypatch.setattr("paxoskv.cli.migration.import_batches.BATCH_KEYS", 1)
    (tmp_path / "f").write_text('{"key": "first", "value": "v"}\n{"key": "second", "value": "v"}\n')
    shell.nodes[0].always["txn"] = all_but_the_second
    _, error = await failure(shell, f"import {tmp_path}/f")
    assert shell.value(b"first") == b"v"
    assert error.startswith("the import is incomplete: 1 key was written, which need not be the first. The step that")
    assert "failed: scripted refusal" in error


async def test_an_import_from_etcd_that_fails_is_incomplete(shell, monkeypatch):
    monkeypatch.setattr(Mirror, "run", AsyncMock(side_effect=Unavailable("not applied: why")))
    _, error = await failure(shell, f"import --from-etcd {shell.nodes[1].endpoint}")
    assert error.startswith("the import is incomplete: 0 keys were written. The step that failed: why")
