"""A second, simpler implementation of users and roles, to check `paxoskv.kv.permissions`.

The two share only their constants. An interval is split at every bound that a role names. It is allowed if the first
key of each part is allowed.
"""

from __future__ import annotations

from collections.abc import Callable
from copy import deepcopy
from typing import Any

from paxoskv.kv import commands, operations as ops, permissions, replies
from paxoskv.kv.operations import Operation
from paxoskv.kv.permissions import READ, WRITE
from paxoskv.verification.simulator.reference.model_operations import OPERATIONS

Deed = Operation
Touch = tuple[int, bytes, bytes | None]
"""READ or WRITE, with an interval, or with a key and None."""

_FOR_ADMINS = (commands.COMPACT, commands.RAISE_REVISION, commands.GOVERN, commands.SET_LIMIT)
_TXNS = (ops.TXN, commands.ACQUIRE, commands.RELEASE)
_OWN = (commands.CLOSE_SESSION, commands.GRANT, commands.GRANT_WITH, commands.REVOKE)


class Permissions:
    """users: name -> (has a password, roles). roles: name -> {(start, end): access}. owners: of sessions and leases."""

    def __init__(self, keys_of_shared: Callable[[int], list[bytes] | None]) -> None:
        """keys_of_shared: returns the keys of a shared lease, None for any other."""
        self._keys_of_shared = keys_of_shared
        self.counts = False
        self.users: dict[str, tuple[bool, frozenset[str]]] = {}
        self.roles: dict[str, dict[tuple[bytes, bytes], int]] = {}
        self.owners: dict[tuple[str, int], str | None] = {}

    def is_admin(self, user: str | None) -> bool:
        """Whether a user has the role of administrators."""
        return user in self.users and permissions.ADMIN in self.users[user][1]

    def is_known(self, user: str | None) -> bool:
        """Whether the user exists, or permissions are not enforced."""
        return not self.counts or user in self.users

    def has(self, user: str | None, what: str, number: int) -> bool:
        """Whether a session or a lease belongs to a user, or permissions are not enforced."""
        return not self.counts or (user is not None and self.owners.get((what, number)) == user)

    def may_end(self, user: str | None, lease: int) -> bool:
        """Whether a user may end or renew a lease."""
        if self.is_admin(user) or self.has(user, "lease", lease):
            return True
        keys = self._keys_of_shared(lease)
        return keys is not None and user in self.users and all(self._allows(user, (WRITE, key, None)) for key in keys)

    def may(self, user: str | None, deed: Deed) -> bool:
        """Whether a user may do a deed."""
        if not self.counts or self.is_admin(user):
            return True
        if user not in self.users or deed[0] in _FOR_ADMINS:
            return False
        if deed[0] == commands.REVOKE and self._keys_of_shared(deed[1]) is not None:
            return self.may_end(user, deed[1])
        if deed[0] in _OWN:
            return True
        return all(self._allows(user, touch) for touch in _touched(deed)) and all(
            self.may_end(user, lease) for lease in _attached(deed)
        )

    def _allows(self, user: str | None, touch: Touch) -> bool:
        access, start, end = touch
        assert user is not None, "a known user has a name"
        grants = [
            (first, last)
            for role in self.users[user][1]
            for (first, last), allowed in self.roles.get(role, {}).items()
            if allowed & access
        ]
        if end is None:
            return any(first <= start and (not last or start < last) for first, last in grants)
        bounds = {bound for grant in grants for bound in grant if start < bound and (not end or bound < end)}
        covered = all(any(a <= part and (not z or part < z) for a, z in grants) for part in (start, *bounds))
        return covered and (bool(end) or any(not last for _, last in grants))

    def change(self, user: str | None, action: Deed) -> int:
        """Change users or roles; return the code of the reply."""
        if self.counts and not self.is_admin(user):
            return replies.DENIED
        before = self.counts, deepcopy(self.users), deepcopy(self.roles)
        code = (
            self._add(*action) if action[0] in (permissions.ADD_USER, permissions.ADD_ROLE) else self._change(*action)
        )
        had_password = user in before[1] and before[1][user][0]
        is_out = self.counts and not (self.is_admin(user) and (self.users[str(user)][0] or not had_password))
        if code or is_out:
            self.counts, self.users, self.roles = before
        return code or (replies.DENIED if is_out else replies.APPLIED)

    def _add(self, kind: int, name: str, *more: Any) -> int:
        if name in (self.users if kind == permissions.ADD_USER else {permissions.ADMIN, *self.roles}):
            return replies.ALREADY_EXISTS
        if kind == permissions.ADD_USER:
            return self._change(permissions.SET_USER, name, *more)
        return self._change(permissions.ALLOW, name, b"", b"", 0)

    def _change(self, kind: int, name: Any, *more: Any) -> int:
        if kind == permissions.ENFORCE:
            self.counts = bool(name)
        elif kind == permissions.SET_USER:
            self.users[name] = (more[0] != b"", self.users.get(name, (False, frozenset()))[1])
        elif kind == permissions.ALLOW:
            start, end, access = more
            self.roles[name] = {**self.roles.get(name, {}), (start, end): access}
        elif kind == permissions.DROP_ROLE and name in self.roles:
            del self.roles[name]
            self.users = {user: (password, roles - {name}) for user, (password, roles) in self.users.items()}
        elif kind == permissions.DROP_USER and name in self.users:
            del self.users[name]
        elif kind == permissions.GIVE and name in self.users and more[0] in {permissions.ADMIN, *self.roles}:
            self.users[name] = (self.users[name][0], self.users[name][1] | {more[0]})
        elif kind == permissions.TAKE and name in self.users and more[0] in self.users[name][1]:
            self.users[name] = (self.users[name][0], self.users[name][1] - {more[0]})
        else:
            return replies.NO_SUCH_USER
        return replies.APPLIED


