"""Reads of many keys: order, shapes, filters, pages at one revision, and their bounds (H4, H17)."""

from __future__ import annotations

from collections import deque
from dataclasses import replace
from random import Random

import pytest
from hypothesis import given, settings, strategies as st

from paxoskv.kv import operations as ops
from paxoskv.kv.history.recent_changes import Compacted, FutureRevision
from paxoskv.kv.key_records import Record
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.state import range_queries
from paxoskv.kv.state.range_queries import Matches, Page, Query, Shape, select
from paxoskv.kv.state.store import Store
from tests.kv.driver import Driver, record_at

pytestmark = pytest.mark.core

NOTHING = Matches([], [])


def page(
    d: Driver,
    start: bytes = b"",
    end: bytes = b"",
    *,
    limit: int = 100,
    bytes_max: int = 1 << 20,
    revision: int = 0,
    descending: bool = False,
    shape: Shape = Shape.RECORDS,
    modified: tuple[int, int] = (0, 0),
    created: tuple[int, int] = (0, 0),
    scan_max: int = 1000,
) -> Page:
    """Return the first page of a query."""
    query = Query(start, end, limit, bytes_max, revision, descending, shape, modified, created, scan_max)
    return d.machine.query(query)


def names(read: Page) -> tuple[list[bytes], bytes | None]:
    """Return the keys of a page and where to go on."""
    assert read.count == len(read.records)
    return [key for key, _ in read.records], read.resume


@pytest.fixture
def d() -> Driver:
    """Keys a to e at the revisions 1 to 5; then c is changed at 6, b deleted at 7, and e changed at 8."""
    d = Driver()
    for key in (b"a", b"b", b"c", b"d", b"e"):
        d.put(key, key * 10)
    d.put(b"c", b"changed")
    d.delete(b"b")
    d.put(b"e", b"changed")
    return d


def test_pages_continue_in_ascending_and_descending_order(d: Driver) -> None:
    """A page goes on where it ended, in its own direction."""
    assert names(page(d)) == ([b"a", b"c", b"d", b"e"], None)
    assert names(page(d, descending=True)) == ([b"e", b"d", b"c", b"a"], None)
    assert names(page(d, b"b", b"e", limit=1)) == ([b"c"], b"d")
    assert names(page(d, b"d", b"e", limit=1)) == ([b"d"], None)
    assert names(page(d, b"b", b"e", limit=1, descending=True)) == ([b"d"], b"c\x00")
    assert names(page(d, b"b", b"c\x00", limit=1, descending=True)) == ([b"c"], None)
    assert names(page(d, b"e", b"a")) == ([], None)


def test_a_past_revision_has_the_keys_of_its_time(d: Driver) -> None:
    """Also those that are gone now, in their order; and the records of then."""
    assert names(page(d, revision=6)) == ([b"a", b"b", b"c", b"d", b"e"], None)
    assert names(page(d, revision=6, descending=True, limit=4)) == ([b"e", b"d", b"c", b"b"], b"a\x00")
    assert names(page(d, revision=2)) == ([b"a", b"b"], None)
    assert page(d, b"c", b"d", revision=5).records == [(b"c", (b"c" * 10, 3, 3, 1, 0))]
    assert page(d, b"c", b"d", revision=6).records == [(b"c", (b"changed", 3, 6, 2, 0))]
    assert page(d, revision=8) == page(d)
    assert page(d, revision=3).revision == 3


def test_pages_of_one_revision_do_not_see_later_changes(d: Driver) -> None:
    """A long read is of one state, whatever happens meanwhile."""
    first = page(d, limit=2)
    d.delete(b"d")
    d.put(b"dd", b"new")
    d.put(b"e", b"again")
    assert first.resume is not None
    second = page(d, first.resume, limit=2, revision=first.revision)
    assert first.records + second.records == [
        (b"a", (b"a" * 10, 1, 1, 1, 0)),
        (b"c", (b"changed", 3, 6, 2, 0)),
        (b"d", (b"d" * 10, 4, 4, 1, 0)),
        (b"e", (b"changed", 5, 8, 2, 0)),
    ]
    assert second.resume is None


