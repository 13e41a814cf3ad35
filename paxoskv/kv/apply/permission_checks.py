"""Decides whether a user may run a command, by the keys and leases that it touches."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from itertools import groupby, takewhile
from operator import attrgetter
from typing import Any, NamedTuple, cast

from paxoskv.kv.command_schema import AuthCommand, Command, Compact, RaiseRevision, Revoke, SetLimit
from paxoskv.kv.commands import PUT
from paxoskv.kv.operations import EXPIRES, PUT_WITH
from paxoskv.kv.permissions import WRITE, Need, Permissions
from paxoskv.kv.state.leases import Leases

_FOR_ADMINS = frozenset({Compact.op, RaiseRevision.op, SetLimit.op})
_USER, _SESSION, _KEY = attrgetter("user"), attrgetter("session"), attrgetter("key")


class MissingPermission(NamedTuple):
    """What a user lacks for a command. Without either field, that is a login or the role of an administrator."""

    need: Need | None = None
    lease: int = 0  # it has ended, or the user may not use it


def may(rights: Permissions, leases: Leases, command: Command) -> bool:
    """Whether a command's user may do everything that it does, while permissions are enforced."""
    if (
        _is_allowed_put(rights, command)
        or (lack := lack_of(rights, command, partial(may_use_lease, rights, leases))) is None
    ):
        return True
    # To revoke another user's lease is answered as if that did not exist.
    return command.op == Revoke.op and lack.lease != 0 and not leases.is_shared(lack.lease)


def lack_of(
    rights: Permissions, command: Command, may_use: Callable[[str | None, int], bool]
) -> MissingPermission | None:
    """Return what a command's user lacks for it, or None. may_use: `may_use_lease` for a user and a lease."""
    user, op = command.user, command.op
    if _is_allowed_put(rights, command) or rights.is_admin(user):
        return None
    if user not in rights.users or op in _FOR_ADMINS:
        return MissingPermission()
    if op == AuthCommand.op:
        return None if rights.may_change(user, cast(AuthCommand, command).action) else MissingPermission()
    for need in command.needs():  # first, so that a user without permission learns nothing about leases
        if not rights.allows(user, *need):
            return MissingPermission(need)
    for lease in dict.fromkeys([cast(Revoke, command).lease] if op == Revoke.op else command.attaches_to()):
        if lease and not may_use(user, lease):
            return MissingPermission(lease=lease)
    return None


def leading_allowed_puts(rights: Permissions, commands: list[Command]) -> list[Command]:
    """Return puts from the start of a batch that their users may run, in sessions of their own.

    A user's consecutive puts are checked together, so the result may end before the first command that `may` denies.
    """
    allowed: list[Command] = []
    for user, run in groupby(takewhile(_only_writes_its_key, commands), _USER):
        puts = list(run)
        owns_all = all(
            rights.owns(user, Permissions.SESSION, session) for session in dict.fromkeys(map(_SESSION, puts))
        )
        if not owns_all or not rights.allows_keys(user, WRITE, list(map(_KEY, puts))):
            break
        allowed += puts
    return allowed


def _only_writes_its_key(command: Any) -> bool:
    return not command.lease if command.op == PUT else command.op == PUT_WITH and command.options == EXPIRES


def _is_allowed_put(rights: Permissions, command: Any) -> bool:
    """Check a put without a lease in a third of the time. It is checked twice: when it arrives, and in the log."""
    return (
        command.op == PUT and not command.lease and rights.allows(command.user, WRITE, command.key, command.key + b"\0")
    )


def may_use_lease(rights: Permissions, leases: Leases, user: str | None, lease: int) -> bool:
    """Whether a user may attach keys to a lease, renew it and revoke it.

    The owner and administrators may. A shared lease has no owner, and is open to any user who may write all its keys.
    """
    if rights.owns(user, Permissions.LEASE, lease) or rights.is_admin(user):
        return True
    if not leases.is_shared(lease) or user not in rights.users:
        return False
    key = leases.next_key(lease, b"")
    while key is not None and rights.allows(user, WRITE, key, key + b"\0"):
        end = rights.writable_end(user, key)  # every put asks, so only one key of each interval is checked (P42)
        key = leases.next_key(lease, end) if end else None
    return key is None
