"""Upgrade a cluster of the previous release node by node under load: python -m scripts.upgrade --help

The cluster is upgraded, downgraded and upgraded again. Then all nodes are killed before another downgrade and upgrade,
and the upgrade is finished. Meanwhile clients write small and large values, count, take a lock in turns, and watch
leases and keys with a TTL run out. The released command line takes a backup and reads the status at every stage.

The nodes use TLS unless you pass `--no-tls`. The released `status` connects to them directly, and the other clients go
through proxies that speak TLS for them. With `--round-trip-ms 150`, the messages between the nodes are delayed as on
a long link.
"""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
import tempfile
import time
import tomllib
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from itertools import count, permutations
from pathlib import Path

import click

import paxoskv
from paxoskv.cli.local.directory_layout import certify
from paxoskv.client_config.choices import CERTIFICATES
from paxoskv.kv.validation import FEATURES, PREVIOUS_FEATURES, PREVIOUS_VERSION
from paxoskv.launcher.nodes import deadline, poll
from paxoskv.launcher.process import THIS, Build
from paxoskv.verification.testbed.cluster import Cluster
from paxoskv.verification.testbed.links.link_faults import Disturbance
from paxoskv.verification.testbed.shim.library import Shim

ROOT = Path(__file__).parents[1]
COMMITS: dict[str, str] = tomllib.loads((ROOT / "tests/released/commits.toml").read_text(encoding="utf-8"))
PREVIOUS_RELEASE = COMMITS[PREVIOUS_VERSION]

PATIENCE_S = 60.0
SHORT_TTL_S = 3.0
LONG_TTL_S = 3_600.0
LOCK_TTL_S = 20.0
ROUNDING_S = 0.002
"""Log time is counted in whole milliseconds."""

LARGE_KEYS, LARGE_BYTES = 8, 256 << 10


class Broken(Exception):
    """A promise was not kept."""


def demand(holds: object, otherwise: str) -> None:
    """Raises: Broken unless `holds`."""
    if not holds:
        raise Broken(otherwise)


class Load:
    """Clients that never stop. A call that fails ends the run, because each outage is short."""

    def __init__(self, kv: paxoskv.Client) -> None:
        self.done: Counter[str] = Counter()
        self._kv = kv
        self._numbers = count()
        self._written: set[bytes] = set()
        self._large: dict[bytes, bytes] = {}
        self._token = 0
        self._is_locked = False
        self._is_over = False
        self._began_s = time.monotonic()

    async def run(self) -> None:
        """Work until `stop`, and then check that nothing was lost. Raises: Broken, PaxoskvError."""
        kv = self._kv
        await kv.put("long/ttl", "", ttl_s=LONG_TTL_S)
        lease = await kv.grant(LONG_TTL_S)
        await kv.put("long/leased", "", lease=lease.lease)
        works = [self.write, self.write_large, self.increment, self.limit_rate, self.expire_key, self.expire_lease]
        async with asyncio.TaskGroup() as group:
            for work in (*works, *[self.lock] * 3):
                group.create_task(self._repeat(work))
        lost = self._written - {entry.key async for entry in kv.scan("written/")}
        demand(not lost, f"{len(lost)} acknowledged writes are lost")
        large = {entry.key: entry.value async for entry in kv.scan("large/")}
        demand(large == self._large, "a large value is lost or outdated")
        demand((await kv.incr("counter", 0)).value == self.done["increment"], "the counter is wrong")
        demand((await kv.count("long/")).keys == 2, "a key with a long TTL or lease is gone")
        left_s = await kv.ttl("long/ttl") or 0.0
        demand(LONG_TTL_S - left_s <= time.monotonic() - self._began_s, f"a key has only {left_s} s left")

    def stop(self) -> None:
        """Let every client end after its current step."""
        self._is_over = True

    async def _repeat(self, work: Callable[[], Awaitable[None]]) -> None:
        while not self._is_over:
            await work()
            self.done[work.__name__] += 1

    async def write(self) -> None:
        """Write a new key."""
        key = b"written/%d" % next(self._numbers)
        await self._kv.put(key, "")
        self._written.add(key)

    async def write_large(self) -> None:
        """Overwrite a large value. Its checksum depends on the format, and it makes the nodes write checkpoints."""
        key, value = b"large/%d" % (self.done["write_large"] % LARGE_KEYS), os.urandom(LARGE_BYTES)
        await self._kv.put(key, value)
        self._large[key] = value
        await asyncio.sleep(0.1)

    async def increment(self) -> None:
        """Count exactly once."""
        counted = await self._kv.incr("counter")
        demand(counted.value == self.done["increment"] + 1, "an increment was lost or ran twice")

    async def limit_rate(self) -> None:
        """Use a released recipe, which must not rule out a rollback."""
        await paxoskv.RateLimiter(self._kv, "rate", 1_000, 1.0).hit()
        await asyncio.sleep(0.1)

    async def lock(self) -> None:
        """Hold the lock for a moment, alone and with a higher token than the holder before."""
        async with paxoskv.Lock(self._kv, "lock", ttl_s=LOCK_TTL_S) as lock:
            demand(not self._is_locked and lock.token > self._token, "two clients hold the lock")
            self._is_locked, self._token = True, lock.token
            await asyncio.sleep(0.05)
            self._is_locked = False
            demand(not lock.lost.is_set(), "a holder has lost the lock")

    async def expire_key(self) -> None:
        """Watch a key with a TTL run out."""
        asked_s = time.monotonic()
        await self._kv.put("short/ttl", "", ttl_s=SHORT_TTL_S)
        await self._see_end("short/ttl", asked_s)

    async def expire_lease(self) -> None:
        """Watch a lease run out."""
        asked_s = time.monotonic()
        lease = await self._kv.grant(SHORT_TTL_S)
        with suppress(paxoskv.LeaseNotFound):  # that is early only if the time below says so
            await self._kv.put("short/leased", "", lease=lease.lease)
        await self._see_end("short/leased", asked_s)

    async def _see_end(self, key: str, asked_s: float) -> None:
        while (await self._kv.get(key)).entry is not None:
            demand(time.monotonic() - asked_s < PATIENCE_S, f"{key} does not expire")
            await asyncio.sleep(0.01)
        lived_s = time.monotonic() - asked_s
        demand(lived_s >= SHORT_TTL_S - ROUNDING_S, f"{key} has ended after {lived_s:.3f} s of {SHORT_TTL_S:g}")


