"""A node checks a repeated wrong password only once, and its answers show nothing of that."""

from __future__ import annotations

import asyncio
import time
from functools import partial

import pytest

from paxoskv.kv import permissions
from paxoskv.net import passwords, protocol
from paxoskv.node.access import logins
from paxoskv.node.request_types import Refusal, result_of
from tests.node.live import LiveNode

pytestmark = pytest.mark.core


@pytest.fixture
def checked(monkeypatch):
    """The passwords that were hashed."""
    hashed = []

    def is_right(password, verifier):
        hashed.append(password)
        return passwords.is_right(password, verifier)

    monkeypatch.setitem(passwords._COST, "n", 2)
    monkeypatch.setattr(logins, "FAILURE_PAUSE_S", 0)
    monkeypatch.setattr(logins, "is_right", is_right)
    return hashed


@pytest.fixture
async def node(checked):
    node = LiveNode()
    await node.enforce()
    await set_password(node, "ana", "right")
    return node


async def set_password(node, user, password):
    await node.govern((permissions.SET_USER, user, passwords.make_verifier(password), b""))


async def status(node, user, password):
    try:
        await result_of(partial(node.api.logins.log_in, "", user, password))
    except Refusal as refusal:
        return refusal.status
    return protocol.OK


@pytest.mark.parametrize("user", ["ana", "nobody"])
async def test_a_crowd_with_one_wrong_password_has_it_checked_once(node, checked, user):
    for _ in range(2):
        assert set(await asyncio.gather(*(status(node, user, "wrong") for _ in range(50)))) == {protocol.DENIED}
    assert checked == ["wrong"]


@pytest.mark.parametrize("user", ["ana", "nobody"])
async def test_a_remembered_wrong_password_is_still_answered_after_the_pause(node, checked, user, monkeypatch):
    await status(node, user, "wrong")
    monkeypatch.setattr(logins, "FAILURE_PAUSE_S", 0.2)
    began_s = time.monotonic()
    assert await status(node, user, "wrong") == protocol.DENIED
    assert time.monotonic() - began_s > 0.19
    assert checked == ["wrong"]


@pytest.mark.parametrize("user", ["ana", "nobody"])
async def test_a_wrong_password_is_accepted_as_soon_as_it_becomes_right(node, user):
    assert await status(node, user, "next") == protocol.DENIED
    await set_password(node, user, "next")
    assert await status(node, user, "next") == protocol.OK


async def test_a_password_that_is_wrong_for_one_user_stays_right_for_another(node):
    assert await status(node, "nobody", "right") == protocol.DENIED
    assert await status(node, "ana", "right") == protocol.OK


async def test_a_node_forgets_the_oldest_wrong_password_first(node, checked, monkeypatch):
    monkeypatch.setattr(logins, "REFUSED_MAX", 2)
    for password in "abcbca":
        await status(node, "ana", password)
    assert checked == list("abca")
    assert not node.api.logins._checking
