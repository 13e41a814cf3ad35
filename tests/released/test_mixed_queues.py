"""During a deploy, programs of the previous release and of this one share a queue whose items have keys and times."""

from datetime import UTC, datetime, timedelta

import pytest

from paxoskv import sync, testing
from tests.released.old_program import old_program

pytestmark = pytest.mark.cluster

GET = "sync.Queue(kv, 'q').get(60)"
CLAIM = "[stack.enter_context(sync.Queue(kv, 'q', ttl_s=600).claim(60)).value, stack.close()][0]"


@pytest.mark.parametrize("taking", [GET, CLAIM], ids=["get", "claim"])
def test_each_release_takes_what_the_other_has_put_and_starts_nothing_early(taking, tmp_path):
    with testing.node() as node, node.client(timeout_s=60) as kv, old_program(node.endpoints, tmp_path) as old:
        queue, now = sync.Queue(kv, "q"), datetime.now(UTC)
        queue.put("tomorrow", key="later", at=now + timedelta(days=1))
        queue.put("due", key="k", at=now)
        assert old(taking) == b"due"
        old("sync.Queue(kv, 'q').put('from the old one', key='k') and None")
        with queue.claim(60) as item:
            assert (item.key, item.value) == ("k", b"from the old one")
        assert old("[key for key, _ in sync.Queue(kv, 'q').scheduled()]") == ["later"]
        assert queue.size() == 0
