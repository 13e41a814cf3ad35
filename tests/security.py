"""Runs a test with and without TLS, which changes how a connection buffers, pauses and closes."""

import asyncio
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, closing
from pathlib import Path
from ssl import SSLContext

import pytest

from paxoskv.net.tls.contexts import Files, LiveServer, server_side
from paxoskv.net.tls.handshake_throttle import TlsServer
from tests.certificates import Certificates
from tests.cluster.clusters import Cluster
from tests.support import LOOPBACK, stop_listening

LONG_TLS = [pytest.param(None, id="plain"), pytest.param("TLS", marks=pytest.mark.long)]
also_with_tls = pytest.mark.parametrize("security", [None, "TLS"], ids=["plain", "TLS"], indirect=True)
with_tls_in_long_runs = pytest.mark.parametrize("security", LONG_TLS, indirect=True)


class Security:
    """What both ends of a connection need. Without certificates, they speak plain text."""

    def __init__(self, certificates: Certificates | None = None) -> None:
        self._certificates = certificates

    def settings(self, node: int = 1) -> dict[str, Path]:
        """Return the settings of a node."""
        return self._certificates.settings(node) if self._certificates else {}

    def flags(self, node: int = 1) -> list[str]:
        """Return those settings for a command line."""
        return [f"--{name.replace('_', '-')}={file}" for name, file in self.settings(node).items()]

    def client(self) -> SSLContext | None:
        """Return a new context for a client. A client of gRPC changes the one that it gets."""
        return self._certificates and self._certificates.client()

    def server(self) -> SSLContext | None:
        """Return the context of a node."""
        return self._certificates and server_side(Files(*self.settings().values()))

    def applied_to(self, cluster: Cluster) -> Cluster:
        """Configure a cluster that has not started yet, and return it."""
        cluster.ssl = self.client()
        for node in cluster:
            node.flags += self.flags(node.number)
            node.ssl = cluster.ssl
        return cluster

    @asynccontextmanager
    async def listening(self, make: Callable[[], asyncio.Protocol]) -> AsyncIterator[int]:
        """Accept connections as a node does, until the end of the block. Yield the port."""
        sock = socket.create_server((LOOPBACK, 0))
        if context := self.server():
            with closing(TlsServer(sock, make, LiveServer(lambda: context, b"", lambda reason: None), 100)):
                yield sock.getsockname()[1]
        else:
            server = await asyncio.get_running_loop().create_server(make, sock=sock)
            try:
                yield sock.getsockname()[1]
            finally:
                await stop_listening(server)


PLAIN = Security()


def security_of(request: pytest.FixtureRequest) -> Security:
    """Return what the parameter of a fixture asks for."""
    if getattr(request, "param", None) != "TLS":
        return PLAIN
    return Security(Certificates(request.getfixturevalue("tmp_path_factory").mktemp("certificates")))


@pytest.fixture
def security(request: pytest.FixtureRequest) -> Security:
    """Plain text, unless the test has one of the marks above."""
    return security_of(request)
