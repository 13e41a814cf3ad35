"""The text of a loss, which programs and searches of logs match."""

from __future__ import annotations

import pytest

from paxoskv import Lock, connect
from paxoskv.errors import LeaseLost


async def test_only_the_log_says_why_a_renewal_has_failed_in_an_outage(node, caplog):
    async with connect(node.endpoint) as kv:
        lock = Lock(kv, "name", ttl_s=6)
        await lock.acquire()
        await node.stop()
        await lock.lost.wait()
        await node.start()
        with pytest.raises(LeaseLost, match=r"was released: its 6 s lease expired or was revoked$"):
            await lock.release()
    assert "was lost: its 6 s lease expired or was revoked. Its last renewal failed: " in caplog.text
