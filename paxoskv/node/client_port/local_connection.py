"""A connection to this node without a socket. Its requests take the same path as those of any client.

They are checked against the user's rights and written to the audit log as if they came through the client port.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from paxoskv.net import protocol
from paxoskv.net.stream import Act
from paxoskv.node.access.logins import Logins
from paxoskv.node.service import Service


class Failed(Exception):
    """The node answered with an error. status: one of `paxoskv.net.protocol`. more: ignored further fields."""

    def __init__(self, status: int, message: str, *more: int) -> None:
        super().__init__(message)
        self.status = status


class LocalConnection:
    """Sends requests to the node. It has no watches, so it does not need to be closed.

    Requests are those of `paxoskv.net.protocol`, without their number.
    user: the logged-in user, or None. A change of the user's password ends the login, and later requests are anonymous.
    peername: where the requests come from.
    """

    is_writable = True

    def __init__(self, service: Service, user: str | None = None, peername: str = "this node") -> None:
        self.peername = peername
        self._service = service
        self.become(user)
        self._number = 0
        self._answers: dict[int, asyncio.Future[tuple[Any, ...]]] = {}

    @property
    def user(self) -> str | None:
        """The logged-in user, or None."""
        return self._user if self._epoch == self._service.rights.epoch_of(self._user) else None

    async def ask(self, kind: int, *fields: Any) -> tuple[Any, ...]:
        """Return what follows OK in the answer. Raises: Failed."""
        return await self._ask(lambda request: self._service.requests.understand(request, self), kind, *fields)

    async def log_in(self, logins: Logins, user: str, password: str) -> str:
        """Log in with a password, and return a token for the user. Raises: Failed."""
        answer = await self._ask(lambda request: logins.understand(request, self), protocol.LOGIN, user, password)
        return str(answer[0])

    async def _ask(
        self, understand: Callable[[tuple[Any, ...]], Act | None], kind: int, *fields: Any
    ) -> tuple[Any, ...]:
        self._number += 1
        number = self._number
        answer = self._answers[number] = asyncio.get_running_loop().create_future()
        try:
            act = understand((kind, number, *fields))
            if act is not None:
                act()
            status, *rest = await answer
        finally:
            del self._answers[number]
        if status != protocol.OK:
            raise Failed(status, *rest)
        return tuple(rest)

    # The node calls these, as it does for any `watch_groups.Subscriber`.

    def hold(self, work: Callable[[], object]) -> None:
        """Run `work` at once, because this connection is always writable."""
        work()

    def answer(self, number: int, *fields: Any) -> None:
        """Deliver an answer, unless the caller was cancelled."""
        answer = self._answers.get(number)
        if answer is not None and not answer.done():
            answer.set_result(fields)

    def become(self, user: str | None) -> None:
        """Set the user."""
        self._user, self._epoch = user, self._service.rights.epoch_of(user)

    def push(self, payload: bytes) -> None:
        """Do nothing, because there are no watches."""

    def flush(self) -> None:
        """Do nothing, because answers are not buffered."""
