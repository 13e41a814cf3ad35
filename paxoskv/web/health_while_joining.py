"""The HTTP port of a node that is waiting to join. It reports the node as live but not ready."""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

from aiohttp import web

from paxoskv.internal import memory_budget
from paxoskv.internal.upload_budget import Uploads
from paxoskv.net.tls.contexts import BadCertificates, Files, LiveServer, server_side
from paxoskv.net.tls.handshake_throttle import TlsServer
from paxoskv.node.config import NO_HTTP, is_loopback
from paxoskv.node.runtime.ports import bind
from paxoskv.node.settings import parse_address
from paxoskv.web.allowed_hosts import AllowedHosts
from paxoskv.web.health import Check, report
from paxoskv.web.http1 import Http1
from paxoskv.web.server import serving

WAITS = "the node is waiting to join the cluster: see its log"


@asynccontextmanager
async def waiting_port(values: Mapping[str, Any]) -> AsyncIterator[None]:
    """Answer probes until the block ends, if listen_http is set. The default port needs the node's number.

    values: settings by field name. Raises: NodeFailure if the port cannot be opened.
    """
    address = values.get("listen_http", "")
    if address in ("", NO_HTTP):
        yield
        return
    host = parse_address(address).host
    ca, cert, key = (values.get(name) for name in ("tls_ca", "tls_cert", "tls_key"))
    credentials = None if ca is None or cert is None or key is None else _Presented(Files(ca, cert, key))
    hosts = AllowedHosts([host, *values.get("http_hosts", "").split(",")], is_local=is_loopback(host))
    start = partial(Http1.start, _Site(), hosts, wants_certificate=False)
    async with serving(start, await bind(address, "HTTP"), credentials):
        yield


class _Site:
    """The routes of a node that has not joined yet."""

    def __init__(self) -> None:
        self.uploads = Uploads(memory_budget.BYTES_MIN)

    def is_stranger(self, headers: Mapping[str, str]) -> bool:
        """No route needs a login."""
        return False

    async def close(self) -> None:
        """Nothing is open."""

    def routes(self) -> Iterable[web.RouteDef]:
        """Return the routes."""
        return [web.get("/livez", self._livez), web.get("/{path:.*}", self._not_ready)]

    async def _livez(self, request: web.Request) -> web.Response:
        return web.Response(text=report("livez", [Check("event_loop", True)], "verbose" in request.query)[1])

    async def _not_ready(self, request: web.Request) -> web.Response:
        return web.Response(status=503, text=report("readyz", [Check("joined", False, WAITS)], True)[1])


class _Presented:
    """Serves TLS without checking the certificate, because the node has no number yet. Its files may appear later."""

    def __init__(self, files: Files) -> None:
        self._files = files

    def serve(
        self,
        whom: str,
        plain_answer: bytes,
        sock: socket.socket,
        make: Callable[[], asyncio.BaseProtocol],
        backlog: int,
    ) -> TlsServer:
        return TlsServer(sock, make, LiveServer(self._context, plain_answer, lambda reason: None), backlog)

    def _context(self) -> ssl.SSLContext:
        try:
            return server_side(self._files, ssl.CERT_NONE)
        except BadCertificates as error:
            raise OSError(str(error)) from None  # an OSError fails the handshake
