"""The fixtures that redis-py's tests expect. Their clients answer a few Redis commands from paxoskv."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from functools import partial
from typing import Any

import pytest

import paxoskv

_NO_KEY, _NO_TTL = -2, -1
_TIMEOUT_S = 60.0


class Redis:
    """The commands with which the tests inspect and disturb a key. lock_client: the client that the locks get."""

    def __init__(self, kv: paxoskv.sync.Store, lock_client: object) -> None:
        self._kv = kv
        self._lock_client = lock_client

    def lock(self, *arguments: object, lock_class: Callable[..., object], **options: object) -> object:
        """Create a lock."""
        return lock_class(self._lock_client, *arguments, **options)

    def get(self, key: str) -> bytes | None:
        """GET."""
        return self._kv.get(key).value

    def set(self, key: str, value: str) -> bool:
        """SET."""
        return self._kv.put(key, value).written

    def delete(self, key: str) -> int:
        """DEL."""
        return int(self._kv.delete(key).deleted)

    def pexpire(self, key: str, ttl_ms: int) -> bool:
        """PEXPIRE."""
        return self._kv.touch(key, ttl_ms / 1000).written

    def pttl(self, key: str) -> int:
        """PTTL."""
        if (left_s := self._kv.ttl(key)) is not None:
            return round(left_s * 1000)
        return _NO_TTL if self._kv.get(key) else _NO_KEY

    def ttl(self, key: str) -> int:
        """TTL."""
        left_ms = self.pttl(key)
        return left_ms if left_ms < 0 else round(left_ms / 1000)

    def flushall(self) -> None:
        """FLUSHALL."""
        self._kv.delete_range("", everything=True)


class _AsyncRedis:
    def __init__(self, blocking: Redis) -> None:
        self._blocking = blocking
        self.lock = blocking.lock

    def __getattr__(self, command: str) -> Callable[..., Awaitable[Any]]:
        return partial(asyncio.to_thread, getattr(self._blocking, command))


def get_client(_kind: object, request: pytest.FixtureRequest, **_options: object) -> object:
    """Return a blocking client. No option matters, because a lock never decodes the key's value."""
    kv = request.getfixturevalue("emptied")
    return Redis(kv, kv)


@pytest.fixture
def emptied() -> Iterator[paxoskv.sync.Client]:
    """A client of the cluster, which has no keys."""
    with paxoskv.sync.connect(timeout_s=_TIMEOUT_S) as kv:
        kv.delete_range("", everything=True)
        yield kv


@pytest.fixture
async def create_redis(emptied: paxoskv.sync.Client) -> AsyncIterator[Callable[..., Awaitable[object]]]:
    """A function that returns a client for asyncio."""
    async with paxoskv.connect(timeout_s=_TIMEOUT_S) as kv:

        async def create(**_options: object) -> object:
            return _AsyncRedis(Redis(emptied, kv))

        yield create


@pytest.fixture
async def r(request: pytest.FixtureRequest, emptied: paxoskv.sync.Client, create_redis: Any) -> object:
    """The kind of client that a test's file uses."""
    return await create_redis() if request.path.name == "test_asyncio.py" else Redis(emptied, emptied)
