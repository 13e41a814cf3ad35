"""Users on the page: who has not logged in changes nothing, and once permissions count sees no key either."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from pathlib import Path
from unittest.mock import AsyncMock

import aiohttp
import pytest

import paxoskv
from paxoskv.client.admin import users
from paxoskv.internal.time_budget import Budget, Steps
from paxoskv.kv import operations, permissions
from paxoskv.net import passwords, protocol
from paxoskv.node.request_types import Refusal
from paxoskv.web import key_edits
from paxoskv.web.entry_encoding import to_id
from paxoskv.web.logins import LOGIN_S
from paxoskv.web.page import BODY_BYTES_MAX
from tests.support import PortLease
from tests.web.nodes import Visitor, config_in, running


@pytest.fixture
async def town(
    tmp_path: Path, ports: PortLease, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[tuple[Visitor, paxoskv.Client, str]]:
    """Who asks a node, the client of an administrator, and the address of the page; `ana` may change `jobs/`."""
    monkeypatch.setattr("paxoskv.web.page.LOGIN_WRITE_S", 60.0)  # after that time, a login gets no lease
    monkeypatch.setitem(passwords._COST, "n", 2)
    config = config_in(tmp_path, ports)
    async with running(config) as visitor, paxoskv.connect(config.listen_client, timeout_s=20) as kv:
        await kv.put_many({"jobs/1": "open", "config/color": "blue"})
        verifier = passwords.make_verifier("password")
        await users.govern(
            kv,
            (permissions.SET_USER, "root", verifier, b"s" * 32),
            (permissions.GIVE, "root", permissions.ADMIN),
            (permissions.SET_USER, "ana", verifier, b""),
            (permissions.ALLOW, "team", b"jobs/", b"jobs0", permissions.READ | permissions.WRITE),
            (permissions.ALLOW, "team", b"config/", b"config0", permissions.READ),
            (permissions.GIVE, "ana", "team"),
        )
        async with paxoskv.connect(config.listen_client, timeout_s=20, user="root", password="password") as root:
            await users.govern(root, (permissions.ENFORCE, 1))
            yield visitor, root, f"http://{config.http_address}/"


async def test_editing_a_key_needs_a_login_and_the_revision_that_was_shown(
    town: tuple[Visitor, paxoskv.Client, str],
) -> None:
    visitor, root, _ = town

    async def post(path: str, what: object, **headers: str) -> tuple[int, str]:
        async with visitor.session.post(path, json=what, headers=headers) as response:
            return response.status, await response.text()

    login = {"user": "ana", "password": "password"}
    job = {"id": to_id(b"jobs/1"), "value": "done", "modified": 1}
    assert (await post("/page/login", login | {"password": "wrong"}))[0] == 403
    assert (await post("/page/login", login | {"password": "\ud800"}))[0] == 400, "half a character"
    assert (await post("/page/login", login, Origin="http://evil.example"))[0] == 403
    assert (await post("/page/key", job))[0] == 401
    given = json.loads((await post("/page/login", login))[1])  # the session keeps its cookie, as a browser does
    assert [start["text"] for start in given["starts"]] == ["config/", "jobs/"]
    assert (given["user"], given["is_admin"], given["may_write"]) == ("ana", False, True)

    assert (await post("/page/key", job, Origin="http://evil.example"))[0] == 403
    async with visitor.session.post("/page/key", data=json.dumps(job)) as response:  # as a form sends it
        assert response.status == 400
    for wrong in (
        {"value": 1},
        {"modified": "1"},
        {"modified": 1 << 99},
        {"id": "*"},
        {"value": "\ud800"},
        {"id": ""},
        {"restore": 1},
        {"restore": "1"},
    ):
        assert (await post("/page/key", job | wrong))[0] == 400, wrong
    assert "too long to save here" in (await post("/page/key", job | {"value": "x" * BODY_BYTES_MAX}))[1]
    assert (await root.get("jobs/1")).value == b"open"

    lease = (await root.grant(60)).lease
    held = await root.put("jobs/1", "held", lease=lease)
    assert (await post("/page/key", job))[0] == 409
    assert (await post("/page/key", job | {"modified": held.revision}))[0] == 200
    entry = (await root.get("jobs/1")).entry
    assert entry is not None
    assert (entry.value, entry.lease) == (b"done", lease)
    assert (await post("/page/key", job | {"id": to_id(b"config/color")}))[0] == 403
    assert (await post("/page/key", job | {"value": None, "modified": entry.modified}))[0] == 200
    assert (await root.get("jobs/1")).entry is None

    told = json.loads((await visitor.get(f"/page/key?id={to_id(b'config/color')}"))[1])
    assert (told["value"], told["may_change"]) == (["blue"], False)
    restored = {"id": to_id(b"jobs/1"), "modified": 0, "restore": held.revision}
    assert (await post("/page/key", restored | {"modified": held.revision}))[0] == 409
    assert (await post("/page/key", restored))[0] == 200
    assert (await post("/page/key", restored))[0] == 409, "it exists again"
    assert (await root.get("jobs/1")).value == b"held"
    assert (await post("/page/key", job | {"modified": None}))[0] == 200, "whatever it holds"

    await users.govern(root, (permissions.SET_USER, "ana", passwords.make_verifier("another"), b""))
    assert (await visitor.get("/page/keys?prefix=am9icy8"))[0] == 401
    assert (await visitor.get("/page/keys"))[0] == 403, "the browser has forgotten the cookie"


async def logged_in(visitor: Visitor, user: str = "ana") -> dict[str, str]:
    """Log in, and return a copy of the cookie."""
    async with visitor.session.post("/page/login", json={"user": user, "password": "password"}) as response:
        assert response.status == 200
        [cookie] = response.headers.getall("Set-Cookie")
    assert {"HttpOnly", "SameSite=Strict"} <= set(cookie.split("; "))
    value, _, attributes = cookie.partition(";")
    assert "Path" not in attributes, "a proxy may have it below a path of its own"
    return {"Cookie": value}


@pytest.mark.parametrize("has_leader", [True, False])
async def test_logging_out_ends_a_login_for_all_who_have_a_copy(town, monkeypatch, has_leader: bool) -> None:
    visitor, root, address = town
    if not has_leader:
        monkeypatch.setattr(key_edits, "write", AsyncMock(side_effect=Refusal(protocol.UNAVAILABLE, "no leader")))
    copy = await logged_in(visitor)
    async with aiohttp.ClientSession(address, headers=copy) as other:

        async def who() -> object:
            async with other.get("page/who") as response:
                return (await response.json())["user"]

        assert await who() == "ana"
        assert len([lease async for lease in root.leases()]) == has_leader, "through it, all nodes see the login end"
        async with visitor.session.post("/page/logout", json={}) as response:
            assert (await response.json())["user"] is None
        assert await who() is None
        async with other.get("page/keys", headers=copy) as response:
            assert response.status == 401
    assert (await visitor.get("/page/keys"))[0] == 403


async def test_a_cookie_is_secure_over_tls_and_a_logout_that_fails_says_so(town, monkeypatch) -> None:
    visitor, _, address = town
    login = {"user": "ana", "password": "password"}
    for scheme in ("https", "http"):  # a proxy may end TLS before the node
        origin = {"Origin": address.replace("http", scheme).rstrip("/")}
        async with visitor.session.post("/page/login", json=login, headers=origin) as response:
            assert ("Secure" in response.headers["Set-Cookie"].split("; ")) == (scheme == "https")
    monkeypatch.setattr(key_edits, "write", AsyncMock(side_effect=Refusal(protocol.UNAVAILABLE, "no leader")))
    async with visitor.session.post("/page/logout", json={}) as response:
        assert (await response.json()).items() >= {"user": None, "warning": "no leader"}.items()
    assert not visitor.session.cookie_jar


async def test_folders_show_what_one_may_read_and_no_more(town: tuple[Visitor, paxoskv.Client, str]) -> None:
    visitor, root, _ = town
    await root.put("secret/1", "x")
    await logged_in(visitor)

    async def rows(path: str) -> list[str]:
        return [row["text"] for row in json.loads((await visitor.get(path))[1])["rows"]]

    assert await rows("/page/keys") == ["config/", "jobs/"]
    assert await rows("/page/keys?text=1") == ["jobs/1"]
    assert (await visitor.get(f"/page/keys?prefix={to_id(b'secret/')}"))[0] == 403
    assert (await visitor.get("/page/leases"))[0] == 403, "it names keys of all"
    recent = json.loads((await visitor.get("/page/recent"))[1])
    assert {change["text"] for change in recent["changes"]} == {"jobs/1", "config/color"}
    seen = json.loads((await visitor.get("/page/keys"))[1])["mark"]
    await users.govern(root, (permissions.ALLOW, "team", b"config/", b"config0", 0))
    assert await rows(f"/page/keys?seen={seen}") == ["jobs/"]
    await users.govern(root, (permissions.TAKE, "ana", "team"))
    assert (await visitor.get(f"/page/keys?seen={seen}"))[0] == 403


async def test_a_read_in_progress_is_refused_once_its_permission_is_revoked(
    town: tuple[Visitor, paxoskv.Client, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    visitor, root, _ = town
    await logged_in(visitor)
    has_read, may_tell = asyncio.Event(), asyncio.Event()
    run = Budget.run

    async def slowly(self: Budget, steps: Steps[object]) -> object:
        found = await run(self, steps)
        has_read.set()
        await may_tell.wait()
        return found

    monkeypatch.setattr(Budget, "run", slowly)
    asking = asyncio.create_task(visitor.get(f"/page/keys?prefix={to_id(b'jobs/')}"))
    await has_read.wait()
    await users.govern(root, (permissions.TAKE, "ana", "team"))
    may_tell.set()
    status, text = await asking
    assert (status, "jobs/1" in text or "open" in text) == (403, False)


async def test_keys_are_hidden_as_soon_as_permissions_are_enforced(
    tmp_path: Path, ports: PortLease, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(passwords._COST, "n", 2)
    config = config_in(tmp_path, ports)
    async with running(config) as visitor, paxoskv.connect(config.listen_client, timeout_s=20) as kv:
        await kv.put("secret", "before")
        assert (await visitor.get("/page/keys"))[0] == 200
        verifier = passwords.make_verifier("password")
        await users.govern(
            kv, (permissions.SET_USER, "root", verifier, b"s" * 32), (permissions.GIVE, "root", permissions.ADMIN)
        )
        async with paxoskv.connect(config.listen_client, timeout_s=20, user="root", password="password") as root:
            await users.govern(root, (permissions.ENFORCE, 1))
        for path in ("/page/keys", "/page/key?id=c2VjcmV0"):
            status, text = await visitor.get(path)
            assert (status, "secret" in text) == (403, False)
        assert await visitor.is_ready()


async def test_a_new_password_logs_out_the_caller_of_a_request(town, monkeypatch) -> None:
    """P56: a long request asks the node several times."""
    visitor, root, _ = town
    await logged_in(visitor)
    write, senders = key_edits.write, []
    monkeypatch.setattr(key_edits, "write", lambda *arguments: senders.append(arguments[:2]) or write(*arguments))
    edit = {"id": to_id(b"jobs/1"), "value": "done", "modified": None}
    async with visitor.session.post("/page/key", json=edit) as response:
        assert response.status == 200
    await write(*senders[0], operations.put(b"jobs/1", b"again"))
    await users.govern(root, (permissions.SET_USER, "ana", passwords.make_verifier("another"), b""))
    with pytest.raises(Refusal, match="not logged in"):
        await write(*senders[0], operations.put(b"jobs/1", b"once more"))


async def test_deleting_a_folder_needs_write_permission_for_all_of_it(
    town: tuple[Visitor, paxoskv.Client, str],
) -> None:
    visitor, root, _ = town

    async def post(path: str, **what: object) -> int:
        async with visitor.session.post(f"/page/{path}", json=what) as response:
            return response.status

    jobs = to_id(b"jobs/")
    assert await post("folder", id=jobs, modified=None) == 401
    assert await post("login", user="ana", password="password") == 200
    for wrong in ({"id": ""}, {"id": "?"}, {"modified": "1"}, {"modified": 2**64}, {"modified": -5}):
        assert await post("folder", **{"id": jobs, "modified": 1, **wrong}) == 400, wrong
    for others in (b"config/", b"job"):
        assert await post("folder", id=to_id(others), modified=None) == 403
    assert await post("folder", id=jobs, modified=0) == 409
    assert await post("folder", id=jobs, modified=1) == 200
    assert [entry.key async for entry in root.scan("")] == [b"config/color"]


async def test_logins_are_not_listed_as_leases(town: tuple[Visitor, paxoskv.Client, str]) -> None:
    visitor, root, _ = town
    async with visitor.session.post("/page/login", json={"user": "root", "password": "password"}) as response:
        assert response.status == 200
    lease = (await root.grant(LOGIN_S)).lease
    async with visitor.session.get("/page/leases") as response:
        listed = await response.json()
    assert ([one["lease"] for one in listed["leases"]], listed["total"]) == ([lease], 1)
