"""The JSON gateway, and what else etcd has on its port."""

import asyncio
import json
from dataclasses import replace

import pytest
from hypothesis import given, strategies as st

from paxoskv.etcd import messages as m, methods
from paxoskv.grpc.protobuf import decode
from paxoskv.grpc.protojson import to_json
from paxoskv.grpc.server import Server
from paxoskv.grpc.status import RpcError
from paxoskv.web.etcd_json_gateway import parse
from tests.etcd.conftest import error_of
from tests.support import eventually
from tests.web.nodes import running


async def post(http, path, body, **headers):
    async with http.post(path, data=body if isinstance(body, str) else json.dumps(body), headers=headers) as answer:
        assert not [name for name in answer.headers if name.startswith("Access-Control")]
        return answer.status, await answer.json() if answer.content_type == "application/json" else None


async def test_json_is_written_and_read_as_etcd_does(http):
    assert (await post(http, "/v3beta/kv/put", {"key": "aw==", "value": "dg", "unknown": 1}))[0] == 200
    _, found = await post(http, "/v3/kv/range", {"key": "AA==", "rangeEnd": "AA==", "limit": "5", "sort_target": "MOD"})
    assert found.pop("header").keys() == {"cluster_id", "member_id", "revision", "raft_term"}
    record = {"key": "aw==", "create_revision": "2", "mod_revision": "2", "version": "1", "value": "dg=="}
    assert found == {"kvs": [record], "count": "1"}
    text = "etcdserver: requested lease not found"
    assert await post(http, "/v3/kv/lease/revoke", {"ID": 7}) == (404, {"error": text, "code": 5, "message": text})
    assert list((await post(http, "/v3/kv/put", {}))[1]) == ["error", "message", "code"], "scripts compare the text"
    assert (await post(http, "/v3/lease/keepalive", {"ID": 7}))[1]["result"].keys() == {"header", "ID"}
    for body in "", "{", "[]", '{"key": "!"}', '{"key": "aw==", "lease": 1.5}', "[" * 5000:
        assert (await post(http, "/v3/kv/put", body))[0] == 400
    assert [(await post(http, path, {}))[0] for path in ("/v3/kv/none", "/v3alpha/kv/put")] == [404, 404]


async def test_open_bodies_share_one_limit_and_each_gives_its_memory_back(http, monkeypatch):
    """P33."""

    async def status_of(body):
        async with http.post("/v3/kv/range", data=body) as answer:
            return answer.status

    async def is_served():
        return await status_of(large) == 200

    monkeypatch.setattr("paxoskv.web.etcd_json_gateway.BODIES_BYTES_MAX", 1000)
    large = b'{"key":"aw=="}'.ljust(600)
    for body, status in ((large, 200), (b"{".ljust(600), 400), (2 * large, 429), (large, 200)):
        assert await status_of(body) == status
    async with http.post("/v3/watch", data=b'{"create_request":{"key":"aw=="}}'.ljust(600)):
        assert await status_of(large) == 429
    await eventually(is_served, 20)


async def test_a_body_that_is_late_may_be_sent_again(http, monkeypatch):
    async def never_complete():
        yield b"{"
        await asyncio.Event().wait()

    monkeypatch.setattr("paxoskv.web.etcd_json_gateway.BODY_S", 0.01)
    async with http.post("/v3/kv/put", data=never_complete()) as answer:
        assert answer.status == 503
        assert "not complete after" in (await answer.json())["message"]


async def test_a_response_that_is_converted_in_slices_is_complete(http, etcd):
    puts = [m.RequestOp(request_put=m.PutRequest(b"%d" % n, bytes(30_000 if n % 50 == 0 else 900))) for n in range(128)]
    await etcd(methods.TXN, [], puts)
    reads = [m.RequestOp(m.RangeRequest(b"1")), m.RequestOp(m.RangeRequest(b"\0", b"\0", 120))] * 2
    expected = to_json(await etcd(methods.TXN, [], reads))
    assert await post(http, "/v3/kv/txn", to_json(m.TxnRequest([], reads))) == (200, expected)


