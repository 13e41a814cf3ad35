"""During a deploy, consumers of 0.16.0 share a queue with items that have keys and times."""

import threading
from datetime import UTC, datetime, timedelta

import pytest

from paxoskv import sync, testing
from tests.released.old_program import old_program
from tests.support import wait_for

pytestmark = pytest.mark.cluster

GET = "sync.Queue(kv, 'q').get(60)"
CLAIM = "[stack.enter_context(sync.Queue(kv, 'q', ttl_s=600).claim(60)).value, stack.close()][0]"
NOTHING = "kv.count('q/.queue/items/').key_count + len(list(sync.Queue(kv, 'q').parked()))"


@pytest.mark.parametrize("taking", [GET, CLAIM], ids=["get", "claim"])
def test_an_old_consumer_starts_nothing_early_and_a_new_worker_sweeps_after_it(taking, tmp_path):
    def keys():
        return [entry.key for entry in kv.scoped("q/.queue/").scan("")]

    with (
        testing.node() as node,
        node.client(timeout_s=60) as kv,
        old_program("0.16.0", node.endpoints, tmp_path) as old,
    ):
        queue = sync.Queue(kv, "q")
        queue.put("tomorrow", key="later", at=datetime.now(UTC) + timedelta(days=1))
        assert old(NOTHING) == 0
        for value in (b"first", b"the leftovers swallow no put"):
            queue.put(value, key="k")
            assert old(taking) == value
        assert [key for key, _ in queue.scheduled()] == ["later"]
        assert queue.remove("later")
        assert keys() != [b"last"]
        worker = threading.Thread(target=queue.run_forever, args=[print])
        worker.start()
        try:
            wait_for(lambda: keys() == [b"last"])
        finally:
            queue.stop()
            worker.join()
