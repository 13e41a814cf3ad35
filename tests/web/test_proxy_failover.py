"""Which node gets a request behind the proxies in deploy/, when nodes fail."""

import asyncio
import socket
from contextlib import AsyncExitStack, asynccontextmanager, suppress

import aiohttp
import pytest
from aiohttp import web

from tests.support import LOOPBACK, eventually
from tests.web import proxies
from tests.web.nodes import config_in, running
from tests.web.proxies import PROXIES, missing, shown_for, standing

PATIENCE_S = 60
PAGE_S = 4
"""The page waits this long."""
READY, NO_QUORUM, LOADING, FROZEN, DEAD = "ready", "no quorum", "loading", "frozen", "dead"


@pytest.fixture(params=PROXIES)
def proxy(request):
    if missing(request.param):
        pytest.skip(f"{request.param} is not installed")
    return request.param


class Node:
    """Answers with its number and the URL. `?slow` takes 2.5 s, `?busy` gets 503, and `?crash` gets no answer."""

    def __init__(self, number, state):
        self.number, self.state, self.posts, self.connections = number, state, [], set()

    async def answer(self, request):
        self.connections.add(request.transport)
        if request.method == "POST":
            self.posts.append(request.path_qs)
        if self.state == FROZEN:
            await asyncio.Event().wait()
        if "slow" in request.query:
            await asyncio.sleep(2.5)
        if "crash" in request.query:
            request.transport.abort()
        is_unready = self.state == NO_QUORUM and request.path == "/readyz"
        is_refused = self.state == LOADING or is_unready or "busy" in request.query
        return web.Response(status=503 if is_refused else 200, text=f"{self.number} {request.path_qs}")


@asynccontextmanager
async def through(proxy, directory, ports, addresses, changes=()):
    """Yield a function that sends a request through the proxy, and returns the status and the text."""
    changes = dict(changes) | {f"{LOOPBACK}:{7500 + number}": address for number, address in enumerate(addresses, 1)}
    changes["timeout connect 2s"] = "timeout connect 2s\n    default-server fall 1"  # only to save time
    [port] = ports.take(1)
    async with (
        standing(proxy, directory / proxy, port, shown_for(proxy), changes),
        aiohttp.ClientSession(f"http://{LOOPBACK}:{port}", connector=aiohttp.TCPConnector(force_close=True)) as session,
    ):

        async def ask(path, method="GET", limit_s=PATIENCE_S, **options):
            with suppress(TimeoutError):
                async with asyncio.timeout(limit_s), session.request(method, f"/paxoskv{path}", **options) as response:
                    return response.status, await response.text()
            return 0, ""

        yield ask


@asynccontextmanager
async def with_nodes(proxy, directory, ports, *states, changes=()):
    nodes, taken = [Node(number, state) for number, state in enumerate(states, 1)], ports.take(3)
    async with AsyncExitStack() as stack:
        for node, port in zip(nodes, taken, strict=True):
            if node.state != DEAD:
                runner = web.ServerRunner(web.Server(node.answer, handler_cancellation=True), shutdown_timeout=0.01)
                await runner.setup()
                stack.push_async_callback(runner.cleanup)
                await web.TCPSite(runner, LOOPBACK, port).start()
        addresses = [f"{LOOPBACK}:{port}" for port in taken]
        yield await stack.enter_async_context(through(proxy, directory, ports, addresses, changes)), nodes


async def served_by(number, ask, path="/page/keys?prefix=a%2Fb"):
    async def is_served():
        return await ask(path, limit_s=PAGE_S) == (200, f"{number} {path}".replace("%2F", "/"))

    await eventually(is_served, PATIENCE_S, f"node {number} to serve {path}")


async def test_a_real_node_without_a_quorum_serves_the_page_beside_two_failed_ones(proxy, tmp_path, ports):
    config, [dead] = config_in(tmp_path, ports, members=3), ports.take(1)
    with socket.create_server((LOOPBACK, 0)) as frozen:
        addresses = [f"{LOOPBACK}:{frozen.getsockname()[1]}", f"{LOOPBACK}:{dead}", str(config.http_address)]
        if proxy == "nginx":
            frozen.close()  # without TLS, nginx passes only a dead node
        async with running(config, is_ready=False), through(proxy, tmp_path, ports, addresses) as ask:

            async def is_served():
                if proxy == "haproxy" and (await ask("/page/key", "POST", limit_s=PAGE_S))[0] != 503:
                    return False  # it has yet to find that no node is ready
                paths = "/", "/page/page.js", "/page/overview", "/page/keys"
                return [(await ask(path, limit_s=PAGE_S))[0] for path in paths] == [200] * 4

            await eventually(is_served, PATIENCE_S, "the page")


