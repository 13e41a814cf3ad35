"""Clients that let leases and keys expire, and record when they were still there and when they were gone."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import count

from paxoskv import Client, LeaseNotFound, PaxoskvError, connect
from paxoskv.verification.verifier.expiry_checks import ObservedLifetime, Probe
from paxoskv.verification.verifier.workload import CAUSED_BY_FAULTS

TTLS_S = (0.5, 2.0, 8.0)
"""Each has two clients, one for leases and one for keys. Only a long TTL shows that log time runs a little too slow."""

PROBE_S = 0.1
TIMEOUT_S = 3.0
PATIENCE_S = 30.0
"""A client follows a lease or key for this long after its time."""


class ExpiryWorkload:
    """All of these clients. lives: what they saw. unexplained: the errors that no fault explains."""

    def __init__(self, endpoints: Callable[[], Sequence[str]]) -> None:
        self.lives: list[ObservedLifetime] = []
        self.unexplained: list[PaxoskvError] = []
        self._endpoints = endpoints
        self._keys = map("expiring-{}".format, count(1))

    async def run(self, stop: asyncio.Event) -> None:
        """Work until `stop`, and then until everything that is overdue has ended."""
        async with asyncio.TaskGroup() as group:
            for ttl_s in TTLS_S:
                for is_leased in (False, True):
                    group.create_task(self._run_client(ttl_s, is_leased, stop))

    async def _run_client(self, ttl_s: float, is_leased: bool, stop: asyncio.Event) -> None:
        """Follow one lease or key after the other. Every third one is renewed once."""
        for number in count(1):
            if stop.is_set():
                return
            try:
                async with connect(self._endpoints(), timeout_s=TIMEOUT_S) as kv:
                    await self._live(kv, ttl_s, is_leased, number % 3 == 0, stop)
            except PaxoskvError as error:
                if not isinstance(error, CAUSED_BY_FAULTS):
                    self.unexplained.append(error)
                await asyncio.sleep(PROBE_S)

    async def _live(self, kv: Client, ttl_s: float, is_leased: bool, renews: bool, stop: asyncio.Event) -> None:
        """Create a key that expires, and follow it. Raises: PaxoskvError."""
        key = next(self._keys)
        life = ObservedLifetime(f"the lease of {key}" if is_leased else f"the key {key}", ttl_s, time.monotonic())
        lease = (await kv.grant(ttl_s)).lease if is_leased else None
        self.lives.append(life)
        with suppress(LeaseNotFound):
            await kv.put(key, "", lease=lease, ttl_s=None if is_leased else ttl_s)
            while await _may_be_alive(kv, key, life):
                age_s = time.monotonic() - life.started_s
                if age_s > ttl_s + PATIENCE_S or (stop.is_set() and age_s < ttl_s):
                    return
                if renews and not life.was_renewed and age_s > ttl_s / 2:
                    await _renew(kv, key, lease, life)
                await asyncio.sleep(PROBE_S)
        life.gone_s = time.monotonic()


async def _may_be_alive(kv: Client, key: str, life: ObservedLifetime) -> bool:
    """Probe a key with a write, because its answer proves that a leader had a quorum."""
    sent_s = time.monotonic()
    try:
        found = await kv.put(key, "", if_present=True, keep_lease=True)
    except CAUSED_BY_FAULTS:
        return True
    if found:
        life.probes.append(Probe(sent_s, time.monotonic(), found.ballot))
    return found.written


async def _renew(kv: Client, key: str, lease: int | None, life: ObservedLifetime) -> None:
    """Start the TTL again. Raises: LeaseNotFound."""
    life.was_renewed, sent_s = True, time.monotonic()
    with suppress(*CAUSED_BY_FAULTS):
        if await (kv.touch(key, life.ttl_s) if lease is None else kv.keep_alive(lease)):
            life.started_s = sent_s
