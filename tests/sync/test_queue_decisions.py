"""Work in a thread or in a block of the blocking client decides about its own item."""

import pytest

from paxoskv import Park, Retry, ops, sync


def test_work_retries_parks_and_removes_its_own_key(kv):
    queue = sync.Queue(kv, "name", ttl_s=60, max_attempts=1)
    queue.put("", key="parks")
    queue.put("", key="removes")

    def work(item):
        item.then.append(ops.incr(item.key))
        if item.attempts == 1:
            raise Retry(after_s=0)
        if item.key == "parks":
            raise Park("why")
        queue.remove(item.key)
        queue.stop()

    queue.run_forever(work)
    assert [(item.key, item.attempts, item.error) for item in queue.parked()] == [("parks", 2, "why")]
    assert (kv.get("parks").value, kv.get("removes").value, queue.size()) == (None, b"1", 0)


def test_a_block_retries_and_removes_its_own_key(kv):
    queue = sync.Queue(kv, "name", ttl_s=60, max_attempts=1)
    queue.put("", key="k")
    with pytest.raises(Retry), queue.claim(0):
        raise Retry(after_s=0)
    with (claim := queue.claim(0)) as item:
        assert queue.remove(item.key)
        claim.finish([ops.incr("result")])
    assert (item.attempts, kv.get("result").value, queue.size()) == (2, b"1", 0)
