"""What the tests of the page share: one browser, and one cluster whose nodes can be paused and killed."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

import pytest
import pytest_asyncio

import paxoskv
from paxoskv.client.admin import users
from paxoskv.client.transport import reply_validation
from paxoskv.kv import commands, permissions
from paxoskv.launcher.ports import HTTP_PORT_OFFSET
from paxoskv.net import passwords
from paxoskv.web.entry_encoding import to_id
from tests.backup.making import FIRST_REVISION
from tests.cluster.clusters import Cluster
from tests.security import PLAIN, Security, security as security
from tests.support import LOOPBACK, PortLease
from tests.web.browser import WIDE, Browser, Tab, browser

PASSWORD = "correct-horse"


class Stage(NamedTuple):
    """A cluster of two nodes with users, a client with all permissions, and a browser.

    `root` administers; `ana` reads and writes all keys, `bo` reads those that begin with `jobs/`.
    """

    cluster: Cluster
    kv: paxoskv.Client
    browser: Browser

    def address(self, place: str = "", node: int = 1) -> str:
        """Return where the page of a node is. place: what it is to show, as `#keys`."""
        scheme = "https" if self.cluster.ssl else "http"
        return f"{scheme}://{LOOPBACK}:{self.cluster[node].client_port + HTTP_PORT_OFFSET}/{place}"

    @asynccontextmanager
    async def tab(self, place: str = "", user: str = "", size: tuple[int, int] = WIDE) -> AsyncIterator[Tab]:
        """A tab that shows the page until the end of the block, to `user` if one is named."""
        async with self.browser.tab() as tab:
            if user:
                await tab.go(self.address("livez"))
                login = json.dumps({"user": user, "password": PASSWORD})
                post = f"{{ method: 'POST', headers: {{ 'Content-Type': 'application/json' }}, body: '{login}' }}"
                await tab.until("location.pathname === '/livez'")
                assert await tab.run(f"fetch('page/login', {post}).then((answer) => answer.status)") == 200
            await tab.go(self.address(place), size)
            yield tab
            assert [one for one in tab.complaints if "Failed to load resource" not in one] == []


def place_of(key: str | bytes) -> str:
    """Return the place that shows a key."""
    return f"#keys?key={quote(key)}" if isinstance(key, str) else f"#keys?key-id={to_id(key)}"


async def log_in(tab: Tab, user: str) -> None:
    """Log in as people do."""
    await tab.click("#who", "Log in")
    await tab.replace("[name=user]", user)
    await tab.replace("[name=password]", PASSWORD)
    await tab.press("Enter")
    await tab.sees(f"Log out {user}", "#who")


@asynccontextmanager
async def standing(
    directory: Path, nodes: int, security: Security = PLAIN, flags: Sequence[str] = ()
) -> AsyncIterator[Stage]:
    """A cluster with a page on each node, its users, and a browser, until the end of the block."""
    async with AsyncExitStack() as stack:
        chromium = await stack.enter_async_context(browser(directory / "profile"))  # first, as it may skip the test
        ports = PortLease()
        stack.callback(ports.release)
        cluster = security.applied_to(Cluster(directory, ports, nodes))
        for node in cluster:
            node.flags += ["--listen-http", f"{LOOPBACK}:{node.client_port + HTTP_PORT_OFFSET}", *flags]
        await stack.enter_async_context(cluster)
        kv = await stack.enter_async_context(cluster.connect())
        await _people(kv)
        yield Stage(cluster, kv, chromium)


@pytest_asyncio.fixture(scope="session", loop_scope="session")
async def stage(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Stage]:
    """What all tests of the page share: each uses keys of its own, and leaves the nodes whole.

    Of two nodes: without the other one, none leads. Its revisions are as large as those of a restored cluster.
    """
    async with standing(tmp_path_factory.mktemp("stage"), nodes=2) as stage:
        await stage.kv._write(reply_validation.write_answer, commands.raise_revision, FIRST_REVISION)
        yield stage


async def _people(kv: paxoskv.Client) -> None:
    verifier = passwords.make_verifier(PASSWORD)
    both = permissions.READ | permissions.WRITE
    await users.govern(
        kv,
        (permissions.SET_USER, "root", verifier, b"s" * 32),
        (permissions.GIVE, "root", permissions.ADMIN),
        (permissions.SET_USER, "ana", verifier, b""),
        (permissions.ALLOW, "all", b"", b"", both),
        (permissions.GIVE, "ana", "all"),
        (permissions.SET_USER, "bo", verifier, b""),
        (permissions.ALLOW, "jobs", b"jobs/", b"jobs0", permissions.READ),
        (permissions.GIVE, "bo", "jobs"),
    )


@asynccontextmanager
async def enforced(stage: Stage) -> AsyncIterator[paxoskv.Client]:
    """Enforce permissions during the block. Yield an administrator's client."""
    async with paxoskv.connect(stage.cluster.endpoints, timeout_s=60, user="root", password=PASSWORD) as root:
        await users.govern(root, (permissions.ENFORCE, 1))
        try:
            yield root
        finally:
            await users.govern(root, (permissions.ENFORCE, 0))
