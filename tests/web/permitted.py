"""Every call of every port, with the permissions that it needs. `test_permissions.py` makes them as every role."""

from enum import Flag, auto

from paxoskv.etcd import messages as m, methods
from paxoskv.kv import commands, operations as ops, permissions
from paxoskv.net import protocol
from paxoskv.web.entry_encoding import to_id


class Needs(Flag):
    ANYBODY = 0
    USER = auto()
    READ = auto()  # the keys of ALLOWED
    WRITE = auto()
    COPY = auto()
    ADMIN = auto()
    NOBODY = auto()


ANYBODY, (USER, READ, WRITE, COPY, ADMIN, NOBODY) = Needs.ANYBODY, Needs
BOTH = READ | WRITE

ALLOWED = b"a/", b"a0"
KEYS = [(b"a/k", True), (b"b/k", False)]
RANGES = [(ALLOWED, True), ((b"a/", b"b0"), False), ((b"0", b"a0"), False)]
PREFIXES = [(b"a/", True), (b"b/", False)]
"""The subjects of a call, and whether the roles cover them. Two of the ranges are covered in part."""
FOLDERS = [*PREFIXES, (b"", True)]
"""A listing of a folder that is covered in part leaves out the other keys."""
QUEUES = [(prefix + b"q/.queue/", is_covered) for prefix, is_covered in PREFIXES]


def once(needs, request):
    return [(needs, request)]


def each(subjects, needs, make):
    return [(needs if is_covered else ADMIN, make(subject)) for subject, is_covered in subjects]


def if_absent(key):
    return ops.compare(ops.CREATED, ops.EQUAL, key, 0)


def nested(step):
    """Return a transaction with a step in a branch that does not run."""
    return ops.txn([], [], [ops.txn([], [], [step])])


