"""Service registration: a key that exists while its service is alive."""

from __future__ import annotations

import asyncio
import secrets
from functools import cached_property
from types import TracebackType
from typing import Self

from paxoskv.client import internals_for_recipes
from paxoskv.client.arguments import Text, to_bytes, to_key
from paxoskv.client.renewal.kept_lease import LeaseOwner
from paxoskv.client.results import Entry
from paxoskv.client.store import Store
from paxoskv.client.tracing.decorators import Subject, traced
from paxoskv.client_process.caller_identity import BLOCKED
from paxoskv.errors import ClientClosed, OutcomeUnknown
from paxoskv.kv.recipe_keys.wait_queues import etcd_lock_name, is_random
from paxoskv.recipes.base.retry import cancel_all
from paxoskv.recipes.base.wait_queue import to_store
from paxoskv.recipes.registration_keeper import RegistrationKeeper


class Registration:
    """Lists a service under `NAME/` while the block runs.

        async with Registration(kv, "services/web", "10.0.0.7:80"):
            await serve()

    It stays listed through an outage of the cluster. When its key is deleted, or its lease expires in a long pause, it
    is listed again under a new lease, as soon as the store has room and accepts the client. One warning tells of that.
    Others look with `members`, and can watch `NAME/` for changes.

    ttl_s: after how long a service that has died is listed no more.
    wait: whether entering waits until the service is listed. With False, it is listed in the background.
    Leaving raises TlsError, LoginFailed or BadRequest if that still keeps the service off the list.
    """

    def __init__(self, kv: Store, name: Text, value: Text, *, ttl_s: float = 10.0, wait: bool = True) -> None:
        self._kv = to_store(kv)
        self._name = to_key(name)
        self._value = to_bytes("value", value)
        self._ttl_s = ttl_s
        self._waits = wait
        self._keeper: RegistrationKeeper
        self._task: asyncio.Task[None] | None = None

    def _subject(self) -> Subject:
        return self._kv, self._key, b"registration"

    @cached_property
    def _key(self) -> bytes:
        """Drawn at its first use, so that the copies or children of a process that enter it are each listed."""
        return self._name + b"/" + secrets.token_hex(8).encode()

    @property
    def key(self) -> bytes:
        """The key under which it is listed."""
        return self._key

    @traced("enter")
    async def __aenter__(self) -> Self:
        if self._task is not None:
            raise RuntimeError("a registration can only be entered once: create a new one")
        lease_owner = LeaseOwner(
            self, f"the registration {self._key.decode(errors='backslashreplace')!r:.80}", BLOCKED.get()
        )
        self._keeper = RegistrationKeeper(self._kv, self._key, self._value, self._ttl_s, lease_owner, wait=self._waits)
        self._task = asyncio.create_task(self._keeper.run(), name="paxoskv registration")
        try:  # Even without `wait`, the task takes its first step, which fails if the client is not open.
            await asyncio.wait((self._keeper.entered, self._task), return_when=asyncio.FIRST_COMPLETED)
            if self._task.done():
                self._task.result()
        except BaseException:
            await cancel_all(self._task)
            raise
        return self

    @traced("leave")
    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if self._task is not None:
            if not self._task.done():  # An ended task may belong to the loop that the client had before it was closed.
                await cancel_all(self._task)
            if error is None and not self._task.cancelled():
                self._task.result()  # it died of a bug, and the service was no longer listed (P38)
            if error is None and self._keeper.failure is not None:
                raise self._keeper.failure

    @traced("update")
    async def update(self, value: Text) -> None:
        """Change the value, also for every later listing, and wait until it is listed. The latest call wins.

        Raises: BadRequest if the value is too large, which changes nothing; OutcomeUnknown after the client's timeout;
        the errors of a refused client. Except after BadRequest, the value is still listed as soon as that is possible.
        """
        content = to_bytes("value", value)
        if reason := internals_for_recipes.why_closed(self._kv):
            raise ClientClosed(f"the registration has ended, because {reason}")
        if self._task is None or self._task.done():
            raise RuntimeError("the registration is not entered: call `update` in its block")
        internals_for_recipes.check_loop(self._kv)
        what, updates = self._keeper.owner.what, self._keeper.updates
        timeout_s = internals_for_recipes.timeout_s(self._kv)
        outcome = updates.add(content)
        try:
            await asyncio.wait((outcome, self._task), timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
        finally:
            outcome.cancel()
        if not outcome.cancelled():
            if (error := outcome.result()) is not None:
                raise error
        elif self._task.done():
            raise OutcomeUnknown(f"{what} has ended before its new value was confirmed")
        else:
            problem = updates.problem or "no node has answered"
            raise OutcomeUnknown(f"{what} could not list its new value in {timeout_s:g} s, and keeps trying: {problem}")

    @staticmethod
    @traced("members", about=lambda kv: (kv, b"", b"registration"))
    async def members(kv: Store, name: Text) -> list[Entry]:
        """Return the instances of a service: the keys directly below its name, including those put there by hand."""
        store, folder = to_store(kv), to_key(name) + b"/"
        return [entry async for entry in store.scan(folder) if _is_member(folder, entry)]


def _is_member(folder: bytes, entry: Entry) -> bool:
    """A deeper key is that of a nested service or another recipe. An empty one may be the lock of a client of etcd."""
    is_deeper = b"/" in entry.key.removeprefix(folder).lstrip(b"/")  # An instance may end the name with a slash.
    is_lock = not entry.value and is_random(entry.lease) and etcd_lock_name(entry.key, entry.lease)
    return not (is_deeper or is_lock)
