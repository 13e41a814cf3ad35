"""The Auth service, on the users and roles of the store."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from functools import partial

from paxoskv.etcd import errors, messages as m
from paxoskv.etcd.call_context import Context
from paxoskv.etcd.ranges import interval
from paxoskv.grpc.status import Code, RpcError
from paxoskv.internal.untrusted_input import shown_user
from paxoskv.kv import permissions
from paxoskv.kv.commands import GOVERN
from paxoskv.kv.permissions import ADMIN, READ, WRITE, Permissions, User
from paxoskv.kv.replies import ALREADY_EXISTS, APPLIED, DENIED, NO_SUCH_USER
from paxoskv.net import protocol
from paxoskv.net.passwords import SECRET_CHARS_MAX, TOKEN_PREFIX, make_verifier
from paxoskv.node.admin import CHANGES
from paxoskv.node.api import Login
from paxoskv.node.request_types import Caller, Refusal, result_of

ROOT = "root"
_ACCESS = (READ, WRITE, READ | WRITE)
"""By `PermissionType`."""
_SECRET_BYTES = 32
_LOOK = protocol.KINDS[protocol.RIGHTS]


def swapped(role: str) -> str:
    """Return the name of a role on the other side.

    The role that may do everything is `root` in etcd and `admin` in the store. The names are swapped, so that a role
    that a client of etcd calls `admin` stays an ordinary one.
    """
    return {ROOT: ADMIN, ADMIN: ROOT}.get(role, role)


async def _administer(context: Context, change: int | None = None, *subjects: object) -> Permissions:
    """Return the current users and roles to an administrator. change, subjects: for the audit. Raises: Refusal."""
    await context.fresh()
    context.node.admin.require(context.caller, _LOOK if change is None else CHANGES[change], *subjects)
    return context.machine.rights


async def _change(context: Context, *action: object, conflict: Callable[[], RpcError] = errors.user_not_found) -> bytes:
    """Apply an action, also on this node. conflict: the error if a name is missing or taken. Raises: RpcError."""
    code = (await context.attempt((GOVERN, action))).code
    if code in (NO_SUCH_USER, ALREADY_EXISTS):
        raise conflict()
    if code == DENIED:
        raise errors.invalid_management() if context.node.admin.allows(context.caller) else context.denial()
    if code != APPLIED:
        raise errors.of_reply(code)
    return context.header()


def _user(known: Permissions, name: str) -> User:
    if name not in known.users:
        raise errors.user_not_found()
    return known.users[name]


def _role(known: Permissions, name: str) -> dict[tuple[bytes, bytes], int]:
    if name == ROOT:
        return {(b"", b""): READ | WRITE}
    if swapped(name) not in known.roles:
        raise errors.role_not_found()
    return known.roles[swapped(name)]


# Switching it on, and logging in


async def enable(context: Context, _: object) -> bytes:
    """Answer AuthEnable."""
    known = await _administer(context, permissions.ENFORCE, 1)
    if known.is_enforced:
        return context.header()
    if ROOT not in known.users:
        raise errors.no_root_user()
    if not known.is_admin(ROOT):
        raise errors.no_root_role()
    has_password = any(user.verifier for name, user in known.users.items() if known.is_admin(name))
    if not has_password and context.node.config.tls is None:
        problem = "no administrator has a password, and without TLS none could log in with a certificate"
        raise errors.own(Code.FAILED_PRECONDITION, f"{problem}: run `etcdctl user passwd root` first")
    # Only an administrator can enforce permissions, but etcd's clients cannot log in before. This grants nothing new:
    # until now anybody could set the password of root.
    context.caller = Caller(context.caller.address, ROOT)
    return await _change(context, permissions.ENFORCE, 1)


async def disable(context: Context, _: object) -> bytes:
    """Answer AuthDisable."""
    known = await _administer(context, permissions.ENFORCE, 0)
    return await _change(context, permissions.ENFORCE, 0) if known.is_enforced else context.header()


async def status(context: Context, _: object) -> m.AuthStatusResponse:
    """Answer AuthStatus."""
    await context.fresh()
    return m.AuthStatusResponse(None, context.machine.rights.is_enforced, context.machine.rights.changes + 1)


async def authenticate(context: Context, request: m.AuthenticateRequest) -> m.AuthenticateResponse:
    """Answer Authenticate with a token that every node accepts as long as its password, or for `etcd_token_s`."""
    await context.fresh()
    known = context.machine.rights
    if not known.is_enforced and not (request.name in known.users and _needs_early_token(context)):
        raise errors.auth_not_enabled()
    logins = context.node.logins
    try:
        login: Login = await result_of(partial(logins.log_in, context.caller.address, request.name, request.password))
    except Refusal as refusal:
        if refusal.status != protocol.DENIED:
            raise
        raise (errors.login_failed if context.machine.rights.is_enforced else errors.auth_not_enabled)() from None
    return m.AuthenticateResponse(token=logins.lasting(login.token, request.password))


def _needs_early_token(context: Context) -> bool:
    """Whether this is Go's client before 3.5. If its first login yields no token, it never sends a later one."""
    metadata = context.call.metadata
    version = metadata.get(b"client-api-version", b"3.4")
    return b"grpc-go/" in metadata.get(b"user-agent", b"") and version in (b"3.3", b"3.4")