COMMANDS = {
    ops.PUT: each(KEYS, WRITE, lambda key: ops.put(key, b"1")),
    ops.PUT_WITH: [
        *each(KEYS, WRITE, lambda key: ops.put_with(key, b"1", 60_000, ops.EXPIRES)),
        *each(KEYS, BOTH, lambda key: ops.put_with(key, b"1", options=ops.PREVIOUS)),
        *each(KEYS, BOTH, lambda key: ops.put_with(key, b"1", options=ops.IF_ABSENT)),
    ],
    commands.CAS: each(KEYS, BOTH, lambda key: (commands.CAS, key, b"1", commands.ABSENT, None)),
    ops.DELETE: each(KEYS, WRITE, ops.delete),
    ops.DELETE_RANGE: [
        *each(RANGES, WRITE, lambda bounds: ops.delete_range(*bounds)),
        *each(RANGES, BOTH, lambda bounds: ops.delete_range(*bounds, options=ops.PREVIOUS)),
    ],
    ops.INCR: each(KEYS, BOTH, lambda key: ops.incr(key, 1)),
    ops.INCR_WITH: each(KEYS, BOTH, lambda key: ops.incr(key, 1, 60_000)),
    ops.APPEND: each(KEYS, WRITE, lambda key: ops.append(key, b"1")),
    ops.GET: each(KEYS, READ, lambda key: ops.txn([], [ops.get(key)])),
    ops.RANGE: each(RANGES, READ, lambda bounds: nested(ops.read_range(*bounds))),
    ops.RANGE_WITH: each(RANGES, READ, lambda bounds: nested((ops.RANGE_WITH, *bounds, 0, 0, 0, 0, 0, 0, 0))),
    ops.TXN: [
        *each(KEYS, READ, lambda key: ops.txn([if_absent(key)], [])),
        *each(RANGES, READ, lambda bounds: ops.txn([(ops.CREATED, ops.EQUAL, *bounds, 0)], [])),
        *each(KEYS, WRITE, lambda key: ops.txn([], [ops.delete(b"a/k"), nested(ops.delete(key))])),
    ],
    commands.ACQUIRE: each(
        KEYS, WRITE, lambda key: (commands.ACQUIRE, [], [ops.put(key, b"1")], [], 1 << 40, 60_000, (b"", 1, 1), b"")
    ),
    commands.RELEASE: each(KEYS, BOTH, lambda key: (commands.RELEASE, [if_absent(key)], [ops.delete(key)], [], 7)),
    ops.ENQUEUE: each(QUEUES, BOTH, lambda queue: (ops.ENQUEUE, queue, [b"1"], 0)),
    ops.SCHEDULE: each(QUEUES, BOTH, lambda queue: (ops.SCHEDULE, queue, b"k", b"1", 1.0, False, None, None)),
    ops.UNSCHEDULE: each(QUEUES, BOTH, lambda queue: (ops.UNSCHEDULE, queue, b"k", 0)),
    ops.EXCHANGE: each(QUEUES, BOTH, lambda queue: (ops.EXCHANGE, queue, [], [], 1, 0, 0, 1000, 0)),
    ops.AMEND: each(QUEUES, BOTH, lambda queue: (ops.AMEND, queue, ops.UNPAUSE, [])),
    commands.GRANT: once(USER, (commands.GRANT, 60_000)),
    commands.GRANT_WITH: once(USER, (commands.GRANT_WITH, 60_000, 0, commands.SHARED)),
    commands.REVOKE: once(USER, (commands.REVOKE, 7)),
    commands.COMPACT: once(ADMIN, (commands.COMPACT, 0)),
    commands.RAISE_REVISION: once(ADMIN, (commands.RAISE_REVISION, 1)),
    commands.SET_LIMIT: once(ADMIN, (commands.SET_LIMIT, "leases_max", 100_000)),
    commands.GOVERN: [
        *once(ADMIN, (commands.GOVERN, (permissions.DROP_USER, "nobody"))),
        *once(ADMIN, (commands.GOVERN, (permissions.SET_PASSWORD, "nobody", b"v", 0))),
    ],
    # Commands that are encoded already get no session of their sender.
    commands.OPEN_SESSION: once(USER, commands.open_session()),
    commands.CLOSE_SESSION: once(ANYBODY, commands.close_session(1 << 30, 1, 0)),  # that of another has "expired"
    commands.KEEP_ALIVE: once(ANYBODY, commands.keep_alive([7])),  # that of another is "not found"
    commands.FIRST_REVISION: once(ANYBODY, commands.first_revision()),
}

