"""Another password while programs run: whoever has the old one hears of it at once, in whatever he does."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import pytest

from paxoskv import Cache, Election, Lock, errors
from paxoskv.client.admin import users
from paxoskv.kv import permissions
from paxoskv.net import passwords
from paxoskv.node.access import logins
from tests.node.access.secured import Place, place as place

pytestmark = pytest.mark.core


@pytest.fixture(autouse=True)
def cheap(monkeypatch: pytest.MonkeyPatch) -> None:
    """Passwords whose checks take no time."""
    monkeypatch.setitem(passwords._COST, "n", 2)
    monkeypatch.setattr(logins, "FAILURE_PAUSE_S", 0.01)


async def _watch(kv: Any, begun: asyncio.Event) -> None:
    async with kv.watch("a/w/") as events:
        begun.set()
        await events.next()


async def _observe(kv: Any, begun: asyncio.Event) -> None:
    async for _ in kv.observe("a/1"):
        begun.set()


async def _cache(kv: Any, begun: asyncio.Event) -> None:
    async with Cache(kv, "a/c/") as cache:
        begun.set()
        async for _ in cache.changes():
            pass


async def _lock(kv: Any, begun: asyncio.Event) -> None:
    async with Lock(kv, "a/held"):
        waiting = asyncio.create_task(Lock(kv, "a/held").acquire())
        begun.set()
        await waiting


async def _elect(kv: Any, begun: asyncio.Event) -> None:
    async with Election(kv, "a/led"):
        waiting = asyncio.create_task(Election(kv, "a/led").acquire())
        begun.set()
        await waiting


WORK: dict[str, Callable[[Any, asyncio.Event], Awaitable[None]]] = {
    "watch": _watch,
    "observe": _observe,
    "cache": _cache,
    "lock": _lock,
    "election": _elect,
}


async def test_waiting_calls_fail_with_login_failed_after_a_password_change(place: Place) -> None:
    """One user and one client for each kind of work: what one of them asks must not help another one."""
    tasks = {}
    for name, work in WORK.items():
        begun = asyncio.Event()
        tasks[name] = asyncio.create_task(work(await place.client("ana"), begun))
        await begun.wait()
    await users.govern(place.root, (permissions.SET_USER, "ana", passwords.make_verifier("another one"), b""))
    async with asyncio.timeout(20):
        ended = await asyncio.gather(*tasks.values(), return_exceptions=True)
    assert {name: type(error) for name, error in zip(tasks, ended, strict=True)} == dict.fromkeys(
        WORK, errors.LoginFailed
    )
    for _ in range(2):
        with pytest.raises(errors.LoginFailed, match="refuses ana"):
            await place.ana.get("a/1")
    await users.govern(place.root, (permissions.SET_USER, "ana", passwords.make_verifier("password"), b""))
    assert (await place.ana.get("a/1")).value == b"1", "who has the right password again goes on"


async def test_a_password_is_changed_without_an_outage(place: Place) -> None:
    """With the old one valid beside it, nobody notices; then whoever has the new one goes on."""
    own = partial(users.govern, place.ana)
    size, verifier = passwords.VERIFIER_BYTES, passwords.make_verifier("another one")
    connection = place.ana._state.channel.connection
    async with place.ana.watch("a/") as events:
        await own((permissions.SET_PASSWORD, "ana", verifier, size))
        with pytest.raises(errors.PermissionDenied, match="already has two passwords"):  # as when a command is repeated
            await own((permissions.SET_PASSWORD, "ana", verifier, size))
        newer, older = await place.client("ana", "another one"), await place.client("ana", "password")
        await older.put("a/1", "still there")
        assert (await events.next(timeout_s=20)).value == b"still there"
        assert place.ana._state.channel.connection is connection
        await users.govern(newer, (permissions.SET_PASSWORD, "ana", b"", size))
        with pytest.raises(errors.LoginFailed):
            await events.next(timeout_s=20)
    assert (await newer.get("a/1")).value == b"still there"
    with pytest.raises(errors.LoginFailed):
        await place.client("ana", "password")
