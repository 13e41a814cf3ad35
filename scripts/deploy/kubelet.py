"""Stands in for the kubelets of a Kubernetes cluster. It runs the pods that the real controllers create.

A container is a process of this checkout, with the command, variables, user and volumes of its manifest. Each pod has a
network namespace. There are no images, limits, restarts or graceful stops, and /etc/hosts replaces the name server.
"""

from __future__ import annotations

import base64
import json
import os
import re
import shlex
import ssl
import subprocess
import sys
from contextlib import closing, suppress
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path

from scripts.deploy.files import DEPLOY, ROOT
from scripts.etcd.kubernetes.api import CONFIG_MAP, POD, Api, Kind, Object, Refused
from scripts.etcd.tools import output, write_script

SECRET, CLAIM = Kind("Secret"), Kind("PersistentVolumeClaim")
ADDRESSES = [f"10.77.0.{host}" for host in (1, 2, 3, 4)]
"""One for each pod of a StatefulSet, and one for all other pods."""


@dataclass(slots=True)
class Pod:
    """A pod that has started. waiting: the containers that run after the present one, in order."""

    manifest: Object
    waiting: list[Object]
    process: subprocess.Popen[bytes] | None = None
    status: Object | None = None

    @property
    def address(self) -> str:
        """The IP address, which is also the name of the network namespace."""
        return ADDRESSES[int(self.manifest["metadata"]["labels"].get("apps.kubernetes.io/pod-index", -1))]


class Kubelet:
    """directory: gets the volumes, the logs, and a script enter-POD-UID-CONTAINER for each container that runs."""

    def __init__(self, api: Api, directory: Path) -> None:
        self._api = api
        self._directory = directory
        self._pods: dict[str, Pod] = {}

    def reconcile(self) -> None:
        """Kill the pods that were deleted, start the containers that are due, and report the state of each pod."""
        wanted = {pod["metadata"]["uid"]: pod for pod in self._api.get(POD.path)["items"]}
        for uid in self._pods.keys() - wanted.keys():
            self._end(self._pods.pop(uid))
        for uid, manifest in wanted.items():
            spec = manifest["spec"]
            pod = self._pods.setdefault(uid, Pod(manifest, [*spec.get("initContainers", ()), *spec["containers"]]))
            if pod.waiting and (pod.process is None or pod.process.poll() == 0):
                self._end(pod)
                pod.process = self._start(pod, pod.waiting.pop(0))
            if (status := _status(pod)) != pod.status:
                patch = json.dumps({"metadata": {"uid": uid}, "status": status})
                with suppress(Refused):  # the pod was deleted meanwhile
                    path = f"{POD.path}/{manifest['metadata']['name']}/status"
                    self._api.open("PATCH", path, patch, "application/strategic-merge-patch+json").close()
                    pod.status = status

    def _end(self, pod: Pod) -> None:
        for script in self._directory.glob(f"enter-{pod.manifest['metadata']['name']}-*"):
            script.unlink()
        if pod.process is not None:
            pod.process.kill()
            pod.process.wait()

    def _start(self, pod: Pod, container: Object) -> subprocess.Popen[bytes]:
        name, user = pod.manifest["metadata"]["name"], pod.manifest["spec"]["securityContext"]["runAsUser"]
        enter = ["nsenter", f"--net=/run/netns/{pod.address}", "bwrap", "--unshare-pid", "--die-with-parent"]
        for mount in container["volumeMounts"]:
            if volume := self._volume(pod.manifest, mount["name"]):
                enter += ["--ro-bind" if mount.get("readOnly") else "--bind", str(volume), mount["mountPath"]]
        for path in ("/usr", "/bin", "/lib", "/lib64", "/etc", sys.base_prefix, sys.prefix, str(ROOT)):
            enter += [f"{word}" for parent in reversed(Path(path).parents) for word in ("--dir", parent)]
            enter += ["--ro-bind", path, path]
        enter += ["--ro-bind", str(self._directory / "hosts-of-pods"), "/etc/hosts", "--proc", "/proc", "--dev", "/dev"]
        enter += ["--ro-bind", str(DEPLOY / "embedded-app.py"), "/app.py", "--chdir", "/", "--cap-add", "ALL"]
        enter += ["setpriv", f"--reuid={user}", f"--regid={user}", "--clear-groups", "env", "-i"]
        enter += [f"{key}={value}" for key, value in self._variables(pod.manifest, container).items()]
        script = f"enter-{name}-{pod.manifest['metadata']['uid']}-{container['name']}"
        write_script(self._directory / script, f'exec {shlex.join(enter)} "$@"')
        with (self._directory / f"{name}.log").open("a") as log:
            return subprocess.Popen([*enter, *container["command"], *container.get("args", ())], stdout=log, stderr=log)

    def _volume(self, manifest: Object, name: str) -> Path | None:
        """Return the folder of a volume, or None for the service account. A claim begins like a new file system."""
        (volume,) = (one for one in manifest["spec"]["volumes"] if one["name"] == name)
        if "projected" in volume:
            return None
        claim = volume.get("persistentVolumeClaim")
        owner = self._api.get(f"{CLAIM.path}/{claim['claimName']}") if claim else manifest
        folder = self._directory / f"{name}-{owner['metadata']['uid']}"
        folder.mkdir(exist_ok=True)
        os.chown(folder, 0, manifest["spec"]["securityContext"]["fsGroup"])
        folder.chmod(0o2775)
        if claim:
            (folder / "lost+found").mkdir(mode=0o700, exist_ok=True)
        if secret := volume.get("secret"):
            for file, content in self._data("secret", {"name": secret["secretName"]}).items():
                (folder / file).write_text(content)
                (folder / file).chmod(secret["defaultMode"])
        return folder

    def _variables(self, manifest: Object, container: Object) -> dict[str, str]:
        found = {"PATH": f"{Path(sys.executable).parent}:/usr/bin", "HOSTNAME": manifest["metadata"]["name"]}
        for source in container.get("envFrom", ()):
            ((kind, reference),) = source.items()
            found |= self._data(kind, reference)
        for variable in container.get("env", ()):
            if "value" in variable:
                value = re.sub(r"\$\((\w+)\)", lambda match: found[match[1]], variable["value"])
            elif field := variable["valueFrom"].get("fieldRef"):
                value = manifest["metadata"][field["fieldPath"].removeprefix("metadata.")]
            else:
                ((kind, reference),) = variable["valueFrom"].items()
                value = self._data(kind, reference)[reference["key"]]
            found[variable["name"]] = value
        return found

    def _data(self, kind: str, reference: Object) -> dict[str, str]:
        """Return the contents of a secret or a config map. Raises: Refused if it is required and missing."""
        is_secret = kind.startswith("secret")
        try:
            data = self._api.get(f"{(SECRET if is_secret else CONFIG_MAP).path}/{reference['name']}")["data"]
        except Refused as refused:
            if refused.status == 404 and reference.get("optional"):
                return {}
            raise
        return {key: base64.b64decode(value).decode() if is_secret else value for key, value in data.items()}


