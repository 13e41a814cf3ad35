"""The index of jobs and queues stays in step with the keys."""

import random
from types import SimpleNamespace

from paxoskv.kv.limits import KvLimits
from paxoskv.kv.state.store import Store

NAMES = b"", b"a", b"b.c"
ENDS = b"/x", b"/.job.done/job", b"/.job.done/last", b"/.queue/last", b"/.queue/keys/k/.queue/last"


def test_the_index_follows_every_kind_of_change():
    rng = random.Random(1)
    store = Store(KvLimits())
    keys = [name + end for name in NAMES for end in ENDS]
    changes = [
        lambda key: store.put(key, b""),
        lambda key: store.put_all([SimpleNamespace(key=key, value=b"", lease=0)], 0),
        lambda key: store.replace(key, store.replace(key, None)),
        lambda key: store.remove(list(store.stored_keys(key, b""))),
        store.delete,
    ]
    for _ in range(1000):
        rng.choice(changes)(rng.choice(keys))
        present = list(store.stored_keys(b"", b""))
        loaded = Store(KvLimits())
        loaded.take([part for key in present for part in (key, store.packed(key))])
        for index in store.recipes, loaded.recipes:
            assert list(index.job_keys) == [key for key in present if b"/.job.done/" in key[1:]]
            assert list(index.queue_marks) == [key for key in present if key in (b"a/.queue/last", b"b.c/.queue/last")]
