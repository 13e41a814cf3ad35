"""Writes keys whose values follow from their names, and looks for them after a cut."""

from __future__ import annotations

import asyncio
import uuid
from collections.abc import Iterable
from random import Random
from ssl import SSLContext

import paxoskv
from paxoskv.launcher.nodes import Status, try_status
from paxoskv.storage.records import XXH64_BYTES_MIN
from scripts.cluster import wait_for
from scripts.deploy.power.timeline import Acknowledged

PREFIX = b"written/"
VALUE_BYTES = (20, 20, 200, 1000, 9000) * 2 + (XXH64_BYTES_MIN,)
"""A commit of the larger ones spans several pages. The vote of the largest has the other kind of checksum."""


def value_of(key: bytes) -> bytes:
    """Return the value that belongs to a key."""
    dice = Random(key)
    return dice.randbytes(dice.choice(VALUE_BYTES))


def write(kv: paxoskv.sync.Client, prefix: bytes = PREFIX) -> Acknowledged:
    """Write a new key. Raises: PaxoskvError."""
    key = prefix + uuid.uuid4().hex.encode()
    return Acknowledged(key, kv.put(key, value_of(key)).revision)


def count_lost(writes: Iterable[Acknowledged], entries: Iterable[paxoskv.Entry]) -> int:
    """Return how many writes are missing from the entries, or have another value or revision there."""
    found = {entry.key: (entry.modified, entry.value) for entry in entries}
    return sum(found.get(key) != (revision, value_of(key)) for key, revision in writes)


def status(endpoint: str, ssl: SSLContext | None = None) -> Status:
    """Return the status of a node, which is empty if the node does not answer."""
    return asyncio.run(try_status(endpoint, 30, ssl)) or {}


def wait_for_revision(endpoint: str, revision: int, within_s: float, ssl: SSLContext | None = None) -> Status:
    """Return the status of a node once it has applied a revision. Raises: ClickException."""

    def look() -> Status | None:
        found = status(endpoint, ssl)
        return found if found and found["revision"] >= revision else None

    return wait_for(f"revision {revision} at {endpoint}", look, within_s, pause_s=within_s / 1000)
