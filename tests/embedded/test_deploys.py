"""The application in the manual under load, deployed as an orchestrator does it.

The command, the variables, the probe and the time to stop come from the files in deploy/. The probe is the only gate.
"""

from __future__ import annotations

import asyncio
import faulthandler
import os
import re
import shutil
import signal
import subprocess
import sys
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass
from pathlib import Path

import aiohttp
import pytest

import paxoskv
from paxoskv.kv.validation import PREVIOUS_VERSION
from paxoskv.launcher.node_process_signals import lives
from paxoskv.storage.lockfile import holder
from scripts.deploy.files import header_blocks
from scripts.upgrade import PREVIOUS_RELEASE
from tests.embedded.conftest import PATIENCE_S, SECRET, port_of
from tests.embedded.templates import Template, pod, service
from tests.manual import ROOT, read
from tests.released.history import earlier_release
from tests.support import PortLease, eventually

pytestmark = [pytest.mark.cluster, pytest.mark.linux]

PAUSE_S = 0.1
DISKS = pytest.mark.parametrize("is_fresh", [False, True], ids=["kept disks", "fresh disks"])
ENDLESS_STREAM = """
from fastapi.responses import StreamingResponse

@app.get("/stream")
async def stream():
    return StreamingResponse(event.value async for event in kv.watch("never written"))
"""


@dataclass(eq=False)
class Replica:
    address: str
    directory: Path
    port: int
    process: subprocess.Popen
    template: Template
    was_ready: bool = False


