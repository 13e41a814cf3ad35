"""Test support: real clusters with fault injection, and a single node inside the test process.

    def test_the_worker_survives_failover(paxoskv_cluster):  # a fixture of the pytest plugin
        with paxoskv_cluster.client() as kv:
            kv.put("job", "waiting")
            paxoskv_cluster.kill(paxoskv_cluster.leader())
            assert kv.get("job").value == b"waiting"

    async with paxoskv.testing.node() as node, node.client() as kv:
        await kv.put("greeting", "hello")

`cluster` starts real processes on free ports in about a second. It kills and pauses them with signals, partitions them
with proxies, and slows their disks with a preloaded library (which needs Linux and a C compiler). `node` starts one
node on a thread in less than a tenth of a second. Use either in a `with` block for blocking calls, or in `async with`
in any event loop. `paxoskv.pytest_plugin` offers them as fixtures.

Both use only free ports, and write and sync their journals as in production. They leave no process or directory behind.
On Linux this holds even if the tests are killed, except for the directory of an in-process node.

No node runs on Windows. There, `cluster`, `node` and `redirect` raise `unittest.SkipTest`, which pytest honors too.

Where to start reading: `faces` (the public API), `engine` (a cluster), `single` (a node), `redirection` (points an
application's clients at them), `real_sleep` (keeps a mock of `asyncio.sleep` away from paxoskv).
"""

from __future__ import annotations

from paxoskv.testing.engine import CannotSlowDisk
from paxoskv.testing.faces import AsyncCluster, AsyncNode, Cluster, Node, cluster, node
from paxoskv.testing.redirection import redirect

__all__ = ["AsyncCluster", "AsyncNode", "CannotSlowDisk", "Cluster", "Node", "cluster", "node", "redirect"]
