"""Users, roles and permissions. They are part of the state, and only commands in the log change them.

A user has roles. A role allows reading or writing intervals of keys. The role ADMIN allows everything, including
changes to users and roles. Permissions apply only once they are enforced, and then anything that no role allows is
denied. To prevent a lockout, the user who enforces them, or changes anything afterwards, must be an administrator both
before and after the change.

A change is an action, a plain tuple that is sent unchanged:

    (SET_USER, user, verifier, secret)        make a user, or change its password; b"": none, a certificate does
    (DROP_USER, user)
    (GIVE, user, role), (TAKE, user, role)
    (ALLOW, role, start, end, access)         start <= key < end, b"": the end of all keys; access 0: not any more
    (DROP_ROLE, role)
    (ENFORCE, 0 or 1)
    (COPY, role, 0 or 1)                      copy the whole state, as backups do; 0: not any more
    (SET_PASSWORD, user, verifier, kept)      another password; `kept` bytes of the verifier of before count as well
    (ADD_USER, user, verifier, secret), (ADD_ROLE, role)       refused if the name exists; the role allows nothing

verifier: the hash against which a node checks a password. secret: random bytes; the first user's secret signs all
tokens. A user may have two passwords for a while. Their verifiers are concatenated, the newer one first. Any user who
has a password may change it. Sessions and leases belong to the user who created them.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Collection, Container, Iterable, Iterator, Mapping
from itertools import chain, islice
from operator import itemgetter
from typing import Any, Final, NamedTuple

from zlib_ng.zlib_ng import crc32

from paxoskv.internal.msgpack_encoder import pack
from paxoskv.internal.untrusted_input import Fields, shown
from paxoskv.kv.digest import mix
from paxoskv.kv.operations import ETCD, BadCommand
from paxoskv.kv.replies import ALREADY_EXISTS, APPLIED, DENIED, NO_SUCH_USER

SET_USER, DROP_USER, GIVE, TAKE, ALLOW, DROP_ROLE, ENFORCE, COPY, SET_PASSWORD, ADD_USER, ADD_ROLE = range(1, 12)
WITH_VERIFIER: Final = (SET_USER, ADD_USER, SET_PASSWORD)

READ = 1
WRITE = 2
ADMIN: Final = "admin"
"""The built-in role that allows everything. It has no intervals."""

NAME_CHARS_MAX = 64
SECRET_BYTES_MAX = 128
BOUND_BYTES_MAX = (1 << 16) + 1
COUNT_MAX = 10_000
"""The limit on users, on roles, and on the intervals of one role."""

_SHAPES: dict[int, tuple[type, ...]] = {
    SET_USER: (str, bytes, bytes),
    DROP_USER: (str,),
    GIVE: (str, str),
    TAKE: (str, str),
    ALLOW: (str, bytes, bytes, int),
    DROP_ROLE: (str,),
    ENFORCE: (int,),
    COPY: (str, int),
    SET_PASSWORD: (str, bytes, int),
    ADD_USER: (str, bytes, bytes),
    ADD_ROLE: (str,),
}

TRAIL_MAX = 1_000
COVERED_MAX = 250_000  # the most intervals that are cached for all users together (P33)

_START: Final = itemgetter(0)

_HEAD, _USER, _GRANT, _OWNER, _COPIER = range(5)
"""The kinds of items in a snapshot."""

HARD_VERIFIER: Final = b"\x02"
"""The first byte of a verifier that needs the feature HARD_PASSWORDS. See `paxoskv.net.passwords`."""
HARD_PASSWORDS: Final = "hard passwords"
"""The feature that members need to check such a verifier."""

BACKUP_ROLES: Final = "roles that back up"
"""The feature that members need before COPY may enter the log."""
NEWER_ACTIONS: Final = {COPY: BACKUP_ROLES, SET_PASSWORD: "passwords", ADD_USER: ETCD, ADD_ROLE: ETCD}
"""The kinds of actions that later versions added, and the feature that every member needs for each (P35)."""

Action = Fields
Interval = tuple[bytes, bytes]
Need = tuple[int, bytes, bytes]
"""A permission that a command needs: READ or WRITE, start, end."""


class User(NamedTuple):
    """verifier: see SET_USER. epoch: changes with the password, which invalidates its tokens. roles: sorted."""

    verifier: bytes
    epoch: int
    roles: tuple[str, ...]


def is_name(text: str) -> bool:
    """Whether this is a valid name for a user or a role."""
    return 0 < len(text) <= NAME_CHARS_MAX


def check_action(action: Any) -> None:
    """Check that an action has the fields of its kind. Raises: BadCommand."""
    kind = action[0] if type(action) is tuple and action else None
    shape = _SHAPES.get(kind) if type(kind) is int else None
    if shape is None or tuple(map(type, action[1:])) != shape:
        raise BadCommand(f"unknown change of users or roles: {shown(action)}")
    for part in action[1:]:
        if type(part) is str and not is_name(part):
            raise BadCommand(f"a user or role name must have 1 to {NAME_CHARS_MAX} characters, not {len(part)}")
    if kind in (SET_USER, ADD_USER) and max(len(action[2]), len(action[3])) > SECRET_BYTES_MAX:
        raise BadCommand(f"verifier and secret have at most {SECRET_BYTES_MAX} bytes")
    if kind == SET_PASSWORD and not 0 <= action[3] <= SECRET_BYTES_MAX - len(action[2]):
        raise BadCommand(f"the verifiers of a user have at most {SECRET_BYTES_MAX} bytes")
    if kind == ALLOW:
        _, role, start, end, access = action
        if role == ADMIN or not 0 <= access <= READ | WRITE or (end and end <= start):
            raise BadCommand(
                "a permission must allow reading, writing or both on a key range, and the admin role cannot be changed"
            )
        if max(len(start), len(end)) > BOUND_BYTES_MAX:
            raise BadCommand(f"a bound has at most {BOUND_BYTES_MAX} bytes")
    if kind == ENFORCE and action[1] not in (0, 1):
        raise BadCommand("permissions are switched on with 1, and off with 0")
    if kind == COPY and (action[1] == ADMIN or action[2] not in (0, 1)):
        raise BadCommand("the backup permission must be 0 or 1, and the admin role cannot be changed")


def features_of(action: Action) -> frozenset[str]:
    """Return the features that an action needs. A member without them would stop, or lock a user out."""
    is_hard = action[0] in WITH_VERIFIER and action[2].startswith(HARD_VERIFIER)
    needed = {HARD_PASSWORDS if is_hard else "", NEWER_ACTIONS.get(action[0], "")}
    return frozenset(needed - {""})


class Permissions:
    """is_enforced: whether permissions apply. changes: the number of changes, which is 0 until a user is created.

    copiers: the roles that may copy the whole state. secret: signs tokens.
    owners: the owners of sessions and leases, by (SESSION or LEASE, id).
    trail: the changes that the node has not logged yet. It is not part of the state.
    """

    SESSION, LEASE = 0, 1

    def __init__(self) -> None:
        self.is_enforced = False
        self.changes = 0
        self.secret = b""
        self.users: dict[str, User] = {}
        self.roles: dict[str, dict[Interval, int]] = {}
        self.copiers: frozenset[str] = frozenset()
        self.owners: dict[tuple[int, int], str] = {}
        self.trail: deque[tuple[str | None, Action, int]] = deque(maxlen=TRAIL_MAX)
        self._ended: list[tuple[int, int]] = []
        """The keys of `owners` whose session or lease has ended."""
        self._owned = self._owned_count = 0
        """The digest of the first `_owned_count` owners. `contents` adds the others."""
        self._ruled: int | None = None
        """The digest of users and roles, or None until it is needed."""
        self._covered: dict[tuple[str, int], list[Interval]] = {}
        self._covered_count = 0
        """The number of intervals in `_covered`."""

    # Queries

    def is_admin(self, user: str | None) -> bool:
        """Whether a user may do everything."""
        known = self.users.get(user) if user is not None else None
        return known is not None and ADMIN in known.roles

    def may_copy(self, user: str | None) -> bool:
        """Whether a user may take a copy of the whole state, with all keys, users and roles."""
        known = self.users.get(user) if user is not None else None
        is_copier = known is not None and not self.copiers.isdisjoint(known.roles)
        return not self.is_enforced or is_copier or self.is_admin(user)

    def allows(self, user: str | None, access: int, start: bytes, end: bytes) -> bool:
        """Whether a user may read or write all keys of start <= key < end, including those that do not exist."""
        if not self.is_enforced or self.is_admin(user):
            return True
        if user not in self.users:
            return False
        covered = self._covered_by(user, access)
        at = bisect_right(covered, start, key=_START) - 1  # the last interval that begins at or before `start`
        return at >= 0 and (not covered[at][1] or b"" != end <= covered[at][1])

    def allows_keys(self, user: str | None, access: int, keys: Collection[bytes]) -> bool:
        """Whether a user may read or write all these keys, at least one. Usually a single interval covers them."""
        is_covered = self.allows(user, access, min(keys), max(keys) + b"\0")
        return is_covered or all(self.allows(user, access, key, key + b"\0") for key in keys)

    def writable_end(self, user: str, key: bytes) -> bytes:
        """Return the end of the interval that lets a user write `key`. There must be such an interval."""
        covered = self._covered_by(user, WRITE)
        return covered[bisect_right(covered, key, key=_START) - 1][1]

    def allows_all(self, user: str | None, needs: Iterable[Need]) -> bool:
        """Whether a user has all these permissions."""
        return all(self.allows(user, *need) for need in needs)

    def may_change(self, user: str | None, action: Action) -> bool:
        """Whether a user may carry out an action. Users who are not administrators may only change their password."""
        if not self.is_enforced or self.is_admin(user):
            return True
        is_own = action[0] == SET_PASSWORD and action[1] == user
        return is_own and user in self.users and bool(self.users[user].verifier)

    def owns(self, user: str | None, kind: int, number: int) -> bool:
        """Whether a session or a lease belongs to the user, or permissions are not enforced."""
        return not self.is_enforced or (user is not None and self.owners.get((kind, number)) == user)

    def may_keep(self, user: str | None, keys: Collection[bytes]) -> bool:
        """Whether a user may keep a lease that holds these keys. The user must be able to write at least one."""
        if not self.is_enforced or self.is_admin(user):
            return True
        return user in self.users and (not keys or any(self.allows(user, WRITE, key, key + b"\0") for key in keys))

    def epoch_of(self, user: str | None) -> int:
        """Return the epoch of a user's password, or 0 if there is no such user."""
        known = None if user is None else self.users.get(user)
        return 0 if known is None else known.epoch

    def readable_by(self, user: str) -> list[Interval]:
        """Return the intervals that a user may read."""
        return self._covered_by(user, READ) if user in self.users else []

    def _covered_by(self, user: str, access: int) -> list[Interval]:
        """Return the intervals in which a user has an access, with adjacent ones merged."""
        if (user, access) not in self._covered:
            if self._covered_count > COVERED_MAX:
                self._covered, self._covered_count = {}, 0
            roles = (self.roles.get(role, {}) for role in self.users[user].roles)
            granted = [interval for role in roles for interval, allowed in role.items() if allowed & access]
            self._covered[user, access] = joined = _joined(granted)
            self._covered_count += len(joined)
        return self._covered[user, access]

    # Changes

    def own(self, user: str | None, kind: int, number: int) -> None:
        """Record the user who opened a session or was granted a lease."""
        if (kind, number) in self.owners:  # the number of an ended lease is granted again
            del self.owners[kind, number]
            self._ended.remove((kind, number))
            self._owned = self._owned_count = 0
        if user is None:
            return
        self.owners[kind, number] = user
        if self._ended and len(self.owners) & len(self.owners) - 1 == 0:  # at every power of two, on all replicas
            for key in self._ended:
                del self.owners[key]
            self._ended, self._owned, self._owned_count = [], 0, 0

    def end(self, kind: int, number: int) -> None:
        """Record that a session or a lease has ended. Its owner is removed later."""
        if (kind, number) in self.owners:
            self._ended.append((kind, number))

    def find_ended(self, alive: Mapping[int, Container[int]]) -> None:
        """Find the ended ones after `take`. alive: all sessions and all leases, by SESSION and LEASE."""
        self._ended = [(kind, number) for kind, number in self.owners if number not in alive[kind]]

    def change(self, user: str | None, action: Action) -> int:
        """Carry out an action of `user`; return the code of the reply. A refused one changes nothing."""
        if not self.may_change(user, action):
            return DENIED
        before = self.users, self.roles, self.is_enforced, self.secret, self.copiers
        self.users, self.roles = dict(self.users), dict(self.roles)
        code = _ACTIONS[action[0]](self, *action[1:])
        is_locked_out = (
            self.is_enforced
            and action[0] != SET_PASSWORD
            and not (self.is_admin(user) and self._can_return(user, before[0]))
        )
        if code != APPLIED or is_locked_out or max(len(self.users), len(self.roles)) > COUNT_MAX:
            self.users, self.roles, self.is_enforced, self.secret, self.copiers = before
            code = code if code != APPLIED else DENIED
        else:
            self.changes += 1
            self._settle()
        self.trail.append((user, action, code))
        return code

    def _settle(self) -> None:
        """Discard what was computed from the previous users and roles."""
        self._covered, self._covered_count = {}, 0
        self._ruled = None

    def _can_return(self, user: str | None, before: dict[str, User]) -> bool:
        """Whether the user who makes a change still has a password, if there was one before."""
        assert user is not None, "an administrator has a name"
        return bool(self.users[user].verifier) or not before[user].verifier

    def _set_user(self, user: str, verifier: bytes, secret: bytes) -> int:
        roles = self.users[user].roles if user in self.users else ()
        self.users[user] = User(verifier, self.changes + 1, roles)
        self.secret = self.secret or secret
        return APPLIED

    def _add_user(self, user: str, verifier: bytes, secret: bytes) -> int:
        return ALREADY_EXISTS if user in self.users else self._set_user(user, verifier, secret)

    def _add_role(self, role: str) -> int:
        if role == ADMIN or role in self.roles:
            return ALREADY_EXISTS
        self.roles[role] = {}
        return APPLIED

    def _set_password(self, user: str, verifier: bytes, kept: int) -> int:
        """Change a password. Logins stay valid if no password is removed. A user cannot have three."""
        known = self.users.get(user)
        if known is None:
            return NO_SUCH_USER
        verifiers = verifier + known.verifier[:kept]
        if not verifiers or (verifier and 0 < kept < len(known.verifier)):
            return DENIED
        has_all = verifiers.endswith(known.verifier)
        self.users[user] = known._replace(verifier=verifiers, epoch=known.epoch if has_all else self.changes + 1)
        return APPLIED

    def _drop_user(self, user: str) -> int:
        return APPLIED if self.users.pop(user, None) is not None else NO_SUCH_USER

    def _give(self, user: str, role: str) -> int:
        known = self.users.get(user)
        if known is None or not (role == ADMIN or role in self.roles):
            return NO_SUCH_USER
        self.users[user] = known._replace(roles=tuple(sorted({*known.roles, role})))
        return APPLIED

    def _take(self, user: str, role: str) -> int:
        known = self.users.get(user)
        if known is None or role not in known.roles:
            return NO_SUCH_USER
        self.users[user] = known._replace(roles=tuple(one for one in known.roles if one != role))
        return APPLIED

    def _allow(self, role: str, start: bytes, end: bytes, access: int) -> int:
        self.roles[role] = intervals = {**self.roles.get(role, {})}
        intervals.pop((start, end), None)
        if access:
            intervals[start, end] = access
        return APPLIED if len(intervals) <= COUNT_MAX else DENIED

    def _drop_role(self, role: str) -> int:
        if self.roles.pop(role, None) is None:
            return NO_SUCH_USER
        self.copiers -= {role}
        for user in [user for user, known in self.users.items() if role in known.roles]:
            known = self.users[user]
            self.users[user] = known._replace(roles=tuple(one for one in known.roles if one != role))
        return APPLIED

    def _enforce(self, is_on: int) -> int:
        self.is_enforced = bool(is_on)
        return APPLIED

    def _copy(self, role: str, is_on: int) -> int:
        self.roles.setdefault(role, {})
        self.copiers = self.copiers | {role} if is_on else self.copiers - {role}
        return APPLIED

    # Snapshots and digests

    def held(self, by: bytes = b"") -> Iterator[Fields]:
        """Yield the current items, unaffected by later changes. There are none without users. by: see `inherited`."""
        owners, rules = self.owners.copy().items(), self._rules()
        if rules and by:
            rules[0] = (*rules[0][:-1], self._secret_for(by))
        return chain(rules, ((_OWNER, *key, owner) for key, owner in owners))

    def _rules(self) -> list[Fields]:
        """Return the users, roles and permissions in a canonical order."""
        if not self.changes:
            return []
        return [
            (_HEAD, int(self.is_enforced), self.changes, self.secret),
            *((_USER, name, *user) for name, user in sorted(self.users.items())),
            *((_GRANT, *grant) for grant in self._grants()),
            *((_COPIER, role) for role in sorted(self.copiers)),
        ]

    def _grants(self) -> Iterator[tuple[str, bytes, bytes, int]]:
        for name, intervals in sorted(self.roles.items()):
            yield name, b"", b"", 0  # a role without intervals is a role too
            for (start, end), access in sorted(intervals.items()):
                yield name, start, end, access

    def take(self, held: Iterable[Fields]) -> None:
        """Load a portion of what `held` returned. Call `taken` after the last one."""
        for kind, *item in held:
            if kind == _HEAD:
                is_enforced, self.changes, self.secret = item
                self.is_enforced = bool(is_enforced)
            elif kind == _USER:
                name, *user = item
                self.users[name] = User(*user)
            elif kind == _GRANT:
                role, start, end, access = item[:4]
                intervals = self.roles.setdefault(role, {})
                if access:
                    intervals[start, end] = access
            elif kind == _COPIER:
                self.copiers |= {item[0]}
            else:
                session_or_lease, number, owner = item
                self.owners[session_or_lease, number] = owner

    def taken(self) -> None:
        """Finish loading."""
        if self.changes:
            self._settle()

    def inherited(self, by: bytes) -> Permissions:
        """Return a copy for another cluster or for a file. It has no sessions, and a secret derived from ours.

        by: identifies the recipient. Its tokens are valid nowhere else, and its secret does not reveal ours.
        """
        heir = Permissions()
        heir.is_enforced, heir.changes = self.is_enforced, self.changes
        heir.secret = self._secret_for(by)
        heir.users, heir.roles = dict(self.users), {name: dict(role) for name, role in self.roles.items()}
        heir.copiers = self.copiers
        for (kind, number), owner in self.owners.items():
            if kind == self.LEASE:
                heir.owners[kind, number] = owner
        heir.taken()
        return heir

    def _secret_for(self, by: bytes) -> bytes:
        from hashlib import blake2b  # imported late: clients load this module, and never hash

        return blake2b(self.secret + by, digest_size=32).digest() if self.secret else b""

    def mixed_into(self, history: int) -> int:
        """Return a digest of the log together with that of users and roles."""
        for number in self.contents():
            history = mix(history, number)
        return history

    def contents(self, paced: Callable[[Iterable[Any]], Iterable[Any]] = iter) -> tuple[int, ...]:
        """Digests of users and roles, and of owners; nothing if there never was a user."""
        if not self.changes:
            return ()
        if self._ruled is None:  # computed on demand, because a slot may hold thousands of changes
            from hashlib import blake2b

            self._ruled = int.from_bytes(blake2b(pack(self._rules()), digest_size=8).digest())
        for (kind, number), owner in paced(islice(self.owners.items(), self._owned_count, None)):
            self._owned = mix(mix(self._owned, kind), number) ^ crc32(owner.encode())
        self._owned_count = len(self.owners)
        return self._ruled, self._owned


