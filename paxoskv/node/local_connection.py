"""A connection to this node without a socket: its requests take the way of any client's, and its answers come here.

What it asks is held against the rights of its user, and told in the audit log, as if it came over the client port.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from paxoskv.net import protocol
from paxoskv.net.stream import Act
from paxoskv.node.logins import Logins
from paxoskv.node.service import Service


class Failed(Exception):
    """The node has answered with an error. status: one of `paxoskv.net.protocol`. more: what programs are told."""

    def __init__(self, status: int, message: str, *more: int) -> None:
        super().__init__(message)
        self.status = status


class LocalConnection:
    """Asks the node. It watches nothing, and so needs no end.

    Requests are those of `paxoskv.net.protocol`, without their number.
    user, peername: who asks, None if nobody has logged in, and from where. Another password ends the login: from then
    on nobody in particular asks.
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
        """Who asks."""
        return self._user if self._epoch == self._service.rights.epoch_of(self._user) else None

    async def ask(self, kind: int, *fields: Any) -> tuple[Any, ...]:
        """Return what follows OK in the answer. Raises: Failed."""
        return await self._ask(lambda request: self._service.requests.understand(request, self), kind, *fields)

    async def log_in(self, logins: Logins, user: str, password: str) -> str:
        """Become a user whose password this is. Return a token for that user. Raises: Failed."""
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

    # For the node: this is a `paxoskv.node.watch.Subscriber`

    def hold(self, work: Callable[[], object]) -> None:
        """Do `work`, which makes an answer: there is always room for it."""
        work()

    def answer(self, number: int, *fields: Any) -> None:
        """Take an answer, unless whoever has asked has given up."""
        answer = self._answers.get(number)
        if answer is not None and not answer.done():
            answer.set_result(fields)

    def become(self, user: str | None) -> None:
        """It is known who asks."""
        self._user, self._epoch = user, self._service.rights.epoch_of(user)

    def push(self, payload: bytes) -> None:
        """Nothing is watched here, and so nothing is told."""

    def flush(self) -> None:
        """Nothing waits on its way."""
