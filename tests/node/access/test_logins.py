"""Logins that are under way while the node catches up, or while it stops (P56, P37)."""

from __future__ import annotations

import asyncio
from functools import partial

import pytest

from paxoskv.kv import permissions
from paxoskv.net import passwords, protocol
from paxoskv.node.access import logins
from paxoskv.node.access.logins import sign, verified
from paxoskv.node.features import RELEASE
from paxoskv.node.request_types import result_of
from tests.node.live import LiveNode
from tests.support import eventually

pytestmark = pytest.mark.core


@pytest.mark.parametrize(("password", "is_accepted"), [("the new one", True), ("a wrong one", False)])
async def test_a_login_gets_one_answer_by_the_password_that_the_node_learns_meanwhile(
    monkeypatch, password, is_accepted
):
    monkeypatch.setitem(passwords._COST, "n", 2)
    monkeypatch.setattr(logins, "FAILURE_PAUSE_S", 0)
    node, answers = LiveNode(), []
    await node.enforce()
    catch_up = node.lose_quorum()
    node.api.logins.log_in("", "ana", password, answers.append)
    await eventually(lambda: not node.api.logins._tasks)
    await node.govern((permissions.SET_USER, "ana", passwords.make_verifier("the new one"), b""))
    assert not answers
    catch_up()
    await eventually(lambda: answers and not node.api.logins._tasks)
    [answer] = answers
    assert answer.caller.user == "ana" if is_accepted else answer.status == protocol.DENIED


async def test_a_node_that_stops_does_not_wait_for_the_logins_that_it_checks(monkeypatch):
    monkeypatch.setattr(logins, "matching", lambda *_: None)
    monkeypatch.setattr(logins, "FAILURE_PAUSE_S", 600)
    node, answers = LiveNode(), []
    node.api.logins.log_in("", "ana", "a wrong one", answers.append)
    await asyncio.wait_for(node.api.close(), 10)
    assert (answers, node.api.logins._tasks) == ([], set())


async def test_tokens_have_the_form_of_the_previous_release_while_a_member_runs_it(monkeypatch):
    """P35. A client of etcd sends its token to any node."""
    monkeypatch.setitem(passwords._COST, "n", 2)
    node = LiveNode()
    await node.enforce()
    await node.govern((permissions.SET_USER, "ana", passwords.make_verifier("old"), b""))
    await node.govern((permissions.SET_PASSWORD, "ana", passwords.make_verifier("new"), passwords.VERIFIER_BYTES))
    rights = node.machine.rights
    for lacking in ((3, True), None):
        node.service.proposals.who_lacks = {RELEASE: lacking}.get
        login = await result_of(partial(node.api.logins.log_in, "", "ana", "new"))
        _, basis, _ = verified(rights.secret, login.token.removeprefix(passwords.TOKEN_PREFIX), 3)
        assert (basis == rights.epoch_of("ana")) == bool(lacking)


def test_a_claim_counts_only_with_the_signature_of_the_present_key():
    assert list(verified(b"key", sign(b"key", ["ana", 7]), 2)) == ["ana", 7]
    assert verified(b"key", sign(b"another", ["ana", 7]), 2) is None
    assert verified(b"", sign(b"", ["ana", 7]), 2) is None