# Users


async def _verifier(context: Context, request: m.AuthUserAddRequest | m.AuthUserChangePasswordRequest) -> bytes:
    if request.hashedPassword:
        raise errors.own(Code.UNIMPLEMENTED, "bcrypt hashes are not supported: send the password")
    if len(request.password) > SECRET_CHARS_MAX or request.password.startswith(TOKEN_PREFIX):
        text = f"a password has at most {SECRET_CHARS_MAX} characters, and does not begin with {TOKEN_PREFIX}"
        raise errors.own(Code.INVALID_ARGUMENT, text)
    if not request.password:
        return b""
    return await asyncio.get_running_loop().run_in_executor(context.backend.hashing, make_verifier, request.password)


async def add_user(context: Context, request: m.AuthUserAddRequest) -> bytes:
    """Answer UserAdd."""
    await _administer(context, permissions.ADD_USER, request.name)
    if not request.name:
        raise errors.empty_user()
    verifier = b"" if request.options and request.options.no_password else await _verifier(context, request)
    secret = os.urandom(_SECRET_BYTES)
    return await _change(context, permissions.ADD_USER, request.name, verifier, secret, conflict=errors.user_exists)


async def get_user(context: Context, request: m.NameRequest) -> m.RolesResponse:
    """Answer UserGet. Users may look at themselves."""
    await context.fresh()
    if request.name != context.user:
        context.node.admin.require(context.caller, _LOOK, shown_user(request.name, context.machine.rights.users))
    return m.RolesResponse(roles=sorted(map(swapped, _user(context.machine.rights, request.name).roles)))


async def list_users(context: Context, _: object) -> m.AuthUserListResponse:
    """Answer UserList."""
    return m.AuthUserListResponse(users=sorted((await _administer(context)).users))


async def delete_user(context: Context, request: m.NameRequest) -> bytes:
    """Answer UserDelete."""
    known = await _administer(context, permissions.DROP_USER, request.name)
    _user(known, request.name)
    if known.is_enforced and request.name == ROOT:
        raise errors.invalid_management()
    return await _change(context, permissions.DROP_USER, request.name)


async def change_password(context: Context, request: m.AuthUserChangePasswordRequest) -> bytes:
    """Answer UserChangePassword."""
    _user(await _administer(context, permissions.SET_PASSWORD, request.name), request.name)
    return await _change(context, permissions.SET_PASSWORD, request.name, await _verifier(context, request), 0)


async def grant_role(context: Context, request: m.AuthUserGrantRoleRequest) -> bytes:
    """Answer UserGrantRole."""
    known = await _administer(context, permissions.GIVE, request.user, swapped(request.role))
    _user(known, request.user)
    _role(known, request.role)
    return await _change(context, permissions.GIVE, request.user, swapped(request.role))


