"""No code of the user runs on the thread that renews the leases of all blocking clients."""

from __future__ import annotations

import asyncio
import threading
from collections import UserDict

import pytest

from paxoskv import ops, sync
from paxoskv.client_process.native_threads import user_code


class Noting:
    """A codec and a generator that note their threads."""

    def __init__(self):
        self.threads = []

    def note(self, value):
        self.threads.append(threading.current_thread())
        return value

    def encode(self, value):
        return self.note(value).encode()

    def decode(self, data):
        return self.note(data).decode()

    def each(self, *items):
        return map(self.note, items)


def watched(kv, user, read):
    with kv.typed(user).watch("k") as watch:
        kv.put("k", "w")
        return read(watch).value


def cached(kv, user):
    with sync.Cache(kv.typed(user), "k") as cache:
        changes = cache.changes()
        kv.put("k/.lock/1", "")
        kv.put("k", "w")
        return next(changes).value, cache["k"].value


def finished(kv, user):
    queue = sync.Queue(kv, "q")
    queue.put("item")
    claim = queue.claim()
    with claim:
        claim.finish(user.each(ops.put("k", "w")))
    return kv.get("k").value


def from_mapping(kv, user):
    class Lazy(UserDict):
        def __getitem__(self, key):
            return user.note(super().__getitem__(key))

    kv.put_many(Lazy(k="w"))
    return kv.get("k").value


CALLS = {
    "get": (lambda kv, user: kv.typed(user).get("k"), "v"),
    "find": (lambda kv, user: kv.typed(user).guarded().find("k").value, "v"),
    "get_many": (lambda kv, user: kv.typed(user).get_many(user.each("k")), {b"k": "v"}),
    "put": (lambda kv, user: kv.typed(user).with_timeout(60).put("k", "w").revision, 2),
    "put_many": (lambda kv, user: kv.typed(user).put_many(user.each(("k", "w"))).revision, 2),
    "cas": (lambda kv, user: kv.typed(user).cas("k", "w", revision=1).succeeded, True),
    "update": (lambda kv, user: kv.typed(user).update("k", lambda old: user.note(old + "w")), "vw"),
    "scan": (lambda kv, user: list(kv.typed(user).scan()), [(b"k", "v")]),
    "observe": (lambda kv, user: next(kv.typed(user).observe("k")), "v"),
    "watch": (lambda kv, user: watched(kv, user, next), "w"),
    "watch.next": (lambda kv, user: watched(kv, user, lambda watch: watch.next(60)), "w"),
    "cache": (cached, ("w", "w")),
    "raw get_many": (lambda kv, user: list(kv.get_many(keys=user.each("k")).entries), [b"k"]),
    "raw put_many": (from_mapping, b"w"),
    "put_all": (lambda kv, user: kv.put_all(user.each(("k", "w"))), 1),
    "txn": (lambda kv, user: kv.txn(compare=user.each(ops.absent("k")), then=user.each()).succeeded, False),
    "finish": (finished, b"w"),
}


@pytest.mark.parametrize("name", CALLS)
def test_codecs_functions_and_generators_run_on_the_callers_thread(kv, name):
    call, expected = CALLS[name]
    kv.put("k", "v")
    user = Noting()
    assert call(kv, user) == expected
    assert set(user.threads) == {threading.current_thread()}


def test_the_function_of_update_can_use_the_client_and_runs_again_after_a_conflict(kv):
    seen = []

    def change(old):
        seen.append(old)
        if old is None:
            kv.put("k", "5")
        return (old or 0) + 1

    assert kv.typed(int).update("k", change) == 6
    assert seen == [None, 5]


def test_background_user_code_gets_a_thread_without_an_event_loop(kv):
    def check():
        with pytest.raises(RuntimeError, match="no running event loop"):
            asyncio.get_running_loop()
        return kv.put("k", "v").revision

    assert kv._running().call(user_code(check)) == 1
    with pytest.raises(RuntimeError, match="StopIteration"):
        kv._running().call(user_code(iter(()).__next__))
    assert asyncio.run(user_code(threading.current_thread)) is threading.current_thread()


def test_ops_is_a_module():
    from paxoskv.ops import put

    assert put is ops.put
