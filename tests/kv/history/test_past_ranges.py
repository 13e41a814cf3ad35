"""Ranges at a past revision: what they return, and which keys they have to look at (P28, P42)."""

from random import Random

import pytest

from paxoskv.kv import operations as ops
from paxoskv.kv.history import recent_changes, revision_segments
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.state import store
from paxoskv.kv.state.range_queries import PAGE_KEYS_MAX, Query
from paxoskv.kv.state.sorted_keys import SortedKeys
from tests.kv.driver import Driver

pytestmark = pytest.mark.core


@pytest.fixture
def large_deletes(monkeypatch):
    monkeypatch.setattr(revision_segments, "BULK_KEYS_MAX", 4)
    monkeypatch.setattr(store, "BULK_KEYS_MAX", 4)


def load(driver, count):
    for number in range(count):
        driver.put(b"%04d" % number, b"v")
    return driver.machine.revision


def test_the_first_page_passes_the_keys_that_were_deleted_before_its_revision():
    d = Driver()
    load(d, PAGE_KEYS_MAX + 2)
    d.do(ops.delete_range(b"0", b"%04d" % PAGE_KEYS_MAX))
    revision, expected = d.machine.revision, d.items()
    d.delete(expected[0][0])
    page = d.machine.query(Query(b"", b"", revision=revision))
    assert (page.records, page.resume) == (expected, None)


@pytest.mark.usefixtures("large_deletes")
@pytest.mark.parametrize("version", [0, 1], ids=["before the delete", "after the reload"])
def test_a_page_does_not_walk_a_prefix_that_was_deleted_and_loaded_again(monkeypatch, version):
    d = Driver()
    revisions = [load(d, 100)]
    d.do(ops.delete_range(b"0", b"1"))
    revisions.append(load(d, 100))
    d.put(b"other", b"v")
    walked, keys_between = [], recent_changes.BulkEvents.keys_between

    def counted(*arguments):
        for key in keys_between(*arguments):
            walked.append(key)
            yield key

    monkeypatch.setattr(recent_changes.BulkEvents, "keys_between", counted)
    assert len(d.machine.query(Query(b"0", b"1", limit=3, revision=revisions[version])).records) == 3
    assert len(walked) <= (0 if version else 5)


def test_a_small_page_looks_at_none_of_the_keys_that_were_deleted_elsewhere():
    class Start(bytes):
        compared = 0

        def __le__(self, other):
            self.compared += 1
            return super().__le__(other)

    d, start = Driver(), Start(b"0998")
    revision = load(d, 1000)
    for number in range(999):
        d.delete(b"%04d" % number)
    page = d.machine.query(Query(start, b"1", revision=revision))
    assert [record[0] for record in page.records] == [b"0998", b"0999"]
    assert start.compared < 10


@pytest.mark.parametrize(("descending", "first"), [(False, b"0000"), (True, b"0099")])
def test_a_small_page_does_not_walk_the_deleted_keys_beyond_its_limit(monkeypatch, descending, first):
    d = Driver()
    revision = load(d, 100)
    for number in range(100):
        d.delete(b"%04d" % number)
    walked, between = [], SortedKeys.between

    def counted(*arguments):
        for key in between(*arguments):
            walked.append(key)
            yield key

    monkeypatch.setattr(SortedKeys, "between", counted)
    page = d.machine.query(Query(b"0", b"1", limit=1, revision=revision, descending=descending))
    assert [record[0] for record in page.records] == [first]
    assert 1 <= len(walked) <= 5


def change(d, random, keys):
    key, value = random.choice(keys), random.randbytes(2)
    match random.randrange(12):
        case 0:
            d.do(ops.delete_range(*sorted(random.sample(keys, 2))))
        case 1 | 2:
            d.delete(key)
        case 3:
            d.do(ops.put_with(key, value, 500, ops.EXPIRES))
        case 4:
            lease = d.grant(500)
            d.do(ops.txn([], [ops.put(one, value, lease) for one in random.sample(keys, random.randrange(1, 8))]))
        case 5:
            d.advance(300)
        case 6:
            d.compact(max(1, d.machine.revision - 40))
        case _:
            some = random.sample(keys, 4)  # As in production, a transaction of plain puts is never large.
            d.do(ops.txn([], [ops.put(one, value) if random.random() < 0.8 else ops.delete(one) for one in some]))


@pytest.mark.usefixtures("large_deletes")
@pytest.mark.parametrize("seed", range(12))
def test_the_pages_of_a_past_range_equal_a_copy_that_was_made_then(monkeypatch, seed):
    monkeypatch.setattr(recent_changes, "_RECENT_DELETIONS_MAX", (0, 5, 2000)[seed % 3])
    random, keys = Random(seed), [b"%02d" % number for number in range(30)]
    d, copies = Driver(KvLimits(history_events_max=(100, None)[seed % 2])), {}
    d.put(keys[0], b"v")
    for _ in range(300):
        change(d, random, keys)
        copies[d.machine.revision] = d.items()
        revision = random.choice(list(copies)[-60:])
        (start, end), descending = sorted(random.sample(keys, 2)), random.random() < 0.5
        end = random.choice([end, b""])
        query = Query(start, end, revision=revision, descending=descending, scan_max=random.randrange(1, 9))
        if revision < d.machine.store.history.compacted_revision:
            with pytest.raises(recent_changes.Compacted):
                d.machine.query(query)
            continue
        found = (page := d.machine.query(query)).records
        while page.resume is not None:
            found += (page := d.machine.query(query.after(page))).records
        assert found == sorted((one for one in copies[revision] if start <= one[0] < (end or b"~")), reverse=descending)
