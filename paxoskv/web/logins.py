"""Logins on the web page: a signed cookie that every node accepts, backed by a lease.

The cookie contains the user, the basis of the login, the expiry and a lease number, and is signed with the cluster's
secret. Logging out revokes the lease, which ends the login on all nodes. The cookie works only for the page; clients
use different tokens. Scripts cannot read it, other sites cannot send it, and it is limited to `page/`. Cookies ignore
ports, so all nodes on one host, or behind one proxy, receive it.

A node without a leader cannot grant a lease. A login there is valid only on that node, until it stops.
"""

from __future__ import annotations

import hmac
import math
import secrets
import time
from collections.abc import Callable
from hashlib import blake2b
from typing import NamedTuple

from aiohttp import web

from paxoskv.kv.permissions import Permissions
from paxoskv.node.api import NodeApi, sign, verified
from paxoskv.node.request_types import Basis, Caller

LOGIN_S = 12 * 3600
LEASE_MS = LOGIN_S * 1000 + 137
"""The time to live of a login's lease. The odd number tells every node that the lease is not an application's."""
OWN_MAX = 1000
"""The maximum number of logins that are valid only on this node."""
_PURPOSE = b"logins on the page"


class Login(NamedTuple):
    """The contents of a cookie. nonce: identifies a login without a lease.

    lease, slot: the lease and the slot that granted it, or 0 and 0.
    """

    user: str
    basis: Basis
    end_s: int
    lease: int
    slot: int
    nonce: bytes

    def caller(self, address: str) -> Caller:
        """Return the sender of a request that has this cookie."""
        return Caller(address, self.user, self.basis)


class Logins:
    """Creates and checks the cookies of one cluster."""

    def __init__(self, node: NodeApi, now_s: Callable[[], float] = time.time) -> None:
        self.cookie = f"paxoskv-{blake2b(node.cluster.encode(), digest_size=6).hexdigest()}"
        self._node = node
        self._now_s = now_s
        self._own: dict[bytes, None] = {}

    def begin(self, user: str, basis: Basis, lease: int, slot: int, end_s: float = math.inf) -> str:
        """Return the cookie for an authenticated user. lease: granted in `slot`, or 0 if there is none.

        basis: names the password that was checked, which may have been dropped since. end_s: the latest expiry.
        """
        nonce = b"" if lease else secrets.token_bytes(16)
        if nonce:
            self._own[nonce] = None
            if len(self._own) > OWN_MAX:
                del self._own[next(iter(self._own))]
        return sign(self._key, Login(user, basis, int(min(self._now_s() + LOGIN_S, end_s)), lease, slot, nonce))

    def read(self, request: web.Request) -> Login | None:
        """Return the login of a request, or None if it has no valid one. Raises: as `check`."""
        return self.check(request.cookies.get(self.cookie, ""))

    def check(self, cookie: str) -> Login | None:
        """Return the login in a cookie, or None if it is invalid or has ended.

        Raises: HTTPServiceUnavailable if this node is too far behind to decide.
        """
        claim = verified(self._key, cookie, len(Login._fields))
        return login if claim is not None and self._counts(login := Login(*claim)) else None

    def forget(self, login: Login) -> None:
        """End a login that is valid only on this node."""
        self._own.pop(login.nonce, None)

    def _counts(self, login: Login) -> bool:
        rights = self._node.state.rights
        if self._now_s() >= login.end_s:
            return False
        is_behind = self._node.state.applied_slot < login.slot
        if login.caller("").user_in(rights) is None:
            if is_behind:  # the password may be newer than this node's state
                raise web.HTTPServiceUnavailable(text="this node is behind, and does not know this login yet\n")
            return False
        if not login.lease:
            return login.nonce in self._own
        if is_behind:  # so it does not know of the lease yet
            return True
        return (
            self._node.reader.has_lease(login.lease)
            and rights.owners.get((Permissions.LEASE, login.lease)) == login.user
        )

    @property
    def _key(self) -> bytes:
        """A key of its own, so that cookies are not valid as tokens. Empty until there is a user."""
        secret = self._node.state.rights.secret
        return secret and hmac.digest(secret, _PURPOSE, "sha256")
