"""Authenticates clients by password, by token, or by the name in their certificate."""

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

TOKEN_PREFIX = "pxt1."
"""The prefix of every token. No password may start with it."""
TOKEN_S = 12 * 3600
"""How long a token is valid, by the clocks of the nodes. A change of password invalidates it at once."""
_LASTING_S = 1 << 62
"""Added to the expiry of a token of etcd's API. Only that API honours it, and so do nodes of 0.2.0 (P35)."""
SECRET_CHARS_MAX = 1024

CHECKING_MAX = 2
"""The most passwords checked concurrently. Each check takes a thread and 32 MiB."""
WAITING_MAX = 256
"""The most passwords that wait to be checked. Further clients have to retry."""
PASSWORDS_MAX = 2
"""The most passwords of one user that are valid at the same time."""
FAILURE_PAUSE_S = 1.0
"""The delay before a wrong password is answered. It slows down guessing without delaying other clients."""

WRONG = "wrong user or password, or the token has expired: log in again"


class ClientConnection(Sink, Protocol):
    """A connection of a client."""

    peername: str

    def become(self, user: str) -> None:
        """Set the authenticated user."""


WhenFresh = Callable[[Callable[[Waiter], object], Waiter], object]
"""Calls a function once this node has applied all acknowledged writes, or fails the waiter."""


class Logins:
    """Checks passwords and tokens. rights: returns the current rights. now_s: Unix time.

    when_fresh: called before any refusal. A node that is behind may not know a new password yet, and a client that is
    refused does not try another node.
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
        """(user, digest of a correct password) -> the verifier that it matched."""

    def understand(self, request: tuple[Any, ...], visitor: ClientConnection) -> Act | None:
        """Return the action for `[LOGIN, number, user, secret]`. Raises: ProtocolError."""
        _, number, user, secret = items(request, 4)
        if not 0 < len(text(user)) <= NAME_CHARS_MAX or not 0 < len(text(secret)) <= SECRET_CHARS_MAX:
            visitor.answer(number, protocol.DENIED, "the user name, password or token has an invalid length", 0, 1)
            return None
        return partial(self._begin, visitor, number, user, secret)

    def _begin(self, visitor: ClientConnection, number: int, user: str, secret: str) -> None:
        if secret.startswith(TOKEN_PREFIX):
            if self.user_of(secret) == user:
                self._accept(visitor, number, user)
            else:
                self._doubt(visitor, number, user, secret, self._rights().changes)
        elif self._was_right(user, secret):  # a known password does not wait behind guesses
            self._accept(visitor, number, user)
        elif len(self._tasks) >= WAITING_MAX:
            visitor.answer(number, protocol.OVERLOADED, "too many passwords are being checked", 1000)
        else:
            task = asyncio.create_task(self._check(visitor, number, user, secret), name="login")
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _check(self, visitor: ClientConnection, number: int, user: str, password: str) -> None:
        """Check a password in a thread, because the check is slow.

        When many processes log in at once with the same password, it is checked only for the first. A wrong password is
        answered after a fixed time, because the check takes longer for some users than for others.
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
        """Return whether a password was accepted before and has not changed since."""
        known = self._rights().users.get(user)
        return known is not None and self._checked.get(self._proof(user, password)) == known.verifier

    def _proof(self, user: str, password: str) -> tuple[str, bytes]:
        return user, hmac.digest(self._key, password.encode(), "sha256")

    def _doubt(self, visitor: ClientConnection, number: int, user: str, secret: str, changes: int) -> None:
        """Refuse a secret, or check it again if the rights have changed since they were at version `changes`."""

        def refuse(_: Waiter) -> None:
            if self._rights().changes != changes:
                self._begin(visitor, number, user, secret)
                return
            log.warning("login refused", extra={"user": user, "remote": visitor.peername})
            visitor.answer(number, protocol.DENIED, WRONG, 0, 1)

        self._when_fresh(refuse, Waiter(visitor, number))

    def _accept(self, visitor: ClientConnection, number: int, user: str) -> None:
        visitor.become(user)
        visitor.answer(number, protocol.OK, self._token(user))

    async def close(self) -> None:
        """Cancel the checks in progress."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    # A token is [user, epoch, expiry] and a signature. Every node can check it, and none has to store it.

    def _token(self, user: str) -> str:
        return self._signed(user, self._rights().users[user].epoch, int(self._now_s()) + TOKEN_S)

    def lasting(self, token: str) -> str:
        """Return a token that etcd's API accepts until the password changes. token: one that this node just issued.

        Clients of etcd cannot renew a token, and no node knows whether another one has seen it in use.
        """
        user, epoch, end_s = unpack(urlsafe_b64decode(token.removeprefix(TOKEN_PREFIX))[:-_SIGNATURE_BYTES], 3)
        return self._signed(user, epoch, end_s + _LASTING_S)

    def _signed(self, user: str, epoch: int, end_s: int) -> str:
        claim = pack((user, epoch, end_s))
        return TOKEN_PREFIX + urlsafe_b64encode(claim + self._signature(claim)).decode()

    def user_of(self, token: str, may_last: bool = False) -> str | None:
        """Return the user of a token, or None if it is invalid or has expired. may_last: see `lasting`."""
        try:
            raw = urlsafe_b64decode(token.removeprefix(TOKEN_PREFIX))
        except ValueError:
            return None
        claim, signature = raw[:-_SIGNATURE_BYTES], raw[-_SIGNATURE_BYTES:]
        rights = self._rights()
        if not rights.secret or not hmac.compare_digest(signature, self._signature(claim)):
            return None
        user, epoch, end_s = unpack(claim, 3)  # signed, so it is ours
        if not may_last:
            end_s %= _LASTING_S
        counts = isinstance(user, str) and epoch == rights.epoch_of(user) and self._now_s() < end_s
        return user if counts and user in rights.users else None

    def _signature(self, claim: bytes) -> bytes:
        return hmac.digest(self._rights().secret, claim, "sha256")


_SIGNATURE_BYTES = 32
