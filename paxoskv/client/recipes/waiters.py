"""Reads who holds or awaits a name: the waiters of one recipe, and those of etcd's clients. See `paxoskv.kv.lines`."""

from __future__ import annotations

import logging
from contextlib import suppress
from typing import NamedTuple
from weakref import WeakSet

from paxoskv.client.arguments import Interval, interval
from paxoskv.client.calls.watches import read_all
from paxoskv.client.results import Entry
from paxoskv.client.steps import range_options
from paxoskv.client.store import Store
from paxoskv.client.transport.connection import Connection
from paxoskv.client.transport.state import ClientState
from paxoskv.errors import BadRequest, Compacted, PermissionDenied
from paxoskv.kv import lines
from paxoskv.kv.lines import split
from paxoskv.net import protocol

log = logging.getLogger(__name__)

_CANNOT_SKIP: WeakSet[Connection] = WeakSet()
"""The connections to nodes that cannot skip the data around a line."""
_WARNED: WeakSet[ClientState] = WeakSet()


class Waiters(NamedTuple):
    """The holders and waiters at a revision, in order of arrival. where: the interval in which further ones appear."""

    entries: list[Entry]
    revision: int
    where: Interval


async def waiters_now(kv: Store, directory: bytes, *, keys_only: bool = True) -> Waiters:
    """Read the waiters in a directory and those of etcd's clients, if the user may read the keys of the latter."""
    where = Interval(*lines.interval_of(split(directory)[0]))
    try:
        entries, revision = await _of_both_kinds(kv, directory, where, keys_only)
    except PermissionDenied:
        where = interval(directory, None, None)
        entries, revision = await read_all(kv, where, keys_only)
        if kv._state not in _WARNED:
            _WARNED.add(kv._state)
            prefix = kv.whole_key(split(directory)[0] + b"/").decode(errors="backslashreplace")
            log.warning("locks do not wait for etcd's clients unless the user may read all keys under %.80r", prefix)
    return Waiters(sorted(entries, key=lambda entry: entry.created), revision, where)


async def _of_both_kinds(kv: Store, directory: bytes, where: Interval, keys_only: bool) -> tuple[list[Entry], int]:
    """Let the node skip the data in the interval. If it is too old for that, skip the data here."""
    channel = kv._state.channel
    while True:
        with suppress(Compacted):  # between two pages
            if channel.connection in _CANNOT_SKIP:
                return await _read(kv, directory, where, keys_only, skips=False)
            try:
                return await _read(kv, directory, where, keys_only, skips=True)
            except BadRequest:
                if channel.connection is not None:
                    _CANNOT_SKIP.add(channel.connection)
                return await _read(kv, directory, where, keys_only, skips=False)


async def _read(kv: Store, directory: bytes, where: Interval, keys_only: bool, skips: bool) -> tuple[list[Entry], int]:
    """Return the entries of all waiters in key order, and the revision. skips: the node leaves out the data."""
    name, kind = split(directory)
    options = range_options(False, keys_only) | skips * (lines.KINDS.index(kind) + 1) << protocol.LINE_SHIFT
    rest = interval(None, where.start, where.end, kv._prefix)
    mode, revision = protocol.LINEARIZABLE, 0
    found: list[Entry] = []
    while True:
        page = kv._page(await kv._ask(mode, rest, 0, options, revision, revision, (0, 0), (0, 0)))
        found += [
            entry
            for entry in page.entries
            if entry.key.startswith(directory)
            or (lines.etcd_lock_name(entry.key, entry.lease) == name and (skips or lines.is_random(entry.lease)))
        ]
        if page.continuation is None:
            return found, page.revision
        rest = Interval(page.continuation.bound, rest.end)
        mode, revision = protocol.AT_LEAST, page.revision