class Operator:
    """Changes the versions of the nodes. previous: the released build. pause_s: the time after each restart."""

    def __init__(self, cluster: Cluster, previous: Build, root: Path, pause_s: float) -> None:
        self._cluster = cluster
        self._previous = previous
        self._root = root
        self._pause_s = pause_s

    async def run(self) -> None:
        """Go through all stages. Raises: Broken."""
        await self._say(self._previous, "user", "add", "ann", "--no-password")
        await self._roll(THIS)
        await self._say(THIS, "user", "add", "bob", "--no-password")
        await self._demand_rollback(is_possible=True)
        await self._roll(self._previous)
        await self._roll(THIS)
        await self._kill_all_and_start(self._previous)
        await self._kill_all_and_start(THIS)
        await self._say(THIS, "upgrade", "finish", "--dry-run")
        await self._demand_rollback(is_possible=True)
        is_changed = json.loads(await self._say(THIS, "upgrade", "finish", "-o", "json"))["changed"]
        await self._demand_rollback(is_possible=FEATURES == PREVIOUS_FEATURES)
        if is_changed:
            await self._demand_refusal(self._cluster.nodes[0])
        else:
            await self._roll(self._previous)
        await self._roll(THIS)

    async def _roll(self, build: Build) -> None:
        """Restart one node after the other with a build. Every second one is killed, not stopped."""
        cluster = self._cluster
        for node in cluster.nodes:
            await (cluster.terminate(node) if node % 2 else cluster.kill(node))
            cluster.member(node).build = build
            await cluster.start(node)
            demand(await cluster.wait_until_caught_up(node, PATIENCE_S), f"node {node} does not catch up")
            await asyncio.sleep(self._pause_s)
        await self._use_released_commands()

    async def _kill_all_and_start(self, build: Build) -> None:
        """Let a build open journals that the other has not closed. No node keeps a write in its memory."""
        cluster = self._cluster
        await asyncio.gather(*map(cluster.kill, cluster.nodes))
        for node in cluster.nodes:
            cluster.member(node).build = build
            await cluster.start(node)
        for node in cluster.nodes:
            demand(await cluster.wait_until_caught_up(node, PATIENCE_S), f"node {node} does not start after a kill")
        await asyncio.sleep(self._pause_s)
        await self._use_released_commands()

    async def _use_released_commands(self) -> None:
        """Take a backup, and read the status. That bypasses the proxies, so the released client speaks TLS itself."""
        await self._say(self._previous, "backup", str(self._root / "backup"), "--overwrite")
        await self._say(THIS, "inspect", str(self._root / "backup"))
        members = [self._cluster.member(node) for node in self._cluster.nodes]
        files = {"--ca": "ca.pem", "--cert": "client-admin.pem", "--key": "client-admin.key"} if members[0].ssl else {}
        flags = (f"{flag}={self._root / CERTIFICATES / name}" for flag, name in files.items())
        await self._say(self._previous, "status", "--endpoints", ",".join(one.endpoint for one in members), *flags)

    async def _demand_rollback(self, is_possible: bool) -> None:
        status = json.loads(await self._say(THIS, "status", "-o", "json"))
        demand(status["can_downgrade"] == is_possible, f"can_downgrade is not {is_possible}")

    async def _demand_refusal(self, node: int) -> None:
        """Downgrade a node although a rollback is ruled out."""
        await self._cluster.terminate(node)
        self._cluster.member(node).build = self._previous
        process = await self._cluster.start(node, may_end=True)

        async def is_told() -> bool | None:
            return "requires a newer version" in process.output() or None

        demand(await poll(is_told, deadline(PATIENCE_S)), f"node {node} is not told to upgrade: {process.last_words()}")
        demand("damaged" not in process.output(), f"node {node} calls its directory damaged: {process.last_words()}")

    async def _say(self, build: Build, *words: str) -> str:
        """Run a command, and return its output."""
        command = [*build, "--endpoints", ",".join(self._cluster.endpoints), "--timeout", f"{PATIENCE_S:g}", *words]
        done = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, check=False)
        demand(not done.returncode, f"`{' '.join(words)}` has failed: {done.stdout}{done.stderr}")
        return done.stdout


