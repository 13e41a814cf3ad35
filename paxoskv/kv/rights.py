"""Users, roles, and who may do what: a part of the state, changed by commands in the log alone.

A user has roles, a role allows to read or to write intervals of keys, and the role ADMIN everything, this included.
Nothing of it counts until it is switched on; from then on what no role allows is denied. Who switches it on, or changes
anything afterwards, is an administrator before and after it, so nobody locks out everybody.

A change is an action, a plain tuple that travels as it is:

    (SET_USER, user, verifier, secret)        make a user, or change its password; b"": none, a certificate does
    (DROP_USER, user)
    (GIVE, user, role), (TAKE, user, role)
    (ALLOW, role, start, end, access)         start <= key < end, b"": the end of all keys; access 0: not any more
    (DROP_ROLE, role)
    (ENFORCE, 0 or 1)
    (COPY, role, 0 or 1)                      copy the whole state, as backups do; 0: not any more
    (SET_PASSWORD, user, verifier, kept)      another password; `kept` bytes of the verifier of before count as well
    (ADD_USER, user, verifier, secret), (ADD_ROLE, role)       refused if the name exists; the role allows nothing

verifier: what a node checks a password with, never the password. secret: random bytes; those of the first user sign the
tokens of all. A user may have two passwords for a while: their verifiers stand one behind the other, the newer one
first. Everybody who has a password may change it. Sessions and leases belong to the user who began them.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Collection, Container, Iterable, Iterator, Mapping
from itertools import chain, islice
from operator import itemgetter
from typing import Any, Final, NamedTuple

from zlib_ng.zlib_ng import crc32

from paxoskv.kv.digest import mix
from paxoskv.kv.operations import ETCD, BadCommand
from paxoskv.kv.replies import ALREADY_EXISTS, APPLIED, DENIED, NO_SUCH_USER
from paxoskv.packing import pack
from paxoskv.untrusted import shown

SET_USER, DROP_USER, GIVE, TAKE, ALLOW, DROP_ROLE, ENFORCE, COPY, SET_PASSWORD, ADD_USER, ADD_ROLE = range(1, 12)
WITH_VERIFIER: Final = (SET_USER, ADD_USER, SET_PASSWORD)

READ = 1
WRITE = 2
ADMIN: Final = "admin"
"""The one role that is not made of intervals."""

NAME_CHARS_MAX = 64
SECRET_BYTES_MAX = 128
BOUND_BYTES_MAX = (1 << 16) + 1
COUNT_MAX = 10_000
"""Of users, of roles, and of the intervals of one role."""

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

_START: Final = itemgetter(0)

_HEAD, _USER, _GRANT, _OWNER, _COPIER = range(5)
"""What an item of a snapshot is."""

HARD_VERIFIER: Final = b"\x02"
"""What a verifier begins with that takes more work than earlier versions know of: see `paxoskv.net.passwords`."""
HARD_PASSWORDS: Final = "hard passwords"
"""What members have to understand so that they can check one."""

BACKUP_ROLES: Final = "roles that back up"
"""What they have to understand before COPY may stand in the log."""
NEWER_ACTIONS: Final = {COPY: BACKUP_ROLES, SET_PASSWORD: "passwords", ADD_USER: ETCD, ADD_ROLE: ETCD}
"""Kinds that later versions have brought, and what every member has to understand before one is in the log (P35)."""

Action = tuple[Any, ...]
Interval = tuple[bytes, bytes]
Need = tuple[int, bytes, bytes]
"""What a command has to be allowed: READ or WRITE, start, end."""


class User(NamedTuple):
    """verifier: see SET_USER. epoch: another one for each password, and so for its tokens. roles: in their order."""

    verifier: bytes
    epoch: int
    roles: tuple[str, ...]


def is_name(text: str) -> bool:
    """Whether a user or a role may be called so."""
    return 0 < len(text) <= NAME_CHARS_MAX


def check_action(action: Any) -> None:
    """Let an action through that has the shape of its kind. Raises: BadCommand."""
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
    """Return what every member has to understand, or a change would end it, or lock somebody out there."""
    is_hard = action[0] in WITH_VERIFIER and action[2].startswith(HARD_VERIFIER)
    needed = {HARD_PASSWORDS if is_hard else "", NEWER_ACTIONS.get(action[0], "")}
    return frozenset(needed - {""})


class Rights:
    """is_enforced: whether permissions count. changes: how many there were; 0: nobody has ever made a user.

    copiers: roles that may copy the whole state. secret: signs tokens.
    owners: of sessions and leases, by (SESSION or LEASE, id).
    trail: what was changed since somebody looked, for the log of a node: no part of the state.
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
        """Of `owners`, those that do not exist any more."""
        self._owned = self._owned_count = 0
        """Digest of the first so many `owners`; `contents` goes on with the others."""
        self._ruled: int | None = None
        """Digest of users and roles, None until somebody asks for it."""
        self._covered: dict[tuple[str, int], list[Interval]] = {}

    # Questions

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
        """Whether a user may read or write all keys of start <= key < end, those that do not exist included."""
        if not self.is_enforced or self.is_admin(user):
            return True
        if user not in self.users:
            return False
        covered = self._covered_by(user, access)
        at = bisect_right(covered, start, key=_START) - 1  # of those that begin before, it reaches furthest
        return at >= 0 and (not covered[at][1] or b"" != end <= covered[at][1])

    def writable_end(self, user: str, key: bytes) -> bytes:
        """Return the end of the interval that lets a user write `key`. There must be such an interval."""
        covered = self._covered_by(user, WRITE)
        return covered[bisect_right(covered, key, key=_START) - 1][1]

    def allows_all(self, user: str | None, needs: Iterable[Need]) -> bool:
        """Whether a user may do several things."""
        return all(self.allows(user, *need) for need in needs)

    def may_change(self, user: str | None, action: Action) -> bool:
        """Whether a user may carry out an action: administrators all of them, others change the password they have."""
        if not self.is_enforced or self.is_admin(user):
            return True
        is_own = action[0] == SET_PASSWORD and action[1] == user
        return is_own and user in self.users and bool(self.users[user].verifier)

    def owns(self, user: str | None, kind: int, number: int) -> bool:
        """Whether a session or a lease is the user's, or nobody has to ask."""
        return not self.is_enforced or (user is not None and self.owners.get((kind, number)) == user)

    def may_keep(self, user: str | None, keys: Collection[bytes]) -> bool:
        """Whether a user may go on with a lease of his that holds these keys: there is one that he may still write."""
        if not self.is_enforced or self.is_admin(user):
            return True
        return user in self.users and (not keys or any(self.allows(user, WRITE, key, key + b"\0") for key in keys))

    def epoch_of(self, user: str | None) -> int:
        """Return which password of a user counts, 0 for nobody."""
        known = None if user is None else self.users.get(user)
        return 0 if known is None else known.epoch

    def readable_by(self, user: str) -> list[Interval]:
        """Return the intervals that the roles of a user allow to read."""
        return self._covered_by(user, READ) if user in self.users else []

    def _covered_by(self, user: str, access: int) -> list[Interval]:
        """Return the intervals in which a user has an access, those that touch joined."""
        if (user, access) not in self._covered:
            granted = [
                interval
                for role in self.users[user].roles
                for interval, granted in self.roles.get(role, {}).items()
                if granted & access
            ]
            self._covered[user, access] = _joined(granted)
        return self._covered[user, access]

    # Changes

    def own(self, user: str | None, kind: int, number: int) -> None:
        """A user has begun a session or a lease."""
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
        """A session or a lease has ended. Its owner is forgotten in time."""
        if (kind, number) in self.owners:
            self._ended.append((kind, number))

    def find_ended(self, alive: Mapping[int, Container[int]]) -> None:
        """Find out the same after `take`. alive: all sessions and all leases, by SESSION and LEASE."""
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
        """Users or roles are others now."""
        self._covered.clear()
        self._ruled = None

    def _can_return(self, user: str | None, before: dict[str, User]) -> bool:
        """Whether whoever makes a change has a password still, if there was one."""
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
        """Connections and tokens go on if nobody has lost a password by that. Who has two adds no third one."""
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

    # The whole of it

    def held(self, by: bytes = b"") -> Iterator[tuple[Any, ...]]:
        """Yield it as it is now, whatever follows; nothing if there was never a user. by: see `inherited`."""
        owners, rules = list(self.owners.items()), self._rules()
        if rules and by:
            rules[0] = (*rules[0][:-1], self._secret_for(by))
        return chain(rules, ((_OWNER, *key, owner) for key, owner in owners))

    def _rules(self) -> list[tuple[Any, ...]]:
        """Return what administrators have decided, in an order of its own."""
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

    def take(self, held: Iterable[tuple[Any, ...]]) -> None:
        """Begin with what `held` has returned, in portions. `taken` follows."""
        for kind, *item in held:
            if kind == _HEAD:
                is_enforced, self.changes, self.secret = item
                self.is_enforced = bool(is_enforced)
            elif kind == _USER:
                self.users[item[0]] = User(*item[1:])
            elif kind == _GRANT:
                intervals = self.roles.setdefault(item[0], {})
                if item[3]:
                    intervals[item[1], item[2]] = item[3]
            elif kind == _COPIER:
                self.copiers |= {item[0]}
            else:
                session_or_lease, number, owner = item
                self.owners[session_or_lease, number] = owner

    def taken(self) -> None:
        """All portions are there."""
        if self.changes:
            self._settle()

    def inherited(self, by: bytes) -> Rights:
        """Return them for another cluster, or for a file: without sessions, and under a secret that only leads there.

        by: tells whom; what it signs is good nowhere else, and the secret of today cannot be found from it.
        """
        heir = Rights()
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
        for number in self.contents:
            history = mix(history, number)
        return history

    @property
    def contents(self) -> tuple[int, ...]:
        """Digests of users and roles, and of owners; nothing if there never was a user."""
        if not self.changes:
            return ()
        if self._ruled is None:  # not at every change: there may be thousands in a slot, each with all rules to read
            from hashlib import blake2b

            self._ruled = int.from_bytes(blake2b(pack(self._rules()), digest_size=8).digest())
        for (kind, number), owner in islice(self.owners.items(), self._owned_count, None):
            self._owned = mix(mix(self._owned, kind), number) ^ crc32(owner.encode())
        self._owned_count = len(self.owners)
        return self._ruled, self._owned


_ACTIONS: dict[int, Callable[..., int]] = {
    SET_USER: Rights._set_user,
    DROP_USER: Rights._drop_user,
    GIVE: Rights._give,
    TAKE: Rights._take,
    ALLOW: Rights._allow,
    DROP_ROLE: Rights._drop_role,
    ENFORCE: Rights._enforce,
    COPY: Rights._copy,
    SET_PASSWORD: Rights._set_password,
    ADD_USER: Rights._add_user,
    ADD_ROLE: Rights._add_role,
}


def check_held(items: Iterable[Any]) -> None:
    """Let through what `held` may have returned, whoever brings it. Raises: BadCommand, ValueError, TypeError."""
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
