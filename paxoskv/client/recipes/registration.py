"""Service registration: a key that exists while its service is alive."""

from __future__ import annotations

import asyncio
import secrets
from types import TracebackType
from typing import Self

from paxoskv.client import internals_for_recipes
from paxoskv.client.arguments import to_bytes, to_key
from paxoskv.client.caller_identity import BLOCKED
from paxoskv.client.calls.base import Text
from paxoskv.client.leased_key import LeasedKey
from paxoskv.client.recipes.retry import REGISTRATION_ERRORS, RETRY_S, cancel_all
from paxoskv.client.recipes.wait_queue import to_store
from paxoskv.client.results import Entry
from paxoskv.client.store import Store
from paxoskv.client.transport.lease_keepalive import LeaseOwner
from paxoskv.errors import LeaseLost


class Registration:
    """Lists a service under `NAME/` while the block runs.

        async with Registration(kv, "services/web", "10.0.0.7:80"):
            await serve()

    When its key is deleted, or its lease is lost after a long pause, it is listed again under a new lease, as soon as
    the store has room for that. `ttl_s`: after how long a service that has died is listed no more. Others look with
    `members`, or keep a `Cache` of `NAME/`.
    """

    def __init__(self, kv: Store, name: Text, value: Text, *, ttl_s: float = 10.0) -> None:
        self._kv = to_store(kv)
        self._key = to_key(name) + b"/" + secrets.token_hex(8).encode()
        self._value = to_bytes("value", value)
        self._ttl_s = ttl_s
        self._listed: asyncio.Future[None]
        self._task: asyncio.Task[None] | None = None

    @property
    def key(self) -> bytes:
        """The key under which it is listed."""
        return self._key

    async def __aenter__(self) -> Self:
        if self._task is not None:
            raise RuntimeError("a registration can only be entered once: create a new one")
        self._listed = asyncio.get_running_loop().create_future()
        lease_owner = LeaseOwner(
            self, f"the registration {self._key.decode(errors='backslashreplace')!r:.80}", BLOCKED.get()
        )
        work = _stay_listed(self._kv, self._key, self._value, self._ttl_s, self._listed, lease_owner)
        self._task = asyncio.create_task(work, name="paxoskv registration")
        try:
            await asyncio.wait((self._listed, self._task), return_when=asyncio.FIRST_COMPLETED)
            if self._task.done():
                self._task.result()
        except BaseException:
            await cancel_all(self._task)
            raise
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if self._task is not None:
            if not self._task.done():  # An ended task may belong to the loop that the client had before it was closed.
                await cancel_all(self._task)
            if error is None and not self._task.cancelled():
                self._task.result()  # it died of a bug, and the service was no longer listed (P38)

    @staticmethod
    async def members(kv: Store, name: Text) -> list[Entry]:
        """Return the services listed under a name."""
        return [entry async for entry in to_store(kv).scan(to_key(name) + b"/")]


async def _stay_listed(
    kv: Store, key: bytes, value: bytes, ttl_s: float, listed: asyncio.Future[None], lease_owner: LeaseOwner
) -> None:
    """Keep a service listed, under a new lease after each loss, until the client is closed.

    This has no reference to the registration, so that it can be garbage-collected.
    Raises: PaxoskvError from the first attempt.
    """
    while not lease_owner.is_gone():
        leased = LeasedKey(kv, ttl_s, lease_owner)
        try:
            await leased.put(lambda _: key, value)
            leased.hold()
            if not listed.done():
                listed.set_result(None)
            await leased.lease.lost.wait()
        except REGISTRATION_ERRORS as error:
            if not listed.done() and not isinstance(error, LeaseLost):
                raise
        finally:
            await leased.abandon()
        await asyncio.sleep(RETRY_S)
        if listed.done() and internals_for_recipes.why_closed(kv):
            return