class Orchestrator:
    """Starts and stops replicas, and sends visits to those that have been ready. visits: the acknowledged numbers."""

    def __init__(self, root: Path, ports: PortLease, session: aiohttp.ClientSession) -> None:
        (root / "app.py").write_text(read("deploy/embedded-app.py"))
        self.template = pod
        self.access = {"ssl": paxoskv.tls_context(secret=SECRET), "timeout_s": PATIENCE_S}
        self.root, self.ports, self.session = root, ports, session
        self.replicas: list[Replica] = []
        self.visits: list[int] = []
        self.clusters: set[str] = set()

    def at(self, address: str) -> Replica:
        return next(replica for replica in self.replicas if replica.address == address)

    def start(self, address: str, listed: list[str], release: Path = ROOT, workers: int = 1) -> Replica:
        [port], directory = self.ports.take(1), self.root / address.replace(":", "-")
        template = self.template(0, "existing" if self.clusters else "new")
        flags = f"--host 127.0.0.1 --port {port} --workers {workers} --timeout-worker-healthcheck 600 --no-access-log"
        given = {"DATA": str(directory), "ME": address, "MEMBERS": ",".join(listed), "PYTHONPATH": str(release)}
        given["LISTEN_HTTP"] = port_of(address, 100)
        with (self.root / "log").open("a") as log:
            command = [sys.executable, "-m", *template.command, *flags.split()]
            environment = os.environ | template.environment | given
            process = subprocess.Popen(
                command, cwd=self.root, env=environment, stdout=log, stderr=log, start_new_session=True
            )
        self.replicas.append(replica := Replica(address, directory, port, process, template))
        return replica

    async def stop(self, replica: Replica, is_wiped: bool = False, how: int = signal.SIGTERM) -> None:
        """End a replica as a container ends: whatever is left when its first process has exited is killed."""
        node = holder(replica.directory)
        self.replicas.remove(replica)
        (os.killpg if how == signal.SIGKILL else os.kill)(replica.process.pid, how)
        try:
            await eventually(lambda: replica.process.poll() is not None, replica.template.grace_s, "it stops in time")
        finally:
            if replica.process.poll() is None:
                os.killpg(replica.process.pid, signal.SIGKILL)
                replica.process.wait()
        if all(other.directory != replica.directory for other in self.replicas):
            if (node := holder(replica.directory) or node) is not None:
                with suppress(ProcessLookupError):
                    os.kill(node, signal.SIGKILL)
                await eventually(lambda: not lives(node), PATIENCE_S)
            if is_wiped:
                shutil.rmtree(replica.directory)

    async def request(self, method: str, url: str) -> str | None:
        with suppress(aiohttp.ClientError):
            async with self.session.request(method, url) as response:
                return await response.text() if response.ok else None
        return None

    async def gate(self, *replicas: Replica) -> None:
        async def is_ready(replica: Replica) -> bool:
            assert replica.process.poll() is None
            await asyncio.sleep(PAUSE_S)
            return await self.request("GET", f"http://127.0.0.1:{replica.port}{replica.template.probe[1]}") is not None

        for replica in replicas:
            await eventually(lambda one=replica: is_ready(one), PATIENCE_S, f"{replica.address} is ready")
            replica.was_ready = True
            self.clusters.add((await self.status(replica.address))["cluster"])

    async def status(self, address: str) -> dict:
        """Ask until the node answers, because it ends a TLS handshake that a stall has stretched beyond its limit."""

        async def ask() -> dict | None:
            with suppress(paxoskv.Unavailable):
                return await paxoskv.node_status(port_of(address, -100), **self.access)
            return None

        return await eventually(ask, PATIENCE_S, f"{address} tells its status")

    async def launch(self, addresses: list[str], listed: list[str], workers: int = 1) -> None:
        await self.gate(*[self.start(address, listed, workers=workers) for address in addresses])

    async def roll(self, addresses: list[str], listed: list[str], is_fresh: bool, workers: int = 1) -> None:
        for address in addresses:
            await self.stop(self.at(address), is_fresh)
            await self.launch([address], listed, workers)

    async def keep_visiting(self) -> None:
        async def visit(replica: Replica) -> None:
            if (answer := await self.request("POST", f"http://127.0.0.1:{replica.port}/visits/ana")) is not None:
                self.visits.append(int(answer.strip('"').rpartition(" ")[2]))

        while True:
            await asyncio.gather(asyncio.sleep(PAUSE_S), *[visit(one) for one in self.replicas if one.was_ready])

    async def check(self, listed: list[str]) -> None:
        """Check that there was one cluster and one scheduler, no visit is lost, and `listed` are the voters."""
        async with paxoskv.connect([port_of(one, -100) for one in listed], **self.access) as kv:

            async def has_members() -> bool:
                await asyncio.sleep(PAUSE_S)
                members = sorted((one["address"], one["part"]) for one in (await kv.status())["members"])
                return members == [(address, "voter") for address in sorted(listed)]

            await eventually(has_members, PATIENCE_S, "the voters are the listed replicas")
            before = len(self.visits)
            await eventually(lambda: len(self.visits) > before, PATIENCE_S, "visits succeed")
            assert len(set(self.visits)) == len(self.visits), "no number was given out twice"
            assert max(self.visits) <= int((await kv.get("visits/ana")).value)
            await eventually(lambda: kv.count("ticks/"), PATIENCE_S, "the scheduler runs")
            ticks = {int(entry.key.removeprefix(b"ticks/")): entry.version async for entry in kv.scan("ticks/")}
            assert ticks == dict.fromkeys(range(1, len(ticks) + 1), 1), "each tick was written once"
            assert len(self.clusters) == 1


@pytest.fixture
async def deploys(tmp_path: Path, ports: PortLease):
    faulthandler.cancel_dump_traceback_later()  # a loaded machine may need minutes, and each wait has its own deadline
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(force_close=True)) as session:
        orchestrator = Orchestrator(tmp_path, ports, session)
        load = asyncio.create_task(orchestrator.keep_visiting())
        yield orchestrator
        load.cancel()
        with suppress(asyncio.CancelledError):
            await load
        for replica in list(orchestrator.replicas):
            await orchestrator.stop(replica, how=signal.SIGKILL)
    print((tmp_path / "log").read_text()[-30_000:])  # noqa: T201 - pytest shows it if the test has failed


