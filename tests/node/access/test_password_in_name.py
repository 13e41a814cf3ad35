"""The audit log hides what follows the colon of a refused name, which may be a password."""

import pytest

from paxoskv.etcd import methods
from paxoskv.kv import commands, permissions
from paxoskv.net import passwords, protocol
from paxoskv.node.request_types import Caller, Refusal, result_of
from tests.etcd.direct import ready
from tests.virtual_time import on_virtual_time

TYPED, HIDDEN, EXISTING = "alice:hunter2", "alice:***", "system:backup"


@pytest.fixture(autouse=True)
def cheap_passwords(monkeypatch):
    monkeypatch.setitem(passwords._COST, "n", 2)
    monkeypatch.setattr("paxoskv.node.access.logins.FAILURE_PAUSE_S", 0)


async def secured(caplog):
    node = await ready()
    await node.enforce()
    await node.govern((permissions.SET_USER, EXISTING, b"", b""))
    caplog.clear()
    return node


def names(caplog):
    return {one.on[0] for one in caplog.records if getattr(one, "on", None)}


@pytest.mark.parametrize(("name", "logged"), [(TYPED, HIDDEN), (TYPED * 20, HIDDEN), (EXISTING, EXISTING)])
@on_virtual_time
async def test_a_refused_login_is_logged_without_the_password(caplog, name, logged):
    node = await secured(caplog)
    assert (await node.ask(protocol.LOGIN, name, "pxt1.wrong"))[0] == protocol.DENIED
    assert names(caplog) == {logged}


@pytest.mark.parametrize("user", ["root", "ana"], ids=["not found", "denied"])
@pytest.mark.parametrize(
    "action",
    [
        (permissions.DROP_USER, TYPED),
        (permissions.GIVE, TYPED, "team"),
        (permissions.TAKE, TYPED, "team"),
        (permissions.SET_PASSWORD, TYPED, b"v", 0),
    ],
)
@on_virtual_time
async def test_a_refused_change_of_a_user_is_logged_without_the_password(caplog, user, action):
    node = await secured(caplog)
    try:
        await result_of(lambda done: node.api.write(Caller("10.0.0.7:9", user), (commands.GOVERN, action), None, done))
    except Refusal:
        assert user == "ana"
    node.service._trail._age_ms = lambda: 0
    node.service._trail.flush()
    assert {one.message for one in caplog.records} == ({"audit", "rights"} if user == "root" else {"audit"})
    assert names(caplog) == {HIDDEN}


@pytest.mark.parametrize("method", [methods.USER_ADD, methods.USER_GET, methods.USER_DELETE, methods.USER_PASSWORD])
@pytest.mark.parametrize(("name", "logged"), [(TYPED, HIDDEN), (EXISTING, EXISTING)])
@on_virtual_time
async def test_a_denied_call_of_etcd_is_logged_without_the_password(caplog, method, name, logged):
    node = await secured(caplog)
    node.log_in("ana")
    assert await node(method, name) == "PERMISSION_DENIED permission denied"
    assert names(caplog) == {logged}


@on_virtual_time
async def test_the_names_of_roles_and_of_a_deleted_user_stay_whole(caplog):
    node = await secured(caplog)
    await node.govern((permissions.DROP_USER, EXISTING))
    node.log_in("ana")
    await node(methods.ROLE_DELETE, "system:reader")
    assert names(caplog) == {EXISTING, "system:reader"}