def checked_out(commit: str, directory: Path) -> Build:
    """Extract the package of a commit, and return the command that runs it."""
    archive = subprocess.run(["git", "archive", commit, "paxoskv"], cwd=ROOT, capture_output=True, check=False)
    if archive.returncode:
        raise click.ClickException(f"cannot read commit {commit}: {archive.stderr.decode().strip()}")
    directory.mkdir()
    subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, check=True)
    return "env", f"PYTHONPATH={directory}", sys.executable, "-P", "-m", "paxoskv"


async def upgrade(
    root: Path, previous: Build, nodes: int, pause_s: float, round_trip_ms: float = 0, tls: bool = False
) -> Counter[str]:
    """Do one run, and return how often each client has done its work. Raises: an ExceptionGroup of what went wrong."""
    certificates = root / CERTIFICATES if tls else None
    if certificates is not None:
        certify(certificates, range(1, nodes + 1))
    shim = Shim(root, "no disk faults are needed")
    cluster = await Cluster.found(root, nodes, shim, 0, build=previous, certificates=certificates)
    try:
        await cluster.network.disturb(permutations(cluster.nodes, 2), Disturbance(delay_ms=round_trip_ms / 2))
        for node in cluster.nodes:
            await cluster.start(node)
        for node in cluster.nodes:
            demand(await cluster.wait_until_it_answers(node, PATIENCE_S), f"node {node} does not start")
        async with paxoskv.connect(cluster.endpoints, timeout_s=PATIENCE_S) as kv, asyncio.TaskGroup() as group:
            load = Load(kv)
            group.create_task(load.run())
            await Operator(cluster, previous, root, pause_s).run()
            load.stop()

        async def are_equal() -> bool | None:
            digests = {status and status["digest"] for status in (await cluster.statuses()).values()}
            return (len(digests) == 1 and None not in digests) or None

        demand(await poll(are_equal, deadline(PATIENCE_S)), "the states of the nodes differ")
        return load.done
    finally:
        await cluster.close()


@click.command()
@click.option("--commit", default=PREVIOUS_RELEASE, show_default=True, help="The release to start from.")
@click.option(
    "--installed",
    type=click.Path(exists=True, dir_okay=False, executable=True, resolve_path=True),
    help="The `paxoskv` program of that release, in place of its commit. It may run on another Python.",
)
@click.option("--nodes", type=click.IntRange(3, 7), default=3, show_default=True)
@click.option("--pause", "pause_s", type=click.FloatRange(0), default=2.0, help="Seconds after each restart.")
@click.option("--round-trip-ms", type=click.FloatRange(0, 1_000), default=0.0, help="Between any two nodes.")
@click.option("--tls/--no-tls", default=True, show_default=True, help="Whether all ports of the nodes use TLS.")
def main(commit: str, installed: str | None, nodes: int, pause_s: float, round_trip_ms: float, tls: bool) -> None:
    """Upgrade, downgrade and upgrade a cluster under load. Exit with 1 if anything is lost or ends early."""
    with tempfile.TemporaryDirectory(prefix="paxoskv-upgrade-") as directory:
        root = Path(directory)
        previous = (installed,) if installed else checked_out(commit, root / "released")
        done = asyncio.run(upgrade(root, previous, nodes, pause_s, round_trip_ms, tls))
    click.echo(json.dumps(done))


if __name__ == "__main__":
    main()
