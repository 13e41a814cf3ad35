"""A connection ends when its remote certificate becomes invalid, on every event loop that nodes use."""

from __future__ import annotations

import asyncio
import socket
import ssl
import time
from collections.abc import Callable, Coroutine
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import uvloop

from paxoskv.net.stream import FrameStream
from paxoskv.net.tls.contexts import Files, LiveServer, client_side, explain, server_side
from paxoskv.net.tls.handshake_throttle import TlsServer
from paxoskv.node.runtime.tls_revalidation import CLOSED_AT_ONCE_MIN, TlsConnections
from tests.certificates import Certificates
from tests.support import LOOPBACK, eventually

DAY_S = 86_400


class Ear(FrameStream):
    """A connection that only reports why it ends."""

    def on_payload(self, payload: bytes) -> None:
        raise AssertionError("nobody says anything")

    def on_closed(self, reason: str) -> None:
        pass

    def refusal(self, reason: str) -> bytes:
        return reason.encode()


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_a_connection_ends_with_its_certificate_or_with_the_authority(
    run: Callable[[Coroutine[Any, Any, None]], None], tmp_path: Path
) -> None:
    good = Certificates(tmp_path).good
    own = Files(good / "ca.pem", good / "node-1.pem", good / "node-1.key")
    client = client_side(Files(good / "ca.pem", good / "client-ana.pem", good / "client-ana.key"))

    async def story() -> None:
        context, later = server_side(own), server_side(own)
        now_s = time.time()
        tracked = TlsConnections([context], lambda: now_s)
        sock = socket.create_server((LOOPBACK, 0))
        live = LiveServer(lambda: context, b"", lambda reason: None)
        server = TlsServer(sock, lambda: Ear(1000), live, 100, on_connected=tracked.add)

        writers: list[asyncio.StreamWriter] = []

        async def connect() -> asyncio.StreamReader:
            before = len(tracked)
            reader, writer = await asyncio.open_connection(*sock.getsockname(), ssl=client)
            writers.append(writer)  # Python closes the connection of an unreferenced writer
            await eventually(lambda: len(tracked) > before, what="a connection that is looked after")
            return reader

        first = await connect()
        tracked.look()
        assert len(tracked) == 1

        now_s += 11 * DAY_S
        tracked.look()
        assert b"its certificate has expired" in await first.read()

        now_s -= 11 * DAY_S
        second = await connect()
        tracked.renew([later], withdraws=False)
        tracked.look()
        assert len(tracked) == 1
        tracked.renew([later], withdraws=True)
        tracked.look()
        assert b"the trusted authorities have changed" in await second.read()
        for writer in writers:
            writer.close()
        server.close()

    run(story())


def test_connections_with_expired_certificates_are_closed_in_batches() -> None:
    """All of them come back at once, and each handshake costs milliseconds."""

    class Standing(asyncio.Transport):
        is_open = True

        def get_extra_info(self, name: str, default: object = None) -> object:
            return {"notAfter": "Jan  5 09:34:43 2018 GMT"} if name == "peercert" else default

        def get_protocol(self) -> asyncio.BaseProtocol:
            return asyncio.Protocol()

        def is_closing(self) -> bool:
            return not self.is_open

        def close(self) -> None:
            self.is_open = False

    tracked, crowd = TlsConnections([]), [Standing() for _ in range(250)]
    for one in crowd:
        tracked.add(one)
    left = []
    for _ in range(3):
        tracked.look()
        left.append(sum(one.is_open for one in crowd))
    assert left == [250 - CLOSED_AT_ONCE_MIN, 250 - 2 * CLOSED_AT_ONCE_MIN, 0]


def test_a_resumed_session_of_tls_1_2_ends_with_its_certificate(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """OpenSSL checks no certificate on resumption, and caches these sessions even with tickets disabled."""
    good = Certificates(tmp_path).good
    server = server_side(Files(good / "ca.pem", good / "node-1.pem", good / "node-1.key"))
    client = client_side(Files(good / "ca.pem", good / "client-ana.pem", good / "client-ana.key"))
    client.maximum_version = ssl.TLSVersion.TLSv1_2

    def connect(session: ssl.SSLSession | None) -> ssl.SSLObject:
        to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
        dialling = client.wrap_bio(to_client, to_server, server_hostname=LOOPBACK, session=session)
        serving = server.wrap_bio(to_server, to_client, server_side=True)
        for side in (dialling, serving) * 2:
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
        standing.append(serving)
        return dialling

    standing: list[ssl.SSLObject] = []  # the session of a connection that was cut is forgotten
    session = connect(None).session
    assert connect(session).session_reused, "nginx and curl do so, and save time by it"
    later_s = time.time() + 11 * DAY_S
    monkeypatch.setattr(time, "time", lambda: later_s)
    with pytest.raises(ssl.SSLError) as caught:
        connect(session)
    assert explain(caught.value) == "the certificate has expired"
