"""Logs an open connection in again when the client's password file gets a new password.

A login ends with the password that it was made with. A node takes long to check a password, and on a busy machine
longer than a lock lasts. So the new password is checked while the old one still keeps the connection and its locks.
"""

import asyncio
from collections.abc import Callable
from functools import partial

from paxoskv.client.transport.login import Login
from paxoskv.client_process.native_threads import in_thread, start_real_thread
from paxoskv.internal.untrusted_input import Fields
from paxoskv.net import protocol

LOOK_S = 1.0
"""How often the file is read."""
REPEAT_S_MAX = 60.0
"""The longest pause before a refused password is sent again. The file may have got it before the cluster has."""

type Answer = asyncio.Future[Fields | None]
"""A node's answer to a login, or None if the connection has closed."""


class PasswordFileFollower:
    """Follows the file for one connection. password: the one that its login rests on. ask: sends a login.

    It does one thing at a time: it waits, it reads the file, or it awaits the answer to a login.
    """

    def __init__(self, login: Login, password: str, ask: Callable[[str], Answer]) -> None:
        self._login = login
        self._accepted = password
        self._ask = ask
        self._refused = ""
        self._pause_s = self._repeat_s = 0.0
        self._is_stopped = False
        self._loop = asyncio.get_running_loop()
        self._look_later()

    def stop(self) -> None:
        """Stop reading the file, because the connection has closed."""
        self._is_stopped = True
        self._timer.cancel()

    def _look_later(self) -> None:
        if not self._is_stopped:
            self._timer = self._loop.call_later(LOOK_S, self._look)

    def _look(self) -> None:
        """Read the file in a thread. Its file system may hang, and this loop renews the leases."""
        try:
            in_thread(self._login.password_in_file, start_real_thread).add_done_callback(self._on_read)
        except RuntimeError:  # The process cannot start a thread now. The connection still has its login.
            self._look_later()

    def _on_read(self, read: asyncio.Future[str | None]) -> None:
        password = read.result()
        is_paused = password == self._refused and self._loop.time() < self._repeat_s
        if self._is_stopped or is_paused or password is None or password == self._accepted:
            self._look_later()
        else:
            self._ask(password).add_done_callback(partial(self._on_answer, password))

    def _on_answer(self, password: str, answer: Answer) -> None:
        """A refusal leaves the connection its login. Each refusal of the same password doubles the pause."""
        match answer.result():
            case _, protocol.OK, str(token), *_:
                self._accepted = password
                self._login.on_accepted(password, token)
            case _, protocol.DENIED, *_:
                self._pause_s = min(2 * self._pause_s, REPEAT_S_MAX) if password == self._refused else LOOK_S
                self._refused, self._repeat_s = password, self._loop.time() + self._pause_s
        self._look_later()
