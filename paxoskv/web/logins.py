"""Logins on the web page: a signed cookie that every node accepts, backed by a lease.

The cookie contains the user, the password version, the expiry and a lease number, and is signed with the cluster's
secret. Logging out revokes the lease, which ends the login on all nodes. The cookie works only for the page; clients
use different tokens. Scripts cannot read it, other sites cannot send it, and it is limited to `page/`. Cookies ignore
ports, so all nodes on one host, or behind one proxy, receive it.

A node without a leader cannot grant a lease. A login there is valid only on that node, until it stops.
"""

from __future__ import annotations

import hmac
import secrets
import time
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Callable
from hashlib import blake2b
from typing import NamedTuple

from aiohttp import web

from paxoskv.kv.machine import Machine
from paxoskv.kv.rights import Rights
from paxoskv.packing import pack
from paxoskv.untrusted import unpack

LOGIN_S = 12 * 3600
OWN_MAX = 1000
"""Logins that count on this node alone."""
_PURPOSE = b"logins on the page"
_SIGNATURE_BYTES = 32
_FIELDS = 6


class Login(NamedTuple):
    """epoch: of the password. lease, slot: the lease, and the slot in which it was granted; 0 where there is none.

    nonce: of a login without a lease.
    """

    user: str
    epoch: int
    end_s: int
    lease: int
    slot: int
    nonce: bytes


class Logins:
    """Makes and checks the cookies of one cluster. machine: its state on this node. cluster: what it is called."""

    def __init__(self, machine: Machine, cluster: str, now_s: Callable[[], float] = time.time) -> None:
        self.cookie = f"paxoskv-{blake2b(cluster.encode(), digest_size=6).hexdigest()}"
        self._machine = machine
        self._now_s = now_s
        self._own: dict[bytes, None] = {}

    def begin(self, user: str, epoch: int, lease: int, slot: int) -> str:
        """Return the cookie for an authenticated user. lease: granted in `slot`, or 0 if there is none.

        epoch: the version of the password that was checked, which may have changed since.
        """
        nonce = b"" if lease else secrets.token_bytes(16)
        if nonce:
            self._own[nonce] = None
            if len(self._own) > OWN_MAX:
                del self._own[next(iter(self._own))]
        claim = pack(Login(user, epoch, int(self._now_s()) + LOGIN_S, lease, slot, nonce))
        return urlsafe_b64encode(claim + self._signature(claim)).decode()

    def read(self, request: web.Request) -> Login | None:
        """Return the login that a request comes with, None without one that counts. Raises: as `check`."""
        return self.check(request.cookies.get(self.cookie, ""))

    def check(self, cookie: str) -> Login | None:
        """Return the login that a cookie stands for, None if it does not count, or not any more.

        Raises: HTTPServiceUnavailable, if this node cannot know that yet.
        """
        try:
            raw = urlsafe_b64decode(cookie)
        except ValueError:
            return None
        claim, signature = raw[:-_SIGNATURE_BYTES], raw[-_SIGNATURE_BYTES:]
        if not self._machine.rights.secret or not hmac.compare_digest(signature, self._signature(claim)):
            return None
        login = Login(*unpack(claim, _FIELDS))  # signed, so it is ours
        return login if self._counts(login) else None

    def forget(self, login: Login) -> None:
        """End a login that counts on this node alone."""
        self._own.pop(login.nonce, None)

    def _counts(self, login: Login) -> bool:
        machine, rights = self._machine, self._machine.rights
        if self._now_s() >= login.end_s:
            return False
        is_behind = machine.applied_slot < login.slot
        if login.user not in rights.users or login.epoch != rights.epoch_of(login.user):
            if is_behind:  # the password is newer than what this node knows, and good on the others
                raise web.HTTPServiceUnavailable(text="this node is behind, and does not know this login yet\n")
            return False
        if not login.lease:
            return login.nonce in self._own
        if is_behind:  # so it does not know of the lease yet
            return True
        return machine.lease(login.lease) is not None and rights.owners.get((Rights.LEASE, login.lease)) == login.user

    def _signature(self, claim: bytes) -> bytes:
        key = hmac.digest(self._machine.rights.secret, _PURPOSE, "sha256")  # signs nothing that a client could show
        return hmac.digest(key, claim, "sha256")
