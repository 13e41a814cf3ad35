"""Follows the headers of both Kubernetes files with kubectl and a real control plane. `kubelet` runs the pods.

Their namespace enforces the Pod Security Standard "restricted", and a quota on memory.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import time
from pathlib import Path

import paxoskv
from scripts.deploy.files import BUILD, DEPLOY, save_header
from scripts.deploy.kubelet import Kubelet, make_network
from scripts.deploy.namespaces import check_apart, run_apart
from scripts.etcd.kubernetes.control_plane import TESTER, binaries, control_plane
from scripts.etcd.run import Run
from scripts.etcd.tools import program

DIRECTORY = BUILD / "kubernetes"
BLOCKS = {
    "kubernetes.yaml": (
        "near.env far.env build.sh certs.sh found.sh replace.sh claim.sh backup.sh fetch.sh restore.sh start.sh"
    ),
    "embedded-kubernetes.yaml": "found.sh claim.sh backup.sh fetch.sh restore.sh start.sh ca.sh",
}
STORE, API_PORT = "127.0.0.1:2379", 6443
TIMEOUT_S = 1800


def run() -> None:
    """Run `_trial` with a network, mounts and processes of its own, which end with it. Raises: ClickException."""
    binaries()
    program("bwrap", "bubblewrap")
    program("prometheus", "prometheus")
    run_apart(__name__, DIRECTORY, TIMEOUT_S)


def _trial() -> int:
    """Run kubernetes.sh, and return its exit code."""
    for name, blocks in BLOCKS.items():
        (folder := DIRECTORY / Path(name).stem).mkdir(parents=True)
        shutil.copy(DEPLOY / name, folder)
        save_header(name, folder, f"{blocks} prometheus.yml")
    make_network(DIRECTORY)
    with (
        (DIRECTORY / "control-plane.log").open("w") as log,
        paxoskv.sync.serve(DIRECTORY / "store", listen_http=STORE, log_level="error"),
        control_plane(Run("paxoskv", None, "", DIRECTORY, log), [API_PORT], [f"--etcd-servers={STORE}"]) as plane,
    ):
        variables = {
            "PATH": f"{Path(sys.executable).parent}:{binaries()}:{os.environ['PATH']}",
            "HOME": str(DIRECTORY),
            "KUBECONFIG": str(plane.kubeconfig(TESTER, plane.apis[0])),
        }
        kubelet = Kubelet(plane.apis[0], DIRECTORY)
        operator = subprocess.Popen(["bash", Path(__file__).with_suffix(".sh")], cwd=DIRECTORY, env=variables)
        while operator.poll() is None:
            kubelet.reconcile()
            time.sleep(1)
        return operator.returncode


if __name__ == "__main__":
    check_apart("kubernetes")
    sys.exit(_trial())