_ACTIONS: dict[int, Callable[..., int]] = {
    SET_USER: Permissions._set_user,
    DROP_USER: Permissions._drop_user,
    GIVE: Permissions._give,
    TAKE: Permissions._take,
    ALLOW: Permissions._allow,
    DROP_ROLE: Permissions._drop_role,
    ENFORCE: Permissions._enforce,
    COPY: Permissions._copy,
    SET_PASSWORD: Permissions._set_password,
    ADD_USER: Permissions._add_user,
    ADD_ROLE: Permissions._add_role,
}


def check_held(items: Iterable[Any]) -> None:
    """Check untrusted items against the format of `held`. Raises: BadCommand, ValueError, TypeError."""
    for kind, *item in items:
        if kind == _USER:
            user, verifier, epoch, roles = item
            check_action((SET_USER, user, verifier, b""))
            for role in roles:
                check_action((GIVE, user, role))
            is_sound = type(epoch) is int and type(roles) is tuple
        elif kind == _GRANT:
            check_action((ALLOW, *item))
            is_sound = True
        elif kind == _COPIER:
            check_action((COPY, *item, 1))
            is_sound = True
        else:
            is_sound = tuple(map(type, item)) == ((int, int, bytes) if kind == _HEAD else (int, int, str))
        if not is_sound or kind not in (_HEAD, _USER, _GRANT, _OWNER, _COPIER):
            raise BadCommand(f"invalid record of users and roles: {shown(item)}")


def _joined(intervals: list[Interval]) -> list[Interval]:
    joined: list[Interval] = []
    for start, end in sorted(intervals):
        if joined and (not joined[-1][1] or start <= joined[-1][1]):
            first, last = joined[-1]
            joined[-1] = (first, b"" if not last or not end else max(last, end))
        else:
            joined.append((start, end))
    return joined
