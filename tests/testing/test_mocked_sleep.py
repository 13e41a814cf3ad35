"""A mock of `asyncio.sleep` reaches the application alone. Each case has its own process, with its own imports."""

import subprocess
import sys

import pytest

PREAMBLE = """
import asyncio, paxoskv
from unittest import mock

async def application():
    async with paxoskv.connect(timeout_s=60) as kv, paxoskv.Lock(kv, "lock"):
        await asyncio.sleep(3600)
        await kv.put("brief", "", ttl_s=1)
        while (await kv.get("brief")).value is not None:  # The periodic tasks have their turns meanwhile.
            await asyncio.tasks.sleep(0.05)
    asyncio.sleep.assert_awaited_once_with(3600)
"""

PROGRAMS = {
    "mocked before the import": """
with mock.patch("asyncio.sleep"), paxoskv.testing.redirect():
    asyncio.run(application())
""",
    "mocked later": """
with paxoskv.testing.redirect(), mock.patch("asyncio.sleep"):
    asyncio.run(application())
""",
    "a cluster": """
with mock.patch("asyncio.sleep"), paxoskv.testing.cluster(1) as cluster, paxoskv.testing.redirect(cluster):
    asyncio.run(application())
""",
    "a module that is imported later": """
with paxoskv.testing.node(), mock.patch("asyncio.sleep"), mock.patch("asyncio.run") as other:
    from paxoskv.compat import redis
    assert (redis.asyncio.sleep, redis.asyncio.run) == (asyncio.tasks.sleep, other)
""",
    "no change without a test node": """
import paxoskv.testing
assert paxoskv.client.client.asyncio is asyncio
""",
}


@pytest.mark.cluster
@pytest.mark.parametrize("program", PROGRAMS.values(), ids=PROGRAMS)
def test_paxoskv_keeps_the_real_sleep(program):
    command = [sys.executable, "-W", "error", "-c", PREAMBLE + program]
    done = subprocess.run(command, capture_output=True, text=True, timeout=100, check=False)
    assert done.returncode == 0, done.stderr
