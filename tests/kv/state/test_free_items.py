"""The index of a queue's items follows from the stored keys alone (P89), and holds no copy of them."""

import gc
import time
import tracemalloc
from random import Random

import pytest

from paxoskv.kv import commands, operations as ops, quota_usage
from paxoskv.kv.key_records import LEASE, VALUE, is_deadline
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.queues.records import decode, encode
from paxoskv.kv.queues.tallies import Tally, starts_in, tally_of
from paxoskv.kv.recipe_keys.queue_keys import FREE_KINDS, SUSPECT, TRIED, UNTRIED, QueueLayout, end_of
from paxoskv.kv.recipe_keys.queue_reports import FAILURES
from paxoskv.kv.state import free_items
from paxoskv.kv.state.store import Store
from tests.kv import logs
from tests.kv.driver import Driver
from tests.kv.restored_machines import reloaded
from tests.support import seeds

pytestmark = pytest.mark.core

KEYS = QueueLayout(logs.QUEUE)
ITEMS = KEYS.items, end_of(KEYS.items)
TIMES_MS = range(10)
"""The random writes give no other time for the first return of an item."""


def indexed(store):
    """Return the lists of the index by name, and how many items had been sent back by each time."""
    index = store.recipes.free_items
    lists = {kind: list(index.between(kind, *ITEMS)) for kind in FREE_KINDS}
    lists |= {name: list(getattr(index.setbacks(), name)) for name in ("delayed", "overrun", "failing")}
    return lists, [index.setbacks().returned_by(KEYS.base, time_ms) for time_ms in TIMES_MS]


def scanned(store):
    """Return the same as `indexed`, from a look at every item."""
    lists, returns_ms = {name: [] for name in (*FREE_KINDS, "delayed", "overrun", "failing")}, []
    for item in store.stored_keys(*ITEMS):
        number = KEYS.number_of(item)
        claim, counter, tally = (store.get(key(number)) for key in (KEYS.claim, KEYS.attempts, KEYS.tally))
        if claim is None:
            lists[UNTRIED if counter is None else SUSPECT if store.get(KEYS.suspect(number)) else TRIED].append(item)
        elif is_deadline(claim[LEASE]):
            lists["delayed"].append(item)
        elif claim[VALUE]:
            lists["overrun"].append(item)
        starts = starts_in(counter and counter[VALUE])
        tally = tally_of(starts, decode(tally and tally[VALUE], Tally))
        if tally.failed(starts) >= FAILURES:
            lists["failing"].append(item)
        if tally.returned and not (starts == 1 and claim and not claim[VALUE] and not is_deadline(claim[LEASE])):
            returns_ms.append(tally.first_return_ms)  # An item that runs for the first time has not returned yet.
    return lists, [sum(one <= time_ms for one in returns_ms) for time_ms in TIMES_MS]


def plain_writes(random, store):
    """Return puts like those of a consumer of 0.17.0 or of a person, which often overwrite one key of an item."""
    number = KEYS.number_of(random.choice([KEYS.item(1), *store.stored_keys(*ITEMS)]))
    tally = Tally(returned=random.randrange(3), first_return_ms=random.choice(TIMES_MS))
    writes = [
        ops.put(KEYS.attempts(number), random.choice([b"1", b"2", b"12", b"no number"])),
        ops.put(KEYS.tally(number), random.choice([encode(tally), encode(tally), b"no tally"])),
        ops.put(KEYS.claim(number), random.choice([b"", b"past its limit"])),
        ops.put_with(KEYS.claim(number), b"", 20, ops.EXPIRES),
    ]
    refused = ops.txn(
        [], [random.choice(writes), (ops.EXCHANGE, KEYS.base, (), (), 1, 0, 0, 50, 0), ops.put(b"k", b"", 404)]
    )
    return random.choice([random.sample(writes, 1), random.sample(writes, 3), [refused]])


@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.parametrize("noted_keys_max", [1, free_items.NOTED_KEYS_MAX])
def test_the_index_agrees_with_a_scan_after_every_slot_and_after_loading(seed, noted_keys_max, monkeypatch):
    monkeypatch.setattr(free_items, "NOTED_KEYS_MAX", noted_keys_max)
    driver, random, used = Driver(sessions=2), Random(seed), set()
    machine = driver.machine
    driver.grant(10**6)
    for slot in range(600):
        writes = plain_writes(random, machine.store) if slot % 2 else [logs.queue_write(random, machine)]
        batch = (commands.write(2, 3 * slot + place, 3 * slot, one) for place, one in enumerate(writes, 1))
        driver.slot(*batch, elapsed_ms=random.randrange(3))
        lists, returned = scanned(machine.store)
        assert indexed(machine.store) == (lists, returned), f"slot {slot}"
        used |= {name for name in lists if lists[name]} | ({"returned"} if any(returned) else set())
        if slot % 100 == 99:
            assert indexed(reloaded(machine, KvLimits()).store) == (lists, returned)
    assert used >= {UNTRIED, TRIED, "delayed", "overrun", "failing", "returned"}


