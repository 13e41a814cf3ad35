"""The restores in the headers of the files in deploy/ keep the old data if the backup does not arrive whole.

paxoskv is real. A volume is a folder, and a container is a command with that folder in the place of /data.
"""

from __future__ import annotations

import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import paxoskv
from scripts.deploy.files import header_blocks
from tests.manual import read
from tests.support import PortLease

pytestmark = pytest.mark.cluster

STAND_INS = r"""
inside() { local volume=$PWD/volumes/$1; shift; mkdir -p $volume; head -c 5000 | "${@//\/data/$volume}"; }
podman() {
    case $* in
        "volume rm --force"*) for name in "${@:4}"; do rm -r volumes/${name#deploy_}; done ;;
        "compose run --rm -T --entrypoint"*) inside $7 $6 "${@:8}" ;;
        "compose run"*) inside $5 paxoskv "${@:6}" ;;
    esac
}
docker() { if [ $2 = run ]; then inside "${@:5}"; fi; }
kubectl() {
    [ $1 = exec ] || return 0
    local pod=$2
    until [ $1 = -- ]; do shift; done
    inside $pod "${@:2}"
}
"""


def paste(directory: Path, text: str) -> subprocess.CompletedProcess[str]:
    command = ["bash", "-c", f"PATH={shlex.quote(str(Path(sys.executable).parent))}:$PATH\n{STAND_INS}{text}"]
    return subprocess.run(command, cwd=directory, input="", capture_output=True, text=True, timeout=120, check=False)


@pytest.mark.parametrize(
    ("file", "data", "finding"),
    [
        ("compose.yaml", "node1", "mkdir kept && tar xf backups/node1-*.tar -C kept"),
        ("embedded-compose.yaml", "app-0/node", "mv volumes/app-0/old-* kept"),
        ("kubernetes.yaml", "paxoskv-0/node", "mv volumes/paxoskv-0/old-* kept"),
        ("embedded-kubernetes.yaml", "app-0/node", "mv volumes/app-0/old-* kept"),
    ],
)
def test_the_latest_write_can_be_recovered_after_a_restore_has_failed(
    tmp_path: Path, ports: PortLease, file: str, data: str, finding: str
) -> None:
    with paxoskv.sync.serve(tmp_path / "data", me=f"127.0.0.1:{ports.base(1) + 101}", timeout_s=60) as kv:
        kv.backup(tmp_path / "monday.db")
        kv.put("written", "after the backup")
    shutil.copytree(tmp_path / "data", tmp_path / "volumes" / data)
    (restore,) = (block for block in header_blocks(read(f"deploy/{file}")) if "< monday.db" in block)
    assert "paxoskv: " in paste(tmp_path, restore).stderr
    recovered = paste(tmp_path, f"{finding} && paxoskv recover kept rescued.db")
    assert recovered.returncode == 0, recovered.stderr
    assert b"after the backup" in (tmp_path / "rescued.db").read_bytes()
