"""Reaching a host by its name: the lookup, then its addresses, then TLS, each with a limit of its own (RFC 8305).

Name servers are slow, names have addresses that answer nothing, and lines take their time. None of that may keep two
healthy nodes apart. So a step that took too long gets more time at the next try, and a lookup is never given up: its
answer counts whenever it comes.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from ipaddress import ip_address
from typing import Any, NamedTuple, TypeVar

from paxoskv.net.patience import Patience

T = TypeVar("T")

PATIENCE_S_MIN = 1.0
PATIENCE_S_MAX = 5.0
"""What one step may take, at first and after many tries."""
ANSWER_S_MAX = 15.0
"""The same for answers on a connection that stands: something near us may have taken it for a host that is far away. So
long a listener waits for a peer, too."""
NEXT_ADDRESS_S = 0.25
"""How long an address may keep silent before the next one is tried beside it (RFC 8305, section 5)."""
FORMER_ANSWER_S = 0.5
"""How long a lookup may take before what the last one has found is used."""


class Target(NamedTuple):
    """One address of a host, as sockets take it."""

    family: int
    address: tuple[Any, ...]


class Dialler:
    """Connects to a host and port, as often as somebody asks, and learns from what came of it.

    tls: how; None for plain text.
    """

    def __init__(self, host: str, port: int, tls: ssl.SSLContext | None = None) -> None:
        self._patience_s = PATIENCE_S_MIN
        self.host = host
        self.port = port
        self._tls = tls
        self._lookup: asyncio.Future[list[Target]] | None = None
        self._known: list[Target] = []
        self._silent: Target | None = None

    async def connect(self, make: Callable[[], asyncio.Protocol], answer_s: float = 0.0) -> None:
        """Connect; the protocol is told when the connection stands.

        answer_s: what the answer in TLS may take at least, once there is a connection.

        Raises: TimeoutError, after which the next try is more patient; ConnectionRefusedError, if nobody listens at any
        address of the host; any other OSError.
        """
        targets, is_new = await self._look_up()
        if self._silent in targets:  # it has taken a connection, and nothing came of that
            targets = [*(target for target in targets if target != self._silent), self._silent]
        try:
            sock, target = await self.step("it does not answer", _first_of(targets), at_most_s=PATIENCE_S_MAX)
        except ConnectionRefusedError as error:
            if is_new:
                raise
            raise ConnectionError("connection refused at the last known address of its host name") from error
        self._silent = target
        named: dict[str, Any] = {} if self._tls is None else {"server_hostname": self.host}
        connecting = asyncio.get_running_loop().create_connection(make, sock=sock, ssl=self._tls, **named)
        await self.step("it accepts connections but does not answer the TLS handshake", connecting, answer_s)

    async def step(
        self, problem: str, work: Awaitable[T], at_least_s: float = 0.0, at_most_s: float = ANSWER_S_MAX
    ) -> T:
        """Do a part of what it takes to connect, in a time that doubles whenever it was too short.

        Raises: TimeoutError, with the `problem`.
        """
        try:
            async with Patience(max(at_least_s, min(at_most_s, self._patience_s))):
                return await work
        except TimeoutError:
            self._patience_s = min(ANSWER_S_MAX, self._patience_s * 2)
            raise TimeoutError(problem) from None

    def on_answer(self) -> None:
        """All steps were done, those of the caller too."""
        self._patience_s = PATIENCE_S_MIN
        self._silent = None

    async def _look_up(self) -> tuple[list[Target], bool]:
        """Return the addresses of the host, and whether that is the newest word; former ones if that takes long.

        Raises: OSError; TimeoutError, while the answer to the first lookup is on its way.
        """
        if numeric := _numeric(self.host, self.port):
            return numeric, True
        if self._lookup is None:
            self._lookup = _in_thread(lambda: _resolve(self.host, self.port))
        lookup = self._lookup
        await asyncio.wait([lookup], timeout=FORMER_ANSWER_S if self._known else self._patience_s)
        if lookup.done():
            if self._lookup is lookup:  # nobody else who connects through this has seen the answer yet
                self._lookup = None
            if not self._known or lookup.exception() is None:
                self._known = lookup.result()
                return self._known, True
        if not self._known:
            raise TimeoutError("its host name is still being looked up: the name server is slow")
        return self._known, False


async def look_up(host: str, port: int) -> list[Target]:
    """Return the addresses of a host; the event loop goes on meanwhile, however slow the name server is.

    Raises: OSError.
    """
    return _numeric(host, port) or await _in_thread(lambda: _resolve(host, port))


def _numeric(host: str, port: int) -> list[Target]:
    """Return the address that `host` is, nothing if it is a name."""
    try:
        ip_address(host)
    except ValueError:
        return []
    return _resolve(host, port)


def _resolve(host: str, port: int) -> list[Target]:
    """Ask the system for the addresses of a name; it may take its time. Raises: OSError."""
    try:
        return _targets(socket.getaddrinfo(host, port, type=socket.SOCK_STREAM))
    except ValueError as error:  # members are whoever the log names (P35)
        raise OSError(f"{host!r:.300} cannot be the name of a host: {error}") from error


def _targets(found: list[Any]) -> list[Target]:
    """Return what was found with the families in turn, the system's favourite first (RFC 8305, section 4)."""
    targets = [Target(family, address) for family, _, _, _, address in found]
    first = [target for target in targets if target.family == targets[0].family]
    others = [target for target in targets if target.family != targets[0].family]
    pairs = [target for pair in zip(first, others, strict=False) for target in pair]
    return [*pairs, *first[len(others) :], *others[len(first) :]]


