"""How a client gets past the door: certificates for TLS, and a user's password or the token that it got for one."""

from __future__ import annotations

from collections.abc import Iterator
from ssl import SSLContext
from typing import NamedTuple

from paxoskv.errors import BadRequest


class Login:
    """A user of the cluster. token: what a node gave for the password, good for other connections for some hours."""

    def __init__(self, user: str, password: str) -> None:
        self.user = user
        self.token = ""
        self._password = password

    def secrets(self) -> Iterator[str]:
        """Yield what to try: the token first, since to check a password takes a node a while."""
        if self.token:
            yield self.token
        yield self._password


class Entrance(NamedTuple):
    """context: for TLS, None for plain text. login: None if a certificate does, or nobody asks."""

    context: SSLContext | None = None
    login: Login | None = None


PLAIN = Entrance()


def to_login(user: str | None, password: str | None) -> Login | None:
    """Return what `connect` was given. Raises: BadRequest, TypeError; never with the password in it."""
    if user is None and password is None:
        return None
    from paxoskv.net.passwords import is_utf8  # imported late, so that commands without a login start faster

    if not user or not password:
        raise BadRequest("give both user and password, or neither")
    if not isinstance(user, str) or not isinstance(password, str):
        raise TypeError("user and password must be strings")
    if not is_utf8(user + password):
        raise BadRequest("user and password must be valid UTF-8")
    return Login(user, password)
