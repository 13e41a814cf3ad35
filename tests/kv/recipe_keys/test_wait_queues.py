"""The keys of etcd's waiters, and reading a line without the data around it."""

from __future__ import annotations

from random import Random

import pytest

from paxoskv.kv.limits import KvLimits
from paxoskv.kv.recipe_keys import wait_queues
from paxoskv.kv.state import wait_queue_index
from paxoskv.kv.state.range_queries import Query, read
from paxoskv.kv.state.store import Store

pytestmark = pytest.mark.core


@pytest.mark.parametrize(
    ("key", "lease", "name"),
    [
        (b"deploy/ff", 255, b"deploy"),
        (b"a/b/ff", 255, b"a/b"),
        (b"deploy/-7", (1 << 64) - 7, b"deploy"),
        (b"deploy/ff", 254, None),
        (b"deploy/0", 0, None),
        (b"deploy/.lock/00000000000000ff", 255, None),
        (b"ff", 255, None),
    ],
)
def test_a_key_of_etcd_is_named_after_its_own_lease(key, lease, name):
    assert wait_queues.etcd_lock_name(key, lease) == name


def test_the_index_follows_every_change_of_a_lease():
    store, random = Store(KvLimits()), Random(1)
    keys = [b"%b/%x" % (name, lease) for name in (b"a", b"a/b") for lease in range(1, 4)]
    for _ in range(500):
        key = random.choice(keys)
        match random.randrange(4):
            case 0:
                store.delete(key)
            case 1:
                store.put(key, b"")
            case _:
                store.seal({key: store.write(key, b"", random.randrange(1, 4))})
        named = {key for key in keys if (record := store.get(key)) and key.endswith(b"/%x" % record[4])}
        assert {*store.named_after_lease(b"a"), *store.named_after_lease(b"a/b")} == named


def test_the_pages_of_a_line_skip_the_data_around_it():
    store = Store(KvLimits())
    line = [b"a/-7", b"a/.lock/1", b"a/.lock/2", b"a/.lock/3", b"a/5x", b"a/ff"]
    for key in [*line, b"a/.election/1", b"a/.locks", *(b"a/%d" % number for number in range(100))]:
        store.put(key, b"")
    parts = wait_queues.parts_of(b"a", b"lock", [b"a/ff", b"a/-7", b"a/5x"])
    query = Query(*wait_queues.interval_of(b"a"), scan_max=2, parts=parts)
    pages = [read(store, query)]
    store.delete(b"a/.lock/3")
    while pages[-1].resume is not None:
        pages.append(read(store, query.after(pages[-1])))
    assert [page.matches.keys for page in pages] == [line[:2], line[2:4], line[4:]]


@pytest.mark.parametrize(
    ("kind", "line", "watched"),
    [
        (b"lock", b"a b c", b"b"),
        (b"rwlock", b"a.w b.w c.r d.r", b"b.w"),
        (b"semaphore", b"a.3 b.3 c.3", b""),
        (b"semaphore", b"a.3 b.3 c.3 d.3 e.3", b"d.3 b.3 c.3"),
        (b"semaphore", b"a.5 b.3 c.5 d.5", b"b.3 a.5 c.5"),
        (b"semaphore", b"a.5 b.5 c.5 d.2", b"c.5 b.5"),
        (b"semaphore", b"a b", b"a"),
    ],
)
def test_the_last_waiter_watches_no_more_keys_than_it_has_to(kind, line, watched):
    directory = b"name/.%b/" % kind
    *ahead, key = (directory + name for name in line.split())
    assert wait_queues.blockers(directory, ahead, key) == [directory + name for name in watched.split()]


@pytest.mark.parametrize("key", [b"name/ff", b"name/.rwlock/c.r"])
def test_a_client_of_etcd_shares_with_nobody(key):
    directory = b"name/.rwlock/"
    assert wait_queues.blockers(directory, [b"name/1", b"name/2"], key) == [b"name/2"]
    assert wait_queues.count_holders(directory, [directory + b"a.r", b"name/1", key]) == 1


def test_an_empty_line_has_no_holder():
    assert wait_queues.count_holders(b"name/.lock/", []) == 0


@pytest.mark.parametrize("other_writes", [0, 20])
def test_the_order_of_a_line_follows_a_change_that_keeps_its_length(monkeypatch, other_writes):
    monkeypatch.setattr(wait_queues, "AHEAD_MAX", 1)
    store, orders = Store(KvLimits()), wait_queue_index.WaitQueueIndex()
    a, b, c = keys = [b"n/.lock/a", b"n/.lock/b", b"n/.lock/c"]
    for key in keys:
        store.put(key, b"")
    assert orders.keys_for(store, b"n/.lock/", store.revision) == [c, b, a]
    store.delete(a)
    for key in [b"data"] * other_writes + [a]:
        store.put(key, b"")
    assert orders.keys_for(store, b"n/.lock/", store.revision) == [a, c, b]


def test_only_the_orders_of_the_latest_lines_are_kept(monkeypatch):
    monkeypatch.setattr(wait_queues, "AHEAD_MAX", 1)
    monkeypatch.setattr(wait_queue_index, "KEYS_MAX", 4)
    store, orders = Store(KvLimits()), wait_queue_index.WaitQueueIndex()
    directories = [b"a/.lock/", b"b/.lock/", b"c/.lock/"]
    for directory in directories:
        store.put(directory + b"1", b"")
        store.put(directory + b"2", b"")
        orders.keys_for(store, directory, store.revision)
    assert list(orders._orders) == directories[1:]


def test_a_waiter_of_a_semaphore_stays_blocked_until_one_of_its_blockers_leaves():
    random, directory = Random(1), b"name/.semaphore/"
    for _ in range(2000):
        endings = random.choices([b"", b".1", b".2", b".3", b".5"], [1, 1, 2, 4, 8], k=random.randrange(2, 12))
        *ahead, key = (b"%b%c%b" % (directory, ord("a") + at, ending) for at, ending in enumerate(endings))
        if blockers := wait_queues.blockers(directory, ahead, key):
            assert wait_queues.blockers(directory, [one for one in ahead if one in blockers], key)