async def revoke_role(context: Context, request: m.AuthUserRevokeRoleRequest) -> bytes:
    """Answer UserRevokeRole."""
    known = await _administer(context, permissions.TAKE, request.name, swapped(request.role))
    if swapped(request.role) not in _user(known, request.name).roles:
        raise errors.role_not_granted()
    if known.is_enforced and request.name == request.role == ROOT:
        raise errors.invalid_management()
    return await _change(
        context, permissions.TAKE, request.name, swapped(request.role), conflict=errors.role_not_granted
    )


# Roles. The role root always exists, and its permissions are fixed.


async def add_role(context: Context, request: m.NameRequest) -> bytes:
    """Answer RoleAdd."""
    await _administer(context, permissions.ADD_ROLE, swapped(request.name))
    if not request.name:
        raise errors.empty_role()
    if request.name == ROOT:
        return context.header()
    return await _change(context, permissions.ADD_ROLE, swapped(request.name), conflict=errors.role_exists)


async def get_role(context: Context, request: m.RoleRequest) -> m.AuthRoleGetResponse:
    """Answer RoleGet. Users may look at their own roles."""
    await context.fresh()
    known = context.machine.rights
    if (user := context.user) not in known.users or swapped(request.role) not in known.users[user].roles:
        context.node.admin.require(context.caller, _LOOK, swapped(request.role))
    first = b"" if request.role == ROOT else b"\0"  # as in etcd; undoes `_bounds`
    permissions = []
    for (start, end), access in sorted(_role(known, request.role).items()):
        range_end = b"" if end == start + b"\0" else end or b"\0"
        permissions.append(m.Permission(m.PermissionType(_ACCESS.index(access)), start or first, range_end))
    return m.AuthRoleGetResponse(perm=permissions)


async def list_roles(context: Context, _: object) -> m.RolesResponse:
    """Answer RoleList. The role root is listed while somebody has it."""
    known = await _administer(context)
    root = [ROOT] if any(map(known.is_admin, known.users)) else []
    return m.RolesResponse(roles=sorted([*map(swapped, known.roles), *root]))


async def delete_role(context: Context, request: m.RoleRequest) -> bytes:
    """Answer RoleDelete."""
    known = await _administer(context, permissions.DROP_ROLE, swapped(request.role))
    _role(known, request.role)
    if request.role != ROOT:
        return await _change(context, permissions.DROP_ROLE, swapped(request.role), conflict=errors.role_not_found)
    if known.is_enforced:
        raise errors.invalid_management()
    for user in list(filter(known.is_admin, known.users)):
        await _change(context, permissions.TAKE, user, ADMIN)
    return context.header()


def _bounds(key: bytes, range_end: bytes) -> tuple[bytes, bytes]:
    """Return the interval of a permission. One from the first key on also covers the prefix "" of our clients."""
    start, end = interval(key or b"\0", range_end)
    return b"" if start == b"\0" and range_end else start, end


async def grant_permission(context: Context, request: m.AuthRoleGrantPermissionRequest) -> bytes:
    """Answer RoleGrantPermission."""
    _role(await _administer(context, permissions.ALLOW, swapped(request.name)), request.name)
    if (permission := request.perm) is None:
        raise errors.no_permission_given()
    start, end = _bounds(permission.key, permission.range_end)
    if (end and start == end) or not 0 <= permission.permType < len(_ACCESS):
        raise errors.invalid_management()
    if request.name == ROOT:
        return context.header()
    return await _change(context, permissions.ALLOW, swapped(request.name), start, end, _ACCESS[permission.permType])


async def revoke_permission(context: Context, request: m.AuthRoleRevokePermissionRequest) -> bytes:
    """Answer RoleRevokePermission."""
    known = await _administer(context, permissions.ALLOW, swapped(request.role))
    granted, bounds = _role(known, request.role), _bounds(request.key, request.range_end)
    if request.role == ROOT:
        return context.header()
    if bounds not in granted:
        raise errors.permission_not_granted()
    return await _change(context, permissions.ALLOW, swapped(request.role), *bounds, 0)