def test_keys_only_and_count_only(d: Driver) -> None:
    """Without values, or without records; a count of the present needs no visit of the keys."""
    assert page(d, b"c", b"d", shape=Shape.KEYS).records == [(b"c", (b"", 3, 6, 2, 0))]
    assert page(d, shape=Shape.COUNT, scan_max=1) == Page(8, NOTHING, 4, None)
    assert page(d, b"b", b"e", shape=Shape.COUNT) == Page(8, NOTHING, 2, None)
    assert page(d, b"e", b"a", shape=Shape.COUNT) == Page(8, NOTHING, 0, None)
    assert page(d, shape=Shape.COUNT, revision=6) == Page(6, NOTHING, 5, None)


def test_filters_on_revisions(d: Driver) -> None:
    """Bounds are included; 0 above is none."""
    assert names(page(d, modified=(6, 0))) == ([b"c", b"e"], None)
    assert names(page(d, modified=(4, 6))) == ([b"c", b"d"], None)
    assert names(page(d, modified=(0, 1))) == ([b"a"], None)
    assert names(page(d, created=(3, 4))) == ([b"c", b"d"], None)
    assert names(page(d, created=(3, 0), modified=(0, 5))) == ([b"d"], None)
    assert names(page(d, created=(3, 0), modified=(0, 5), revision=5)) == ([b"c", b"d", b"e"], None)
    assert page(d, modified=(6, 0), shape=Shape.COUNT).count == 2


def test_a_page_looks_at_a_bounded_number_of_keys(d: Driver) -> None:
    """H17: a filter that nothing passes gives empty pages that say where to go on, not a node that stands still."""
    assert page(d, modified=(99, 0), scan_max=3) == Page(8, NOTHING, 0, b"e", has_values=True)
    assert page(d, b"e", modified=(99, 0), scan_max=3) == Page(8, NOTHING, 0, None, has_values=True)
    assert page(d, modified=(99, 0), scan_max=4) == Page(8, NOTHING, 0, None, has_values=True)
    assert page(d, modified=(99, 0), scan_max=3, descending=True) == Page(8, NOTHING, 0, b"a\x00", has_values=True)
    assert page(d, shape=Shape.COUNT, modified=(1, 5), scan_max=2) == Page(8, NOTHING, 1, b"d")
    assert page(d, shape=Shape.COUNT, revision=6, scan_max=2) == Page(6, NOTHING, 2, b"c")


def test_a_page_ends_before_it_exceeds_its_bytes(d: Driver) -> None:
    """H4: but has one record, however large it is."""
    assert names(page(d, bytes_max=19)) == ([b"a", b"c"], b"d")
    assert names(page(d, bytes_max=18)) == ([b"a"], b"c")
    assert names(page(d, bytes_max=1)) == ([b"a"], b"c")
    assert names(page(d, bytes_max=4, shape=Shape.KEYS)) == ([b"a", b"c", b"d", b"e"], None)


def test_a_query_of_a_compacted_or_future_revision_fails(d: Driver) -> None:
    """P29: each with its error."""
    d.compact(4)
    with pytest.raises(Compacted):
        page(d, revision=3)
    with pytest.raises(Compacted):
        page(d, revision=3, shape=Shape.COUNT)
    assert names(page(d, revision=4)) == ([b"a", b"b", b"c", b"d"], None)
    with pytest.raises(FutureRevision):
        page(d, revision=9)


def test_a_page_must_be_allowed_to_scan_at_least_one_key(d: Driver) -> None:
    """An invariant of the caller; it would ask for ever."""
    with pytest.raises(AssertionError, match="at least one"):
        page(d, scan_max=0)


def read_all(d: Driver, revision: int, shape: Shape, descending: bool, random: Random) -> list[tuple[bytes, Record]]:
    """Read everything in pages of random sizes."""
    start, end, found, count = b"", b"", [], 0
    while True:
        read = page(
            d,
            start,
            end,
            revision=revision,
            descending=descending,
            shape=shape,
            limit=random.randint(1, 5),
            bytes_max=random.randint(1, 60),
            scan_max=random.randint(1, 9),
        )
        found += read.records
        count += read.count
        if read.resume is None:
            assert count == len(found) or shape is Shape.COUNT
            return found if shape is not Shape.COUNT else [(b"%d" % count, (b"", 0, 0, 0, 0))]
        start, end = (start, read.resume) if descending else (read.resume, end)