async def test_a_watch_sends_lines_and_ends_with_its_connection(http, etcd, kv, config):
    async with http.post("/v3/watch", json={"create_request": {"key": "aw=="}}) as answer:
        assert json.loads(await answer.content.readline())["result"]["created"]
        await etcd.put(b"k")
        assert json.loads(await answer.content.readline())["result"]["events"][0]["kv"]["value"] == "dg=="

    async def has_no_watch():
        return (await kv.status(config.listen_client))["watches"] == 0

    await eventually(has_no_watch, 20)


async def test_a_web_site_cannot_write_through_a_browser(http, etcd):
    for headers in {"Origin": "https://site.example"}, {"Origin": "null"}, {"Host": "site.example"}:
        assert (await post(http, "/v3/kv/put", {"key": "aw=="}, **headers))[0] == 403
    assert await etcd.keys() == []


async def test_the_node_describes_itself_as_etcd_does(http, etcd, config):
    async with http.get("/health") as health, http.get("/version") as version:
        assert await health.text() == '{"health":"true","reason":""}'
        status = await etcd(methods.STATUS)
        assert (await version.json())["etcdserver"] == status.version == "3.5.30"
    [member] = (await etcd(methods.MEMBER_LIST)).members
    assert (member.ID, member.clientURLs) == (status.leader, [f"http://{config.http_address}"])
    assert (await etcd(methods.HEALTH_CHECK)).status == m.ServingStatus.SERVING
    assert not (await etcd(methods.ALARM)).alarms
    for method, command in methods.NOT_OFFERED.items():
        assert (await error_of(etcd(method))).endswith(f"use `{command}`")
    before = await etcd(methods.HASH_KV, await etcd.put(b"k"))
    await etcd.put(b"k")
    assert (await etcd(methods.HASH_KV, before.hash_revision)).hash == before.hash != (await etcd(methods.HASH_KV)).hash


async def test_the_api_can_be_switched_off(config):
    async with running(replace(config, etcd_api="off")) as visitor:
        status, answer = await post(visitor.session, "/v3/kv/put", {"key": "aw=="})
        assert (status, "--etcd-api on" in answer["message"]) == (501, True)


@pytest.mark.parametrize(
    ("settings", "url"),
    [
        ({}, ""),
        ({"etcd_api": "on", "listen_http": "a.example:2379"}, "http://a.example:2379"),
        ({"listen_client": "0.0.0.0:1", "advertise_client": "b.example:1"}, "http://b.example:2379"),
        ({"etcd_api": "on", "advertise_http": "c.example:80"}, "http://c.example:80"),
    ],
)
def test_the_api_is_no_more_exposed_than_the_client_port_unless_asked(config, settings, url):
    assert replace(config, insecure=True, **{"listen_http": "0.0.0.0:2379", **settings}).etcd_url == url


PIECES = '{ } [ ] : , "create_request" "key" "filters" "watch_id" "aw==" "\\ud800" 1e999 NaN -1 null \xff'


@given(st.lists(st.sampled_from(PIECES.split()), max_size=12), st.sampled_from(["%s", '{"create_request":{%s}}']))
def test_any_body_is_parsed_or_refused(pieces, frame):
    try:
        requests = parse(methods.WATCH, (frame % "".join(pieces)).encode("latin-1"))
    except RpcError:
        return
    assert [decode(m.WatchRequest, one) for one in requests]


async def test_a_node_that_shuts_down_takes_no_more_writes(http, kv, monkeypatch):
    monkeypatch.setattr(Server, "is_leaving", property(lambda _: True, lambda *_: None), raising=False)
    assert (await post(http, "/v3/kv/put", {"key": "aw=="}))[0] == 503
    assert (await kv.get("k")).entry is None
