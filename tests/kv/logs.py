"""Random logs in which everything happens: every command, copies, refusals, expiry, no-ops."""

from __future__ import annotations

from random import Random

from paxoskv.internal.msgpack_encoder import pack
from paxoskv.kv import commands, operations as ops, permissions
from paxoskv.kv.commands import ABSENT, EXPECT_VALUE, REVISION
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.queues.records import Record, decode
from paxoskv.kv.recipe_keys.queue_keys import QueueLayout
from paxoskv.kv.state_machine import Machine
from paxoskv.kv.validation import decode_command

LIMITS = KvLimits(
    session_idle_ms=40,
    session_replies_max=3,
    sessions_max=6,
    session_reply_bytes_max=64,
    leases_max=5,
    lease_keys_max=1,
    expiry_keys_max=3,
    command_keys_max=6,
    reply_bytes_max=250,
    grown_value_bytes_max=16,
)
"""So small that random commands reach every one of them."""


def key(random: Random) -> bytes:
    """Return one of few keys."""
    return b"key-%d" % random.randrange(12)


def value(random: Random) -> bytes:
    """Return a value: bytes, or a number."""
    return random.choice([random.randbytes(random.randrange(20)), b"%d" % random.randrange(-9, 99)])


def lease(random: Random) -> int:
    """Return none, or a lease that may exist."""
    return random.choice([0, random.randint(1, 12)])


def any_lease(random: Random) -> int:
    """Return a lease that may exist, also one with a number as etcd chooses them."""
    return random.choice([random.randint(1, 12), random.randint(1, 6), 0x694D << 48, (1 << 64) - 1])


def interval(random: Random) -> tuple[bytes, bytes]:
    """Return any interval, also an empty one."""
    return random.choice([b"", key(random)]), random.choice([b"", key(random), key(random) + b"\x00"])


def operation(random: Random, depth: int = 1) -> ops.Operation:
    """Return any operation, up to three transactions within one another."""
    name = key(random)
    bounds = [random.choice([0, 0, 0, random.randrange(40)]) for _ in range(4)]
    choices = [
        ops.put(name, value(random), lease(random)),
        ops.delete(name),
        ops.get(name),
        ops.incr(name, random.choice([1, -5, (1 << 63) - 1, (1 << 63) - 1]), 9_000 if name.endswith(b"1") else 0),
        ops.append(name, random.randbytes(random.randrange(9))),
        ops.put_with(name, value(random), 0, random.choice([0, 1, 2, 3, 4, 5, 6, 8, 9, 11])),
        ops.put_with(name, value(random), lease(random), ops.PREVIOUS),
        ops.put_with(name, value(random), random.choice([90, 9_000]), ops.EXPIRES | random.choice([0, 1, 4, 8, 9])),
        ops.put_with(name, b"", random.choice([900, 90_000]), ops.EXPIRES | ops.KEEP_VALUE | ops.IF_PRESENT),
        ops.put_with(name, b"", 0, ops.KEEP_VALUE | ops.IF_PRESENT | random.choice([0, ops.KEEP_LEASE])),
        ops.delete_range(*interval(random), random.choice([0, 0, 1, 5]), random.randrange(4)),
        ops.read_range(*interval(random), random.choice([0, 0, 1, 5]), random.randrange(8)),
        (
            ops.RANGE_WITH,
            *interval(random),
            random.choice([0, 1, 2]),
            random.randrange(5),
            random.randrange(5),
            *bounds,
        ),
        ops.put_with(name, b"", 0, ops.MUST_EXIST | random.choice([0, ops.KEEP_VALUE, ops.KEEP_LEASE, ops.PREVIOUS])),
        ops.put_with(name, value(random), any_lease(random)),
    ]
    return transaction(random, depth + 1) if depth < 4 and random.random() < 0.2 else random.choice(choices)


QUEUE = b"key-3/.queue/"


