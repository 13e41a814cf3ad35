"""Decides whether a user may run a command, by the keys and leases that it touches."""

from __future__ import annotations

from paxoskv.kv.leases import Leases
from paxoskv.kv.rights import WRITE, Rights
from paxoskv.kv.schema import Command, Compact, Govern, RaiseRevision, Revoke, SetLimit


def may(rights: Rights, leases: Leases, command: Command) -> bool:
    """Whether a command's user may do everything that it does, while permissions are enforced."""
    user = command.user
    if rights.is_admin(user):
        return True
    if isinstance(command, Govern):
        return rights.may_change(user, command.action)
    if user not in rights.users or isinstance(command, Compact | RaiseRevision | SetLimit):
        return False
    if isinstance(command, Revoke):  # another user's lease is answered as if it did not exist
        return not leases.is_shared(command.lease) or may_use_lease(rights, leases, user, command.lease)
    may_attach = all(may_use_lease(rights, leases, user, lease) for lease in dict.fromkeys(command.attaches_to()))
    return may_attach and rights.allows_all(user, command.needs())


def may_use_lease(rights: Rights, leases: Leases, user: str | None, lease: int) -> bool:
    """Whether a user may attach keys to a lease, renew it and revoke it.

    The owner and administrators may. A shared lease has no owner, and is open to any user who may write all its keys.
    """
    if rights.owns(user, Rights.LEASE, lease) or rights.is_admin(user):
        return True
    if not leases.is_shared(lease) or user not in rights.users:
        return False
    key = leases.next_key(lease, b"")
    while key is not None and rights.allows(user, WRITE, key, key + b"\0"):
        end = rights.writable_end(user, key)  # every put asks, so only one key of each interval is checked (P42)
        key = leases.next_key(lease, end) if end else None
    return key is None
