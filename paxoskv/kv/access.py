"""Decides whether a user may run a command, by the keys and leases that it touches."""

from __future__ import annotations

from collections.abc import Iterator

from paxoskv.kv.commands import CAS, CLOSE_SESSION, COMPACT, GOVERN, GRANT, GRANT_WITH, REVOKE, Fields, user_of
from paxoskv.kv.leases import Leases
from paxoskv.kv.operations import ALWAYS, EXPIRES, OPERATIONS, TXN, Operation, argument
from paxoskv.kv.rights import READ, WRITE, Need, Rights


def may(rights: Rights, leases: Leases, fields: Fields) -> bool:
    """Whether the user of a command may do all that it does, while permissions are enforced."""
    op, user = fields[0], user_of(fields)
    if rights.is_admin(user):
        return True
    if op == GOVERN:
        return rights.may_change(user, fields[4])
    if user not in rights.users or op == COMPACT:
        return False
    if op == REVOKE:  # another user's lease is answered as if it did not exist
        return not leases.is_shared(fields[4]) or may_use_lease(rights, leases, user, fields[4])
    if op in (CLOSE_SESSION, GRANT, GRANT_WITH):
        return True
    if op == CAS:
        key = fields[4]
        return all(rights.allows(user, access, key, key + b"\0") for access in (READ, WRITE))
    operation = fields[:1] + fields[4:]
    may_attach = all(may_use_lease(rights, leases, user, lease) for lease in dict.fromkeys(leases_of(operation)))
    return may_attach and rights.allows_all(user, needs_of(operation))


def may_use_lease(rights: Rights, leases: Leases, user: str | None, lease: int) -> bool:
    """Whether a user may attach keys to a lease, renew it and revoke it.

    The owner and administrators may. A shared lease has no owner: every user may who may write all its keys.
    """
    if rights.owns(user, Rights.LEASE, lease) or rights.is_admin(user):
        return True
    if not leases.is_shared(lease) or user not in rights.users:
        return False
    keys = leases.keys(lease)
    if not keys or rights.allows(user, WRITE, min(keys), max(keys) + b"\0"):  # the usual case, and much quicker
        return True
    return all(rights.allows(user, WRITE, key, key + b"\0") for key in keys)


def needs_of(operation: Operation) -> Iterator[Need]:
    """Yield what an operation has to be allowed; of a transaction, whatever it could do in any of its branches.

    A write that tells what was there is a read as well.
    """
    op = operation[0]
    if op == TXN:
        _, compares, then, otherwise = operation
        for _, _, start, end, _ in compares:
            yield READ, start, start + b"\0" if end is None else end
        for one in (*then, *otherwise):
            yield from needs_of(one)
        return
    shape, start = OPERATIONS[op], operation[1]
    end = operation[2] if shape.is_on_interval else start + b"\0"
    if shape.is_command:
        yield WRITE, start, end
    if shape.tells == ALWAYS or (shape.tells and argument(operation, "options") & shape.tells):
        yield READ, start, end


def leases_of(operation: Operation) -> Iterator[int]:
    """Yield the leases that an operation attaches keys to."""
    if operation[0] == TXN:
        for one in (*operation[2], *operation[3]):
            yield from leases_of(one)
    elif (lease := argument(operation, "lease")) and not argument(operation, "options") & EXPIRES:
        yield lease