def queue_write(random: Random, machine: Machine) -> ops.Operation:
    """Return any operation on a queue, or a write to its keys by hand. Most of its ends and periods fit the machine."""
    keys, store = QueueLayout(QUEUE), machine.store
    name, due_s, cron = b"k%d" % random.randrange(4), float(random.randrange(9)), random.choice([None, None, "c"])
    ends = tuple(
        (keys.number_of(key), record[1] - (random.random() < 0.1), random.randrange(3), random.randrange(5), *rest)
        for key in store.keys_between(keys.claims, keys.items)
        if (record := store.get(key)) and random.random() < 0.6
        for rest in [(random.choice([0, 5, 5]), random.choice([b"", b"why"]), random.random() < 0.5, 7)]
    )
    found = decode((store.get(keys.record(name)) or [None])[0], Record)
    periods = ((name, "c", None, found.due_s, found.due_s, found.due_s + 1),) if found and cron else ()
    lease = random.choice([0, 404, *[one.lease for one in machine.list_leases(0, 9)] * 3])
    picks = random.randrange(4), lease, random.randrange(12_000), 50, random.randrange(8)
    number = random.randint(0, 3) + int((store.get(keys.last) or [0])[0]) - 3
    by_hand = random.choice([keys.item, keys.claim, keys.attempts, keys.suspect])(max(number, 1))
    names = tuple(key.removeprefix(QUEUE) for key in store.keys_between(QUEUE, keys.worker) if random.random() < 0.3)
    pausing = ops.PAUSE if random.random() < 0.2 else ops.UNPAUSE, ()
    choices = [
        (
            ops.AMEND,
            QUEUE,
            *random.choice([(ops.REQUEUE, (*names, b"parked/")), (ops.DISCARD, names), pausing, pausing]),
        ),
        (ops.ENQUEUE, QUEUE, tuple(value(random) for _ in range(random.randint(1, 2))), random.randrange(2)),
        *[(ops.SCHEDULE, QUEUE, name, random.choice([b"a", b"b" * 900]), due_s, not cron and due_s < 4, cron, None)]
        * 2,
        (ops.UNSCHEDULE, QUEUE, name, ends[0][1] if ends else 0),
        *[(ops.EXCHANGE, QUEUE, ends, periods, *picks)] * 4,
        ops.txn([], [(ops.EXCHANGE, QUEUE, ends, periods, *picks), ops.put(b"refused", b"", 404)]),
        random.choice([ops.delete(by_hand), ops.put(by_hand, b"1"), ops.delete_range(keys.claims, by_hand)]),
    ]
    return random.choice(choices)


def compare(random: Random) -> ops.Compare:
    """Return any compare that often holds."""
    start, end = interval(random) if random.random() < 0.3 else (key(random), None)
    target = random.randrange(6)
    if target == ops.ABSENT:
        return ops.compare(target, random.randrange(2), start or key(random), None, end)
    operand = value(random) if target == ops.VALUE else random.choice([0, 1, 2, random.randrange(60)])
    return ops.compare(target, random.randrange(4), start if end is not None else key(random), operand, end)


def transaction(random: Random, depth: int = 1) -> ops.Operation:
    """Return any transaction."""
    then, otherwise = ([operation(random, depth) for _ in range(random.randrange(5))] for _ in range(2))
    return ops.txn([compare(random) for _ in range(random.choice([0, 0, 1, 2]))], then, otherwise)


def disorderly(random: Random) -> tuple[int, int, int]:
    """Return session, seq and acked that may be anything, and collide often."""
    session, seq = random.randint(1, 8), random.randint(1, 30)
    return session, seq, max(0, seq - random.randint(1, 12))


