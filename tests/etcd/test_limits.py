"""Responses and writes that are larger than a turn of the loop, a reply or a message."""

import asyncio
import tracemalloc

import pytest

from paxoskv.etcd import messages as m, ranges
from paxoskv.etcd.methods import RANGE, TXN
from paxoskv.kv.state import range_queries
from paxoskv.kv.state.store import Store
from paxoskv.node.reads import view
from tests.etcd.conftest import error_of
from tests.support import eventually

KEYS = [b"%02d" % number for number in range(20)]


def reading(*arguments, **named):
    return m.RequestOp(request_range=m.RangeRequest(*arguments, **named))


def deleting(start, end, prev_kv=True):
    return m.RequestOp(request_delete_range=m.DeleteRangeRequest(start, end, prev_kv))


@pytest.fixture
async def filled(kv, etcd):
    """Twenty keys with 4 MB: more than the reply to a write holds."""
    await kv.put_all({key: key * 100_000 for key in KEYS})
    await kv.grant(600)  # lifts the limits


async def test_a_response_is_the_same_when_it_is_sent_in_parts(etcd, filled, monkeypatch):
    async def read():
        by_value = m.RangeRequest(b"0", b"9", sort_order=m.SortOrder.DESCEND, sort_target=m.SortTarget.VALUE)
        both = await etcd(TXN, [], [reading(b"0", b"1"), m.RequestOp(request_range=by_value)])
        return await etcd(RANGE, b"0", b"9"), both

    whole = await read()
    monkeypatch.setattr(ranges, "ENCODED_BYTES_MAX", 1)
    assert await read() == whole
    assert [one.value for one in whole[0].kvs] == [key * 100_000 for key in KEYS]


async def test_a_large_response_is_never_in_memory_as_a_whole(etcd, filled, monkeypatch):
    monkeypatch.setattr(ranges, "ENCODED_BYTES_MAX", 1)
    monkeypatch.setattr(range_queries, "PAGE_BYTES_MAX", 1)
    respond, held = ranges.Scan.respond, []

    def measuring(scan, parts):
        held.append(tracemalloc.get_traced_memory()[0])
        tracemalloc.stop()
        return respond(scan, parts)

    monkeypatch.setattr(ranges.Scan, "respond", measuring)
    tracemalloc.start()
    try:
        assert await etcd.keys() == KEYS
    finally:
        tracemalloc.stop()
    assert held[0] < 1_000_000


async def test_a_range_with_a_limit_is_cut_to_the_largest_message(etcd, http, filled, monkeypatch):
    monkeypatch.setattr(ranges, "RESPONSE_BYTES_MAX", 2_500_000)
    page = await etcd(RANGE, b"0", b"9", limit=10_000)
    assert ([one.key for one in page.kvs], page.more, page.count) == (KEYS[:10], True, 20)
    assert "read in pages, with a limit" in await error_of(etcd.keys())
    async with http.post("/v3/kv/range", json={"key": "MA==", "range_end": "OQ==", "limit": 10_000}) as answer:
        document = await answer.json()
    assert (len(document["kvs"]), document["more"]) == (5, True)  # The same bytes hold fewer keys in base64.


async def test_a_range_with_a_limit_is_cut_to_the_reply_of_a_write(etcd, filled):
    put = m.RequestOp(request_put=m.PutRequest(b"other", b""))
    page = (await etcd(TXN, [], [put, reading(b"0", b"9", limit=100)])).responses[1].response_range
    assert ([one.key for one in page.kvs], page.more, page.count) == (KEYS[:7], True, 20)
    assert "too many bytes" in await error_of(etcd(TXN, [], [put, reading(b"0", b"9")]))


async def test_each_delete_of_a_transaction_returns_its_own_keys_however_large(etcd, filled):
    before = await etcd(RANGE, b"0", b"9")
    nested = m.RequestOp(request_txn=m.TxnRequest([], [deleting(b"01", b"\0")]))
    steps = [deleting(b"03", b"05", prev_kv=False), deleting(b"08", b"10"), deleting(b"08", b""), nested]
    answer = await etcd(TXN, [], steps)
    *plain, last = answer.responses
    found = [one.response_delete_range for one in (*plain, last.response_txn.responses[0])]
    kvs = list(before.kvs)
    assert [list(one.prev_kvs) for one in found] == [[], kvs[8:10], [], kvs[1:3] + kvs[5:8] + kvs[10:]]
    assert ([one.deleted for one in found], answer.header.revision) == ([2, 2, 0, 15], before.header.revision + 1)


@pytest.mark.parametrize(("start", "version", "holds"), [(b"0", 1, False), (b"1", 1, True), (b"7", 1, False)])
async def test_compares_of_many_keys_are_evaluated_in_pages(etcd, kv, monkeypatch, start, version, holds):
    monkeypatch.setattr(view, "PAGE_KEYS_MAX", -1)
    monkeypatch.setattr(range_queries, "PAGE_KEYS_MAX", 3)
    await kv.put_all(dict.fromkeys(KEYS, ""))
    await kv.put("09", "")
    assert (await etcd(TXN, [m.Compare(key=start, range_end=b"9", version=version)])).succeeded == holds


@pytest.mark.parametrize("is_txn", [False, True], ids=["range", "txn"])
async def test_a_read_waits_until_many_expired_keys_are_removed(etcd, monkeypatch, is_txn):
    await etcd.put(b"a")
    asked, are_many = [], True
    monkeypatch.setattr(Store, "has_many_overdue", lambda _, *bounds: asked.append(bounds) or are_many)
    read = asyncio.ensure_future(etcd(TXN, [], [reading(b"a", b"b")]) if is_txn else etcd(RANGE, b"a", b"b"))
    await eventually(lambda: len(asked) >= 2, 20)
    assert (read.done(), set(asked)) == (False, {(b"a", b"b")})
    are_many = False
    answer = await read
    assert (answer.responses[0].response_range if is_txn else answer).count == 1
