"""The shipped proxies pass only the web page, however a request is spelled. The real programs stand before a node."""

import json
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from dataclasses import dataclass, replace
from pathlib import Path

import pytest
from aiohttp import web
from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection

import paxoskv
from paxoskv.web.budgeted_connection import Connection
from tests.support import LOOPBACK, PortLease
from tests.web.nodes import config_in, plain_connection, running
from tests.web.proxies import HOST, PROXIES, missing, shown_for, standing

DELETE = "v3/kv/deleterange"
EVERY_KEY = json.dumps({"key": "AA==", "range_end": "AA=="})
LINKS = ("", "status", "metrics", "readyz?verbose")
OTHER_PATHS = (
    *(DELETE, "v3beta/kv/deleterange", "v3/watch", "etcdserverpb.KV/DeleteRange", "livez", "health", "version"),
    *(f"{start}/{up}/{DELETE}" for start in ("page", "status") for up in ("..", "%2e%2e", ".%2E", "%252e%252e", "..;")),
    *(f"page/who/../../{DELETE}", f"./{DELETE}", f"page/./../{DELETE}", f"../paxoskv/{DELETE}", "page/%2e%2e/livez"),
    *(f"page{slash}..{slash}{DELETE}" for slash in ("%2f", "%252f", "\\", "%5c", "//")),
    *(f"page/who{slash}..{slash}..{slash}v3{slash}kv{slash}deleterange" for slash in ("%2f", "\\")),
    *(f"/{DELETE}", f"/{HOST}/{DELETE}", "v3//kv/deleterange", "%76%33/kv/deleterange", "v3%2fkv%2fdeleterange"),
    *(DELETE.upper(), "STATUS", "PAGE/who", "status/", "statusx", "status%0a", "page/who%0a", "page/who%00", "page/"),
    *(f"{DELETE}{mark}/paxoskv/page/who" for mark in ("", "?", "%3f", "#", "%23", ";", "%0aGET%20")),
    f"page/who%20HTTP/1.1%0d%0a%0d%0aPOST%20/{DELETE}",
)
OTHER_TARGETS = (
    *(f"{start}/paxoskv/{path}" for start in ("", f"http://{HOST}") for path in OTHER_PATHS),
    *(f"{start}/{DELETE}" for start in ("", "//paxoskv", "/PAXOSKV", "/%70axoskv", "/paxoskv/page/../..")),
    "*",
)
OTHER_METHODS = ("PUT", "PATCH", "DELETE", "OPTIONS", "TRACE", "CONNECT", "get", "post")
UPGRADES = {
    "none": "",
    "websocket": "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"
    "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n",
    "h2c": "Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: \r\n",
    "tcp": "Connection: Upgrade\r\nUpgrade: tcp\r\n",
}


def http1(method: str, target: str, body: str = "", headers: str = "") -> str:
    """Return a request exactly as it is spelled. A client library would tidy its path."""
    return (
        f"{method} {target} HTTP/1.1\r\nHost: {HOST}\r\n{headers}"
        f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n{body}"
    )


@dataclass
class Front:
    """A proxy in front of a node that has one key. arrived: the method and path of each request to the node."""

    address: str
    arrived: list[str]
    kv: paxoskv.Client

    async def ask(self, *requests: str) -> int:
        """Send requests of HTTP/1.1 over one connection. Return the first status when the proxy has closed it."""
        last = http1("GET", "/paxoskv/page/who", headers="Connection: close\r\n")
        async with AsyncExitStack() as stack:
            reader, writer = await plain_connection(stack, self.address)
            writer.write("".join((*requests, last)).encode())
            return int((await reader.read()).split()[1])

    async def ask_over_http2(self, method: str, target: str, body: str = "") -> int | None:
        """Return the status of a request, or None if the proxy takes it for a violation of the protocol."""
        client = H2Connection(H2Configuration(validate_outbound_headers=False, header_encoding="ascii"))
        client.initiate_connection()
        head = {":method": method, ":scheme": "http", ":authority": HOST, ":path": target}
        client.send_headers(1, [*head.items(), ("content-length", str(len(body)))])
        client.send_data(1, body.encode(), end_stream=True)
        async with AsyncExitStack() as stack:
            reader, writer = await plain_connection(stack, self.address)
            writer.write(client.data_to_send())
            while data := await reader.read(1 << 16):
                for event in client.receive_data(data):
                    if isinstance(event, events.ResponseReceived):
                        return int(dict(event.headers)[":status"])
                    if isinstance(event, events.StreamReset | events.ConnectionTerminated):
                        return None
        return None

    async def check_that_only(self, *requests: str) -> None:
        """Require that the key is left, and that no other requests have reached the node, except for the usual ones."""
        assert set(self.arrived) - {"GET /page/who"} <= set(requests)
        assert (await self.kv.get("order")).value == b"paid"