def _status(pod: Pod) -> Object:
    phase = "Pending"
    if pod.process is not None and not pod.waiting:
        phase = {None: "Running", 0: "Succeeded"}.get(pod.process.poll(), "Failed")
    return {"phase": phase, "conditions": [{"type": "Ready", "status": str(phase == "Running" and _is_ready(pod))}]}


def _is_ready(pod: Pod) -> bool:
    (container,) = pod.manifest["spec"]["containers"]
    if "readinessProbe" not in container:
        return True
    probe = container["readinessProbe"]["httpGet"]
    (port,) = (one["containerPort"] for one in container["ports"] if one["name"] == probe["port"])
    connection = HTTPConnection(pod.address, port, timeout=3)
    if probe["scheme"] == "HTTPS":  # a kubelet verifies no certificate
        connection = HTTPSConnection(pod.address, port, timeout=3, context=ssl._create_unverified_context())
    with suppress(OSError, HTTPException), closing(connection):
        connection.request("GET", probe["path"])
        return connection.getresponse().status == 200
    return False


def make_network(directory: Path) -> None:
    """Connect the pods to this process, which must have a network and mounts of its own.

    The process itself is like a pod of another Kubernetes namespace: it resolves only the long names.
    """
    output("mount", "-t", "tmpfs", "tmpfs", "/run")
    lines = ["link set lo up", "link add lan up type bridge", "address add 10.77.0.254/24 dev lan"]
    for number, address in enumerate(ADDRESSES):
        lines += [f"netns add {address}", f"link add pod{number} up master lan type veth peer eth0 netns {address}"]
        inside = ("link set lo up", "link set eth0 up", f"address add {address}/24 dev eth0")
        lines += [f"-n {address} {line}" for line in inside]
    for line in lines:
        output("ip", *line.split())
    short = [f"{ADDRESSES[n]} {name}" for n in range(3) for name in (f"paxoskv-{n}.paxoskv", f"app-{n}.app-peers")]
    long = ["127.0.0.1 localhost", *(f"{one}.default.svc{end}" for one in short for end in ("", ".cluster.local")), ""]
    (directory / "hosts-of-pods").write_text("\n".join(short + long))
    (directory / "hosts").write_text("\n".join(long))
    output("mount", "--bind", directory / "hosts", "/etc/hosts")
