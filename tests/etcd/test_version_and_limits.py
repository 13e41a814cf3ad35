"""The settings that etcd's API follows: the version that it reports, and the size of a request."""

from base64 import b64encode
from dataclasses import replace
from io import BytesIO

import pytest

from paxoskv.etcd import messages as m, methods
from paxoskv.kv.limits import ITEMS_MAX
from paxoskv.node.config import ConfigError
from tests.etcd.conftest import error_of
from tests.web.nodes import config_in

TOO_MANY = "INVALID_ARGUMENT too many operations in txn request"


@pytest.fixture
def config(tmp_path, ports, request):
    return replace(config_in(tmp_path, ports), **getattr(request, "param", {}))


def puts(count, prefix=b"k"):
    return [m.RequestOp(request_put=m.PutRequest(b"%b%d" % (prefix, at), b"v")) for at in range(count)]


def gets(count):
    return [m.RequestOp(request_range=m.RangeRequest(b"k%d" % at)) for at in range(count)]


@pytest.mark.parametrize(
    ("config", "version", "of_cluster"),
    [({}, "3.5.30", "3.5.0"), ({"etcd_version": "3.6.14"}, "3.6.14", "3.6.0")],
    indirect=["config"],
)
async def test_a_node_reports_the_chosen_version_with_the_fields_of_etcd_3_6(etcd, http, kv, version, of_cluster):
    status = await etcd(methods.STATUS)
    assert (status.version, status.storageVersion) == (version, of_cluster)
    assert status.dbSizeQuota == (await kv.status())["quota_bytes"] > status.dbSize
    assert status.downgradeInfo == m.DowngradeInfo(enabled=False)
    async with http.post("/v3/maintenance/status", data="{}") as answer:
        assert (await answer.json())["downgradeInfo"] == {}
    async with http.get("/version") as answer:
        newer = {"storage": of_cluster} if version == "3.6.14" else {}  # etcd3-py takes exactly the two of 3.5
        assert await answer.json() == {"etcdserver": version, "etcdcluster": of_cluster, **newer}


@pytest.mark.parametrize(
    "version", ["", "3.6", "3.4.37", "3.7.1", "v3.6.1", "3.6.01", "3.6.1-rc.0", "3.6.\u0663", "3.6.1\n"]
)
def test_only_a_whole_version_of_3_5_or_3_6_is_accepted(config, version):
    with pytest.raises(ConfigError, match="etcd_version"):
        replace(config, etcd_version=version)


@pytest.mark.parametrize("config", [{"txn_operations_max": 200}, {"txn_operations_max": ITEMS_MAX}], indirect=True)
async def test_a_higher_limit_of_operations_holds_for_writes_reads_and_compares(etcd, config):
    limit, absent = config.txn_operations_max, m.Compare(key=b"absent")
    assert (await etcd(methods.TXN, [absent] * limit, puts(limit))).succeeded
    assert (await etcd(methods.TXN, [absent] * limit, puts(1))).succeeded
    found = await etcd(methods.TXN, [], gets(limit))
    assert [one.response_range.count for one in found.responses] == [1] * limit
    for compares, operations in ([], puts(limit + 1)), ([], gets(limit + 1)), ([absent] * (limit + 1), puts(1)):
        assert await error_of(etcd(methods.TXN, compares, operations)) == TOO_MANY


@pytest.mark.parametrize("config", [{"txn_operations_max": 16}], indirect=True)
async def test_a_lower_limit_of_operations_holds_only_for_writes(etcd):
    assert len((await etcd(methods.TXN, [], gets(128))).responses) == 128
    assert await error_of(etcd(methods.TXN, [], gets(129))) == TOO_MANY
    assert "at most 16 are allowed" in await error_of(etcd(methods.TXN, [], puts(17)))


@pytest.mark.parametrize("config", [{"txn_operations_max": 400}], indirect=True)
async def test_the_operations_of_nested_transactions_count_together(etcd):
    def two_of(count):
        return [m.RequestOp(request_txn=m.TxnRequest(success=puts(count, prefix))) for prefix in (b"a", b"b")]

    assert (await etcd(methods.TXN, [], two_of(199))).succeeded
    assert "402 operations: at most 400" in await error_of(etcd(methods.TXN, [], two_of(200)))


@pytest.mark.parametrize("config", [{"value_bytes_max": 2_000_000}], indirect=True)
async def test_a_higher_limit_of_a_value_holds_for_requests(etcd, http):
    value = bytes(1_999_000)
    await etcd.put(b"put", value)
    await etcd(methods.TXN, [m.Compare(key=b"txn")], [m.RequestOp(request_put=m.PutRequest(b"txn", value))])
    body = BytesIO(b'{"key": "anNvbg==", "value": "%b"}' % b64encode(value))
    async with http.post("/v3/kv/put", data=body) as answer:
        assert answer.status == 200
    for key in (b"put", b"txn", b"json"):
        assert (await etcd(methods.RANGE, key)).kvs[0].value == value
    assert await error_of(etcd.put(b"k", bytes(2_000_001))) == "INVALID_ARGUMENT request is too large"
