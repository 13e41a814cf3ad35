"""The store changes the keys of many items together, with the same effect as one by one (P88)."""

from dataclasses import replace
from random import Random

import pytest

from paxoskv.kv import commands, operations as ops
from paxoskv.kv.apply.execution import _StoredQueue
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.queues.keys import QueueKeys
from paxoskv.kv.recipe_keys.queue_keys import FREE_KINDS, QueueLayout
from paxoskv.kv.state import free_items
from paxoskv.kv.state_machine import Machine
from paxoskv.verification.simulator.reference.model import Model
from tests.kv import logs
from tests.support import seeds

pytestmark = pytest.mark.core

KEYS = QueueLayout(logs.QUEUE)
LIMITS = replace(KvLimits(), expiry_keys_max=1, lease_keys_max=30)


def large_write(random, machine):
    """Return mostly long enqueues and exchanges. Some end a claim twice, are undone, or meet a key put by hand."""
    store = machine.store
    claims = [(KEYS.number_of(key), store.get(key)[1]) for key in store.keys_between(KEYS.claims, KEYS.items)]
    ended = random.choices(claims, k=min(len(claims), 60))
    ends = tuple((*claim, random.choice([ops.DONE] * 20 + [ops.RETURN, ops.PARK])) for claim in ended)
    lease = random.choice([0, 404, *[one.lease for one in machine.list_leases(0, 9)] * 5])
    exchange = ops.EXCHANGE, logs.QUEUE, ends, (), random.randrange(40), lease, 5000, 50, ops.RETRIES_TAKE_TURNS
    values = (random.choice([b"v", b"v", b"v" * 16_000, b"v" * 17_000]),) * random.randrange(1, 40)
    number = max(int((store.get(KEYS.last) or [0])[0]) + random.randint(-20, 5), 1)
    choices = [
        *[(ops.ENQUEUE, logs.QUEUE, values, 0), exchange] * 3,
        ops.txn([], [exchange, ops.put(b"refused", b"", 404)]),
        ops.txn([], [ops.delete_range(KEYS.item(number), KEYS.last), exchange, ops.put(KEYS.item(number), b"")]),
        ops.put_with(KEYS.item(number), b"expiring", 20, ops.EXPIRES),
        logs.queue_write(random, machine),
    ]
    return random.choice(choices)


def observed(seed, features):
    """Yield each slot with all that can be seen after it, and what a snapshot has that began before it."""
    machine, random = Machine(LIMITS), Random(seed)
    store = machine.store
    for slot in range(1, 200):
        command = commands.write(1, slot, slot - 1, large_write(random, machine))
        if slot % 20 in (1, 2):
            command = commands.open_session() if slot == 1 else commands.grant(1, slot, slot - 1, 1000)
        value, revision = commands.encode_batch(random.choice([0, 30]), [command], features), machine.revision
        store.begin_walk()
        replies = machine.apply(slot, value)
        snapshot = list(iter(lambda: store.walk(9999, 1 << 30), None))
        store.end_walk()
        free = [list(store.recipes.free_items.between(kind, b"", b"")) for kind in FREE_KINDS]
        events = list(store.history.walk(revision + 1, machine.revision))
        walked = sorted(pair for part in snapshot for pair in zip(part[::2], part[1::2], strict=True))
        yield value, replies, machine.digest(), machine.usage(), list(store.stored_keys(b"", b"")), free, events, walked


@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.parametrize("features", [[ops.STRICT_EXPIRY], [ops.STRICT_EXPIRY, ops.LARGE_STORE]])
def test_large_batches_have_the_same_effect_together_and_one_by_one_and_in_the_model(seed, features, monkeypatch):
    together, model = list(observed(seed, features)), Model(LIMITS)
    assert max(len(kept) for *_, events, _ in together for _, kept in events) > 80
    for name in "value", "put_all", "delete_all", "first_untried":
        monkeypatch.setattr(_StoredQueue, name, getattr(QueueKeys, name))
    monkeypatch.setattr(free_items, "NOTED_KEYS_MAX", 1)
    for slot, (one, other) in enumerate(zip(together, observed(seed, features), strict=True), 1):
        assert one == other, f"slot {slot}"
        value, replies, *_ = one
        assert replies == model.apply(slot, value), f"slot {slot}"
