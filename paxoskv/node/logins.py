"""Who a client is: by password, by the token that it got for one, or by the name in its certificate."""

from __future__ import annotations

import asyncio
import hmac
import logging
import os
import time
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Callable
from functools import partial
from typing import Any, Protocol

from paxoskv.kv.rights import NAME_CHARS_MAX, Rights
from paxoskv.net import protocol
from paxoskv.net.checks import items, text
from paxoskv.net.passwords import is_right
from paxoskv.net.stream import Act
from paxoskv.node.answers import Sink, Waiter
from paxoskv.packing import pack
from paxoskv.untrusted import unpack

log = logging.getLogger(__name__)

FEATURE = "users"
"""What leaders of earlier versions want all members to have announced before they let the first user be made (P35)."""

TOKEN_PREFIX = "pxt1."
"""What tokens begin with, and passwords do not."""
TOKEN_S = 12 * 3600
"""For how long a token is good, by the clocks of the nodes. Another password ends it at once."""
SECRET_CHARS_MAX = 1024

CHECKING_MAX = 2
"""Passwords checked at a time, each on a thread and with 32 MiB."""
WAITING_MAX = 256
"""Passwords that may wait for that; beyond, whoever comes has to come again."""
PASSWORDS_MAX = 2
"""Of one user that are valid at the same time."""
FAILURE_PAUSE_S = 1.0
"""How long a wrong password waits for its answer: guessing is slow, and nobody else waits."""

WRONG = "wrong user or password, or the token has expired: log in again"


class Visitor(Sink, Protocol):
    """A connection of a client."""

    peername: str

    def become(self, user: str) -> None:
        """It is known who the client is."""


WhenFresh = Callable[[Callable[[Waiter], object], Waiter], object]
"""Calls a function once the state here has all that was acknowledged before, or fails the waiter."""


class Logins:
    """Checks passwords and tokens. rights: the present ones. now_s: Unix time.

    when_fresh: asked before anybody is refused. A node that is behind may not have heard of a new password yet, and a
    client believes a refusal: it asks no other node.
    """

    def __init__(
        self,
        rights: Callable[[], Rights],
        when_fresh: WhenFresh = lambda work, waiter: work(waiter),
        now_s: Callable[[], float] = time.time,
    ) -> None:
        self._rights = rights
        self._when_fresh = when_fresh
        self._now_s = now_s
        self._turns = asyncio.Semaphore(CHECKING_MAX)
        self._tasks: set[asyncio.Task[None]] = set()
        self._key = os.urandom(_SIGNATURE_BYTES)
        self._checked: dict[tuple[str, bytes], bytes] = {}
        """By user and digest of a password that was right: what it was checked with."""

    def understand(self, request: tuple[Any, ...], visitor: Visitor) -> Act | None:
        """Return what to do about `[LOGIN, number, user, secret]`. Raises: ProtocolError."""
        _, number, user, secret = items(request, 4)
        if not 0 < len(text(user)) <= NAME_CHARS_MAX or not 0 < len(text(secret)) <= SECRET_CHARS_MAX:
            visitor.answer(number, protocol.DENIED, "the user name, password or token has an invalid length", 0, 1)
            return None
        return partial(self._begin, visitor, number, user, secret)

    def _begin(self, visitor: Visitor, number: int, user: str, secret: str) -> None:
        if secret.startswith(TOKEN_PREFIX):
            if self.user_of(secret) == user:
                self._accept(visitor, number, user)
            else:
                self._doubt(visitor, number, user, secret, self._rights().changes)
        elif self._was_right(user, secret):  # so whoever knows it waits for nobody who guesses
            self._accept(visitor, number, user)
        elif len(self._tasks) >= WAITING_MAX:
            visitor.answer(number, protocol.OVERLOADED, "too many passwords are being checked", 1000)
        else:
            task = asyncio.create_task(self._check(visitor, number, user, secret), name="login")
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _check(self, visitor: Visitor, number: int, user: str, password: str) -> None:
        """Check a password on a thread, since that takes a while.

        Many processes log in at once with the same password, when all of them are started: it is checked for the first.
        A wrong one is answered after a fixed time: checking takes longer for some users than for others.
        """
        async with self._turns:
            began_s = time.monotonic()
            known, changes = self._rights().users.get(user), self._rights().changes
            verifier = b"" if known is None else known.verifier
            is_his = self._was_right(user, password) or await asyncio.to_thread(is_right, password, verifier)
        if is_his:
            if len(self._checked) > PASSWORDS_MAX * len(self._rights().users):
                self._checked.clear()
            self._checked[self._proof(user, password)] = verifier
            if self._rights().users.get(user) == known:
                self._accept(visitor, number, user)
                return
        else:
            await asyncio.sleep(began_s + FAILURE_PAUSE_S - time.monotonic())
        self._doubt(visitor, number, user, password, changes)

    def _was_right(self, user: str, password: str) -> bool:
        """Whether a password was checked before, and nothing has changed since."""
        known = self._rights().users.get(user)
        return known is not None and self._checked.get(self._proof(user, password)) == known.verifier

    def _proof(self, user: str, password: str) -> tuple[str, bytes]:
        return user, hmac.digest(self._key, password.encode(), "sha256")

    def _doubt(self, visitor: Visitor, number: int, user: str, secret: str, changes: int) -> None:
        """Refuse a secret that was wrong after so many changes of rights, unless there are more: then look again."""

        def refuse(_: Waiter) -> None:
            if self._rights().changes != changes:
                self._begin(visitor, number, user, secret)
                return
            log.warning("login refused", extra={"user": user, "remote": visitor.peername})
            visitor.answer(number, protocol.DENIED, WRONG, 0, 1)

        self._when_fresh(refuse, Waiter(visitor, number))

    def _accept(self, visitor: Visitor, number: int, user: str) -> None:
        visitor.become(user)
        visitor.answer(number, protocol.OK, self._token(user))

    async def close(self) -> None:
        """End what is under way."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    # Tokens: [user, epoch, end] and a signature, which every node can check and none has to remember

    def _token(self, user: str) -> str:
        rights = self._rights()
        claim = pack((user, rights.users[user].epoch, int(self._now_s()) + TOKEN_S))
        return TOKEN_PREFIX + urlsafe_b64encode(claim + self._signature(claim)).decode()

    def user_of(self, token: str) -> str | None:
        """Return whose token that is, None if it does not count, or not any more."""
        try:
            raw = urlsafe_b64decode(token.removeprefix(TOKEN_PREFIX))
        except ValueError:
            return None
        claim, signature = raw[:-_SIGNATURE_BYTES], raw[-_SIGNATURE_BYTES:]
        rights = self._rights()
        if not rights.secret or not hmac.compare_digest(signature, self._signature(claim)):
            return None
        user, epoch, end_s = unpack(claim, 3)  # signed, so it is ours
        counts = isinstance(user, str) and epoch == rights.epoch_of(user) and self._now_s() < end_s
        return user if counts and user in rights.users else None

    def _signature(self, claim: bytes) -> bytes:
        return hmac.digest(self._rights().secret, claim, "sha256")


_SIGNATURE_BYTES = 32
