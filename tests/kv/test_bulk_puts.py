"""Each fast path of the state machine has the effect of its plain path, which older versions take (P44)."""

from itertools import count
from random import Random

import pytest

from paxoskv.internal.msgpack_encoder import pack
from paxoskv.kv import commands, operations, state_machine as machines, validation
from paxoskv.kv.apply import permission_checks
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.replies import APPLIED, DENIED, SESSION_EXPIRED
from paxoskv.kv.state_machine import Machine
from tests.kv.logs import FOUNDING, KEYS, new_permissions
from tests.released.gapped_log import sessions_of
from tests.support import seeds

pytestmark = pytest.mark.core

LIMITS = KvLimits(session_replies_max=5, session_reply_bytes_max=8, history_events_max=160)


def batches(random):
    """Yield mostly puts: new, repeated and late ones, in full and unknown sessions, to leased and deleted keys.

    Half of them have a TTL.
    """
    yield [commands.open_session(), commands.open_session(), commands.grant(1, 1, 0, 60_000)]
    newest = dict.fromkeys((1, 2, 3), 10)
    for _ in range(300):
        batch = []
        for session in random.choices((1, 2, 3), (20, 10, 1), k=random.randrange(8)):
            newest[session] += 1
            seq = newest[session] - random.choice((0, 0, 0, 0, 0, 1, 5))
            head = (session, seq, random.choice((0, 0, seq - 3, seq - 4)))
            key, value = b"%d" % random.randrange(9), bytes(random.randrange(20))
            others = [
                commands.delete(*head, key),
                commands.put(*head, key, value, 1),
                commands.cas(*head, key, value, commands.ABSENT, None),
                commands.write(*head, operations.put_with(key, value, 9, operations.EXPIRES | operations.IF_ABSENT)),
                commands.write(*head, operations.put_with(key, value, 1)),
            ]
            puts = [commands.put(*head, key, value), commands.put_expiring(*head, key, value, random.choice((1, 9)))]
            batch.append(random.choice(others if random.random() < 0.15 else puts))
        yield batch


def transactions(random):
    """Yield mostly transactions of compares and plain puts, among deletions and keys with leases or deadlines."""
    yield [commands.open_session(), commands.grant(1, 1, 0, 60_000)]
    for seq in range(2, 300):
        keys = [b"%d" % random.randrange(9) for _ in range(4)]
        compares = [
            operations.compare(operations.VERSION, operations.LESS, key, 6, random.choice((None,) * 9 + (b"",)))
            for key in keys[: random.randrange(3)]
        ]
        steps = [operations.put(key, bytes(random.randrange(20)), int(random.random() < 0.05)) for key in keys]
        txn = operations.txn(compares, steps[: random.randrange(5)], steps[random.randrange(5) :])
        expiring = operations.put_with(keys[0], b"", 9, operations.EXPIRES)
        yield [commands.write(1, seq, seq - 1, random.choice([txn, txn, txn, operations.delete(keys[0]), expiring]))]


def observed(seed, batches=batches):
    """Yield all that can be seen after each slot, and what a snapshot has that began before the slot."""
    machine = Machine(LIMITS)
    store = machine.store
    for slot, batch in enumerate(batches(Random(seed)), 1):
        machine.rights.is_enforced = slot > 290
        store.begin_walk()
        yield machine.apply(slot, commands.encode_batch(slot % 2, batch)), machine.digest(), store.walk(99, 9999)
        store.end_walk()
        yield store.size_bytes, machine.changed_bytes, store.next_deadline_ms, list(store.leased(1))
        yield list(store.keys_between(b"", b"")), list(store.history._tombstone_order)
        yield list(store.history.walk(machine.compacted_revision + 1, machine.revision))
        yield list(sessions_of(machine._sessions)), machine.reply_bytes


@pytest.mark.parametrize("seed", range(3))
def test_puts_have_the_same_effect_together_and_one_by_one(seed, monkeypatch):
    together = list(observed(seed))
    monkeypatch.setattr(machines, "BULK_MIN", 10**9)
    for one, other in zip(together, observed(seed), strict=True):
        assert one == other


@pytest.mark.parametrize("seed", range(3))
def test_plain_transactions_have_the_same_effect_on_their_short_path(seed, monkeypatch):
    short = list(observed(seed, transactions))
    monkeypatch.setattr("paxoskv.kv.state_machine.plain_transaction", lambda store, txn: None)
    for one, other in zip(short, observed(seed, transactions), strict=True):
        assert one == other


def on_behalf(user, command):
    return pack((commands.ON_BEHALF, 0, 0, 0, user, command))


