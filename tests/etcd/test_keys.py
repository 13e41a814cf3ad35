"""The KV service answers as etcd does."""

from paxoskv.etcd import messages as m, responses
from paxoskv.etcd.methods import COMPACT, DELETE_RANGE, PUT, RANGE, TXN
from paxoskv.grpc.protobuf import encode
from tests.etcd.conftest import error_of

COMPACTED = "OUT_OF_RANGE mvcc: required revision has been compacted"
FUTURE = "OUT_OF_RANGE mvcc: required revision is a future revision"


def put(key, value=b"v", **options):
    return m.RequestOp(request_put=m.PutRequest(key, value, **options))


def get(*bounds, **options):
    return m.RequestOp(m.RangeRequest(*bounds, **options))


def delete(*bounds, **options):
    return m.RequestOp(request_delete_range=m.DeleteRangeRequest(*bounds, **options))


def nested(*lists):
    return m.RequestOp(request_txn=m.TxnRequest(*lists))


async def test_an_empty_store_is_at_revision_1_for_clients_of_etcd(etcd):
    assert (await etcd(RANGE, b"k")).header.revision == 1
    assert await etcd.put(b"k") == 2


async def test_both_kinds_of_clients_share_keys_and_revisions(etcd, kv, http):
    async with http.get("/health"):
        assert (await kv.put("ours", "1", ttl_s=600)).revision == 1
    assert (await etcd(RANGE, b"ours")).kvs == [m.KeyValue(b"ours", 1, 1, 1, b"1", lease=0)]
    assert await etcd.put(b"theirs") == (await kv.get("theirs")).revision == 2


async def test_a_put_can_keep_the_value_or_the_lease(etcd):
    lease = await etcd.grant(lease=-5)
    await etcd.put(b"k", b"1")
    await etcd.put(b"k", b"", lease=lease, ignore_value=True)
    assert (await etcd(PUT, b"k", b"2", prev_kv=True, ignore_lease=True)).prev_kv == m.KeyValue(b"k", 2, 3, 2, b"1", -5)
    assert (await etcd(RANGE, b"k")).kvs == [m.KeyValue(b"k", 2, 4, 3, b"2", -5)]


async def test_wrong_requests_get_the_errors_of_etcd_and_change_nothing(etcd):
    many = [put(b"%d" % number) for number in range(129)]
    for text, method, request in (
        ("key is not provided", PUT, {}),
        ("key is not provided", RANGE, {}),
        ("key is not provided", DELETE_RANGE, {"range_end": b"\0"}),
        ("key is not provided", TXN, {"compare": [m.Compare()]}),
        ("value is provided", PUT, {"key": b"k", "value": b"v", "ignore_value": True}),
        ("lease is provided", PUT, {"key": b"k", "lease": 1, "ignore_lease": True}),
        ("request is too large", PUT, {"key": b"k", "value": bytes(3 << 19)}),
        ("invalid sort option", RANGE, {"key": b"k", "sort_order": 7}),
        ("key not found", TXN, {"success": [put(b"a"), put(b"k", b"", ignore_value=True)]}),
        ("key not found", TXN, {"success": [m.RequestOp()]}),
        ("too many operations in txn request", TXN, {"success": many}),
        ("too many operations in txn request", TXN, {"success": [nested([], many[1:])]}),
        ("duplicate key given in txn request", TXN, {"failure": [put(b"a"), put(b"a")]}),
        ("duplicate key given in txn request", TXN, {"success": [put(b"b"), delete(b"a", b"\0")]}),
        ("duplicate key given in txn request", TXN, {"success": [delete(b"a"), nested([], [], [put(b"a")])]}),
        ("duplicate key given in txn request", TXN, {"success": [nested([], [delete(b"a", b"c")]), put(b"b")]}),
        ("duplicate key given in txn request", TXN, {"failure": [nested([], [put(b"a")])] * 2}),
    ):
        assert await error_of(etcd(method, **request)) == f"INVALID_ARGUMENT {text}"
    assert await error_of(etcd.put(b"k", lease=9)) == "NOT_FOUND requested lease not found"
    assert await error_of(etcd(TXN, [], [put(b"a"), get(b"a", revision=9)])) == FUTURE
    assert await etcd.keys() == []
    assert (await etcd(TXN, [m.Compare(key=b"k")] * 128, many[1:], many[1:])).succeeded
    assert (await etcd(TXN, [], [nested([], [put(b"a")], [delete(b"a")])])).succeeded