def command(random: Random, header: tuple[int, int, int], slot: int) -> bytes:
    """Return any command. slot: the one before."""
    condition = random.choice([(EXPECT_VALUE, value(random)), (ABSENT, None), (REVISION, random.randrange(40))])
    single = operation(random, 9)
    choices = [
        commands.put(*header, key(random), value(random), lease(random)),
        commands.put(*header, key(random), value(random)),
        commands.delete(*header, key(random)),
        commands.cas(*header, key(random), value(random), *condition),
        commands.cas(*header, key(random), value(random), *condition),
        random.choice([commands.open_session(), commands.first_revision()]),
        commands.close_session(*header) if header[0] > 1 and random.random() < 0.1 else commands.open_session(),
        commands.write(*header, transaction(random)),
        commands.write(*header, transaction(random)),
        commands.write(
            *header, single if single[0] not in (ops.GET, ops.RANGE, ops.RANGE_WITH) else transaction(random)
        ),
        commands.grant(*header, random.choice([5, 20, 60, 300])),
        commands.keep_alive([any_lease(random) for _ in range(random.randint(1, 3))]),
        commands.revoke(*header, any_lease(random)),
        pack((commands.GRANT_WITH, *header, 60, random.choice([0, any_lease(random)]), random.randrange(2))),
        random.choice(
            [
                commands.compact(*header, random.randrange(60)),
                commands.extend(),
                commands.resume(slot, 7),
                commands.finish_restore(10**15),
            ]
        ),
        commands.put(*header, key(random), value(random), random.randint(1, 12)),
    ]
    return random.choice(choices)


USERS = ("root", "root", "ana", "bob", "ghost", None)
"""Who may ask: `root` mostly is an administrator, a ghost never was made, None has not logged in."""


def action(random: Random) -> permissions.Action:
    """Return any change of users or roles."""
    user, role = random.choice(["root", "ana", "bob", "eve"]), random.choice(["team", "rest", "admin"])
    return random.choice(
        [
            (permissions.SET_USER, user, random.choice([b"", b"v"]), b"secret"),
            (permissions.DROP_USER, user),
            (permissions.GIVE, user, role),
            (permissions.GIVE, user, role),
            (permissions.TAKE, user, role),
            (permissions.ALLOW, role.replace("admin", "team"), *bounds(random), random.randrange(4)),
            (permissions.ALLOW, role.replace("admin", "team"), *bounds(random), 3),
            (permissions.ALLOW, role.replace("admin", "team"), b"", b"", random.randrange(4)),
            (permissions.DROP_ROLE, role),
            random.choice([(permissions.ADD_ROLE, role), (permissions.ADD_USER, user, b"v", b"secret")]),
            (permissions.ENFORCE, random.choice([0, 1, 1, 1])),
        ]
    )


def bounds(random: Random) -> tuple[bytes, bytes]:
    """Return an interval that is not empty."""
    start, end = interval(random)
    return (start, end) if not end or start < end else (end, b"")


def recipe_command(random: Random, header: tuple[int, int, int], slot: int) -> bytes:
    """Return any command, but mostly one about the lines of locks. Some of the others set the quota."""
    if random.random() < 0.25:
        return command(random, header, slot)
    number, name = random.randint(1, 12), random.choice([b"key-1", b"key-2"])
    directory = name + random.choice([b"/.lock/", b"/.lock/", b"/.election/"])
    _, compares, then, otherwise = transaction(random) if random.random() < 0.4 else ops.txn((), ())
    waits = (*then, ops.put(directory + b"%x" % number, b"", number))
    origin, line = (b"host" * random.randrange(3), 7, 0), random.choice([directory, directory, b""])
    acquire = (commands.ACQUIRE, compares, waits, otherwise, number, random.choice([5, 60]), origin, line)
    of_etcd = any_lease(random)
    named = name + b"/%x" % (of_etcd if of_etcd < 1 << 63 else of_etcd - (1 << 64))
    choices = [
        *[commands.write(*header, acquire)] * 3,
        *[commands.write(*header, (commands.RELEASE, compares, then, otherwise, number))] * 2,
        commands.grant(*header, 60, of_etcd, commands.SHARED),
        commands.write(*header, ops.put(named, b"", of_etcd)),
        commands.put_expiring(*header, directory + key(random), b"", 3),
        commands.set_limit(*header, "quota_bytes", random.choice([0, 1 << 20, 1 << 30])),
    ]
    return random.choice(choices)


