"""Puts that are executed together leave the state that they leave one by one, as older versions execute them (P44)."""

from random import Random

import pytest

from paxoskv.kv import commands, machine as machines, operations
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.machine import Machine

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
        yield list(store.keys_between(b"", b"")), list(store.history.deleted_keys(b"", b"", False))
        yield list(store.history.walk(machine.compacted_revision + 1, machine.revision))
        yield list(machine._sessions.held(is_old=True).sessions()), machine.reply_bytes


@pytest.mark.parametrize("seed", range(3))
def test_puts_have_the_same_effect_together_and_one_by_one(seed, monkeypatch):
    together = list(observed(seed))
    monkeypatch.setattr(machines, "BULK_MIN", 10**9)
    for one, other in zip(together, observed(seed), strict=True):
        assert one == other


@pytest.mark.parametrize("seed", range(3))
def test_plain_transactions_have_the_same_effect_on_their_short_path(seed, monkeypatch):
    short = list(observed(seed, transactions))
    monkeypatch.setattr("paxoskv.kv.machine.plain_transaction", lambda store, txn: None)
    for one, other in zip(short, observed(seed, transactions), strict=True):
        assert one == other
