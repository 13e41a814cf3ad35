"""Logs an open connection in again when the client's password file gets a new password.

A login ends with the password that it was made with. A node takes long to check a password, and on a busy machine
longer than a lock lasts. So the new password is checked while the old one still keeps the connection and its locks.
"""

import asyncio
from collections.abc import Callable
from functools import partial

from paxoskv.client.transport.login import Login
from paxoskv.internal.untrusted_input import Fields
from paxoskv.net import protocol

LOOK_S = 1.0
"""How often the file is read."""

type Answer = asyncio.Future[Fields | None]
"""A node's answer to a login, or None if the connection has closed."""


class PasswordFileFollower:
    """Follows the file for one connection. password: the one that its login rests on. ask: sends a login."""

    def __init__(self, login: Login, password: str, ask: Callable[[str], Answer]) -> None:
        self._login = login
        self._judged = password
        self._ask = ask
        self._is_asking = False
        self._loop = asyncio.get_running_loop()
        self._timer = self._loop.call_later(LOOK_S, self._look)

    def stop(self) -> None:
        """Stop reading the file, because the connection has closed."""
        self._timer.cancel()

    def _look(self) -> None:
        self._timer = self._loop.call_later(LOOK_S, self._look)
        if not self._is_asking and (password := self._login.password_in_file()) and password != self._judged:
            self._is_asking = True
            self._ask(password).add_done_callback(partial(self._on_answer, password))

    def _on_answer(self, password: str, answer: Answer) -> None:
        """A refusal leaves the connection its login. A wrong password is not repeated, but a postponed one is."""
        self._is_asking = False
        match answer.result():
            case _, protocol.OK, str(token), *_:
                self._judged = password
                self._login.on_accepted(password, token)
            case _, protocol.DENIED, *_:
                self._judged = password
