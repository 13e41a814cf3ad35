"""The command line that `paxoskv member` suggests, and its explanation of a node's refusals."""

from __future__ import annotations

from paxoskv.cli.admin.member import _how_to_start
from paxoskv.client.admin.members import Member, Membership
from paxoskv.kv.members import VOTER
from paxoskv.net import protocol
from tests.cli.conftest import Shell
from tests.cli.statuses import reports
from tests.client.fake import raw


def test_a_new_node_is_to_ask_a_member_that_is_there() -> None:
    """The first one may be the dead one whose place it takes: it would ask in vain for ever."""
    dead, alive = Member(1, "voter", "a:1", "", None), Member(2, "voter", "a:2", "a:3", 0)
    new = Member(4, "learner", "a:4", "", None)
    assert "--join a:2 " in _how_to_start(Membership(4, 0, True, (dead, alive, new)), new)
    assert "--join a:1 " in _how_to_start(Membership(4, 0, True, (dead, new)), new)


async def test_a_node_says_why_it_has_refused_something(shell: Shell) -> None:
    case = {"reason": "Accept refused", "about": "node 1 proposes slot 5", "ago_s": 3.2, "count": 7}
    shell.nodes[1].always["status"] = reports(role="follower", leader=1, reasons=[case])
    assert (await shell("member", "explain", "2", "-o", "json")).document == {"node": 2, "reasons": [case]}
    text = (await shell("member", "explain", "2")).out.decode()
    assert text.splitlines()[1].split(maxsplit=3) == ["3", "s", "7", "Accept refused  node 1 proposes slot 5"]


async def test_a_node_that_tells_no_reasons_is_named(shell: Shell) -> None:
    shell.nodes[0].always["status"] = reports(role="leader", leader=1)
    older, unknown = await shell("member", "explain", "1"), await shell("member", "explain", "9")
    await shell.nodes[2].stop()
    dead = await shell("member", "explain", "3")
    assert (older.code, unknown.code, dead.code) == (3, 2, 3)
    assert "version" in older.err
    assert shell.nodes[2].endpoint in dead.err
    assert "no member" in unknown.err.lower()


async def test_a_dry_run_says_that_nothing_was_changed(shell: Shell) -> None:
    """What it printed was what a real change prints."""
    member = [1, VOTER, "a:1", "a:2", 0]
    for node in shell.nodes:
        node.always["change"] = raw(protocol.OK, [1, 1], 1, 1, 2, 0, 0, [member])
    told = (await shell("member", "remove", "2", "--dry-run")).out.decode()
    assert told.startswith("Nothing was changed. Without --dry-run these would be the members:\nNODE ")
    assert (await shell("member", "remove", "2", "--dry-run", "-o", "json")).document["dry_run"] is True
