"""Runs with users: an administrator enforces permissions, and a guest tries what no role allows.

A program's certificate names its user. Ordinary programs may do everything. The model checks how the state machine
applies permissions. This module checks that no node answers or executes a forbidden request.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from itertools import count, cycle
from random import Random
from typing import Any, Final

from paxoskv.client import ops
from paxoskv.client.admin import users
from paxoskv.client.client import Client
from paxoskv.errors import OutcomeUnknown, Overloaded, PaxoskvError, PermissionDenied, Unavailable
from paxoskv.kv import rights
from paxoskv.proof.simulator.calls.desk import ANY, KEYS
from paxoskv.proof.simulator.cluster import CLIENT_PORT
from paxoskv.proof.simulator.marks import Marks
from paxoskv.proof.simulator.network import Network
from paxoskv.proof.simulator.process import Process
from paxoskv.proof.simulator.world import World

SHARE = 0.15
"""The share of the runs that have users."""

ROOT, GUEST, OPERATOR = 90, 91, 92
"""The hosts of the administrator, the guest, and the operator who replaces members."""

PROGRAM: Final = "program"
OWN_KEY = b"guest"
READ_ONLY_KEY, FICKLE_KEY, NEXT_KEY = b"guest\0", b"guest.", b"guest/"
"""The guest may read every key from its own up to NEXT_KEY. Whether it may write FICKLE_KEY keeps changing."""
TIMEOUT_S = 2.0

_FOUNDING = (
    (rights.SET_USER, "root", b"", b"secret"),
    (rights.GIVE, "root", rights.ADMIN),
    (rights.SET_USER, PROGRAM, b"", b""),
    (rights.GIVE, PROGRAM, rights.ADMIN),
    (rights.SET_USER, "guest", b"", b""),
    (rights.ALLOW, "guests", OWN_KEY, OWN_KEY + b"\0", rights.READ | rights.WRITE),
    (rights.ALLOW, "guests", OWN_KEY, NEXT_KEY, rights.READ),
    (rights.GIVE, "guest", "guests"),
    (rights.ENFORCE, 1),
)

_FORBIDDEN: tuple[Callable[[Client, bytes], Awaitable[Any]], ...] = (
    lambda kv, key: kv.get(key),
    lambda kv, key: kv.range(start=key, end=key + b"\0"),
    lambda kv, key: kv.txn(compare=[ops.present(key)], then=[]),
    lambda kv, key: kv.txn(then=[ops.get(OWN_KEY), ops.get(key)]),
    lambda kv, key: kv.put(key, b""),
    lambda kv, key: kv.put(OWN_KEY, b"", lease=1),
    lambda kv, key: kv.delete(key),
    lambda kv, key: kv.delete_range(start=key, end=key + b"\xff"),
    lambda kv, key: users.govern(kv, (rights.GIVE, "guest", rights.ADMIN)),
)


def are_wanted(seed: int) -> bool:
    """Whether the run of a seed has users."""
    return Random(f"{seed}/users").random() < SHARE


class Users:
    """The administrator and the guest. It also assigns a user to the programs on `hosts`."""

    def __init__(
        self, world: World, network: Network, nodes: Iterable[int], hosts: Iterable[int], marks: Marks
    ) -> None:
        self._world = world
        self._nodes = nodes
        self._marks = marks
        self._rng = world.rng("users")
        self._are_enforced = False
        self._puts = count()
        network.users.update({ROOT: "root", GUEST: "guest", **dict.fromkeys(hosts, PROGRAM)})
        self._processes = {
            Process(world, network, ROOT, "administrator"): self._govern,
            Process(world, network, GUEST, "guest"): self._visit,
        }

    def start(self) -> None:
        """Start both processes."""
        for process, main in self._processes.items():
            process.on_exit = self._on_exit
            process.start(main())

    def end(self) -> None:
        """Kill both processes."""
        while self._processes:
            self._processes.popitem()[0].die()

    def _on_exit(self, error: BaseException | None) -> None:
        if error is not None:
            self._world.fail("bug", f"a user ended: {error!r}")

    def _client(self) -> Client:
        return Client([f"127.0.0.1:{CLIENT_PORT + node}" for node in self._nodes], TIMEOUT_S, max_in_flight=8)

    async def _govern(self) -> None:
        """Create the users, which is harmless to repeat. Then keep changing a permission."""
        while True:
            try:
                async with self._client() as client:
                    await users.govern(client, *_FOUNDING)
                    self._are_enforced = True
                    for access in cycle((rights.WRITE, 0)):
                        await asyncio.sleep(self._rng.uniform(0.01, 1.0))
                        await users.govern(client, (rights.ALLOW, "guests", FICKLE_KEY, NEXT_KEY, access))
            except PaxoskvError:
                await asyncio.sleep(self._rng.uniform(0.01, 0.2))

    async def _visit(self) -> None:
        """Try forbidden requests, once permissions are enforced."""
        while True:
            await asyncio.sleep(self._rng.uniform(0.01, 0.2))
            if not self._are_enforced:
                continue
            try:
                async with self._client() as client:
                    for _ in range(self._rng.randrange(1, 20)):
                        await self._try(client)
            except (Unavailable, OutcomeUnknown, Overloaded):
                continue

    async def _try(self, client: Client) -> None:
        key, attempt = self._rng.choice(KEYS + ANY), self._rng.choice(_FORBIDDEN)
        try:
            found = await attempt(client, key)
        except PermissionDenied:
            self._marks.hit("denied")
        else:
            self._world.fail("rights", f"a guest may not see or change {key!r}, but received {found!r:.200}")
        await asyncio.sleep(self._rng.uniform(0.001, 0.1))
        await self._try_together(client)

    async def _try_together(self, client: Client) -> None:
        """Make several puts or gets in one turn. They travel as a bundle, which a node checks as a whole."""
        are_puts = self._rng.random() < 0.7
        keys = self._rng.choices((OWN_KEY, FICKLE_KEY, READ_ONLY_KEY, NEXT_KEY), (4, 3, 1, 1), k=3)
        # The model knows a write by its value.
        calls = [client.put(key, b"guest.%d" % next(self._puts)) if are_puts else client.get(key) for key in keys]
        for key, outcome in zip(keys, await asyncio.gather(*calls, return_exceptions=True), strict=True):
            if not isinstance(outcome, BaseException):
                if key == NEXT_KEY or (are_puts and key == READ_ONLY_KEY):
                    self._world.fail("rights", f"a guest may not use {key!r} so, but received {outcome!r:.200}")
            elif not isinstance(outcome, PermissionDenied):
                raise outcome
