"""API servers, a controller manager and a scheduler on loopback. There is no kubelet, so no pod runs."""

from __future__ import annotations

import json
import os
import secrets
import ssl
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from scripts.cluster import paxoskv, wait_for
from scripts.etcd.kubernetes.api import Api, Object, expect
from scripts.etcd.run import Run
from scripts.etcd.tools import Missing

FOLDER_VARIABLE = "KUBERNETES_BIN"
API_SERVER = "kube-apiserver"
CONTROLLERS = ("kube-controller-manager", "kube-scheduler")
TESTER = "tester"
COMPACTION_INTERVAL_S = 30
START_S = 300
AUDIT_POLICY = {
    "apiVersion": "audit.k8s.io/v1",
    "kind": "Policy",
    "omitStages": ["RequestReceived"],
    "rules": [{"level": "None", "users": [TESTER]}, {"level": "None", "nonResourceURLs": ["*"]}, {"level": "Metadata"}],
}
"""Record the requests for objects that Kubernetes itself makes."""


def binaries() -> Path:
    """Return the folder of Kubernetes' programs. Raises: Missing."""
    folder = os.environ.get(FOLDER_VARIABLE)
    advice = f"set {FOLDER_VARIABLE} to the folder of Kubernetes' programs; on conda-forge: kubernetes-server"
    if not folder:
        raise Missing(advice)
    for name in (API_SERVER, *CONTROLLERS):
        if not Path(folder, name).is_file():
            raise Missing(f"{name} is not in {folder}; {advice}")
    return Path(folder).resolve()


class ControlPlane:
    """The processes. The controller manager uses the first API server, and the scheduler uses the last.

    The API servers share a host name, and so the Lease that names them. Their log reports these conflicts.
    """

    def __init__(self, run: Run, ports: list[int]) -> None:
        self._log, self._ports = run.log, ports
        self._directory = Path(tempfile.mkdtemp(dir=run.directory))
        self._api_servers: list[subprocess.Popen[bytes]] = []
        self._controllers: list[subprocess.Popen[bytes]] = []
        # Kubernetes gets an authority of its own, which the store does not trust.
        for command in ("init", "node 1 --host 127.0.0.1", "client accounts"):
            paxoskv("certs", *command.split(), "--dir", str(self._directory))
        self._tokens = {user: secrets.token_hex() for user in (TESTER, *CONTROLLERS)}
        users = "".join(f"{token},{user},{user},system:masters\n" for user, token in self._tokens.items())
        (self._directory / "tokens.csv").write_text(users)
        (self._directory / "audit-policy.json").write_text(json.dumps(AUDIT_POLICY))
        tls = ssl.create_default_context(cafile=self._directory / "ca.pem")
        self.apis = [Api(f"https://127.0.0.1:{port}", self._tokens[TESTER], tls) for port in ports]

    def start_api_servers(self, store_flags: list[str]) -> None:
        """Start the API servers, and wait until they are ready."""
        for port, api in zip(self._ports, self.apis, strict=True):
            flags = f"""
                --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --secure-port={port}
                --endpoint-reconciler-type=none --service-cluster-ip-range=10.0.0.0/24
                --tls-cert-file=node-1.pem --tls-private-key-file=node-1.key
                --token-auth-file=tokens.csv --authorization-mode=RBAC --service-account-issuer={self.apis[0].url}
                --service-account-key-file=client-accounts.pem --service-account-signing-key-file=client-accounts.key
                --audit-policy-file=audit-policy.json --audit-log-path=audit-{port}.jsonl
                --etcd-compaction-interval={COMPACTION_INTERVAL_S}s
            """
            self._api_servers.append(self._spawn(API_SERVER, *flags.split(), *store_flags))
            self._await_page(api, "/readyz")

    def start_controllers(self) -> None:
        """Start the controller manager and the scheduler, and wait until pods can be created."""
        manager, scheduler = CONTROLLERS
        own_flags = ["--root-ca-file=ca.pem", "--flex-volume-plugin-dir=plugins"]
        self._start_controller(manager, self.apis[0], *own_flags)
        self._start_controller(scheduler, self.apis[-1])
        self._await_page(self.apis[0], "/api/v1/namespaces/default/serviceaccounts/default")

    def stop_api_servers(self) -> None:
        """Kill the API servers. The controllers keep running."""
        _kill(self._api_servers)

    def stop(self) -> None:
        """Kill all processes."""
        _kill(self._controllers)
        _kill(self._api_servers)

    def check_running(self) -> None:
        """Raises: ClickException if a process has ended."""
        ended = [process.args for process in self._api_servers + self._controllers if process.poll() is not None]
        expect("the programs that ended", ended, [])

    def audit(self) -> list[Object]:
        """Return the records of all requests so far. The last line of a log may be incomplete."""
        logs = self._directory.glob("audit-*.jsonl")
        return [json.loads(line) for log in logs for line in log.read_bytes().split(b"\n")[:-1]]

    def cache_fills(self) -> dict[str, str]:
        """Return how often each cache of each API server has listed its objects."""
        return {
            f"{api.url} {series}": count
            for api in self.apis
            for series, _, count in (line.rpartition(" ") for line in api.text("/metrics").splitlines())
            if series.startswith("apiserver_watch_cache_initializations_total")
        }

    def kubeconfig(self, name: str, api: Api) -> Path:
        """Write the file with which a user reaches an API server, and return its path."""
        configuration = {
            "clusters": [{"name": "test", "cluster": {"server": api.url, "certificate-authority": "ca.pem"}}],
            "users": [{"name": name, "user": {"token": self._tokens[name]}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": name}}],
            "current-context": "test",
        }
        (file := self._directory / f"{name}.json").write_text(json.dumps(configuration))
        return file

    def _start_controller(self, name: str, api: Api, *flags: str) -> None:
        file = self.kubeconfig(name, api)
        # By default it exits after 10 s without an API server. It must outlive the move, as a kubelet would.
        patience = [f"--leader-elect-renew-deadline={START_S}s", f"--leader-elect-lease-duration={2 * START_S}s"]
        self._controllers.append(self._spawn(name, f"--kubeconfig={file}", "--secure-port=0", *patience, *flags))

    def _spawn(self, name: str, *flags: str) -> subprocess.Popen[bytes]:
        # The environment is empty, because the user's own settings could lead to a real cluster.
        return subprocess.Popen(
            [binaries() / name, *flags], cwd=self._directory, env={}, stdout=self._log, stderr=subprocess.STDOUT
        )

    def _await_page(self, api: Api, path: str) -> None:
        def page() -> str:
            self.check_running()
            return api.text(path)

        wait_for(api.url + path, page, START_S)


@contextmanager
def control_plane(run: Run, ports: list[int], store_flags: list[str]) -> Iterator[ControlPlane]:
    """Run Kubernetes with an API server on each port."""
    plane = ControlPlane(run, ports)
    try:
        plane.start_api_servers(store_flags)
        plane.start_controllers()
        yield plane
    finally:
        plane.stop()


def _kill(processes: list[subprocess.Popen[bytes]]) -> None:
    while processes:
        process = processes.pop()
        process.kill()
        process.wait()
