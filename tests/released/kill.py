"""Writes the directory of a killed node of a released commit, and the keys that it has acknowledged.

Run it with the `paxoskv` program of that commit:

    python -m tests.released.kill PROGRAM tests/released/VERSION
"""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import paxoskv
from paxoskv.storage.startup_checks import MARK_NAME, WAL_NAME
from tests.released.write import MEMBERS
from tests.support import LOOPBACK, PortLease

KEYS = {f"order/{number}": f"paid {number}" for number in range(8)}


def main(program: str, target: Path) -> None:
    """Write `killed` and `killed.json`."""
    directory, lease = target / "killed", PortLease()
    directory.mkdir(mode=0o700)
    client, peer = (f"{LOOPBACK}:{port}" for port in lease.take(2))
    command = [program, "node", "--node=1", f"--dir={directory}", f"--cluster=1={MEMBERS[1]}", "--bootstrap"]
    command += [f"--listen-client={client}", f"--listen-peer={peer}", "--listen-http=none"]
    with subprocess.Popen(command) as node:
        try:
            with paxoskv.sync.connect(client, timeout_s=60) as kv:
                for key, value in KEYS.items():
                    kv.put(key, value)
        finally:
            node.kill()
    lease.release()
    assert (directory / MARK_NAME).samefile(directory / WAL_NAME)
    (directory / MARK_NAME).unlink()
    (directory / "journal.ballast").unlink()  # it is large, and holds nothing
    (target / "killed.json").write_text(json.dumps(KEYS, indent=1) + "\n")


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