def write_of_any_kind(random, header):
    """Return a write that has a fast path, or that just misses one."""
    key, other = random.choices(KEYS, k=2)
    compares = [operations.compare(operations.VERSION, operations.LESS, other, 3)][: random.randrange(2)]
    steps = [operations.put(one, b"t", random.choice((0, 0, 0, 1))) for one in (key, other)]
    choices = [
        commands.put(*header, key, b"leased", random.choice((1, 2))),
        commands.write(*header, operations.put_with(key, b"p", 9, operations.EXPIRES | operations.PREVIOUS)),
        commands.delete(*header, key),
        commands.write(*header, operations.txn(compares, steps[: random.randrange(3)], steps[random.randrange(3) :])),
    ]
    return random.choice(choices)


def batches_of_users(random):
    """Yield mostly runs of one user's puts, while permissions change. A few name the session of another user."""
    sessions, seqs = {"root": 1, "ana": 2, "bob": 3}, count(2)

    def header(user):
        seq = next(seqs)
        return sessions[user], seq - random.choice((0,) * 9 + (1,)), seq - 2

    def govern(actions):
        return [on_behalf("root", commands.govern(1, seq := next(seqs), seq - 1, one)) for one in actions]

    yield [on_behalf(user, commands.open_session()) for user in sessions]
    yield [on_behalf("ana", commands.grant(2, 1, 0, 60_000)), *govern(FOUNDING)]
    for slot in range(300):
        batch = [] if slot % 10 else govern(new_permissions(random))
        for user in random.choices(("ana", "bob", "root", "ghost"), (9, 9, 1, 1), k=random.randrange(1, 3)):
            for key in random.choices(random.sample(KEYS, 2), k=random.randrange(1, 5)):
                head = header(user if user in sessions and random.random() < 0.95 else "bob")
                puts = [commands.put(*head, key, b"%d" % slot), commands.put_expiring(*head, key, b"", 9)]
                is_put = slot % 3 or random.random() < 0.3
                batch.append(on_behalf(user, random.choice(puts) if is_put else write_of_any_kind(random, head)))
        yield batch


PLAIN_PATHS = {
    "puts in bulk": lambda patch: patch.setattr(machines, "BULK_MIN", 10**9),
    "decoding in bulk": lambda patch: patch.setattr(validation, "_decode_puts", lambda encoded: None),
    "permission for a put": lambda patch: patch.setattr(permission_checks, "_is_allowed_put", lambda *_: False),
    "plain transaction": lambda patch: patch.setattr(machines, "plain_transaction", lambda *_: None),
    "single put": lambda patch: patch.setitem(machines._WRITES, commands.PUT, Machine._operate),
    "single delete": lambda patch: patch.setitem(machines._WRITES, commands.DELETE, Machine._operate),
}
"""Each fast path of the state machine, and how to turn it off."""


@pytest.mark.parametrize("seed", seeds(2))
def test_users_get_the_same_replies_and_state_without_each_fast_path(seed, monkeypatch):
    values = [commands.encode_batch(1, batch) for batch in batches_of_users(Random(seed))]

    def run():
        machine = Machine(KvLimits())
        return [(machine.apply(slot, value), machine.digest()) for slot, value in enumerate(values, 1)]

    fast = run()
    assert {reply[0] for replies, _ in fast for reply in replies} >= {APPLIED, DENIED, SESSION_EXPIRED}
    for name, turn_off in PLAIN_PATHS.items():
        with monkeypatch.context() as patch:
            turn_off(patch)
            for slot, (one, other) in enumerate(zip(fast, run(), strict=True), 1):
                assert one == other, f"{name}, slot {slot}"


@pytest.mark.parametrize(("user", "is_forwarded"), [(None, False), ("ana", False), ("", False), (None, True)])
def test_the_gate_admits_together_only_what_it_admits_one_by_one(user, is_forwarded):
    random, put, admitted = Random(1), commands.put(1, 2, 1, b"k", b"v"), 0
    forms = [put, on_behalf("root", put), on_behalf("", put), on_behalf("a", on_behalf("root", put))]
    for _ in range(2_000):
        first, second = random.choice(forms), bytearray(random.choice(forms))
        if random.random() < 0.7:
            second[random.randrange(len(second))] = random.randrange(256)
        if together := validation.admit_puts([first, bytes(second)], LIMITS, user, is_forwarded):
            admitted += 1
            for given, encoded, decoded in zip([first, bytes(second)], *together, strict=True):
                expected, command = validation.admit(given, LIMITS, user, is_forwarded)
                assert (encoded, decoded, decoded.user) == (expected, command, command.user)
    assert bool(admitted) == (user != "")