def _in_thread(work: Callable[[], list[Target]]) -> asyncio.Future[list[Target]]:
    """Begin blocking work that nobody can cancel, in a thread of its own for which the end of the process never waits.

    An event loop would do a few lookups at a time, and those of a dead name would hold up all others.
    """
    loop = asyncio.get_running_loop()
    outcome: asyncio.Future[list[Target]] = loop.create_future()
    outcome.add_done_callback(_look_at)

    def report(settle: Callable[[Any], None], what: object) -> None:
        with suppress(RuntimeError):  # the loop has ended meanwhile
            loop.call_soon_threadsafe(settle, what)

    def run() -> None:
        try:
            found = work()
        except OSError as error:
            report(outcome.set_exception, error)
        else:
            report(outcome.set_result, found)

    try:
        threading.Thread(target=run, name="lookup", daemon=True).start()
    except RuntimeError as error:  # the system has no more threads for us just now
        outcome.set_exception(OSError(f"no lookup: {error}"))
    return outcome


def _look_at(outcome: asyncio.Future[list[Target]]) -> None:
    """Perhaps nobody wants to know it any more."""
    if not outcome.cancelled():
        outcome.exception()


async def _first_of(targets: list[Target]) -> tuple[socket.socket, Target]:
    """Return a connection to the first address that takes one; a silent one does not hold up those after it.

    Raises: ConnectionRefusedError, if nobody listens at any of them; another OSError, if some failed otherwise.
    """
    waiting, errors = list(targets), list[OSError]()
    trying: dict[asyncio.Task[socket.socket], Target] = {}
    try:
        while waiting or trying:
            if waiting:
                target = waiting.pop(0)
                trying[asyncio.create_task(_connect(target))] = target
            pause_s = NEXT_ADDRESS_S if waiting else None
            done, _ = await asyncio.wait(trying, timeout=pause_s, return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                target = trying.pop(task)
                error = task.exception()
                if error is None:
                    return task.result(), target
                if not isinstance(error, OSError):
                    raise error
                errors.append(error)
        raise next((error for error in errors if not isinstance(error, ConnectionRefusedError)), errors[0])
    finally:
        for task in trying:
            task.add_done_callback(_close_unused)
            task.cancel()


def _close_unused(task: asyncio.Task[socket.socket]) -> None:
    if not task.cancelled() and task.exception() is None:
        task.result().close()


async def _connect(target: Target) -> socket.socket:
    sock = socket.socket(target.family, socket.SOCK_STREAM)
    try:
        sock.setblocking(False)
        await asyncio.get_running_loop().sock_connect(sock, target.address)
        if sock.getsockname() == sock.getpeername():
            # Nobody listened, and the system gave us the very port that we dialled: such a socket is its own other end.
            raise ConnectionRefusedError("nobody listens there")
    except BaseException:
        sock.close()
        raise
    return sock
