"""The HTTP port of a node: it opens before the node loads its state, and closes after the node has ended."""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from functools import partial
from typing import Protocol

from aiohttp import web
from aiohttp.typedefs import Handler, Middleware

from paxoskv.etcd.api import Api
from paxoskv.grpc.server import ServerConnection
from paxoskv.net.handshakes import TlsServer
from paxoskv.node.config import NodeConfig, is_loopback
from paxoskv.node.credentials import Credentials
from paxoskv.node.exits import USAGE, NodeFailure
from paxoskv.node.host import has_files_left
from paxoskv.node.ports import bind, cannot_listen
from paxoskv.node.server import BACKLOG, Node
from paxoskv.node.settings import parse_address
from paxoskv.web.allowed_hosts import AllowedHosts
from paxoskv.web.gateway import Gateway
from paxoskv.web.page import BODY_BYTES_MAX
from paxoskv.web.seen import Seen
from paxoskv.web.site import Site
from paxoskv.web.switch import Switch

log = logging.getLogger(__name__)

CONNECTIONS_MAX = 4096
"""With HTTP/1. Those with gRPC are bounded by the setting connections_max."""
IDLE_S = 75.0
"""A connection that has asked for nothing for so long is closed, also one that never finishes its question."""
END_S = 0.2
"""For so long answers may go on when the node has ended; a watch would for ever."""

WANTS_TLS = b"""HTTP/1.1 400 Bad Request\r
Content-Type: text/plain\r
Connection: close\r
\r
this port speaks TLS: write https:// in front of its address
"""
"""The last words to somebody who speaks plain text to a port with TLS."""

OPEN = ("/livez", "/readyz", "/health", "/metrics")
"""What anybody may know who reaches the port: those who probe a node have no certificate."""

ETCD_IS_OFF = "paxoskv: etcd's API is switched off on this node: set etcd_api to on (--etcd-api on)"

HEADERS = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Cache-Control": "no-cache",
    "Server": "paxoskv",
}


@asynccontextmanager
async def http_port(config: NodeConfig, credentials: Credentials | None) -> AsyncIterator[Callable[[Node], None]]:
    """Serve HTTP until the block ends; gives what has to be called with the node once it serves its clients.

    credentials: what it serves with; without any it speaks plain text.
    Raises: NodeFailure, if a port that was asked for cannot be had.
    """
    address, site = config.http_address, Site()
    sock = None if address is None else await _listen(address, config)
    if address is None or sock is None:
        yield lambda node: None
        return

    url = f"{'http' if credentials is None else 'https'}://{address}/"

    api: Api | None = None

    def open_site(node: Node) -> None:
        nonlocal api
        api = Api(node, "" if config.etcd_url else ETCD_IS_OFF)
        node.parts.mesh.handshake.etcd_urls[config.node] = config.etcd_url
        site.gateway = Gateway(api)
        node.status.gauges["http"] = lambda: url
        site.seen = Seen(node, config, None if credentials is None else credentials.asking)

    wants_certificate = credentials is not None and config.tls_client_auth == "required"

    def accept_grpc(transport: asyncio.Transport) -> asyncio.Protocol | None:
        if wants_certificate and not transport.get_extra_info("peercert"):
            log.warning("connection refused", extra={"port": "for gRPC", "reason": "the client has no certificate"})
            return None
        if api is None or api.grpc.is_leaving or len(api.grpc.connections) >= config.connections_max:
            return None
        return ServerConnection(api.grpc)

    async with serving(site, sock, guard(_allowed_hosts(config, address), wants_certificate), credentials, accept_grpc):
        log.info("serving HTTP", extra={"address": address})
        try:
            yield open_site
        finally:
            if api is not None:
                await api.close()