async def test_a_range_filters_then_sorts_then_limits_and_counts_everything(etcd):
    for key, value in (b"c", b"2"), (b"a", b"3"), (b"b", b"1"), (b"c", b"2"):
        await etcd.put(key, value)
    for options, keys, more in (
        ({"limit": 2}, b"ab", True),
        ({"limit": -1, "sort_order": m.SortOrder.DESCEND}, b"cba", False),
        ({"sort_target": m.SortTarget.CREATE, "limit": 1}, b"c", True),
        ({"sort_target": m.SortTarget.VALUE, "keys_only": True}, b"bca", False),
        ({"sort_target": m.SortTarget.MOD, "sort_order": m.SortOrder.DESCEND, "max_create_revision": 3}, b"ca", False),
        ({"min_mod_revision": 5, "limit": 1}, b"c", False),
        ({"count_only": True}, b"", False),
    ):
        read = get(b"a", b"d", **options)
        within = [(await etcd(TXN, [], branch)).responses[0].response_range for branch in ([read], [read, put(b"z")])]
        for found in (await etcd(RANGE, b"a", b"d", **options), *within):
            assert (b"".join(one.key for one in found.kvs), found.more, found.count) == (keys, more, 3)
    assert await etcd.keys(b"d", b"a") == []


async def test_the_headers_in_a_transaction_move_with_its_first_write(etcd):
    await etcd.put(b"k", b"1")
    await etcd.put(b"k", b"2")
    operations = [delete(b"absent"), get(b"k"), delete(b"k", prev_kv=True), get(b"k"), get(b"k", revision=2)]
    results = [one.response_range or one.response_delete_range for one in (await etcd(TXN, [], operations)).responses]
    assert [one.header.revision for one in results] == [3, 3, 4, 4, 4]
    assert (results[2].prev_kvs, results[3].count, results[4].kvs[0].value) == (results[1].kvs, 0, b"1")


async def test_compares_give_the_same_result_with_and_without_a_write(etcd):
    await etcd.put(b"k", b"m")
    results, targets = m.CompareResult, m.CompareTarget
    for compare, holds in (
        (m.Compare(results.GREATER, targets.VALUE, b"k", value=b"a"), True),
        (m.Compare(results.LESS, targets.MOD, b"k", mod_revision=2), False),
        (m.Compare(results.NOT_EQUAL, targets.VALUE, b"absent", value=b"a"), False),
        (m.Compare(results.GREATER, targets.VERSION, b"absent", version=-1), True),
        (m.Compare(results.EQUAL, targets.VERSION, b"absent", version=-1), False),
        (m.Compare(results.EQUAL, targets.CREATE, b"a", create_revision=2, range_end=b"l"), True),
    ):
        assert [(await etcd(TXN, [compare], then)).succeeded for then in ([], [put(b"z")])] == [holds, holds]


async def test_the_compacted_revision_can_still_be_read_and_watched(etcd):
    revisions = [await etcd.put(key) for key in (b"a", b"b", b"c")]
    await etcd(COMPACT, revisions[1])
    assert await etcd.keys(revision=revisions[1]) == [b"a", b"b"]
    with etcd.watch(b"b", start_revision=revisions[1]) as stream:
        assert (await stream.receive()).created
        assert (await stream.receive()).events[0].kv.key == b"b"
    assert await error_of(etcd.keys(revision=revisions[0])) == await error_of(etcd(COMPACT, revisions[1])) == COMPACTED
    assert await error_of(etcd.keys(revision=5)) == await error_of(etcd(COMPACT, 5)) == FUTURE


async def test_a_large_tree_is_read_and_deleted_at_one_revision(etcd):
    keys = [b"%05d" % number for number in range(12_000)]
    for at in range(100):  # all at once could exceed the timeout of a write on a busy machine
        await etcd(TXN, [], [put(key, bytes(150)) for key in keys[at::100]])
    before = await etcd(RANGE, b"0", b"9")
    deleted = await etcd(DELETE_RANGE, b"0", b"9", prev_kv=True)
    assert [one.key for one in before.kvs] == keys
    assert (deleted.deleted, deleted.header.revision) == (len(keys), before.header.revision + 1)
    assert deleted.prev_kvs == before.kvs


def test_an_empty_value_is_left_out_as_in_etcd():
    expected = m.RangeResponse(kvs=[m.KeyValue(b"k", 2, 3, 4, b"", 5)])
    assert responses.kvs([(b"k", (b"", 2, 3, 4, 5))]) == encode(expected)
