"""A node checks a repeated wrong password only once, and its answers show nothing of that.

A full queue of logins does not let anybody guess faster.
"""

from __future__ import annotations

import asyncio
import time
from functools import partial
from types import SimpleNamespace

import pytest

from paxoskv.kv import permissions
from paxoskv.net import passwords, protocol
from paxoskv.node.access import guess_throttle, logins
from paxoskv.node.request_types import Refusal, result_of
from tests.node.live import LiveNode
from tests.support import eventually

pytestmark = pytest.mark.core


@pytest.fixture
def checked(monkeypatch):
    """The passwords that were hashed."""
    hashed = []

    def matching(password, verifier):
        hashed.append(password)
        return passwords.matching(password, verifier)

    monkeypatch.setitem(passwords._COST, "n", 2)
    monkeypatch.setattr(logins, "FAILURE_PAUSE_S", 0)
    monkeypatch.setattr(logins, "matching", matching)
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


@pytest.mark.parametrize("guessed", ["ana", "nobody"])
async def test_a_first_login_passes_the_guesses_that_fill_the_queue_for_another_name(
    node, checked, guessed, monkeypatch
):
    await set_password(node, "bob", "never used")
    monkeypatch.setattr(logins, "FAILURE_PAUSE_S", 3600)
    # No check begins before all logins wait, and then only one runs at a time. So no thread decides their order.
    turns = node.api.logins._turns = asyncio.Semaphore(0)
    answers = []
    for number in range(3 * logins.WAITING_MAX):
        node.api.logins.log_in("", guessed, f"guess {number}", answers.append)
    assert len(answers) == 2 * logins.WAITING_MAX
    first_login = asyncio.create_task(status(node, "bob", "never used"))
    await eventually(lambda: len(node.api.logins._checking) == logins.WAITING_MAX + 1)
    await asyncio.sleep(0)  # The last check takes its first step.
    turns.release()
    assert await first_login == protocol.OK
    assert checked.index("never used") == logins.CHECKING_MAX
    await node.api.logins.close()
    assert not node.api.logins._by_name


@pytest.mark.parametrize("password", ["new", "old"])
async def test_a_repeated_wrong_password_does_not_take_the_place_of_a_first_login(node, password, monkeypatch):
    """It gets that place as soon as it may have become right."""
    await set_password(node, "bob", "new")
    assert await status(node, "bob", "old") == protocol.DENIED
    monkeypatch.setattr(logins, "FAILURE_PAUSE_S", 3600)
    monkeypatch.setattr(logins, "WAITING_MAX", 4)
    for number in range(logins.WAITING_MAX):
        node.api.logins.log_in("", "ana", f"guess {number}", lambda _: None)
    node.api.logins.log_in("", "bob", "old", lambda _: None)
    await set_password(node, "bob", password)
    assert await status(node, "bob", password) == protocol.OK
    await node.api.logins.close()


@pytest.fixture
async def crowded(node, monkeypatch):
    """A node with a full queue, which knows the passwords of `ana` and `bob`. `pass_pause` lets a pause go by."""
    await set_password(node, "bob", "right")
    assert [await status(node, user, "right") for user in ("ana", "bob")] == [protocol.OK] * 2
    assert await status(node, "ana", "dropped") == protocol.DENIED
    clock = SimpleNamespace(now_s=0.0)
    monkeypatch.setattr(logins, "time", SimpleNamespace(monotonic=lambda: clock.now_s))
    monkeypatch.setattr(logins, "FAILURE_PAUSE_S", 3600)
    monkeypatch.setattr(logins, "WAITING_MAX", 4)
    for number in range(2 * logins.WAITING_MAX):
        node.api.logins.log_in("", f"nobody {number}", "wrong", lambda _: None)

    def pass_pause():
        clock.now_s += guess_throttle.PAUSE_S

    node.pass_pause = pass_pause
    yield node
    await node.api.logins.close()


async def test_after_a_guess_the_right_password_is_refused_like_a_wrong_one_until_the_pause_ends(crowded):
    for guess in "abc":
        assert await status(crowded, "ana", guess) == protocol.OVERLOADED
        assert await status(crowded, "ana", "right") == protocol.OVERLOADED
        crowded.pass_pause()
        assert await status(crowded, "ana", "right") == protocol.OK


async def test_guesses_do_not_affect_another_user_or_a_token(crowded):
    login = await result_of(partial(crowded.api.logins.log_in, "", "ana", "right"))
    for number in range(2 * logins.REFUSED_MAX):
        await status(crowded, "ana", f"guess {number}")
        await status(crowded, f"name {number}", "guess")
    assert await status(crowded, "bob", "right") == protocol.OK
    assert await status(crowded, "ana", login.token) == protocol.OK


async def test_a_password_that_was_found_wrong_is_no_guess(crowded):
    assert await status(crowded, "ana", "dropped") == protocol.OVERLOADED
    assert await status(crowded, "ana", "right") == protocol.OK


async def test_an_old_password_that_never_gets_into_the_queue_counts_once(crowded):
    await status(crowded, "bob", "old")
    crowded.pass_pause()
    assert await status(crowded, "bob", "old") == protocol.OVERLOADED
    assert await status(crowded, "bob", "right") == protocol.OK


async def test_a_guess_that_was_sent_during_a_pause_is_still_new_after_it(crowded):
    for guess in "ab":
        await status(crowded, "ana", guess)
    crowded.pass_pause()
    await status(crowded, "ana", "b")
    assert await status(crowded, "ana", "right") == protocol.OVERLOADED


async def test_guesses_get_the_same_answers_whether_or_not_the_user_exists(crowded):
    answers = []
    for user in ("ana", "stranger"):
        for guess in "aba":
            crowded.api.logins.log_in("", user, guess, answers.append)
    assert len(answers) == 6
    assert len({(one.status, one.message, one.retry_after_ms) for one in answers}) == 1


def test_the_memory_for_guesses_is_bounded_by_the_users_that_exist():
    throttle = guess_throttle.GuessThrottle()
    for number in range(100):
        for user in ("ana", f"stranger {number}", f"removed {number}"):
            throttle.count(user, b"%d" % number, number, {"ana", f"removed {number}"})
    assert len(throttle._by_user) <= 4
    assert len(throttle._by_user["ana"].digests) == guess_throttle.REMEMBERED_MAX
