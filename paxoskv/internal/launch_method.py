"""How a node was started. Its status reports that, so that advice can name the right command."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

STARTER_VARIABLE = "_PAXOSKV_STARTED_BY"
"""Our own launchers set this for their nodes. It is not a setting."""

CLUSTER, SERVE, SYSTEMD, OTHER = "cluster", "serve", "systemd", "other"
"""`paxoskv cluster`, `paxoskv.serve`, the unit in deploy/, and anything else, such as a container or a shell."""

CONTROL_GROUPS = Path("/proc/self/cgroup")


def describe_start(node: int, directory: Path) -> dict[str, str]:
    """Return the status fields for the node of this process. directory: its data directory."""
    starter = os.environ.get(STARTER_VARIABLE, OTHER)
    if starter == CLUSTER:
        return {"started_by": CLUSTER, "cluster_dir": bytes(directory.absolute().parent).decode(errors="replace")}
    with suppress(OSError):  # Only Linux has this file.
        if b"/paxoskv@%d.service" % node in CONTROL_GROUPS.read_bytes():
            starter = SYSTEMD
    return {"started_by": starter}
