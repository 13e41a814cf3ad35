"""Random programs for etcd's API. Few keys, leases and names are in use, so that the requests meet."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from paxoskv.etcd import messages as m, methods
from paxoskv.etcd.methods import Method
from paxoskv.grpc.protobuf import Message

Call = tuple[Method[Any, Any], Message]

ROOT, PASSWORD = "root", "secret"
NOBODY, STRANGER = "without a token", "with an unknown token"
USERS = ("alice", "bob")
ROLES = ("first", "second", "admin")
KEYS = (b"\0", b"a", b"a\0", b"a/1", b"a/2", b"b", b"c", b"\xff")
"""With the keys of locks at most 12. etcd sorts longer lists with an algorithm that leaves ties in any order."""
ENDS = (b"\0", b"\0", b"a", b"a0", b"b", b"c", b"d", b"\xff\xff")
VALUES = (b"", b"1", b"2", b"10", b"\0\xff", b"long" * 100)
LEASES = (1, 2, (1 << 63) - 1)
NEGATIVE_LEASE, RESERVED_LEASE = -7, 1 << 62
TTLS_S = (600, 3600, 9_000_000_000, 9_000_000_001)
"""No lease may expire during a program, because the two servers would not end it between the same requests."""


@dataclass(frozen=True, slots=True)
class Step:
    """One call, and who makes it."""

    user: str
    method: Method[Any, Any]
    request: Any


@dataclass(frozen=True, slots=True)
class Watching:
    """A stream with some watches, and the calls that are made while it is open."""

    user: str
    watches: Sequence[m.WatchCreateRequest]
    steps: Sequence[Step]


class Generator:
    """The program of a seed. revision: returns the present one, because requests name revisions near it."""

    def __init__(self, seed: int, has_auth: bool, revision: Callable[[], int]) -> None:
        self._random = random.Random(seed)
        self._has_auth = has_auth
        self._present = revision
        self.has_negative_leases = self._chance(0.2)
        self._leases = (*LEASES, NEGATIVE_LEASE) if self.has_negative_leases else LEASES

    def program(self, length: int) -> Iterator[Step | Watching]:
        """Yield the calls that set up the users, and then `length` random ones."""
        yield from (Step(ROOT, *call) for call in self._setup())
        kinds = {self._data: 70, self._lease: 15, self._lock: 5, self._maintenance: 3, self._auth: 3}
        if self._has_auth:
            kinds |= {self._lease: 40, self._auth: 12}
        for _ in range(length):
            if self._chance(0.02):
                watches = [self._watch() for _ in range(self._random.randint(1, 6))]
                watches.sort(key=lambda watch: not watch.watch_id)  # before the server chooses any
                yield Watching(self._user(), watches, [Step(ROOT, *self._data()) for _ in range(12)])
            else:
                (kind,) = self._random.choices(list(kinds), list(kinds.values()))
                yield Step(self._user(), *kind())

    def _setup(self) -> Iterator[Call]:
        for lease in LEASES[:2]:
            yield methods.GRANT, m.LeaseGrantRequest(TTLS_S[0], lease)
        if not self._has_auth:
            return
        for user, role in ((ROOT, ROOT), *zip(USERS, ROLES, strict=False)):
            yield methods.ROLE_ADD, m.NameRequest(role)
            yield methods.USER_ADD, m.AuthUserAddRequest(user, PASSWORD)
            yield methods.USER_GRANT, m.AuthUserGrantRoleRequest(user, role)
            for _ in range(0 if user == ROOT else 4):
                yield methods.ROLE_GRANT, m.AuthRoleGrantPermissionRequest(role, self._permission())
        yield methods.AUTH_ENABLE, m.Empty()
        for user in (ROOT, *USERS):
            yield methods.AUTHENTICATE, m.AuthenticateRequest(user, PASSWORD)

    # Single values

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability

    def _pick[T](self, *choices: T) -> T:
        return self._random.choice(choices)

    def _one_of(self, *calls: Call) -> Call:
        return self._random.choice(calls)

    def _rarely[T](self, rare: T, usual: T, probability: float = 0.02) -> T:
        return rare if self._chance(probability) else usual

    def _user(self) -> str:
        return self._rarely(self._pick(NOBODY, STRANGER), self._pick(ROOT, *USERS), 0.04) if self._has_auth else NOBODY

    def _key(self) -> bytes:
        return self._rarely(b"", self._pick(*KEYS), 0.005)

    def _end(self, probability: float) -> bytes:
        return self._rarely(self._pick(*ENDS), b"", probability)

    def _revision(self, probability: float) -> int:
        near = max(1, self._present() + self._pick(1, 0, 0, -1, -1, -2, -3, -5, -8, -20))
        return self._rarely(self._rarely(-1, near, 0.05), 0, probability)

    # Keys

    def _data(self) -> Call:
        if self._chance(0.3):
            return methods.TXN, self._txn(2)
        if self._chance(0.15):
            return methods.DELETE_RANGE, self._delete()
        return (methods.PUT, self._put()) if self._chance(0.5) else (methods.RANGE, self._range(0.3))

    def _range(self, past: float) -> m.RangeRequest:
        return m.RangeRequest(
            key=self._key(),
            range_end=self._end(0.7),
            limit=self._pick(0, 0, 0, 1, 2, 3, -1),
            revision=self._revision(past),
            sort_order=self._rarely(self._pick(*m.SortOrder), m.SortOrder.NONE, 0.6),
            sort_target=self._rarely(self._pick(*m.SortTarget), m.SortTarget.KEY, 0.6),
            serializable=self._chance(0.2),
            keys_only=self._chance(0.2),
            count_only=self._chance(0.1),
            min_mod_revision=self._revision(0.1),
            max_mod_revision=self._revision(0.1),
            min_create_revision=self._revision(0.1),
            max_create_revision=self._revision(0.1),
        )

    def _put(self) -> m.PutRequest:
        ignore_value, ignore_lease = self._chance(0.07), self._chance(0.07)
        return m.PutRequest(
            key=self._key(),
            value=b"" if ignore_value and self._chance(0.9) else self._pick(*VALUES),
            lease=self._rarely(self._pick(*self._leases), 0, 0.05 if ignore_lease else 0.3),
            prev_kv=self._chance(0.3),
            ignore_value=ignore_value,
            ignore_lease=ignore_lease,
        )

    def _delete(self) -> m.DeleteRangeRequest:
        return m.DeleteRangeRequest(self._key(), self._end(0.3), self._chance(0.5))

    def _compare(self) -> m.Compare:
        target = self._pick(*m.CompareTarget)
        operands: list[dict[str, Any]] = [
            {"version": self._pick(-1, 0, 0, 1, 2, 3)},
            {"create_revision": self._revision(0.6)},
            {"mod_revision": self._revision(0.6)},
            {"value": self._pick(*VALUES)},
            {"lease": self._pick(0, *self._leases)},
        ]
        return m.Compare(
            self._pick(*m.CompareResult), target, self._key(), range_end=self._end(0.2), **operands[target]
        )

    def _txn(self, depth: int) -> m.TxnRequest:
        compares = [self._compare() for _ in range(self._pick(0, 1, 1, 1, 2))]
        success, failure = ([self._operation(depth) for _ in range(self._pick(0, 1, 1, 2, 3))] for _ in range(2))
        return m.TxnRequest(compares, success, failure)

    def _operation(self, depth: int) -> m.RequestOp:
        if depth and self._chance(0.1):
            return m.RequestOp(request_txn=self._txn(depth - 1))
        if self._chance(0.2):
            return m.RequestOp(request_delete_range=self._delete())
        if self._chance(0.5):
            return m.RequestOp(request_put=self._put())
        return m.RequestOp(request_range=self._range(0.03))

    def _watch(self) -> m.WatchCreateRequest:
        """A watch that may be compacted names no id, because timing decides when its id is free again."""
        start_revision = self._revision(0.5)
        return m.WatchCreateRequest(
            key=self._key(),
            range_end=self._end(0.7),
            start_revision=start_revision,
            progress_notify=self._chance(0.2),
            filters=[one for one in m.FilterType if self._chance(0.2)],
            prev_kv=self._chance(0.5),
            watch_id=0 if start_revision else self._pick(0, 0, 1, 7),
            fragment=self._chance(0.2),
        )

    # Other services

    def _lease(self) -> Call:
        lease = self._rarely(self._pick(0, RESERVED_LEASE), self._pick(*self._leases))
        return self._one_of(
            *[(methods.GRANT, m.LeaseGrantRequest(self._pick(*TTLS_S), lease))] * 3,
            (methods.GRANT, m.LeaseGrantRequest(self._pick(-1, 0, 1, 2, 3, *TTLS_S))),
            (methods.REVOKE, m.LeaseId(lease)),
            *[(methods.KEEP_ALIVE, m.LeaseId(lease))] * 2,
            *[(methods.TIME_TO_LIVE, m.LeaseTimeToLiveRequest(lease, self._chance(0.6)))] * 2,
            (methods.LEASES, m.Empty()),
        )

    def _lock(self) -> Call:
        """Each name has one lease, so that no call waits."""
        lease, value = self._pick(*self._leases), self._pick(*VALUES)
        name = b"c%x" % lease
        key = b"%b/%x" % (name, lease)
        leader = self._rarely(None, m.LeaderKey(name, key, self._revision(0.95), lease))
        return self._one_of(
            (methods.LOCK, m.LockRequest(name, lease)),
            (methods.UNLOCK, m.UnlockRequest(self._rarely(b"", key))),
            (methods.CAMPAIGN, m.CampaignRequest(name, lease, value)),
            (methods.PROCLAIM, m.ProclaimRequest(leader, value)),
            (methods.LEADER, m.LeaderRequest(name)),
            (methods.RESIGN, m.ResignRequest(leader)),
        )

    def _maintenance(self) -> Call:
        return self._one_of(
            *[(methods.COMPACT, m.CompactionRequest(self._revision(0.95), self._chance(0.5)))] * 4,
            (methods.STATUS, m.Empty()),
            (methods.HASH_KV, m.HashKVRequest(self._revision(0.5))),
            (methods.DEFRAGMENT, m.Empty()),
            (methods.MEMBER_LIST, m.MemberListRequest(self._chance(0.5))),
            (methods.ALARM, m.AlarmRequest(self._pick(m.AlarmAction.GET, m.AlarmAction.DEACTIVATE))),
        )

    def _permission(self) -> m.Permission:
        return m.Permission(self._pick(*m.PermissionType, m.PermissionType.READWRITE), self._key(), self._end(0.6))

    def _auth(self) -> Call:
        user, role = self._rarely("", self._pick(*USERS)), self._rarely(self._pick("", ROOT), self._pick(*ROLES), 0.05)
        password, permission = self._rarely("other", PASSWORD, 0.2), self._permission()
        options = self._pick(None, m.UserAddOptions(), m.UserAddOptions(no_password=True))
        removal = self._one_of(
            (methods.USER_DELETE, m.NameRequest(self._rarely(ROOT, user, 0.3))),
            (methods.USER_PASSWORD, m.AuthUserChangePasswordRequest(user, password)),
            (methods.USER_REVOKE, m.AuthUserRevokeRoleRequest(self._rarely(ROOT, user, 0.3), role)),
            (methods.ROLE_DELETE, m.RoleRequest(role)),
        )
        return self._one_of(
            removal,
            (methods.AUTH_STATUS, m.Empty()),
            (methods.AUTHENTICATE, m.AuthenticateRequest(user, password)),
            (methods.USER_ADD, m.AuthUserAddRequest(user, password, options)),
            (methods.USER_GET, m.NameRequest(user)),
            (methods.USER_LIST, m.Empty()),
            (methods.USER_GRANT, m.AuthUserGrantRoleRequest(user, role)),
            (methods.ROLE_ADD, m.NameRequest(role)),
            (methods.ROLE_GET, m.RoleRequest(role)),
            (methods.ROLE_LIST, m.Empty()),
            (methods.ROLE_GRANT, m.AuthRoleGrantPermissionRequest(role, self._rarely(None, permission))),
            (methods.ROLE_REVOKE, m.AuthRoleRevokePermissionRequest(role, permission.key, permission.range_end)),
        )
