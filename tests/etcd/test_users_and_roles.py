"""The Auth service, call by call (P56)."""

import pytest

from paxoskv.etcd import messages as m, methods
from paxoskv.kv import commands, permissions
from paxoskv.net import passwords
from paxoskv.net.passwords import SECRET_CHARS_MAX, TOKEN_PREFIX
from tests.etcd.direct import ready
from tests.virtual_time import on_virtual_time

READ, WRITE, READWRITE = m.PermissionType
DENIED, INVALID = "PERMISSION_DENIED permission denied", "INVALID_ARGUMENT invalid auth management"
NO_USER, NO_ROLE = "FAILED_PRECONDITION user name not found", "FAILED_PRECONDITION role name not found"
WRONG = "INVALID_ARGUMENT authentication failed, invalid user ID or password"


@pytest.fixture(autouse=True)
def cheap_passwords(monkeypatch):
    monkeypatch.setitem(passwords._COST, "n", 2)
    monkeypatch.setattr("paxoskv.node.access.logins.FAILURE_PAUSE_S", 0)


async def secured():
    node = await ready()
    await node.enforce()
    node.log_in("root")
    return node


async def outcome(node, *call):
    return (await node.begin(*call)).outcome


@on_virtual_time
async def test_authentication_is_switched_once_and_only_with_an_administrator_called_root():
    node = await ready()
    await node(methods.USER_ADD, "root", "secret")
    assert await node(methods.AUTH_ENABLE) == "FAILED_PRECONDITION root user does not have root role"
    await node(methods.USER_GRANT, "root", "root")
    before, seen = (await node(methods.AUTH_STATUS)).authRevision, []
    for method in (methods.AUTH_DISABLE, *[methods.AUTH_ENABLE] * 2, *[methods.AUTH_DISABLE] * 2):
        assert await outcome(node, method) == "OK"
        node.log_in("root")
        status = await node(methods.AUTH_STATUS)
        seen.append((status.enabled, status.authRevision - before))
    assert (before, seen) == (3, [(False, 0), (True, 1), (True, 1), (False, 2), (False, 2)])


@pytest.mark.parametrize("call", [(methods.USER_PASSWORD, "root", "secret"), (methods.USER_GRANT, "ana", "root")])
@on_virtual_time
async def test_authentication_is_not_enabled_while_no_administrator_could_log_in(call):
    node = await ready()
    await node(methods.USER_ADD, "root", "", m.UserAddOptions(no_password=True))
    await node(methods.USER_GRANT, "root", "root")
    await node(methods.USER_ADD, "ana", "secret")
    assert (await node(methods.AUTH_ENABLE)).startswith("FAILED_PRECONDITION paxoskv: no administrator has a password")
    assert not (await node(methods.AUTH_STATUS)).enabled
    await node(*call)
    assert await outcome(node, methods.AUTH_ENABLE) == "OK"