FRESH = protocol.LINEARIZABLE
OWN = {
    protocol.WRITE: [(needs, (command,)) for rows in COMMANDS.values() for needs, command in rows],
    protocol.GET: [
        *each(KEYS, READ, lambda key: (FRESH, key)),
        *each(KEYS, READ, lambda key: (protocol.STALE, key)),
        *each(KEYS, READ, lambda key: (FRESH, key, 1)),
    ],
    protocol.RANGE: [
        *each([*RANGES, ((b"a/", b""), False)], READ, lambda bounds: (FRESH, *bounds, 10, 0)),
        *each(RANGES, READ, lambda bounds: (FRESH, *bounds, 0, ops.COUNT_ONLY)),
        *each(RANGES, READ, lambda bounds: (FRESH, *bounds, 10, 0, 1)),
    ],
    protocol.HISTORY: each(KEYS, READ, lambda key: (FRESH, key, 0, 10)),
    protocol.LS: each(FOLDERS, READ, lambda prefix: (FRESH, prefix, b"", 10)),
    protocol.SIZES: each(FOLDERS, READ, lambda prefix: (FRESH, prefix, b"", 10)),
    protocol.HOLDERS: each(FOLDERS, READ, lambda prefix: (prefix, b"", 0)),
    protocol.JOBS: each(FOLDERS, READ, lambda prefix: (prefix, b"")),
    protocol.RIVALS: each(PREFIXES, BOTH, lambda prefix: (prefix + b"n/.lock/", prefix + b"n/.lock/1")),
    protocol.QUEUES: each(FOLDERS, READ, lambda prefix: (prefix, b"")),
    protocol.AWAIT_ITEM: each(QUEUES, BOTH, lambda queue: (queue, 1, 0, 0, 1)),
    protocol.WATCH: each(RANGES, READ, lambda bounds: (*bounds, 1 << 40, 0)),
    protocol.LEASE: once(ADMIN, (FRESH, 1 << 41)),  # not the user's own
    protocol.FOLLOW_KEYS: once(ANYBODY, ((7).to_bytes(8, "little"),) * 2),
    protocol.LEASES: once(ADMIN, (FRESH, 0, 10)),
    protocol.STATUS: once(ANYBODY, ()),
    protocol.SYNC: once(ANYBODY, (FRESH,)),
    protocol.CANCEL: once(ANYBODY, (1,)),
    protocol.LOGIN: once(NOBODY, ("root", "wrong")),
    protocol.RIGHTS: once(ADMIN, ()),
    protocol.MEMBERS: once(ADMIN, (FRESH,)),
    protocol.TRANSFER: once(ADMIN, (1,)),
    protocol.CHANGE: once(ADMIN, (3, 9, "", 0, 1)),
    protocol.UPGRADE: once(ADMIN, (1,)),
    protocol.CLIENTS: once(ADMIN, (1,)),
    protocol.BLOCK: once(ADMIN, ("", "nobody", 1)),
    protocol.UNBLOCK: once(ADMIN, ("", "nobody")),
    protocol.BACKUP: once(COPY, (FRESH,)),
    protocol.PART: once(COPY, (99, 0)),
    protocol.RECORD_BACKUP: once(COPY, (1000, "host", 7, "")),
}


def leader_key(key):
    return m.LeaderKey(key[:1], key, 1)


ETCD = {
    methods.RANGE: each(KEYS, READ, m.RangeRequest) + each(RANGES, READ, lambda bounds: m.RangeRequest(*bounds)),
    methods.PUT: each(KEYS, WRITE, m.PutRequest) + each(KEYS, BOTH, lambda key: m.PutRequest(key, prev_kv=True)),
    methods.DELETE_RANGE: each(RANGES, WRITE, lambda bounds: m.DeleteRangeRequest(*bounds))
    + each(RANGES, BOTH, lambda bounds: m.DeleteRangeRequest(*bounds, prev_kv=True)),
    methods.TXN: each(RANGES, READ, lambda bounds: m.TxnRequest((), [m.RequestOp(m.RangeRequest(*bounds))]))
    + each(RANGES, READ, lambda bounds: m.TxnRequest([m.Compare(key=bounds[0], range_end=bounds[1])]))
    + each(KEYS, WRITE, lambda key: m.TxnRequest((), (), [m.RequestOp(None, m.PutRequest(key))])),
    methods.WATCH: each(RANGES, READ, lambda bounds: m.WatchRequest(m.WatchCreateRequest(*bounds))),
    methods.COMPACT: once(ADMIN, m.CompactionRequest(1 << 40)),
    methods.GRANT: once(USER, m.LeaseGrantRequest(60)),
    **dict.fromkeys([methods.REVOKE, methods.KEEP_ALIVE], once(USER, m.LeaseId(7))),
    methods.TIME_TO_LIVE: once(USER, m.LeaseTimeToLiveRequest(7)),
    methods.LEASES: once(USER, m.Empty()),  # no lease has a key
    methods.LOCK: each(KEYS, BOTH, lambda key: m.LockRequest(key, 7)),
    methods.CAMPAIGN: each(KEYS, BOTH, lambda key: m.CampaignRequest(key, 7)),
    methods.UNLOCK: each(KEYS, WRITE, m.UnlockRequest),
    methods.PROCLAIM: each(KEYS, BOTH, lambda key: m.ProclaimRequest(leader_key(key))),
    methods.RESIGN: each(KEYS, BOTH, lambda key: m.ResignRequest(leader_key(key))),
    methods.LEADER: each(KEYS, READ, m.LeaderRequest),
    methods.OBSERVE: each([(b"a/e", True), (b"b/e", False)], READ, m.LeaderRequest),
    methods.AUTHENTICATE: once(NOBODY, m.AuthenticateRequest("root", "wrong")),
    methods.SNAPSHOT: once(COPY, methods.SNAPSHOT.request()),
    methods.AUTH_DISABLE: once(ADMIN, m.Empty()),
    methods.USER_ADD: once(ADMIN, m.AuthUserAddRequest("root")),
    methods.MOVE_LEADER: once(ADMIN, m.MoveLeaderRequest(9)),
    **{
        method: once(needs, method.request())
        for needs, names in {
            ANYBODY: "MEMBER_LIST STATUS ALARM HEALTH_CHECK HEALTH_WATCH AUTH_STATUS",
            ADMIN: "DEFRAGMENT HASH HASH_KV AUTH_ENABLE USER_GET USER_LIST USER_DELETE USER_PASSWORD"
            " USER_GRANT USER_REVOKE ROLE_ADD ROLE_GET ROLE_LIST ROLE_DELETE ROLE_GRANT ROLE_REVOKE",
        }.items()
        for method in map(vars(methods).get, names.split())
    },
}

