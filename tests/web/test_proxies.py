"""The page behind a real nginx and a real HAProxy, as the manual configures them, in a real browser."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator, Iterator
from dataclasses import replace
from pathlib import Path

import aiohttp
import pytest

import paxoskv
from paxoskv import tls_context
from paxoskv.cli.security.certificate_authority import Authority
from paxoskv.client.admin import users
from paxoskv.kv import permissions
from paxoskv.net import passwords
from tests.released.history import versions
from tests.support import LOOPBACK, PortLease, eventually
from tests.web.browser import CHROMIUM, browser
from tests.web.nodes import config_in, running
from tests.web.proxies import HOST, PROXIES, missing, released_for, shown_for, standing

PATHS = ("/paxoskv/", "/")
VISIT = """(async () => {
    const send = (path, what) => fetch(path, {
        method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(what),
    });
    const statuses = [(await fetch("page/overview")).status, (await fetch("page/keys")).status];
    for (const [path, what] of [
        ["page/login", { user: "root", password: "password" }],
        ["page/key", { id: "aw", modified: null, value: location.href }],
    ]) statuses.push((await send(path, what)).status);
    return statuses;
})()"""
WHO = "fetch('page/who').then((answer) => answer.json()).then((who) => who.user)"


@pytest.fixture
async def behind(tmp_path: Path, ports: PortLease, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[dict[str, str]]:
    """What stands in a configuration for a node that knows the name of its proxy; two others are away."""
    monkeypatch.setitem(passwords._COST, "n", 2)
    config = replace(config_in(tmp_path, ports), http_hosts=HOST)
    async with running(config), paxoskv.connect(config.listen_client, timeout_s=20) as kv:
        verifier = passwords.make_verifier("password")
        await users.govern(
            kv, (permissions.SET_USER, "root", verifier, b"s" * 32), (permissions.GIVE, "root", permissions.ADMIN)
        )
        gone = ports.take(2)
        yield {f"{LOOPBACK}:7501": str(config.http_address)} | {
            f"{LOOPBACK}:{port}": f"{LOOPBACK}:{free}" for port, free in zip((7502, 7503), gone, strict=True)
        }


@pytest.mark.parametrize("release", [None, *versions(since="0.17.0")])
@pytest.mark.parametrize("proxy", PROXIES)
async def test_all_of_the_page_works_behind_a_proxy(
    proxy: str, release: str | None, behind: dict[str, str], tmp_path: Path, ports: PortLease
) -> None:
    """An operator who upgrades the nodes may keep the proxy's file of an earlier release."""
    if missing(proxy) or CHROMIUM is None:
        pytest.skip(f"{proxy if missing(proxy) else 'Chromium'} is not installed")
    shown = released_for(proxy, release) if release else shown_for(proxy)
    async with browser(tmp_path / "profile") as chromium:
        for number, (path, port) in enumerate(zip(PATHS, ports.take(2), strict=True)):
            changes = behind | {"/paxoskv/": path}
            async with (
                standing(proxy, tmp_path / f"{proxy}{number}", port, shown, changes) as address,
                chromium.tab() as page,
            ):
                await page.call("Page.navigate", url=address + path.rstrip("/"))
                await page.until("document.body?.innerText.includes('All is well')")
                assert await page.run("location.pathname") == path
                assert await page.run(VISIT) == [200] * 4
                await page.call("Page.reload")
                await page.until("document.body?.innerText.includes('All is well')")
                assert await page.run(WHO) == "root", "a login survives a reload"
                assert page.complaints == []


@pytest.mark.parametrize("proxy", PROXIES)
async def test_a_proxy_lets_no_foreign_site_through(
    proxy: str, behind: dict[str, str], tmp_path: Path, ports: PortLease
) -> None:
    if missing(proxy):
        pytest.skip(f"{proxy} is not installed")
    [port] = ports.take(1)
    async with (
        standing(proxy, tmp_path / proxy, port, shown_for(proxy), behind),
        aiohttp.ClientSession(f"http://{LOOPBACK}:{port}") as session,
    ):

        async def status(**headers: str) -> int:
            async with session.get("/paxoskv/page/keys", headers=headers) as response:
                return response.status

        async def is_served() -> bool:
            return await status(Host=HOST) == 200

        await eventually(is_served, 20, "the proxy to find its node ready")
        assert await status(Host="evil.example") == 403, "a name that was bent to the proxy"
        assert await status(Host=HOST, Origin="http://evil.example") == 403


@pytest.fixture
def frozen() -> Iterator[str]:
    """The address of a node whose kernel accepts connections, but which never answers."""
    with socket.create_server((LOOPBACK, 0)) as listener:
        yield f"{LOOPBACK}:{listener.getsockname()[1]}"


@pytest.mark.parametrize("proxy", PROXIES)
async def test_with_tls_a_proxy_shows_its_certificate_and_passes_a_frozen_node(
    proxy: str, frozen: str, tmp_path: Path, ports: PortLease
) -> None:
    if missing(proxy):
        pytest.skip(f"{proxy} is not installed")
    certs = tmp_path / "certs"
    authority = Authority.found(certs, "test", 10)
    authority.node(1, [LOOPBACK, HOST], 10)
    authority.client("proxy", 10)
    pair = [(certs / f"client-proxy.{end}").read_text() for end in ("pem", "key")]
    (certs / "proxy.pem").write_text("".join(pair))
    config = replace(
        config_in(tmp_path, ports),
        http_hosts=HOST,
        tls_ca=certs / "ca.pem",
        tls_cert=certs / "node-1.pem",
        tls_key=certs / "node-1.key",
    )
    port, dead = ports.take(2)
    addresses = frozen, str(config.http_address), f"{LOOPBACK}:{dead}"
    changes = {f"{LOOPBACK}:{number}": address for number, address in enumerate(addresses, 7501)}
    shown = shown_for(proxy, certs)
    async with (
        running(config, ssl=tls_context(certs / "ca.pem")),
        standing(proxy, tmp_path / proxy, port, shown, changes),
        aiohttp.ClientSession(f"http://{LOOPBACK}:{port}", headers={"Host": HOST}) as session,
    ):

        async def is_served() -> bool:
            async with session.get("/paxoskv/page/keys") as response:
                return response.status == 200

        async with asyncio.timeout(50):  # by default, nginx waits 60 s for a handshake
            await eventually(is_served, 40, "the proxy to be let in")


@pytest.mark.skipif(missing("nginx"), reason="nginx is not installed")
async def test_a_plain_proxy_pass_is_enough(behind: dict[str, str], tmp_path: Path, ports: PortLease) -> None:
    """It asks under the address of the node, while browsers name the proxy as the origin of its scripts."""
    [port] = ports.take(1)
    shown = "server { listen 80; location / { proxy_pass http://127.0.0.1:7501/; } }"
    async with (
        standing("nginx", tmp_path / "nginx", port, shown, behind),
        aiohttp.ClientSession(f"http://{LOOPBACK}:{port}") as session,
    ):
        for origin, expected in {f"http://{HOST}:{port}": 200, "http://evil.example": 403}.items():
            async with session.get("/page/page.js", headers={"Origin": origin}) as response:
                assert response.status == expected, origin