@on_virtual_time
async def test_wrong_requests_get_the_errors_of_etcd_and_change_nothing():
    node = await secured()
    await node(methods.USER_GRANT, "ana", "root")
    node.log_in("ana")  # the store itself lets another administrator remove root
    changes, bad_password = node.machine.rights.changes, "INVALID_ARGUMENT paxoskv: a password has at most"
    for error, *call in (
        (INVALID, methods.USER_DELETE, "root"),
        (INVALID, methods.USER_REVOKE, "root", "root"),
        (INVALID, methods.ROLE_DELETE, "root"),
        (INVALID, methods.ROLE_GRANT, "team", m.Permission(READ, b"b", b"a")),
        (INVALID, methods.ROLE_GRANT, "team", m.Permission(3, b"a")),
        (INVALID, methods.ROLE_GRANT, "team", m.Permission(-1, b"a")),
        ("INVALID_ARGUMENT permission not given", methods.ROLE_GRANT, "team"),
        ("INVALID_ARGUMENT user name is empty", methods.USER_ADD, ""),
        ("INVALID_ARGUMENT role name is empty", methods.ROLE_ADD, ""),
        ("UNIMPLEMENTED paxoskv: bcrypt", methods.USER_ADD, "bo", "", None, "hash"),
        ("UNIMPLEMENTED paxoskv: bcrypt", methods.USER_PASSWORD, "ana", "", "hash"),
        (bad_password, methods.USER_ADD, "bo", "x" * (SECRET_CHARS_MAX + 1)),
        (bad_password, methods.USER_PASSWORD, "ana", TOKEN_PREFIX + "x"),
        *((NO_USER, method, "bo") for method in (methods.USER_GET, methods.USER_DELETE, methods.USER_PASSWORD)),
        *((NO_USER, method, "bo", "team") for method in (methods.USER_GRANT, methods.USER_REVOKE)),
        *((NO_ROLE, method, "none") for method in (methods.ROLE_GET, methods.ROLE_DELETE, methods.ROLE_REVOKE)),
        (NO_ROLE, methods.ROLE_GRANT, "none", m.Permission(READ, b"a")),
        (NO_ROLE, methods.USER_GRANT, "ana", "admin"),
        ("OK", methods.ROLE_ADD, "root"),
        ("OK", methods.ROLE_GRANT, "root", m.Permission(READ, b"a")),
        ("OK", methods.ROLE_REVOKE, "root", b"a"),
    ):
        assert (await outcome(node, *call)).startswith(error), call
    assert node.machine.rights.changes == changes


@on_virtual_time
async def test_an_administrator_cannot_remove_herself():
    node = await secured()
    await node.govern((permissions.GIVE, "ana", permissions.ADMIN))
    await node.write((commands.GOVERN, (permissions.TAKE, "root", permissions.ADMIN)), "ana")
    node.log_in("ana")
    assert await node(methods.USER_DELETE, "ana") == await node(methods.USER_REVOKE, "ana", "root") == INVALID


@on_virtual_time
async def test_root_and_its_role_can_be_removed_while_authentication_is_off():
    node = await secured()
    await node(methods.AUTH_DISABLE)
    await node(methods.USER_GRANT, "ana", "root")
    assert (await node(methods.USER_GET, "ana")).roles == ["root", "team"]
    for call, roles in (
        ((methods.USER_REVOKE, "root", "root"), ["root", "team"]),
        ((methods.USER_GRANT, "root", "root"), ["root", "team"]),
        ((methods.ROLE_DELETE, "root"), ["team"]),
        ((methods.USER_DELETE, "root"), ["team"]),
        ((methods.ROLE_DELETE, "team"), []),
    ):
        assert (await outcome(node, *call), list((await node(methods.ROLE_LIST)).roles)) == ("OK", roles)
    assert (await node(methods.USER_LIST)).users == ["ana"]


@on_virtual_time
async def test_a_role_that_is_called_admin_is_an_ordinary_one_in_every_call():
    node, permission = await secured(), m.Permission(READ, b"k")
    await node(methods.ROLE_ADD, "admin")
    for call, may_read in (
        ((methods.USER_GRANT, "ana", "admin"), False),
        ((methods.ROLE_GRANT, "admin", permission), True),
        ((methods.ROLE_REVOKE, "admin", b"k"), False),
        ((methods.ROLE_GRANT, "admin", permission), True),
        ((methods.USER_REVOKE, "ana", "admin"), False),
        ((methods.USER_GRANT, "ana", "admin"), True),
        ((methods.ROLE_DELETE, "admin"), False),
    ):
        assert (await outcome(node, *call), node.view("ana").may_read(b"k", b"k\0")) == ("OK", may_read), call
    assert list(filter(node.machine.rights.is_admin, ("root", "ana"))) == ["root"]


