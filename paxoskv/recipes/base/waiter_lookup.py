"""Reads who holds or awaits a name: the waiters of one recipe, and those of etcd's clients.

See `kv.recipe_keys.wait_queues`.
"""

from __future__ import annotations

from contextlib import suppress
from typing import NamedTuple

from paxoskv.client import internals_for_recipes
from paxoskv.client.arguments import Interval, interval
from paxoskv.client.calls.watches import read_all
from paxoskv.client.results import Entry
from paxoskv.client.steps import range_options
from paxoskv.client.store import Store
from paxoskv.client.transport import reply_validation
from paxoskv.errors import Compacted, PermissionDenied
from paxoskv.kv.recipe_keys import wait_queues
from paxoskv.kv.recipe_keys.wait_queues import split
from paxoskv.net import protocol

_NO_LIMIT = 0
_ANY_REVISION = (0, 0)


class Waiters(NamedTuple):
    """The holders and waiters at a revision, in order of arrival. where: the interval in which further ones appear.

    is_complete: False if the user may not read the keys of etcd's clients, which are then left out.
    """

    entries: list[Entry]
    revision: int
    where: Interval
    is_complete: bool


async def waiters_now(kv: Store, directory: bytes, *, keys_only: bool = True, token: int = 0) -> Waiters:
    """Read the waiters in a directory and those of etcd's clients, if the user may read the keys of the latter.

    token: that of a waiter. Later ones may then be left out, and earlier ones that are neither near nor block it.
    """
    try:
        entries, revision = await _of_both_kinds(kv, directory, range_options(False, keys_only), token)
    except PermissionDenied:
        return await waiters_without_etcd(kv, directory, keys_only=keys_only)
    where = Interval(*wait_queues.interval_of(split(directory)[0]))
    return Waiters(sorted(entries, key=lambda entry: entry.created), revision, where, is_complete=True)


async def waiters_without_etcd(kv: Store, directory: bytes, *, keys_only: bool = True) -> Waiters:
    """Read only the keys in a recipe's directory."""
    where = interval(directory, None, None)
    entries, revision = await read_all(kv, where, keys_only)
    return Waiters(sorted(entries, key=lambda entry: entry.created), revision, where, is_complete=False)


async def _of_both_kinds(kv: Store, directory: bytes, options: int, token: int) -> tuple[list[Entry], int]:
    """Let the node leave out as much as it can."""
    internals_for_recipes.check_loop(kv)
    only_line = options | (wait_queues.KINDS.index(split(directory)[1]) + 1) << protocol.LINE_SHIFT
    while True:
        with suppress(Compacted):  # between two pages
            return await _read(kv, directory, only_line | protocol.BLOCKERS if token else only_line, token)


async def _read(kv: Store, directory: bytes, options: int, token: int) -> tuple[list[Entry], int]:
    """Return the entries of the waiters in key order, and the revision."""
    name, _ = split(directory)
    rest = interval(None, *wait_queues.interval_of(name), internals_for_recipes.prefix(kv))
    created = (0, token)
    mode, revision = protocol.LINEARIZABLE, 0
    found: list[Entry] = []
    while True:
        fields = (mode, *rest, _NO_LIMIT, options, revision, revision, *_ANY_REVISION, *created)
        page: reply_validation.RangeAnswer = await internals_for_recipes.read(
            kv, reply_validation.range_answer, protocol.RANGE, *fields
        )
        found += [
            entry
            for entry in reply_validation.entries(page.found, internals_for_recipes.prefix(kv))
            if entry.key.startswith(directory) or wait_queues.etcd_lock_name(entry.key, entry.lease) == name
        ]
        if page.resume is None:
            return found, page.revision
        rest = Interval(page.resume, rest.end)
        mode, revision = protocol.AT_LEAST, page.revision
