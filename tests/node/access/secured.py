"""A node with users, for the tests of logins."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

import paxoskv
from paxoskv import PermissionDenied
from paxoskv.client.admin import users
from paxoskv.kv import permissions
from paxoskv.kv.permissions import READ, WRITE
from paxoskv.net import passwords
from tests.nodes import config_in, running
from tests.support import PortLease


class Place:
    """A node whose permissions count. root: an administrator. others: `ana` reads and writes `a/`, and reads `pub/`."""

    def __init__(self, endpoint: str, stack: AsyncExitStack) -> None:
        self.endpoint = endpoint
        self._stack = stack

    async def client(self, user: str | None = None, password: str | None = "password"):
        """Return somebody's client."""
        kv = paxoskv.connect(self.endpoint, timeout_s=20, user=user, password=password if user else None)
        return await self._stack.enter_async_context(kv)

    async def found(self) -> None:
        """Make users and roles, and let them count."""
        nobody = await self.client()
        await nobody.put_many({"a/1": "1", "pub/1": "p", "secret/1": "s"})
        verifier = passwords.make_verifier("password")
        await users.govern(
            nobody,
            (permissions.SET_USER, "root", verifier, b"s" * 32),
            (permissions.GIVE, "root", permissions.ADMIN),
            (permissions.SET_USER, "ana", verifier, b""),
            (permissions.ALLOW, "team", b"a/", b"a0", READ | WRITE),
            (permissions.ALLOW, "team", b"pub/", b"pub0", READ),
            (permissions.GIVE, "ana", "team"),
        )
        with pytest.raises(PermissionDenied):  # or nobody could ever log in as an administrator
            await users.govern(nobody, (permissions.ENFORCE, 1))
        self.root = await self.client("root")
        await users.govern(self.root, (permissions.ENFORCE, 1))
        self.ana = await self.client("ana")
        self.nobody = nobody


@pytest.fixture
async def place(tmp_path: Path, ports: PortLease) -> AsyncIterator[Place]:
    async with running(config_in(tmp_path, ports)) as node, AsyncExitStack() as stack:
        place = Place(node.config.listen_client, stack)
        await place.found()
        yield place
