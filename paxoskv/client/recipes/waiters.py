"""Reads who holds or awaits a name: the waiters of one recipe, and those of etcd's clients. See `paxoskv.kv.lines`."""

from __future__ import annotations

import logging
from contextlib import suppress
from typing import NamedTuple
from weakref import WeakSet

from paxoskv.client import access
from paxoskv.client.arguments import Interval, interval
from paxoskv.client.calls.watches import read_all
from paxoskv.client.results import Entry
from paxoskv.client.steps import range_options
from paxoskv.client.store import Store
from paxoskv.client.transport import answers
from paxoskv.client.transport.features import LINE_READS
from paxoskv.errors import BadRequest, Compacted, PermissionDenied
from paxoskv.kv import lines
from paxoskv.kv.lines import split
from paxoskv.net import protocol

log = logging.getLogger(__name__)

_NO_LIMIT = 0
_ANY_REVISION = (0, 0)
_WARNED: WeakSet[object] = WeakSet()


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
        if access.identity(kv) not in _WARNED:
            _WARNED.add(access.identity(kv))
            prefix = kv.whole_key(split(directory)[0] + b"/").decode(errors="backslashreplace")
            log.warning("locks do not wait for etcd's clients unless the user may read all keys under %.80r", prefix)
    return Waiters(sorted(entries, key=lambda entry: entry.created), revision, where)


async def _of_both_kinds(kv: Store, directory: bytes, where: Interval, keys_only: bool) -> tuple[list[Entry], int]:
    """Let the node skip the data in the interval. If it is too old for that, skip the data here."""
    access.check_loop(kv)
    while True:
        with suppress(Compacted):  # between two pages
            if access.features(kv).supports(LINE_READS):
                with suppress(BadRequest):
                    return await _read(kv, directory, where, keys_only, skips=True)
                access.features(kv).on_refused(LINE_READS)
            return await _read(kv, directory, where, keys_only, skips=False)


async def _read(kv: Store, directory: bytes, where: Interval, keys_only: bool, skips: bool) -> tuple[list[Entry], int]:
    """Return the entries of all waiters in key order, and the revision. skips: the node leaves out the data."""
    name, kind = split(directory)
    options = range_options(False, keys_only) | skips * (lines.KINDS.index(kind) + 1) << protocol.LINE_SHIFT
    rest = interval(None, where.start, where.end, access.prefix(kv))
    mode, revision = protocol.LINEARIZABLE, 0
    found: list[Entry] = []
    while True:
        fields = (mode, *rest, _NO_LIMIT, options, revision, revision, *_ANY_REVISION, *_ANY_REVISION)
        page: answers.RangeAnswer = await access.read(kv, answers.range_answer, protocol.RANGE, *fields)
        found += [
            entry
            for entry in answers.entries(page.found, access.prefix(kv))
            if entry.key.startswith(directory)
            or (lines.etcd_lock_name(entry.key, entry.lease) == name and (skips or lines.is_random(entry.lease)))
        ]
        if page.resume is None:
            return found, page.revision
        rest = Interval(page.resume, rest.end)
        mode, revision = protocol.AT_LEAST, page.revision
