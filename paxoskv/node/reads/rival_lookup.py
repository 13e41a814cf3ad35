"""Tells a lock's caller whether to proceed, wait or give up, from keys that the caller need not be allowed to read.

The verdict names no key, class, holder or revision. The caller names a key instead of a revision, and that key counts
only if its lease is the caller's. Otherwise a series of questions would find the revision at which a rival has come.
"""

from __future__ import annotations

from itertools import islice

from paxoskv.internal.time_budget import Steps
from paxoskv.kv.key_records import CREATED, LEASE, MODIFIED, header
from paxoskv.kv.permissions import Interval
from paxoskv.kv.recipe_keys import lock_classes, wait_queues
from paxoskv.kv.recipe_keys.lock_classes import Verdict
from paxoskv.kv.state.range_queries import PAGE_KEYS_MAX
from paxoskv.node.reads.view import View


def own_keys(directory: bytes, key: bytes) -> Interval | None:
    """Return the keys that the callers of a directory's recipe write. Return None if `key` is not among them."""
    name, kind = wait_queues.split(directory)
    if directory != wait_queues.directory_of(name, kind):
        return None
    if kind == lock_classes.REDIS and key == name:
        return key, key + b"\0"
    if kind in wait_queues.KINDS and key.startswith(directory):
        return directory, wait_queues.end_of(directory)
    return None


def verdict(view: View, directory: bytes, key: bytes, own: Interval) -> Steps[Verdict]:
    """Return the verdict for a key, or for a caller who comes now if that key is absent. own: from `own_keys`.

    The state may change between steps, but keys that are older than the caller's can only go away. So a key that no
    step has found is absent at the last one. Raises: Refusal unless the caller may take the lock.
    """
    view.check_read_and_write(*own)
    found = yield from _outside_the_line(view, directory, _arrival(view, key))
    view.check_read_and_write(*own)  # The permission counts as it is at the time of the answer (P56).
    return found


def _arrival(view: View, key: bytes) -> int:
    """Return the revision at which the caller has joined the line, or would join it."""
    machine = view.machine
    packed = machine.store.packed(key)
    if packed is not None and machine.may_use_lease(view.caller.user_in(machine.rights), header(packed)[LEASE]):
        return int(header(packed)[CREATED])
    return machine.revision + 1


def _outside_the_line(view: View, directory: bytes, arrival: int) -> Steps[Verdict]:
    name, kind = wait_queues.split(directory)
    for line in lock_classes.rival_lines(directory):
        if (yield from _has_older_key(view, line, arrival)):
            return Verdict.GIVE_UP
    if kind in lock_classes.LINE_CLASSES and _is_redis_lock(view, name) and _is_older(view, name, arrival):
        return Verdict.GIVE_UP
    if kind in wait_queues.KINDS and any(_is_older(view, key, arrival) for key in view.machine.etcd_waiters(name)):
        return Verdict.WAIT
    return Verdict.PROCEED


def _has_older_key(view: View, directory: bytes, arrival: int) -> Steps[bool]:
    start, end = directory, wait_queues.end_of(directory)
    while True:
        keys = list(islice(view.machine.store.stored_keys(start, end), PAGE_KEYS_MAX))
        view.looked_at += len(keys)
        if any(_is_older(view, key, arrival) for key in keys):
            return True
        if len(keys) < PAGE_KEYS_MAX:
            return False
        start = keys[-1] + b"\0"
        yield


def _is_older(view: View, key: bytes, arrival: int) -> bool:
    view.looked_at += 1
    packed = view.machine.store.packed(key)
    return packed is not None and header(packed)[CREATED] < arrival


def _is_redis_lock(view: View, name: bytes) -> bool:
    store = view.machine.store
    key, marker = store.packed(name), store.packed(lock_classes.marker_of(name))
    return bool(key and marker and lock_classes.is_marked(header(key)[CREATED], header(marker)[MODIFIED]))