@pytest.mark.skipif(missing("haproxy"), reason="haproxy is not installed")
async def test_haproxy_leaves_a_node_that_freezes(tmp_path, ports):
    async with with_nodes("haproxy", tmp_path, ports, READY, READY, DEAD) as (ask, nodes):
        await served_by(1, ask, "/")
        nodes[0].state = FROZEN
        await served_by(2, ask)
        assert await ask("/page/key", "POST") == (200, "2 /page/key")
        assert [node.posts for node in nodes] == [[], ["/page/key"], []]


@pytest.mark.skipif(missing("haproxy"), reason="haproxy is not installed")
async def test_haproxy_leaves_a_node_that_has_not_loaded_its_data(tmp_path, ports):
    async with with_nodes("haproxy", tmp_path, ports, LOADING, DEAD, NO_QUORUM) as (ask, _):

        async def is_settled():
            return "No server is available" in (await ask("/page/key", "POST"))[1]

        await eventually(is_settled, PATIENCE_S)
        await served_by(3, ask)


@pytest.mark.skipif(missing("haproxy"), reason="haproxy is not installed")
async def test_haproxy_prefers_a_ready_node_and_gives_nothing_but_reads_to_another(tmp_path, ports):
    async with with_nodes("haproxy", tmp_path, ports, NO_QUORUM, READY, DEAD) as (ask, nodes):
        await served_by(2, ask)
        nodes[1].state = NO_QUORUM
        await served_by(1, ask)
        assert await ask("/status") == (200, "1 /status")
        others = [("/page/key", "POST"), ("/v3/kv/put", "POST"), ("/v3/watch", "GET")]
        assert [(await ask(*request))[0] for request in others] == [503, 404, 404]
        assert [node.posts for node in nodes] == [[], [], []]


async def test_requests_may_be_slow_and_no_post_is_sent_twice(proxy, tmp_path, ports):
    async with with_nodes(proxy, tmp_path, ports, READY, READY, READY) as (ask, nodes):
        slow = [("/page/key?slow", "POST"), ("/page/job?slow", "POST"), ("/status?slow", "GET")]
        assert await asyncio.gather(*(ask(*one) for one in slow)) == [(200, f"1 {path}") for path, _ in slow]
        crashing = ["/page/key?crash", "/page/job?crash"]
        assert [(await ask(path, "POST"))[0] for path in crashing] == [502, 502]
        received = sorted(path for node in nodes for path in node.posts)
        assert received == sorted([*crashing, "/page/key?slow", "/page/job?slow"])


@pytest.mark.skipif(missing("nginx"), reason="nginx is not installed")
async def test_a_slow_read_of_the_page_does_not_move_other_requests(tmp_path, ports):
    async with with_nodes("nginx", tmp_path, ports, READY, READY, DEAD) as (ask, _):
        assert await ask("/page/keys?slow") == (200, "1 /page/keys?slow")
        assert await ask("/page/key", "POST") == (200, "1 /page/key")


@pytest.mark.skipif(missing("nginx"), reason="nginx is not installed")
@pytest.mark.parametrize("states", [(READY, DEAD, DEAD), (DEAD, READY, DEAD)])
@pytest.mark.parametrize(("path", "status"), [("/page/value?slow", 200), ("/page/keys?busy", 503)])
async def test_nginx_keeps_the_last_node_after_it_was_slow_or_busy(states, path, status, tmp_path, ports):
    number = states.index(READY) + 1
    async with with_nodes("nginx", tmp_path, ports, *states) as (ask, nodes):
        assert await ask(path) == (status, f"{number} {path}")
        assert await ask("/") == (200, f"{number} /")
        assert await ask("/page/keys?text=a") == (200, f"{number} /page/keys?text=a")
        assert await ask("/page/login", "POST") == (200, f"{number} /page/login")
        assert (await ask("/page/key?crash", "POST"))[0] == 502
        assert nodes[number - 1].posts == ["/page/login", "/page/key?crash"]


