"""The node's connections to the workers of its application. The node stops when no worker is left."""

from __future__ import annotations

import logging
import os
import selectors
import signal
import socket
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from paxoskv.embedded.control import GREETING, SOCKET_NAME, STAYS, STOP_S, Greeting, to_json
from paxoskv.launcher.detached import lives
from paxoskv.node.runtime.exits import BUG

log = logging.getLogger(__name__)

RELOAD_S = 30.0
"""How long the node waits for a new worker while the master of the old ones lives. It is gunicorn's boot timeout."""
_LOOK_S = 0.05
_STDERR = 2


class Workers:
    """Serves the connections in a thread, because the process runs several event loops one after the other.

    listener: the socket in `directory`. The first worker is connected as standard error.
    on_absent, on_present: called in that thread when a reload has left no worker, and when a worker connects.
    """

    def __init__(self, listener: socket.socket, directory: Path) -> None:
        self.on_absent: Callable[[], None] = lambda: None
        self.on_present: Callable[[], None] = lambda: None
        self._listener = listener
        self._file = directory / SOCKET_NAME
        self._inode = _inode(self._file)
        self._selector = selectors.DefaultSelector()
        self._lock = threading.Lock()  # for the next two fields
        self._connections: list[socket.socket] = []
        self._greeting = b""
        self._master = 0
        listener.setblocking(False)
        self._selector.register(listener, selectors.EVENT_READ)
        self._add(socket.socket(fileno=os.dup(_STDERR)))
        threading.Thread(target=self._run, name="workers", daemon=True).start()

    def greet(self, greeting: Greeting) -> None:
        """Let all present and future workers go on. Only the first call counts."""
        with self._lock:
            if not self._greeting:
                self._greeting = GREETING + to_json(greeting).encode()
                for connection in self._connections:
                    _send(connection, self._greeting)

    def remove_socket(self) -> None:
        """Remove the socket's file, which would trip up programs that copy the directory."""
        if _inode(self._file) == self._inode:  # the directory may have been replaced, and have another node by now
            with suppress(OSError):
                self._file.unlink()

    def _run(self) -> None:
        try:
            self._serve()
            log.info("the application has ended")
        except Exception:
            log.critical("cannot serve the application's workers", exc_info=True)
        self.remove_socket()
        self._listener.close()
        os.kill(os.getpid(), signal.SIGTERM)
        time.sleep(STOP_S)
        os._exit(BUG)

    def _serve(self) -> None:
        """Return when no worker is left and none is expected. The last worker's connection stays open."""
        end_s = 0.0
        while self._connections or (self._master_lives and time.monotonic() < end_s):
            for key, _ in self._selector.select(None if self._connections else _LOOK_S):
                assert isinstance(key.fileobj, socket.socket), "only sockets are registered"
                if key.fileobj is self._listener:
                    self._accept()
                elif not self._hear(key.fileobj):
                    if len(self._connections) == 1:
                        if not self._master_lives:
                            return
                        # The master may be stopping instead, and the end of its container would kill this node.
                        self.on_absent()
                        end_s = time.monotonic() + RELOAD_S
                    self._dismiss(key.fileobj)

    @property
    def _master_lives(self) -> bool:
        return bool(self._master) and lives(self._master)

    def _accept(self) -> None:
        try:
            connection, _ = self._listener.accept()
        except OSError as error:
            log.warning("cannot accept a worker", extra={"reason": str(error)})
            time.sleep(_LOOK_S)
            return
        self._add(connection)
        self.on_present()

    def _add(self, connection: socket.socket) -> None:
        connection.setblocking(True)
        self._selector.register(connection, selectors.EVENT_READ)
        with self._lock:
            if self._greeting:
                _send(connection, self._greeting)
            self._connections.append(connection)
            self._direct_log()

    def _hear(self, connection: socket.socket) -> bool:
        """Read from a worker, and return whether it is still there."""
        try:
            data = connection.recv(32)
        except ConnectionError:
            return False
        if data.strip().isdigit() and 0 < int(data) < 1 << 31:
            self._master = int(data)
        return bool(data)

    def _dismiss(self, connection: socket.socket) -> None:
        self._selector.unregister(connection)
        with self._lock:
            self._connections.remove(connection)
            self._direct_log()
        _send(connection, STAYS)
        with connection, suppress(OSError):
            connection.shutdown(socket.SHUT_RDWR)  # a line of the log may still be on its way into this socket

    def _direct_log(self) -> None:
        """Point standard error at the oldest worker. So even the last words of a crash arrive, and only once."""
        if self._connections:
            os.dup2(self._connections[0].fileno(), _STDERR)
        else:
            with open(os.devnull, "wb") as nowhere:
                os.dup2(nowhere.fileno(), _STDERR)


def _send(connection: socket.socket, line: bytes) -> None:
    """Send a line, even in the middle of a line of the log. A worker that has died is noticed by reading."""
    with suppress(OSError):
        connection.sendall(b"\n" + line + b"\n")


def _inode(file: Path) -> int | None:
    try:
        return file.stat().st_ino
    except OSError:
        return None