@pytest.mark.parametrize(
    ("counts_as", "delay_ms", "name"),
    [(ops.NOT_BEGUN, 0, UNTRIED), (ops.FAILED, 0, TRIED), (ops.FAILED, 10**6, "delayed")],
)
def test_the_index_shares_its_keys_with_the_store_because_the_quota_counts_no_copy(
    counts_as, delay_ms, name, monkeypatch
):
    monkeypatch.setattr(free_items, "NOTED_KEYS_MAX", 1)
    driver = Driver()
    driver.do((ops.ENQUEUE, KEYS.base, (b"v",) * 5, 0))
    driver.do((ops.EXCHANGE, KEYS.base, (), (), 5, driver.grant(10**6), 0, 50, 0))
    ends = tuple((number, driver.machine.revision, ops.RETURN, counts_as, delay_ms) for number in range(1, 6))
    driver.do((ops.EXCHANGE, KEYS.base, ends, (), 0, 0, 0, 50, 0))
    for machine in driver.machine, reloaded(driver.machine, KvLimits()):
        lists, _ = indexed(machine.store)
        own = list(map(id, machine.store.stored_keys(*ITEMS)))
        assert {name: list(map(id, keys)) for name, keys in lists.items() if keys} == {name: own}


def test_a_queue_without_free_items_gives_none_of_the_next_queue():
    driver, later = Driver(), QueueLayout(b"later/.queue/")
    driver.do((ops.ENQUEUE, later.base, (b"v",), 0))
    index = driver.machine.store.recipes.free_items
    assert [index.first(UNTRIED, keys.items, keys.items) for keys in (KEYS, later)] == [None, later.item(1)]


def test_the_index_shares_the_key_of_an_item_that_was_created_twice_in_one_slot():
    driver, put = Driver(), (ops.ENQUEUE, KEYS.base, (b"v",), 0)
    driver.slot(commands.write(1, 1, 0, ops.txn([], [put, ops.put(b"k", b"", 404)])), commands.write(1, 2, 0, put))
    store = driver.machine.store
    (own,) = store.stored_keys(*ITEMS)
    assert store.recipes.free_items.first(UNTRIED, KEYS.items, KEYS.items) is own


def test_other_keys_between_the_items_do_not_make_settling_take_quadratic_time():
    def settling_s(count):
        store = Store(KvLimits())
        keys = [KEYS.item(number) + ending for number in range(count) for ending in (b"", b"/note")]
        store.create_all(keys, [b""] * len(keys), 0)
        began_s = time.process_time()
        store.recipes.free_items.settle()
        return time.process_time() - began_s

    assert min(settling_s(8000) for _ in range(3)) < 0.05 + 40 * settling_s(500)


def send_back(store, keys, number, time_ms):
    store.write(keys.item(number), b"v", 0)
    store.write(keys.attempts(number), b"2", 0)
    store.write(keys.tally(number), encode(Tally(returned=2, first_return_ms=time_ms)), 0)


def allocated_after(work):
    """Return a new store on which some work was done, and the memory that it takes."""
    gc.collect()
    tracemalloc.start()
    try:
        work(store := Store(KvLimits()))
        store.recipes.free_items.settle()
        store.shrink()
        gc.collect()
        return store, tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()


def test_the_quota_covers_many_queues_with_one_returned_item_each():
    def work(store):
        for queue in range(1000):
            send_back(store, QueueLayout(b"%d/.queue/" % queue), 1, 10**12)

    store, allocated = allocated_after(work)
    assert allocated < 1.4 * store.memory_bytes


def test_one_returned_item_does_not_keep_the_memory_of_a_backlog_that_has_gone(monkeypatch):
    def work(store):
        for number in range(3000):
            send_back(store, KEYS, number, 10**12)
        store.recipes.free_items.settle()
        store.remove([key for key in store.stored_keys(b"", b"") if not key.endswith(b"0000")])

    monkeypatch.setattr(quota_usage, "SPARSE_BYTES_MIN", 1000)
    assert allocated_after(work)[1] < 50_000


def test_the_earliest_and_latest_returns_count_only_for_their_own_queue():
    store, queues = Store(KvLimits()), [QueueLayout(b"%d/.queue/" % queue) for queue in range(3)]
    for keys in queues:
        send_back(store, keys, 1, 0)
        send_back(store, keys, 2, 10**15 - 1)
    setbacks = store.recipes.free_items.setbacks()
    for keys in queues:
        assert [setbacks.returned_by(keys.base, time_ms) for time_ms in (-0.5, 0, 1e15 - 2, 1e18)] == [0, 1, 1, 2]
