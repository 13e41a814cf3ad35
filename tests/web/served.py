"""The HTTP/1 side of a `LiveNode` on virtual time: the real routes and checks, over socket pairs."""

import asyncio
import socket
from contextlib import asynccontextmanager
from typing import NamedTuple

import aiohttp
import msgspec

from paxoskv.net.tls.handshake_throttle import _NEVER_S
from paxoskv.net.tls.write_buffering import TlsTransport
from paxoskv.web.allowed_hosts import AllowedHosts
from paxoskv.web.entry_encoding import to_id
from paxoskv.web.http1 import Http1
from paxoskv.web.routes import Site
from tests.etcd.direct import ready
from tests.node.live import idle
from tests.security import PLAIN
from tests.support import LOOPBACK


class Answer(NamedTuple):
    status: int
    text: str
    headers: dict

    @property
    def json(self):
        assert self.status == 200, self.text
        return msgspec.json.decode(self.text)


class _Pairs(aiohttp.BaseConnector):
    def __init__(self, connect, tls):
        super().__init__()
        self._connect, self._tls = connect, tls

    async def _create_connection(self, *request, **options):
        sock = await self._connect()
        _, protocol = await asyncio.get_running_loop().create_connection(self._factory, sock=sock, **self._tls)
        return protocol


class _Accepted(asyncio.Protocol):
    def __init__(self, accept):
        self._accept = accept

    def connection_made(self, transport):
        transport.set_protocol(protocol := self._accept(transport))
        protocol.connection_made(transport)


class Port:
    """node: a `Direct`. http: a session with a cookie jar. has_room: for the next connections."""

    def __init__(self, node, site, server, security):
        self.node, self.site, self._server, self.has_room, self._writers = node, site, server, True, []
        self._context, self._handshakes = security.server(), []
        self._tls = {"ssl": security.client(), "server_hostname": LOOPBACK} if self._context else {}
        jar, timeout = aiohttp.CookieJar(), aiohttp.ClientTimeout()
        self.http = aiohttp.ClientSession(
            "http://localhost", connector=_Pairs(self._connect, self._tls), cookie_jar=jar, timeout=timeout
        )

    async def _connect(self):
        def accept(transport):
            self.node.backlog.add(transport)
            return self._server.accept(transport, self.has_room)

        near, far = socket.socketpair()
        serve = asyncio.get_running_loop().connect_accepted_socket
        if self._context:
            handshake = serve(
                lambda: TlsTransport(_Accepted(accept)), far, ssl=self._context, ssl_shutdown_timeout=_NEVER_S
            )
            self._handshakes.append(asyncio.create_task(handshake))
        else:
            await serve(lambda: _Accepted(accept), far)
        return near

    async def open_socket(self):
        """Return a new connection that reads only when it is told to."""
        sock = await self._connect()
        if self._context:
            return await asyncio.to_thread(self._tls["ssl"].wrap_socket, sock, server_hostname=LOOPBACK)
        return sock

    async def send(self, data):
        """Send bytes on a new connection. Return its reader and its writer."""
        reader, writer = await asyncio.open_connection(sock=await self._connect(), **self._tls)
        self._writers.append(writer)
        writer.write(data)
        return reader, writer

    async def request(self, verb, path, **options):
        async with self.http.request(verb, path, **options) as response:
            return Answer(response.status, await response.text(errors="replace"), response.headers)

    def get(self, path, **query):
        """Make a request. Bytes become ids."""
        params = {name: to_id(one) if isinstance(one, bytes) else one for name, one in query.items()}
        return self.request("GET", path, params=params)

    def post(self, path, **sent):
        document = {name: to_id(one) if isinstance(one, bytes) else one for name, one in sent.items()}
        return self.request("POST", path, json=document)

    def log_in(self, user):
        """Take the cookie of a login without a lease."""
        logins = self.site.view.logins
        cookie = logins.begin(user, self.node.machine.rights.epoch_of(user), 0, 0)
        self.http.cookie_jar.update_cookies({logins.cookie: cookie})

    async def close(self):
        await asyncio.gather(*self._handshakes)
        await self.http.close()
        for writer in self._writers:
            writer.transport.abort()
        await self._server.close()
        await idle()


@asynccontextmanager
async def port(is_open=True, wants_certificate=False, security=PLAIN):
    """Serve a node until the end of the block. is_open: it has loaded its state."""
    node = await ready()
    site = Site(None, node.api.config.etcd_version)
    if is_open:
        site.open(node.api, node.etcd)
    served = Port(node, site, await Http1.start(site, AllowedHosts([], is_local=True), wants_certificate), security)
    try:
        yield served
    finally:
        await served.close()