async def test_one_replica_becomes_three_and_the_first_gets_a_fresh_disk(deploys: Orchestrator, members) -> None:
    deploys.template = service
    one, three = members[:1], members[:3]
    await deploys.launch(one, one)
    await deploys.launch(three[1:], three)
    await deploys.roll(one, three, is_fresh=True)
    await deploys.check(three)


@pytest.mark.long
@DISKS
async def test_from_one_replica_to_three_to_five_and_back_to_three(deploys: Orchestrator, members, is_fresh) -> None:
    one, three, five = members[:1], members[:3], members
    await deploys.launch(one, one)
    await deploys.launch(three[1:], three)
    await deploys.roll(one, three, is_fresh)
    await deploys.check(three)

    await deploys.roll(three, five, is_fresh)
    await deploys.launch(five[3:], five)
    await deploys.check(five)

    await deploys.roll(three, three, is_fresh)
    await deploys.check(five)
    for address in five[3:]:
        await deploys.stop(deploys.at(address), is_fresh)
    await deploys.roll(three, three, is_fresh)
    await deploys.check(three)


@pytest.mark.long
@DISKS
async def test_a_statefulset_shrinks_from_five_to_three_and_to_one(deploys: Orchestrator, members, is_fresh) -> None:
    await deploys.launch(members, members)
    for count in (3, 1):
        pods = members[: count + 2]
        await deploys.roll(pods[::-1], pods[:count], is_fresh)
        await asyncio.gather(*(deploys.stop(deploys.at(address), is_fresh) for address in pods[count:]))
        await deploys.check(pods[:count])


@pytest.mark.long
async def test_compose_shrinks_to_one_although_the_surplus_replicas_have_open_streams(deploys, members) -> None:
    (deploys.root / "app.py").write_text(read("deploy/embedded-app.py") + ENDLESS_STREAM)
    deploys.template = service
    one, three = members[:1], members[:3]
    await deploys.launch(three, three)
    await deploys.roll(one, one, is_fresh=False)
    surplus = [deploys.at(address) for address in three[1:]]
    async with AsyncExitStack() as streams:
        for replica in surplus:
            url = f"http://127.0.0.1:{replica.port}/stream"
            await streams.enter_async_context(deploys.session.get(url, raise_for_status=True))
        await asyncio.gather(*map(deploys.stop, surplus))
    await deploys.check(one)


async def run_beside(address: str, script: str) -> None:
    """Run a shell script whose commands reach the replica at `address`."""
    access = {"PAXOSKV_ENDPOINTS": port_of(address, -100), "PAXOSKV_SECRET": SECRET}
    environment = os.environ | access | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    patient = re.sub(r"paxoskv (?=member)", f"paxoskv --timeout {PATIENCE_S} ", script)
    await asyncio.to_thread(subprocess.run, ["bash", "-c", patient], env=environment, check=True)


async def remove_as_compose_does(staying: str, surplus: list[str]) -> None:
    """Paste the shrink from the header of the Compose file. Only the commands in a container have an effect."""
    (block,) = (one for one in header_blocks(read("deploy/embedded-compose.yaml")) if "member remove" in one)
    for number, address in enumerate(surplus, 1):
        block = block.replace(f"app-{number}:7401", address)
    await run_beside(staying, 'docker() { [ $2 != exec ] || "${@:5}"; }\n' + block)


async def test_removed_replicas_can_be_killed_while_the_last_one_is_paused(deploys: Orchestrator, members) -> None:
    deploys.template = service
    one, three = members[:1], members[:3]
    await deploys.launch(three, three)
    await deploys.roll(one, one, is_fresh=False)
    await remove_as_compose_does(one[0], three[1:])

    os.kill(node := holder(deploys.at(one[0]).directory), signal.SIGSTOP)
    await deploys.stop(deploys.at(three[1]), how=signal.SIGKILL)
    await deploys.stop(deploys.at(three[2]), is_wiped=True, how=signal.SIGKILL)
    os.kill(node, signal.SIGCONT)
    await deploys.check(one)

    # An orchestrator restarts killed replicas with their old list.
    restarted = [deploys.start(address, three) for address in three[1:]]
    for address in three[1:]:
        refusal = f"no member has the address {address}, and an operator has removed"
        await eventually(lambda words=refusal: words in (deploys.root / "log").read_text(), PATIENCE_S, refusal)
    await remove_as_compose_does(one[0], three[1:])
    await deploys.check(one)

    for address in three[1:]:
        await run_beside(one[0], f"paxoskv member add {address}")
    await deploys.gate(*restarted)
    await deploys.check(three)