@pytest.fixture
def listen() -> str:
    """How nginx listens. It speaks HTTP/2 only if it is told to, while HAProxy always does."""
    return "listen 80"


@pytest.fixture(params=PROXIES)
async def front(
    request: pytest.FixtureRequest, listen: str, tmp_path: Path, ports: PortLease, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Front]:
    proxy = request.param
    if missing(proxy):
        pytest.skip(f"{proxy} is not installed")
    arrived: list[str] = []
    begin = Connection.begin

    def record(connection: Connection, request: web.Request) -> None:
        if request.headers.get("Host") == HOST:  # HAProxy's health checks name no host.
            arrived.append(f"{request.method} {request.raw_path}")
        begin(connection, request)

    monkeypatch.setattr(Connection, "begin", record)
    config = replace(config_in(tmp_path, ports), http_hosts=HOST)
    [port] = ports.take(1)
    changes = {f"{LOOPBACK}:{number}": str(config.http_address) for number in (7501, 7502, 7503)}
    async with (
        running(config),
        paxoskv.connect(config.listen_client, timeout_s=20) as kv,
        standing(proxy, tmp_path / proxy, port, shown_for(proxy).replace("listen 80", listen), changes),
    ):
        await kv.put("order", "paid")
        yield Front(f"{LOOPBACK}:{port}", arrived, kv)


async def test_the_page_and_its_links_pass(front: Front) -> None:
    for path in (*LINKS, "page/page.js", "page/keys?prefix="):
        for method in ("GET", "HEAD"):
            assert await front.ask(http1(method, f"/paxoskv/{path}")) == 200, (method, path)
            assert f"{method} /{path}" in front.arrived
    edit = json.dumps({"id": "b3JkZXI", "modified": None, "value": None})
    assert await front.ask(http1("POST", "/paxoskv/page/key", edit)) == 401, "the node asks for a login"


async def test_no_spelling_of_another_path_passes(front: Front) -> None:
    for target in OTHER_TARGETS:
        for method in ("POST", "GET"):
            assert await front.ask(http1(method, target, EVERY_KEY)) >= 400, (method, target)
    await front.check_that_only()


@pytest.mark.parametrize("listen", ["listen 80 http2"])
async def test_no_spelling_of_another_path_passes_over_http2(front: Front) -> None:
    assert await front.ask_over_http2("GET", "/paxoskv/page/who") == 200
    for target in (*OTHER_TARGETS, f"/paxoskv/{DELETE} /paxoskv/page/who"):
        await front.ask_over_http2("POST", target, EVERY_KEY)
    await front.ask_over_http2(f"POST /{DELETE}?", "/paxoskv/page/who", EVERY_KEY)
    await front.check_that_only()


async def test_no_other_method_passes(front: Front) -> None:
    for path in (*LINKS, "page/key"):
        for method in (*OTHER_METHODS, *["POST"] * (path in LINKS)):
            assert await front.ask(http1(method, f"/paxoskv/{path}")) >= 400, (method, path)
    await front.check_that_only()


@pytest.mark.parametrize("upgrade", UPGRADES.values(), ids=UPGRADES)
async def test_no_call_passes_in_the_body_of_a_request_or_after_it(front: Front, upgrade: str) -> None:
    """The proxy and the node must agree on where a request ends, also if it asks for another protocol."""
    hidden = http1("POST", f"/{DELETE}", EVERY_KEY)
    assert await front.ask(http1("GET", "/paxoskv/v3/watch", headers=upgrade)) == 404
    for method in ("GET", "HEAD", "POST"):
        await front.ask(http1(method, "/paxoskv/page/key", hidden, upgrade))
        await front.ask(http1(method, "/paxoskv/page/key", headers=upgrade), hidden)
    await front.check_that_only("GET /page/key", "HEAD /page/key", "POST /page/key")