@pytest.mark.parametrize(
    ("permission", "readable", "writable"),
    [
        (m.Permission(READ, b"k"), b"k", b""),
        (m.Permission(WRITE, b"k", b"m"), b"", b"kl"),
        (m.Permission(READWRITE, b"l", b"\0"), b"lm", b"lm"),
        (m.Permission(READ, b"\0", b"l"), b"\0k", b""),
        (m.Permission(READ, b"\0"), b"\0", b""),
    ],
)
@on_virtual_time
async def test_a_permission_covers_its_keys_and_is_shown_and_revoked_as_it_was_granted(permission, readable, writable):
    node = await secured()
    await node(methods.ROLE_REVOKE, "team", b"a/", b"a0")
    await node(methods.ROLE_GRANT, "team", permission)
    node.log_in("ana")
    assert (await node(methods.ROLE_GET, "team")).perm == [permission]
    for method, expected in ((methods.RANGE, readable), (methods.PUT, writable)):
        assert bytes([key for key in b"\0klm" if await node(method, bytes([key])) != DENIED]) == expected
    assert node.view("ana").may_read(b"", b"l") == (readable == b"\0k"), "our clients begin at the empty key"
    node.log_in("root")
    await node(methods.ROLE_REVOKE, "team", permission.key, permission.range_end)
    assert not (await node(methods.ROLE_GET, "team")).perm


@on_virtual_time
async def test_a_user_sees_only_her_own_roles():
    node = await secured()
    await node(methods.ROLE_ADD, "other")
    assert (await node(methods.ROLE_GET, "root")).perm == [m.Permission(READWRITE, b"", b"\0")]
    node.log_in("ana")
    assert [await node(methods.ROLE_GET, role) for role in ("other", "root", "none")] == [DENIED] * 3


@on_virtual_time
async def test_only_the_present_password_logs_in_and_an_empty_one_never():
    node, longest = await secured(), "x" * SECRET_CHARS_MAX
    await node(methods.USER_ADD, "bo", longest)
    await node(methods.USER_ADD, "cy", "secret", m.UserAddOptions(no_password=True))
    await node(methods.USER_ADD, "di")
    assert await outcome(node, methods.AUTHENTICATE, "bo", longest) == "OK"
    await node(methods.USER_PASSWORD, "bo", "new")
    assert await outcome(node, methods.AUTHENTICATE, "bo", "new") == "OK"
    for attempt in (("bo", longest), ("cy", "secret"), ("di", ""), ("nobody", "new")):
        assert await node(methods.AUTHENTICATE, *attempt) == WRONG
    assert not node.machine.rights.users["di"].verifier


@on_virtual_time
async def test_each_cluster_signs_its_tokens_with_a_secret_of_its_own():
    nodes = [await ready() for _ in range(2)]
    for node in nodes:
        await node(methods.USER_ADD, "root")
    first, second = (node.machine.rights.secret for node in nodes)
    assert (first != second, len(first)) == (True, 32)


@on_virtual_time
async def test_only_old_go_clients_get_a_token_before_authentication_is_on():
    node = await ready()
    await node(methods.USER_ADD, "ana", "secret")
    for agent, version, expected in (
        (b"grpc-go/1", None, True),
        (b"grpc-go/1", b"3.3", True),
        (b"grpc-go/1", b"3.6", False),
        (b"grpc-python/1", None, False),
    ):
        node.metadata = {b"user-agent": agent} | ({b"client-api-version": version} if version else {})
        assert (await outcome(node, methods.AUTHENTICATE, "ana", "secret") == "OK") == expected


@on_virtual_time
async def test_a_token_counts_in_either_header_and_comes_before_a_certificate():
    node = await secured()
    node.log_in("ana")
    token, node.certificate = node.metadata[b"token"], {"subject": ((("commonName", "root"),),)}
    for metadata, expected in (
        ({}, "OK"),
        ({b"token": b""}, "OK"),
        ({b"token": token}, DENIED),
        ({b"authorization": token}, DENIED),
        ({b"authorization": b"Bearer " + token}, DENIED),
        ({b"authorization": b"wrong"}, "UNAUTHENTICATED invalid auth token"),
    ):
        node.metadata = metadata
        assert await outcome(node, methods.USER_LIST) == expected, metadata