@pytest.mark.skipif(missing("nginx"), reason="nginx is not installed")
async def test_all_workers_of_nginx_avoid_a_node_that_has_failed(tmp_path, ports, monkeypatch):
    several = proxies._SURROUNDINGS["nginx"].replace("master_process off", "worker_processes 4")
    monkeypatch.setitem(proxies._SURROUNDINGS, "nginx", several)
    spread = {";\n    server_name": " reuseport;\n    server_name"}  # otherwise one idle worker takes all connections
    async with with_nodes("nginx", tmp_path, ports, READY, READY, DEAD, changes=spread) as (ask, _):
        assert (await ask("/page/key?crash", "POST"))[0] == 502
        answers = await asyncio.gather(*(ask("/page/key", "POST") for _ in range(8)))
        assert answers == [(200, "2 /page/key")] * 8


@pytest.mark.skipif(missing("nginx"), reason="nginx is not installed")
async def test_nginx_connects_anew_for_each_request(tmp_path, ports):
    """Only a new handshake of TLS shows it that a node has frozen. An older nginx gets 1.29.7's defaults here."""
    header = "" if "proxy_set_header Connection" in shown_for("nginx") else 'proxy_set_header Connection "";'
    changes = {"}\nserver {": "keepalive 32; }\nserver {", LOCATION: f"{LOCATION} proxy_http_version 1.1; {header}"}
    async with with_nodes("nginx", tmp_path, ports, READY, DEAD, DEAD, changes=changes) as (ask, nodes):
        assert [await ask("/") for _ in range(3)] == [(200, "1 /")] * 3
        assert len(nodes[0].connections) == 3


ROUTES = ["/", "/page/page.js", "/page/keys?text=a%26b", "/page/key", "/metrics"]
METHODS = {"GET", "HEAD", "POST"}
REQUESTS = [(path, method) for path in ROUTES for method in sorted(METHODS) if method != "POST" or "/page/" in path]
PASSWORD = "auth_basic staff; auth_basic_user_file ../users;"
STAFF = {"Authorization": "Basic YW5hOnNlY3JldA=="}  # ana:secret
RULES = {
    "auth_basic": (PASSWORD, 401, METHODS),
    "deny": ("deny all;", 403, METHODS),
    "limit_except GET": (f"limit_except GET {{ {PASSWORD} }}", 401, {"POST"}),
    "limit_except POST": (f"limit_except POST {{ {PASSWORD} }}", 401, METHODS - {"POST"}),
    "if": ('if ($http_authorization = "") { return 403; }', 403, METHODS),
}
"""An operator's lines, the status that they give a stranger, and the methods that they cover."""
LOCATION = "location /paxoskv/ {"


@pytest.mark.skipif(missing("nginx"), reason="nginx is not installed")
@pytest.mark.parametrize("rule", RULES)
async def test_the_access_rules_of_nginx_cover_every_route(rule, tmp_path, ports):
    lines, refusal, covered = RULES[rule]
    (tmp_path / "users").write_text("ana:{PLAIN}secret\n")
    changes = {LOCATION: f"{LOCATION} {lines}"}
    async with with_nodes("nginx", tmp_path, ports, DEAD, READY, DEAD, changes=changes) as (ask, _):
        for path, method in REQUESTS:
            assert (await ask(path, method))[0] == (refusal if method in covered else 200), (method, path)
            if rule != "deny":
                assert await ask(path, method, headers=STAFF) == (200, "" if method == "HEAD" else f"2 {path}")
        for method in METHODS:
            assert (await ask("/v3/watch", method, headers=STAFF))[0] == 404, "no rule opens another path"


@pytest.mark.skipif(missing("nginx"), reason="nginx is not installed")
@pytest.mark.parametrize("of_the_server", ["deny all;", "auth_basic site; auth_basic_user_file /dev/null;"])
async def test_the_rules_of_the_location_replace_those_of_the_server(of_the_server, tmp_path, ports):
    (tmp_path / "users").write_text("ana:{PLAIN}secret\n")
    changes = {LOCATION: f"{of_the_server} {LOCATION} allow all; {PASSWORD}"}
    async with with_nodes("nginx", tmp_path, ports, READY, DEAD, DEAD, changes=changes) as (ask, _):
        assert [await ask(path, headers=STAFF) for path in ROUTES] == [(200, f"1 {path}") for path in ROUTES]