def written_keys(deed: Deed) -> set[bytes]:
    """Return the single keys that a deed may write, in any branch."""
    return {key for access, key, end in _touched(deed) if access == WRITE and end in (None, key + b"\0")}


def _touched(deed: Deed) -> list[Touch]:
    """Return what a deed writes, and what its reply could reveal."""
    op, *arguments = deed
    if op in _TXNS:
        compares, then, otherwise = arguments[:3]
        return [(READ, one[2], one[3]) for one in compares] + [
            touch for branch in (then, otherwise) for one in branch for touch in _touched(one)
        ]
    definition = OPERATIONS[op]
    if op == ops.ENQUEUE:
        last = arguments[0] + b"last"
        return [(WRITE, arguments[0] + b"items/", arguments[0] + b"items0"), (READ, last, None), (WRITE, last, None)]
    if definition.is_on_queue:
        return [(access, arguments[0], arguments[0][:-1] + b"0") for access in (READ, WRITE)]
    start, end = arguments[:2] if definition.has_interval else (arguments[0], None)
    options = arguments[3] if definition.revealing_options else 0
    does = [READ] if definition.reveals or options & definition.revealing_options else []
    if definition.writes:
        does.append(WRITE)
    return [(access, start, end) for access in does]


def _attached(deed: Deed) -> list[int]:
    """Return the leases that a deed attaches keys to."""
    op, *arguments = deed
    if op in _TXNS:
        leases = [lease for branch in arguments[1:3] for one in branch for lease in _attached(one)]
        return [lease for lease in leases if op != commands.ACQUIRE or lease != arguments[3]]
    if op == ops.EXCHANGE:
        return [arguments[4]] if arguments[4] else []
    if op == ops.PUT_WITH and arguments[3] & ops.EXPIRES:
        return []
    return [arguments[2]] if op in (ops.PUT, ops.PUT_WITH) and arguments[2] else []
