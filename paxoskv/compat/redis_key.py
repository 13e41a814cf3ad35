"""Writes the key of a lock of redis-py, together with the marker by which locks of other classes recognize it.

Without its marker the key looks like data, so a `Lock` of the same name would have a second holder (P27). A user who
may not write the marker is therefore refused. Only a name that is too long for a marker goes without one, because the
other classes have still longer keys, and cannot use that name. See `paxoskv.kv.recipe_keys.lock_classes`.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from paxoskv import ops
from paxoskv.aio import Entry, Store
from paxoskv.errors import PermissionDenied, TooLarge
from paxoskv.kv.recipe_keys import lock_classes
from paxoskv.recipes.base import rivals


async def create(kv: Store, name: bytes, token: bytes, ttl_s: float | None) -> int | None:
    """Return the revision of the new key, or None if the key exists. Raises: BadRequest for another class."""
    with suppress(TooLarge), _naming_the_prefix(kv, name):
        return await _create_with_marker(kv, name, token, ttl_s)
    put = await kv.put(name, token, if_absent=True, ttl_s=ttl_s)
    return put.revision if put else None


async def delete(kv: Store, name: bytes, token: bytes) -> bool:
    """Delete the key if it holds a token, and return whether it did."""
    delete_marker = ops.delete(lock_classes.marker_of(name))
    return await _write_if(kv, name, ops.value(name, "=", token), ops.delete(name), delete_marker)


async def set_ttl(kv: Store, entry: Entry, ttl_s: float) -> bool:
    """Give the key a new TTL. Return False if the key has changed since `entry` was read.

    The token alone would not do as the condition. A write whose outcome was unknown can be applied much later, and
    would then replace a longer TTL.
    """
    name = entry.key
    is_unchanged = ops.modified(name, "=", entry.modified)
    # Only a marker that exists, because a full store refuses a new key.
    renew_marker = ops.put(lock_classes.marker_of(name), b"", if_present=True, ttl_s=ttl_s)
    return await _write_if(kv, name, is_unchanged, ops.put(name, entry.value, ttl_s=ttl_s), renew_marker)


async def _create_with_marker(kv: Store, name: bytes, token: bytes, ttl_s: float | None) -> int | None:
    directory, key = lock_classes.redis_directory(name), ops.get(name)
    puts = [ops.put(name, token, ttl_s=ttl_s), ops.put(lock_classes.marker_of(name), b"", ttl_s=ttl_s)]
    while True:
        done = await kv.txn(compare=[ops.absent(name), *rivals.conditions(directory)], then=puts, otherwise=[key])
        if done.succeeded:
            return done.revision
        if done.of(key) is not None:
            return None
        await rivals.refuse_visible(kv, directory)


async def _write_if(
    kv: Store, name: bytes, condition: ops.Compare, write: ops.Operation[Any], marking: ops.Operation[Any]
) -> bool:
    with suppress(TooLarge), _naming_the_prefix(kv, name):
        return bool(await kv.txn(compare=[condition], then=[write, marking]))
    return bool(await kv.txn(compare=[condition], then=[write]))


@contextmanager
def _naming_the_prefix(kv: Store, name: bytes) -> Iterator[None]:
    """Add the remedy to a denial, because nothing in a program that comes from Redis mentions the prefix."""
    try:
        yield
    except PermissionDenied as denied:
        key = kv.whole_key(name).decode(errors="backslashreplace")
        raise PermissionDenied(
            f"{denied}. The lock of redis-py also uses keys below its name, to keep locks of other classes out: let"
            f" the user's role read and write both the key {key!r} and the prefix {key + '/'!r}"
        ) from None
