"""What `deploy/kubernetes.yaml` starts, with processes of this machine in the place of pods (P3, P17).

Not tested here: images, networks, volumes and rolling updates of Kubernetes itself.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import aiohttp
import yaml

import paxoskv
from paxoskv import tls_context
from paxoskv.cli.security.certificate_authority import Authority
from paxoskv.client.admin import members
from tests.cluster.clusters import PATIENCE, mortal
from tests.manual import ROOT
from tests.support import LOOPBACK, PortLease, eventually

FOUNDING = {"PAXOSKV_BOOTSTRAP": "true"}
PATIENCE_S = 60.0


def container() -> dict[str, Any]:
    """Return how the manifest starts a node, and asks how it is."""
    documents = yaml.safe_load_all((ROOT / "deploy/kubernetes.yaml").read_text(encoding="utf-8"))
    (resource,) = (document for document in documents if document["kind"] == "StatefulSet")
    found: dict[str, Any] = resource["spec"]["template"]["spec"]["containers"][0]
    return found


class Pod:
    """A pod of this machine: the command and the environment of the manifest, with other addresses and paths."""

    def __init__(self, ordinal: int, base_port: int, directory: Path) -> None:
        self.name = f"paxoskv-{ordinal}"
        self.volume = directory / self.name
        self.client, self.http = (f"{LOOPBACK}:{base_port + port + ordinal}" for port in (1, 201))
        self.log = directory / f"{self.name}.log"
        self.process: subprocess.Popen[bytes] | None = None
        self._places = {
            "$HOSTNAME.paxoskv:7300": self.client,
            "0.0.0.0:7300": self.client,
            "0.0.0.0:7400": f"{LOOPBACK}:{base_port + 101 + ordinal}",
            "0.0.0.0:7500": self.http,
            **{f"paxoskv-{other}.paxoskv:7400": f"{LOOPBACK}:{base_port + 101 + other}" for other in range(3)},
            "/certs/": f"{directory}/certs/",
            "/data/": f"{self.volume}/",
        }
        self._container = container()

    def _here(self, text: str) -> str:
        for there, here in self._places.items():
            text = text.replace(there, here)
        return text

    def start(self, more: dict[str, str]) -> None:
        """Start the container. more: from the ConfigMap of the founding."""
        self.volume.mkdir(exist_ok=True)
        given = {item["name"]: self._here(item.get("value", "default")) for item in self._container["env"]}
        patience = {
            flag.lstrip("-").replace("-", "_").upper(): value
            for flag, value in zip(PATIENCE[::2], PATIENCE[1::2], strict=True)
        }
        environment = {
            "PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin",
            "HOSTNAME": self.name,
            **{f"PAXOSKV_{name}": value for name, value in patience.items()},
            **given,
            **more,
        }
        command = [*mortal(), *self._container["command"], *map(self._here, self._container["args"])]
        with self.log.open("wb") as output:
            self.process = subprocess.Popen(command, env=environment, stdout=output, stderr=output, cwd=self.volume)

    def kill(self) -> None:
        """End it without a warning."""
        assert self.process is not None
        self.process.kill()
        self.process.wait(PATIENCE_S)

    async def passes(self, probe: str) -> bool:
        """Whether Kubernetes would be content with the answer to a probe."""
        asked = self._container[probe]["httpGet"]
        url = f"{asked['scheme'].lower()}://{self.http}{asked['path']}"
        try:
            async with aiohttp.ClientSession() as session, session.get(url, ssl=False) as answer:
                return 200 <= answer.status < 400
        except aiohttp.ClientConnectionError:
            return False

    async def says(self, text: str) -> None:
        """Wait until the log has a text."""
        await eventually(lambda: text in self.log.read_text(), PATIENCE_S, f"{text!r} from {self.name}")


@asynccontextmanager
async def stateful_set(directory: Path, ports: PortLease) -> AsyncIterator[list[Pod]]:
    """Three pods that have founded a cluster; the head of the manifest tells which certificates there are."""
    authority = Authority.found(directory / "certs", "paxoskv", 10)
    authority.node("any", [LOOPBACK], 10)
    authority.client("admin", 10)
    base_port = ports.base(3)
    pods = [Pod(ordinal, base_port, directory) for ordinal in range(3)]
    try:
        for pod in pods:
            pod.start(FOUNDING)
        for pod in pods:
            await eventually(lambda pod=pod: pod.passes("readinessProbe"), PATIENCE_S, f"{pod.name} to be ready")
        yield pods
    except BaseException as error:
        error.add_note("\n".join(f"--- {pod.name}: {pod.log.read_text()[-3000:]}" for pod in pods))
        raise
    finally:
        for pod in pods:
            if pod.process is not None and pod.process.poll() is None:
                pod.kill()


def connect(certificates: Path, pods: list[Pod]) -> paxoskv.Client:
    """Return a client of the cluster, for `async with`."""
    files = (certificates / f"{name}" for name in ("ca.pem", "client-admin.pem", "client-admin.key"))
    return paxoskv.connect(",".join(pod.client for pod in pods), timeout_s=PATIENCE_S, ssl=tls_context(*files))


async def test_a_lost_volume_heals_by_itself_and_one_that_was_only_late_does_no_harm(
    tmp_path: Path, ports: PortLease
) -> None:
    async with stateful_set(tmp_path, ports) as pods, connect(tmp_path / "certs", pods) as kv:
        await kv.put("written", "before")
        leader = (await kv.status(pods[0].client))["leader"]
        lost, other = (pod for number, pod in enumerate(pods, 1) if number != leader)
        former = pods.index(lost) + 1

        lost.kill()
        late = lost.volume.rename(tmp_path / "late")
        lost.start({})

        async def is_healed() -> bool:
            now = await members.settled(kv)
            parts = {one.node: one.part for one in now.members if one.part != "removed"}
            return now.has_settled and former not in parts and parts.get(4) == "voter"

        await eventually(is_healed, PATIENCE_S, "a new member in the place of the lost one")
        other.kill()
        await kv.put("written", "with the vote of the new one")

        lost.kill()
        shutil.rmtree(lost.volume)
        late.rename(lost.volume)
        lost.start({})
        await lost.says("removed from the cluster")