async def _listen(address: str, config: NodeConfig) -> socket.socket | None:
    """Return a socket that listens, None if the port is taken that nobody has asked for. Raises: NodeFailure."""
    try:
        if address in (config.listen_client, config.listen_peer):
            raise NodeFailure(USAGE, f"cannot listen on {address} for HTTP: it is another port of this node")
        sock = await bind(address, "HTTP")
        try:
            sock.listen()
        except OSError as error:  # somebody else has bound it too, and was faster to listen
            sock.close()
            raise cannot_listen(address, "HTTP", error) from error
    except NodeFailure as failure:
        if config.listen_http:
            raise
        log.warning("no HTTP port: choose one with listen_http (--listen-http)", extra={"reason": str(failure)})
        return None
    return sock


def _allowed_hosts(config: NodeConfig, address: str) -> AllowedHosts:
    """Return how this node may be called: as its operator calls it, and no other way."""
    own = config.cluster.get(config.node, config.listen_peer)
    known = [
        parse_address(text)[0] for text in (address, config.advertise_client, config.advertise_http or address, own)
    ]
    return AllowedHosts([*known, *config.http_hosts.split(",")], is_local=is_loopback(parse_address(address)[0]))


class Answers(Protocol):
    """What is answered; see `Site`."""

    def routes(self) -> Iterable[web.RouteDef]: ...

    async def close(self) -> None: ...


class Serves(Protocol):
    """What opens a port with TLS; see `Credentials`."""

    def serve(
        self, whom: str, plain_answer: bytes, sock: socket.socket, make: Callable[[], asyncio.Protocol], backlog: int
    ) -> TlsServer: ...


@asynccontextmanager
async def serving(
    site: Answers,
    sock: socket.socket,
    guard: Middleware,
    credentials: Serves | None,
    accept_grpc: Callable[[asyncio.Transport], asyncio.Protocol | None] = lambda transport: None,
) -> AsyncIterator[None]:
    """Answer on a socket until the block ends."""
    app = web.Application(middlewares=[guard], client_max_size=BODY_BYTES_MAX)
    app.on_response_prepare.append(_add_headers)
    app.add_routes(site.routes())
    runner = web.AppRunner(
        app, handler_cancellation=True, access_log=None, keepalive_timeout=IDLE_S, shutdown_timeout=END_S
    )
    await runner.setup()
    handler = runner.server
    assert handler is not None, "it was set up"

    undecided: set[Switch] = set()
    accept = partial(
        Switch,
        lambda transport, is_grpc: accept_grpc(transport) if is_grpc else handler(),
        undecided,
        lambda: len(undecided) + len(handler.connections) < CONNECTIONS_MAX and has_files_left(),
    )

    server: asyncio.AbstractServer | TlsServer
    if credentials is None:
        server = await asyncio.get_running_loop().create_server(accept, sock=sock, backlog=BACKLOG)
    else:
        server = credentials.serve("probes", WANTS_TLS, sock, accept, BACKLOG)
    try:
        yield
    finally:
        server.close()
        for connection in list(undecided):
            connection.transport.abort()
        await site.close()
        await runner.cleanup()


def guard(hosts: AllowedHosts, wants_certificate: bool) -> Middleware:
    """Return what every request passes.

    wants_certificate: of whoever asks for more than what `OPEN` names, as clients need one too.
    """

    @web.middleware
    async def middleware(request: web.Request, handler: Handler) -> web.StreamResponse:
        is_probe = request.path in OPEN and "Host" not in request.headers  # browsers always send one, HAProxy does not
        refusal = None if is_probe else hosts.refusal(request.headers)
        if refusal is not None:
            return web.Response(status=403, text=f"refused: {refusal}\n")
        if wants_certificate and request.path not in OPEN and not request.get_extra_info("peercert"):
            return web.Response(status=403, text=f"refused: without a certificate only {', '.join(OPEN)} answer\n")
        try:
            return await handler(request)
        except web.HTTPException:
            raise
        except Exception as error:
            log.error("a request nobody foresaw: please report this", extra={"path": request.path}, exc_info=error)
            return web.Response(
                status=500, text=f"an error of ours, {type(error).__name__}: see the log\n", headers=HEADERS
            )

    return middleware


async def _add_headers(request: web.Request, response: web.StreamResponse) -> None:
    response.headers.update(HEADERS)