def change(d: Driver, random: Random) -> None:
    """Do one of the things that change keys."""
    key = bytes([random.choice(b"abcdefgh")]) * random.randint(1, 2)
    step = random.randrange(5)
    if step == 0:
        d.do(ops.txn([], [ops.put(key, b"t"), ops.delete_range(b"c", b"e"), ops.append(b"a", b"x")]))
    elif step == 1:
        d.delete(key)
    else:
        d.put(key, random.randbytes(random.randrange(9)))


@settings(deadline=None, max_examples=30)
@given(st.integers(0, 2**32))
def test_pages_together_are_the_state_at_every_revision(seed: int) -> None:
    """Against a copy of the state taken when it was the present one."""
    random = Random(seed)
    d = Driver(KvLimits(history_events_max=40))
    states: dict[int, list[tuple[bytes, Record]]] = {}
    for _ in range(60):
        change(d, random)
        states[d.machine.revision] = d.items()
    for revision in range(max(1, d.machine.compacted_revision), d.machine.revision + 1):
        for key in (b"a", b"c", b"dd", b"h"):
            assert record_at(d.machine, key, revision) == dict(states[revision]).get(key)
        for descending in (False, True):
            whole = read_all(d, revision, Shape.RECORDS, descending, random)
            assert (whole[::-1] if descending else whole) == states[revision]
        assert read_all(d, revision, Shape.COUNT, False, random)[0][0] == b"%d" % len(states[revision])


def listed(store, query, after=b"\0"):
    """Yield the pages of a list as etcd's clients read it."""
    totals = deque()
    while True:
        *_, found = select(store, query, totals)
        yield found
        if not found.more:
            return
        last = found.matches.keys[-1]
        query = replace(query, end=last) if query.descending else replace(query, start=last + after)


@pytest.mark.parametrize("seed", range(20))
def test_each_page_of_a_list_has_the_total_of_the_rest(seed):
    store, random = Store(KvLimits()), Random(seed)

    def disturb(times):
        for _ in range(times):
            key = b"%03d" % random.randrange(400)
            _ = store.delete(key) or store.put(key, b"")

    disturb(500)
    keys, descending = list(store.keys_between(b"050", b"350")), seed % 2 == 0
    modified = (250, 0) if seed % 5 == 0 else (0, 0)
    query = Query(b"050", b"350", 7, revision=store.revision, descending=descending, modified=modified, scan_max=5)
    for found in listed(store, query):
        assert found.total == len(keys)
        at = keys.index(found.matches.keys[-1])
        keys = keys[:at] if descending else keys[at + 1 :]
        disturb(random.choice((0, 1, 40)))


@pytest.mark.parametrize("descending", [False, True])
@pytest.mark.parametrize("per_revision", [1, 100])
def test_a_list_after_writes_to_other_keys_takes_linear_work(monkeypatch, descending, per_revision):
    d, keys, work = Driver(), 2_000, []
    for prefix in (b"a", b"b"):
        revision = d.machine.revision
        for at in range(0, keys, per_revision):
            d.do(ops.txn([], [ops.put(b"%b%04d" % (prefix, at + one), b"") for one in range(per_revision)]))
    history = d.machine.store.history
    walk, packed_at = history.walk, history.packed_at
    monkeypatch.setattr(history, "packed_at", lambda *some: work.append(1) or packed_at(*some))
    monkeypatch.setattr(history, "walk", lambda *some: (work.append(len(one[1])) or one for one in walk(*some)))
    query = Query(b"a", b"b", limit=50, revision=revision, descending=descending)
    assert sum(len(found.matches) for found in listed(d.machine.store, query)) == keys
    assert sum(work) < 4 * keys


@pytest.mark.parametrize("descending", [False, True])
def test_values_that_begin_alike_are_merged_in_their_order(monkeypatch, descending):
    monkeypatch.setattr(range_queries, "_MERGED_BYTES", 2)
    store, random = Store(KvLimits()), Random(1)
    values = {b"%03d" % number: bytes(random.choices(b"ab", k=random.randrange(5))) for number in range(200)}
    for key, value in values.items():
        store.put(key, value)
    *_, found = select(store, Query(b"", b"", order=ops.BY_VALUE, descending=descending, scan_max=3))
    assert found.matches.keys == sorted(values, key=values.get, reverse=descending)
