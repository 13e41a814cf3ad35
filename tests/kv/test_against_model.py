"""The state machine against the model that the simulator judges by: replies, states, events (I5, P25 to P29)."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from random import Random

import pytest

from paxoskv.internal.msgpack_encoder import pack
from paxoskv.kv import commands, digest, operations as ops, permissions, replies
from paxoskv.kv.history.recent_changes import Compacted
from paxoskv.kv.key_records import DEADLINE, is_deadline
from paxoskv.kv.recipe_keys import wait_queues
from paxoskv.kv.state.leases import LeaseView
from paxoskv.kv.state.range_queries import Query, Shape, select
from paxoskv.kv.state_machine import Machine
from paxoskv.verification.simulator.reference.model import Model
from tests.kv.logs import LIMITS, command, governed_log, key, random_log, recipe_command
from tests.kv.restored_machines import reloaded
from tests.support import seeds

SEEDS = 20


def each_seed(numbers: range) -> pytest.MarkDecorator:
    """Run a test with each of these seeds. `make test` takes the first two."""
    cases = [pytest.param(seed, marks=[pytest.mark.core] if seed < 2 else []) for seed in numbers]
    return pytest.mark.parametrize("seed", cases)


def assert_same_state(machine: Machine, model: Model) -> None:
    """Keys, leases, revision and next expiry."""
    records, leases = model.range_at(model.applied_slot), sorted(model.leases.alive.items())
    assert machine.query(Query(b"", b"", 1000, 1 << 20)).records == records
    assert (machine.revision, machine.keys, machine.sessions) == (model.revision, model.keys, len(model._sessions))
    assert machine.list_leases(0, 99) == [
        LeaseView(lease, one.ttl_ms, max(0, one.expires_ms - model.now_ms), len(machine.leased(lease)))
        for lease, one in leases
    ]
    for lease, _ in leases:
        assert sorted(machine.leased(lease)) == [key for key, record in records if record[4] == lease]
    contents = sum(digest.of_record(key, *record) for key, record in records)
    assert machine._store.contents == contents % 2**64, "the incremental digest is the one made from nothing"
    assert (machine.usage().data_bytes, machine.set_quota_bytes) == (model.data_bytes, model.quota_bytes)
    expiries = [one.expires_ms + 1 for _, one in leases]
    expiries += [record[4] - DEADLINE + 1 for _, record in records if is_deadline(record[4])]
    expiries += [session.active_ms + LIMITS.session_idle_ms + 1 for session in model._sessions.values()]
    assert machine.next_expiry_ms == min(expiries, default=None)


def assert_same_past(machine: Machine, model: Model) -> None:
    """Every revision of the window, and every event after it."""
    oldest = machine.compacted_revision
    for revision in range(max(1, oldest), model.revision + 1):
        page = machine.query(Query(b"", b"", 1000, 1 << 20, revision=revision))
        assert page.records == model.past.range_in(revision), f"revision {revision}"
    changes = list(machine.events(oldest + 1, model.revision))
    told = [(revision, model.past.changes[revision - 1][1]) for revision in range(oldest + 1, model.revision + 1)]
    assert changes == [(revision, events) for revision, events in told if events]
    if oldest:
        with pytest.raises(Compacted):
            next(machine.events(oldest, model.revision))


@each_seed(seeds(SEEDS))
def test_every_reply_and_every_state_agree(seed: int) -> None:
    """Slot by slot; the past is compared now and then, and at the end."""
    limits = replace(LIMITS, history_events_max=48) if seed % 2 else LIMITS
    machine, model = Machine(limits), Model(limits)
    for slot, value in enumerate(random_log(seed), 1):
        assert machine.apply(slot, value) == model.apply(slot, value), f"slot {slot}"
        assert_same_state(machine, model)
        if slot % 20 == 0:
            assert_same_past(machine, model)


@each_seed(seeds(SEEDS // 2))
def test_users_get_the_same_from_both(seed: int) -> None:
    """Every reply, also of a machine that went on from a snapshot in the middle."""
    limits = replace(LIMITS, session_idle_ms=400)
    machine, model, straight = Machine(limits), Model(limits), Machine(limits)
    for slot, value in enumerate(governed_log(seed), 1):
        if slot == 60:
            machine = reloaded(machine, limits)
        assert machine.apply(slot, value) == model.apply(slot, value), f"slot {slot}"
        assert machine.query(Query(b"", b"", 1000, 1 << 20)).records == model.range_at(slot)
        straight.apply(slot, value)
        assert machine.digest() == straight.digest(), f"slot {slot}"


@each_seed(seeds(SEEDS))
def test_both_agree_while_expired_keys_wait_to_be_removed(seed: int) -> None:
    """Many keys expire at once, and one is removed in each slot. Strict expiry begins in slot 20."""
    limits = replace(LIMITS, expiry_keys_max=1, session_idle_ms=10_000, history_events_max=160)
    machine, model, random, seq = Machine(limits), Model(limits), Random(seed), 0
    for slot in range(1, 120):
        batch = [commands.open_session()] if slot == 1 else []
        for _ in range(12 if slot % 8 == 2 else random.randrange(4)):
            seq += 1
            expiring = random.choice(
                [ops.put_with(key(random), b"7", 9, ops.EXPIRES), ops.incr(key(random), 1, random.choice([5, 9]))]
            )
            is_random = slot % 8 != 2 and random.random() < 0.8
            header = (1, seq, seq - 1)
            batch.append(command(random, header, slot - 1) if is_random else commands.write(*header, expiring))
        value = commands.encode_batch(random.choice([0, 2, 10]), batch, [ops.STRICT_EXPIRY] if slot == 20 else [])
        assert machine.apply(slot, value) == model.apply(slot, value), f"slot {slot}"
        if slot % 11 == 0:
            machine = reloaded(machine, limits)
        assert (machine.revision, machine.keys) == (model.revision, model.keys)
        for revision in range(max(1, machine.compacted_revision, model.revision - 6), model.revision + 1):
            expected = model.past.range_in(revision)
            *_, selection = select(machine.store, Query(b"", b"", revision=revision, scan_max=5))
            assert (selection.total, selection.records) == (len(expected), expected), f"revision {revision}"
        for start, end in ((b"", b""), (b"key-1", b"key-2"), (b"key-5", b"key-6")):
            counted = machine.query(Query(start, end, shape=Shape.COUNT)).count
            assert counted == sum(start <= one < (end or b"z") for one, _ in model.range_at(slot))
    assert model.beside_overdue > 10
    assert_same_past(machine, model)


@each_seed(range(4))
def test_both_agree_on_locks_and_on_the_size_of_the_data(seed, monkeypatch):
    """Lines are long from three keys on. Half of the logs have strict expiry, and keys that wait to be removed."""
    monkeypatch.setattr(wait_queues, "AHEAD_MAX", 2)
    limits = replace(LIMITS, expiry_keys_max=1, session_idle_ms=10_000, leases_max=8)
    machine, model, random, seq = Machine(limits), Model(limits), Random(seed), 0
    for slot in range(1, 100):
        batch = [commands.open_session()] if slot == 1 else []
        batch += [recipe_command(random, (1, seq := seq + 1, seq - 1), slot - 1) for _ in range(random.randrange(5))]
        features = [ops.STRICT_EXPIRY, ops.LARGE_STORE] if slot == 20 and seed % 2 else []
        value = commands.encode_batch(random.choice([0, 2, 10]), batch, features)
        assert machine.apply(slot, value) == model.apply(slot, value), f"slot {slot}"
        assert (machine.revision, machine.leases) == (model.revision, len(model.leases.alive))
        assert (machine.usage().data_bytes, machine.set_quota_bytes) == (model.data_bytes, model.quota_bytes)
    applied = {deed[0] for deed, done in model.done.items() if done[0].reply[0] == replies.APPLIED}
    assert applied >= {commands.ACQUIRE, commands.RELEASE, commands.SET_LIMIT}


@each_seed(range(2))
def test_both_agree_on_the_locks_of_users(seed):
    limits = replace(LIMITS, session_idle_ms=400)
    machine, model = Machine(limits), Model(limits)
    for slot, value in enumerate(governed_log(seed, command=recipe_command), 1):
        assert machine.apply(slot, value) == model.apply(slot, value), f"slot {slot}"


@pytest.mark.long
def test_the_random_logs_reach_every_reply() -> None:
    """Otherwise the comparison above shows less than it says."""
    elsewhere = ("BARE_ITEMS", "MEMBERS_CHANGED")  # the first is no code, the second one has `test_members`
    every = {number for name, number in vars(replies).items() if name.isupper() and name not in elsewhere}
    codes: Counter[int] = Counter()
    for seed in range(3 * SEEDS):
        machine = Machine(LIMITS)
        for slot, value in enumerate(random_log(seed) if seed % 3 else governed_log(seed), 1):
            codes.update(reply[0] for reply in machine.apply(slot, value))
        if min(codes[code] for code in every) >= 5:
            return
    raise AssertionError(codes)


def test_both_refuse_a_renewal_whose_batch_first_removes_its_user() -> None:
    machine, model = Machine(LIMITS), Model(LIMITS)
    founding = [(permissions.SET_USER, name, b"v", b"") for name in ("root", "ana")]
    founding += [
        (permissions.GIVE, "root", permissions.ADMIN),
        (permissions.GIVE, "ana", permissions.ADMIN),
        (permissions.ENFORCE, 1),
    ]
    first = [commands.open_session(), commands.grant(1, 1, 0, 1000)]
    first += [commands.govern(1, seq, seq - 1, action) for seq, action in enumerate(founding, 2)]
    second = [("root", commands.govern(1, 7, 6, (permissions.DROP_USER, "ana"))), ("ana", commands.keep_alive([1]))]
    for slot, batch in enumerate(([("root", one) for one in first], second), 1):
        value = commands.encode_batch(10, [pack((commands.ON_BEHALF, 0, 0, 0, *one)) for one in batch])
        assert machine.apply(slot, value) == model.apply(slot, value)
    assert machine.lease(1).remaining_ms == model.leases.alive[1].expires_ms - model.now_ms == 990
