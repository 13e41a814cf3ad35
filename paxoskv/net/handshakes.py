"""A port with TLS that answers one handshake a turn of the event loop, so that no crowd keeps the node from its peers.

To answer a handshake takes milliseconds, 8 with a key of RSA-4096. After a failover all clients come at once; if all of
them were answered in one turn, no heartbeat would leave for seconds, and the next leader would be deposed as well.
"""

from __future__ import annotations

import asyncio
import logging
import select
import socket
from collections import deque
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any

from paxoskv.net.tls import HANDSHAKE_TIMEOUT_S, SHUTDOWN_TIMEOUT_S, LiveServer

log = logging.getLogger(__name__)

STRANGERS_MAX = 256
"""Who may wait for the end of the handshake, on one port; it takes milliseconds (H7)."""
SILENT_MAX = 2048
"""Who may have said nothing yet; in a crowd that takes some time, since their machines have much to do as well."""
UNFINISHED_MAX = 16
"""How many may have our answer and not have finished, before the next has to wait for them."""
SLOW_S = 0.01
"""But no longer than this, since they may be far away, or never finish."""
ACCEPTS_A_TURN = 32
PAUSE_S = 0.05
"""How long nobody is accepted when there is no place; meanwhile the system keeps who comes."""
HALF_A_HELLO_S = 0.01
"""How soon it is looked whether the rest of a hello has come."""
_HANDSHAKE = 0x16
_HEAD_BYTES, _RECORD_BYTES_MAX = 5, 5 + (1 << 14)


class TlsServer:
    """Serves connections of `sock`, which is bound, until `close`.

    make: called for each one whose handshake was done. has_room: whether a stranger may take another file descriptor.
    timeout_s: for a handshake.
    on_connected: told of each one that stands.
    """

    def __init__(
        self,
        sock: socket.socket,
        make: Callable[[], asyncio.BaseProtocol],
        tls: LiveServer,
        backlog: int,
        has_room: Callable[[], bool] = lambda: True,
        on_connected: Callable[[asyncio.BaseTransport], None] = lambda transport: None,
        timeout_s: float = HANDSHAKE_TIMEOUT_S,
    ) -> None:
        self._sock = sock
        self._make = make
        self._tls = tls
        self._has_room = has_room
        self._timeout_s = timeout_s
        self._on_connected = on_connected
        self._loop = asyncio.get_running_loop()
        self._silent: dict[socket.socket, asyncio.TimerHandle] = {}
        self._greeted: deque[socket.socket] = deque()
        self._tasks: set[asyncio.Task[None]] = set()
        self._answering: asyncio.Task[None] | None = None
        self._is_open = True
        sock.setblocking(False)
        sock.listen(backlog)
        self._loop.add_reader(sock, self._accept)

    def close(self) -> None:
        """Take nobody any more; connections that stand go on."""
        if not self._is_open:
            return
        self._is_open = False
        self._loop.remove_reader(self._sock)
        self._sock.close()
        for stranger in list(self._silent):
            self._drop(stranger)
        while self._greeted:
            self._greeted.popleft().close()
        for task in self._tasks:
            task.cancel()

    def _accept(self) -> None:
        """Take who waits, but not more than can be answered soon."""
        for _ in range(ACCEPTS_A_TURN):
            if len(self._greeted) + len(self._tasks) >= STRANGERS_MAX:
                return self._pause()
            try:
                stranger, _ = self._sock.accept()
            except (BlockingIOError, InterruptedError, ConnectionError):
                return None
            except OSError as error:
                log.warning("cannot accept connections right now", extra={"reason": str(error)})
                return self._pause()
            if not self._has_room():
                if not self._silent:
                    stranger.close()
                    continue
                self._drop(next(iter(self._silent)))
            stranger.setblocking(False)
            self._silent[stranger] = self._loop.call_later(self._timeout_s, self._drop, stranger)
            self._loop.add_reader(stranger, self._hear, stranger)
            if len(self._silent) > SILENT_MAX:  # of those who say nothing, the one that waited longest goes
                self._drop(next(iter(self._silent)))
        return None

    def _pause(self) -> None:
        self._loop.remove_reader(self._sock)
        self._loop.call_later(PAUSE_S, self._go_on)

    def _go_on(self) -> None:
        if self._is_open:
            self._loop.add_reader(self._sock, self._accept)

    def _drop(self, stranger: socket.socket) -> None:
        self._silent.pop(stranger).cancel()
        self._loop.remove_reader(stranger)
        stranger.close()

    def _hear(self, stranger: socket.socket) -> None:
        """Somebody has said something: a whole hello, a part of one, or that they leave."""
        if stranger not in self._silent:
            return
        self._loop.remove_reader(stranger)
        try:
            said = stranger.recv(_RECORD_BYTES_MAX, socket.MSG_PEEK)
        except OSError:
            said = b""
        if not said:
            self._drop(stranger)
        elif _is_whole(said):
            self._silent.pop(stranger).cancel()
            self._greeted.append(stranger)
            if self._answering is None:
                self._answering = self._spawn(self._answer())
        else:
            self._loop.call_later(HALF_A_HELLO_S, self._hear_again, stranger)

    def _hear_again(self, stranger: socket.socket) -> None:
        if stranger in self._silent:
            self._loop.add_reader(stranger, self._hear, stranger)

    async def _answer(self) -> None:
        """Answer one hello after the other, with a turn of the event loop for everything else in between.

        What the other side says then takes as long again, and many may say it within one turn.
        """
        unfinished: dict[asyncio.Task[None], None] = {}
        try:
            while self._greeted:
                stranger = self._greeted.popleft()
                if _has_left(stranger):
                    stranger.close()
                    continue
                answered = self._tls.next_answer()
                handshake = self._spawn(self._shake_hands(stranger))
                await asyncio.wait([answered, handshake], return_when=asyncio.FIRST_COMPLETED)
                unfinished[handshake] = None
                if len(unfinished) > UNFINISHED_MAX:
                    await asyncio.wait(unfinished, timeout=SLOW_S, return_when=asyncio.FIRST_COMPLETED)
                    done = [task for task in unfinished if task.done()] or [next(iter(unfinished))]
                    for task in done:
                        del unfinished[task]
        finally:
            self._answering = None

    async def _shake_hands(self, stranger: socket.socket) -> None:
        with suppress(OSError):  # as which TLS and the network fail: the other side was told, and so was the log
            transport, _ = await self._loop.connect_accepted_socket(
                self._make,
                stranger,
                ssl=self._tls,
                ssl_handshake_timeout=self._timeout_s,
                ssl_shutdown_timeout=SHUTDOWN_TIMEOUT_S,
            )
            self._on_connected(transport)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work, name="handshake")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task


def _is_whole(said: bytes) -> bool:
    """Whether there is enough to answer: a whole record of TLS, or what is no TLS at all."""
    if said[0] != _HANDSHAKE:
        return True
    return len(said) >= _HEAD_BYTES and len(said) >= _HEAD_BYTES + int.from_bytes(said[3:_HEAD_BYTES], "big")


def _has_left(stranger: socket.socket) -> bool:
    """Whether the other side has hung up meanwhile: an answer would be for nobody, and take others their time."""
    poll = select.poll()
    poll.register(stranger, select.POLLRDHUP)
    return bool(poll.poll(0))