@pytest.mark.long
async def test_a_repeated_shrink_succeeds_although_a_surplus_replica_is_dead(deploys: Orchestrator, members) -> None:
    """The live one is needed until the dead one is removed, and its old list keeps that one a member."""
    deploys.template = service
    one, three = members[:1], members[:3]
    await deploys.launch(three, three)
    await deploys.roll(one, one, is_fresh=False)
    await deploys.stop(deploys.at(three[2]), how=signal.SIGKILL)
    with pytest.raises(subprocess.CalledProcessError):
        await remove_as_compose_does(one[0], three[1:])
    await remove_as_compose_does(one[0], three[1:])
    await deploys.stop(deploys.at(three[1]), how=signal.SIGKILL)
    await deploys.check(one)


@pytest.mark.long
@DISKS
async def test_a_replica_is_killed_in_the_middle_of_a_deploy(deploys: Orchestrator, members, is_fresh) -> None:
    three = members[:3]
    await deploys.launch(three, three, workers=2)
    await deploys.roll(three[:1], three, is_fresh, workers=2)
    await deploys.stop(deploys.at(three[1]), is_fresh)
    starting = deploys.start(three[1], three)
    await eventually((starting.directory / "journal.db").exists, PATIENCE_S)
    await deploys.stop(starting, is_fresh, signal.SIGKILL)
    await deploys.launch(three[1:2], three)
    await deploys.stop(deploys.at(three[0]), is_fresh, signal.SIGKILL)
    await deploys.launch(three[:1], three)
    await deploys.roll(three[2:], three, is_fresh)
    await deploys.check(three)


@pytest.mark.long
async def test_each_new_replica_starts_on_the_disk_of_the_old_one_before_that_stops(deploys, members) -> None:
    three = members[:3]
    await deploys.launch(three, three)
    for address in three:
        old = deploys.at(address)
        await deploys.launch([address], members[:4])
        await deploys.stop(old)
    await deploys.check(three)


@pytest.mark.long
async def test_each_new_replica_starts_at_a_new_address_before_the_old_one_stops(deploys, members, ports) -> None:
    listed, new = members[:3], [*members[3:], f"127.0.0.1:{ports.base(1) + 101}"]
    await deploys.launch(listed, listed)
    for place, address in enumerate(new):
        old, listed[place] = deploys.at(listed[place]), address
        await deploys.launch([address], listed)
        await deploys.stop(old, is_wiped=True)
    await deploys.roll(new[:2], new, is_fresh=True)
    await deploys.check(new)


@pytest.mark.long
@DISKS
async def test_from_the_previous_release_to_this_one_and_back(
    deploys: Orchestrator, members, tmp_path, is_fresh
) -> None:
    earlier_release(PREVIOUS_RELEASE, release := tmp_path / "release")
    three = members[:3]
    await deploys.gate(*[deploys.start(address, three, release) for address in three])
    statuses = [await deploys.status(one) for one in three]
    assert all(status["version"].startswith(PREVIOUS_VERSION) for status in statuses), "the previous release runs"
    await deploys.check(three)
    await deploys.roll(three, three, is_fresh)
    await deploys.launch(members[3:], members)
    await deploys.check(members)
    assert (await deploys.status(three[0]))["can_downgrade"]
    for address in members:
        await deploys.stop(deploys.at(address), is_fresh)
        await deploys.gate(deploys.start(address, members, release))
    await deploys.check(members)
