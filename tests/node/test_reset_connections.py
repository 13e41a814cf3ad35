"""A connection that is reset at once ends only itself, although macOS refuses every socket option on it (H1)."""

import asyncio
import errno
import os
import select
import socket
import ssl
import struct
from contextlib import suppress
from dataclasses import replace

import pytest

from paxoskv import aio
from paxoskv.grpc.http2 import PREFACE
from paxoskv.node.settings import parse_address
from paxoskv.web.server import http_port
from tests.nodes import PATIENCE_S, Running, config_in
from tests.security import (
    also_with_tls,
    security as security,
)
from tests.support import LOOPBACK, eventually

pytestmark = [pytest.mark.core, pytest.mark.linux]

REQUEST = b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n"


class MacOs:
    """Lets `setsockopt` fail as it does on macOS. refused: how often it has failed."""

    def __init__(self, monkeypatch):
        self.refused, self.is_dead = 0, is_reset
        real = socket.socket.setsockopt

        def setsockopt(sock, *arguments):
            if self.is_dead(sock):
                self.refused += 1
                raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))
            real(sock, *arguments)

        monkeypatch.setattr(socket.socket, "setsockopt", setsockopt)


def is_reset(sock):
    both = select.POLLRDHUP | select.POLLHUP
    poll = select.poll()
    poll.register(sock, both)
    return any(events & both == both for _, events in poll.poll(0))


def is_connected(sock):
    with suppress(OSError):
        return bool(sock.getpeername())
    return False


async def reset(address, context, words):
    """Connect, send some words, and reset the connection before the node, which shares this loop, has set it up.

    With TLS, the words travel with the end of the handshake.
    """
    with socket.create_connection(parse_address(address), PATIENCE_S) as sock:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        tls = context.wrap_bio(incoming, outgoing, server_hostname=LOOPBACK) if context else outgoing
        while context and not has_shaken_hands(tls):
            sock.sendall(outgoing.read())
            incoming.write(await asyncio.to_thread(sock.recv, 1 << 16))
        if words:
            tls.write(words)
        sock.sendall(outgoing.read())


def has_shaken_hands(tls):
    with suppress(ssl.SSLWantReadError):
        tls.do_handshake()
        return True
    return False


async def probe(address, context):
    """Return the first line of the answer to an HTTP request."""
    sock = socket.socket()  # asyncio sets no option of its own on this one
    sock.connect(parse_address(address))
    reader, writer = await asyncio.open_connection(sock=sock, ssl=context, server_hostname=context and LOOPBACK)
    writer.write(REQUEST)
    try:
        return await asyncio.wait_for(reader.readline(), PATIENCE_S)
    finally:
        writer.close()
        await writer.wait_closed()


@also_with_tls
@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
def test_a_node_and_its_client_outlive_resets_on_every_port(loop, security, tmp_path, ports, monkeypatch, caplog):
    http = f"{LOOPBACK}:{ports.take(1)[0]}"
    config = replace(config_in(tmp_path, ports), listen_http=http, **security.settings())
    macos, context = MacOs(monkeypatch), security.client()

    async def story():
        async with Running(config, [http_port]) as node:
            for address in (config.listen_client, config.listen_peer, http):
                for words in (b"", REQUEST, PREFACE):
                    before = macos.refused
                    await reset(address, context, words)
                    await eventually(lambda before=before: macos.refused > before or node.task.done())
                await reset(address, None, b"")
            # A reset just after dialling, or just before aiohttp takes over, cannot be timed. So all options fail now.
            macos.is_dead = is_connected
            assert await probe(http, context) == b"HTTP/1.1 200 OK\r\n"
            async with aio.connect(config.listen_client, ssl=context, timeout_s=PATIENCE_S) as kv:
                await kv.put("k", "v")
                assert (await kv.get("k")).value == b"v"

    pytest.importorskip(loop).run(story())
    assert [record.message for record in caplog.records if record.levelname == "ERROR"] == []
