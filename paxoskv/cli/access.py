"""The certificates and login that a command connects with. Every client command imports this, so it loads little."""

from __future__ import annotations

import os
from functools import cache
from ssl import SSLContext
from typing import Any, NamedTuple

import click

from paxoskv.errors import LoginFailed

VARIABLES = {"ca": "PAXOSKV_CA", "cert": "PAXOSKV_CERT", "key": "PAXOSKV_KEY", "user": "PAXOSKV_USER"}
"""The environment variable for each field of `Access`."""
PASSWORD_VARIABLE = "PAXOSKV_PASSWORD"
"""There is no password flag, because all users of a machine can see command lines."""


class Access(NamedTuple):
    """The PEM files and the login. Without `ca`, connections use plain text. cert, key: the client's own.

    user: the user name, whose password is in the environment. token: saved by `paxoskv login`, and used instead of the
    password.
    """

    ca: str | None = None
    cert: str | None = None
    key: str | None = None
    user: str | None = None
    token: str | None = None

    def arguments(self) -> dict[str, Any]:
        """Return the TLS and login arguments of `connect`. Raises: BadRequest, LoginFailed, UsageError."""
        if self.user is None:
            return self.tls()
        password = self.token or os.environ.get(PASSWORD_VARIABLE)
        if not password:
            raise LoginFailed(f"{self.user} must log in: run `paxoskv login`, or set {PASSWORD_VARIABLE}")
        return {**self.tls(), "user": self.user, "password": password}

    def tls(self) -> dict[str, Any]:
        """Return the arguments for `node_status`, which needs no login. Raises: BadRequest, UsageError."""
        if self.ca is None and (self.cert or self.key):
            raise click.UsageError("--cert and --key need --ca, the CA that issued the nodes' certificates.")
        return {"ssl": None if self.ca is None else _context(self.ca, self.cert, self.key)}

    def variables(self) -> dict[str, str]:
        """Return environment variables that give a child `paxoskv` the same access."""
        given = {VARIABLES[name]: value for name, value in self._named().items()}
        return given | ({PASSWORD_VARIABLE: self.token} if self.token else {})

    def flags(self) -> list[str]:
        """Return command-line options that give a command the same access. It finds a saved token by itself.

        With --user it would prefer a password in the environment to that token, so --user is omitted in that case.
        """
        named = self._named()
        if self.token and os.environ.get(PASSWORD_VARIABLE):
            named.pop("user", None)
        return [part for name, value in named.items() for part in (f"--{name}", value)]

    def _named(self) -> dict[str, str]:
        return {name: value for name, value in self._replace(token=None)._asdict().items() if value is not None}


@cache
def _context(ca: str, cert: str | None, key: str | None) -> SSLContext:
    """Return the TLS context for these files. It reloads them when they change."""
    from paxoskv.client import tls_context  # imported late, so that nodes start faster

    return tls_context(ca, cert, key)