def governed_log(seed: int, slots: int = 120, command=command) -> list[bytes]:
    """Return the values of a log whose commands are those of users, and change what they may do."""
    random = Random(seed)
    founding = [
        (permissions.SET_USER, "root", b"v", b"s"),
        (permissions.GIVE, "root", "admin"),
        (permissions.SET_USER, "ana", b"v", b""),
    ]
    opened = [_of(user, commands.open_session()) for user in ("root", "ana", "bob")]
    log = [commands.encode_batch(0, opened)]
    log.append(commands.encode_batch(0, [commands.govern(1, seq, 0, one) for seq, one in enumerate(founding, 1)]))
    seqs = {1: 3, 2: 0, 3: 0}
    for _ in range(slots):
        batch: list[bytes] = []
        for _ in range(random.randrange(5)):
            session = random.choice([1, 1, 2, 3])
            seqs[session] += 1
            header = (session, seqs[session], seqs[session] - 1)
            user = ("root", "ana", "bob")[session - 1] if random.random() < 0.8 else random.choice(USERS)
            is_change = random.random() < 0.25
            one = commands.govern(*header, action(random)) if is_change else command(random, header, slot=len(log))
            batch.append(_of(user, one))
        log.append(commands.encode_batch(random.choice([0, 0, 1, 5]), batch))
    return log


def _of(user: str | None, encoded: bytes) -> bytes:
    if user is None or decode_command(encoded).is_for_leaders:
        return encoded
    return pack((commands.ON_BEHALF, 0, 0, 0, user, encoded))


KEYS = (b"a", b"a\0", b"b", b"c", b"c\0", b"d")
"""Keys and bounds of permissions. Some are neighbors, with no key between them."""


def _permission(random: Random) -> permissions.Action:
    """Return a change of what ana or bob may do with KEYS. Each of them has the role of the same name."""
    start, end = sorted(random.sample(KEYS, 2))
    access = random.randrange(4)
    return permissions.ALLOW, random.choice(["ana", "bob"]), start, random.choice([end, end, end, b""]), access


def new_permissions(random: Random) -> list[permissions.Action]:
    """Return the actions that give ana and bob a few new permissions in place of those they had."""
    actions = [(permissions.DROP_ROLE, user) for user in ("ana", "bob")]
    actions += [(permissions.ADD_ROLE, user) for user in ("ana", "bob")]
    actions += [_permission(random) for _ in range(6)]
    return [*actions, *((permissions.GIVE, user, user) for user in ("ana", "bob"))]


FOUNDING = (
    *((permissions.SET_USER, user, b"", b"secret") for user in ("root", "ana", "bob")),
    (permissions.GIVE, "root", permissions.ADMIN),
    (permissions.ENFORCE, 1),
)


def random_log(seed: int, slots: int = 120) -> list[bytes]:
    """Return the values of a log: half of its commands come from one orderly client, session 1."""
    random = Random(seed)
    log, seq = [commands.encode_batch(0, [commands.open_session()])], 0
    for _ in range(slots):
        batch: list[bytes] = []
        for _ in range(random.randrange(6)):
            is_orderly = not batch or random.random() < 0.5
            seq += is_orderly
            batch.append(
                command(
                    random,
                    (1, seq, max(0, seq - random.randint(1, 5))) if is_orderly else disorderly(random),
                    slot=len(log),
                )
            )
        elapsed_ms = random.choice([0, 0, 1, 5, 30 if batch else 0])
        features = [ops.LARGE_STORE] if seed % 4 > 1 and len(log) > slots // 3 else []
        if features and random.random() < 0.1:
            limit = random.choice(["leases_max", "sessions_max"])
            batch.append(commands.set_limit(1, seq := seq + 1, seq - 1, limit, random.randint(2, 9)))
        log.append(commands.encode_batch(elapsed_ms, batch, features) if batch or elapsed_ms else b"")
    return log
