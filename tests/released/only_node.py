"""A node that the tests start with one release after another."""

import subprocess
from contextlib import asynccontextmanager

import paxoskv
from paxoskv.launcher.process import NodeProcess
from scripts.upgrade import PATIENCE_S
from tests.backup.making import machine_of, sent, write
from tests.support import LOOPBACK


class OnlyNode:
    """A cluster of one node, which any version can restore and run."""

    def __init__(self, folder, ports) -> None:
        peer, self.endpoint = (f"{LOOPBACK}:{port}" for port in ports.take(2))
        self._flags = ["--dir", str(folder / "data"), "--node", "1", "--cluster", f"1={peer}", "--cluster-token", "new"]
        self._folder = folder

    def restore(self, build) -> None:
        backup = write(self._folder / "backup", sent(machine_of(1)))
        subprocess.run([*build, "restore", backup.path, *self._flags], check=True, capture_output=True)

    def start(self, build, *flags) -> NodeProcess:
        return NodeProcess([*self._flags, "--listen-client", self.endpoint, *flags], self._folder / "log", build)

    @asynccontextmanager
    async def running(self, build, *flags):
        process = self.start(build, *flags)
        try:
            async with paxoskv.connect(self.endpoint, timeout_s=PATIENCE_S) as kv:
                yield kv
        finally:
            await process.kill()

    async def write(self, build, *flags) -> int:
        async with self.running(build, *flags) as kv:
            return (await kv.put("k", "v")).revision
