"""The only node of a lab, moved by the running loop. With `on_virtual_time`, a test of it takes milliseconds."""

import asyncio
from itertools import count
from types import SimpleNamespace

from paxoskv.kv import commands, operations as ops, permissions as rights
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.replies import APPLIED
from paxoskv.net import protocol
from paxoskv.node.reads.executor import Reading
from paxoskv.node.reads.view import View
from paxoskv.node.request_types import Caller, result_of
from tests.node.lab import Answers, Lab, do, serve

BUDGET_BYTES = 8 << 20
BOTH = rights.READ | rights.WRITE


class _Lab(Lab):
    """Its clock follows the loop's, and its disk syncs in the next turn."""

    def __init__(self, limits):
        self._loop = asyncio.get_running_loop()
        self._began_s = self._loop.time()
        super().__init__(1, limits)
        self.disk.note = lambda event: self._loop.call_soon(self.settle)

    def clock(self):
        return self.now_s + self._loop.time() - self._began_s


class _Everything:
    def __contains__(self, feature):
        return True


class LiveNode:
    """api: the way in. A test may change `leadership`, and `report` for the status."""

    def __init__(self, limits=None, **settings):
        limits = limits or KvLimits()
        self.lab = _Lab(limits)
        self.handshake = self.lab.mesh.handshake
        self.handshake.supported, self.handshake.etcd_urls = _Everything(), {}
        self.handshake.announcements.is_uniform = True
        self.service = serve(self.lab, limits, lambda *_: False, asyncio.get_running_loop(), **settings)
        self.lab.elect()
        self.api, self.machine, self.backlog = self.service.api, self.lab.engine.machine, self.service.backlog
        self.backlog.bytes_max = BUDGET_BYTES
        self.backlog.spare_bytes = 0  # so that a test can make ordinary answers wait
        self.leadership = self.api.leadership = SimpleNamespace(node=1, leader=1, ballot=self.lab.engine.ballot)
        self.report = {"node": 1, "error": None, "predecessor": None}
        self.service.status.report = self.report.copy
        self.service.status.gauges = {name: lambda name=name: self.report[name] for name in self.report}
        self._numbers = count(1)

    async def write(self, operation, user="root"):
        """Return the result of a command that has to be applied."""
        result = await result_of(lambda done: self.api.write(Caller("", user), operation, None, done))
        assert result.code == APPLIED, operation
        return result

    async def put(self, *keys, value=b"v", lease=0):
        """Put keys, each at a revision of its own. Return the last one."""
        return [await self.write(ops.put(key, value, lease)) for key in keys][-1].revision

    async def grant(self, ttl_ms=600_000, user="root"):
        return (await self.write((commands.GRANT, ttl_ms), user)).values[0]

    async def govern(self, *actions):
        for action in actions:
            await self.write((commands.GOVERN, action))

    async def enforce(self, *permissions):
        """Make `root` an administrator, and give `ana` the role `team` with these (start, end, access)."""
        await self.govern(
            *((rights.SET_USER, user, b"", b"s" * 32) for user in ("root", "ana")),
            (rights.GIVE, "root", rights.ADMIN),
            *((rights.ALLOW, "team", *one) for one in permissions or [(b"a/", b"a0", BOTH)]),
            (rights.GIVE, "ana", "team"),
            (rights.ENFORCE, 1),
        )

    def view(self, user="root"):
        return View(self.api.reader.source, Caller("", user))

    async def run(self, steps):
        """Return the result of a read in steps."""
        with Reading(self.api.reader, Caller(""), None) as reading:
            return await reading.run(steps)

    async def ask(self, kind, *fields, client=None):
        """Return the answer to a request on the client port, or None if it waits."""
        client, number = client or Answers(), next(self._numbers)
        do(self.service.requests.parse((kind, number, *fields), client))
        await idle()
        return client.got.get(number)

    def lose_quorum(self):
        """Let linearizable reads wait. Return a function that serves them, and later ones again."""
        reads, waiting = self.service.reads, []
        read = reads.read

        def hold(mode, *request):
            if mode == protocol.STALE:
                read(mode, *request)
            else:
                waiting.append((mode, *request))

        def regain():
            del reads.read
            for request in waiting:
                read(*request)

        reads.read = hold
        return regain


def idle():
    """Wait until the node has done all that needs no timeout."""
    return asyncio.sleep(0.05)