HTTP = {
    **{
        f"GET /page/{name}": each(FOLDERS, READ, lambda prefix: {"prefix": to_id(prefix)})
        for name in ("recent", "locks", "jobs", "queues", "sizes")
    },
    "GET /page/keys": [
        *each(FOLDERS, READ, lambda prefix: {"prefix": to_id(prefix), "flat": 1}),
        *each(FOLDERS, READ, lambda prefix: {"prefix": to_id(prefix), "text": "hid"}),
    ],
    **{f"GET /page/{name}": each(KEYS, READ, lambda key: {"id": to_id(key)}) for name in ("key", "value", "history")},
    "GET /page/leases": once(ADMIN, {}),
    "GET /page/clients": once(ADMIN, {}),
    "POST /page/key": [
        *each(KEYS, WRITE, lambda key: {"id": to_id(key), "modified": None, "value": "1", "ttl_ms": 600_000}),
        *each(KEYS, WRITE, lambda key: {"id": to_id(key), "modified": None, "value": "1"}),
        *each(KEYS, BOTH, lambda key: {"id": to_id(key), "modified": 1, "value": None}),
        *each(KEYS, BOTH, lambda key: {"id": to_id(key), "modified": None, "restore": 1}),
    ],
    "POST /page/job": each(KEYS, BOTH, lambda key: {"id": to_id(key), "action": "pause"}),
    "GET /page/queue": each(KEYS, READ, lambda key: {"id": to_id(key)}),
    "POST /page/queue": [
        *each(KEYS, BOTH, lambda key: {"id": to_id(key), "action": "resume"}),
        *each(KEYS, BOTH, lambda key: {"id": to_id(key), "action": "empty"}),
    ],
    "POST /page/folder": [
        *each([*PREFIXES, (b"a", False)], WRITE, lambda prefix: {"id": to_id(prefix), "modified": None}),
        *each(PREFIXES, BOTH, lambda prefix: {"id": to_id(prefix), "modified": 1}),
    ],
    "POST /page/login": once(NOBODY, {"user": "root", "password": "wrong"}),
    "POST /page/logout": [],  # it ends one of the logins
    **{f"GET /{name}": once(ANYBODY, {}) for name in ("livez", "readyz", "health", "metrics", "status", "version")},
    **{f"GET {path}": once(ANYBODY, {}) for path in ("/", "/page/overview", "/page/who")},
    "GET /page/{file}": [],  # the same handler as "/"
}
