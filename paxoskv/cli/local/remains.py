"""What this machine knows of the nodes of a local cluster, also of those that do not answer."""

from __future__ import annotations

from typing import Any

from paxoskv.cli.local import processes
from paxoskv.cli.local.layout import Layout
from paxoskv.client.survey import Survey
from paxoskv.launcher import detached
from paxoskv.storage.directory import reason_of_quarantine


def with_processes(layout: Layout, picture: Survey) -> Survey:
    """Return the survey with what is known of the processes: pid and `process`, and the number of silent nodes."""
    rows = []
    for node, row in zip(layout.nodes, picture.rows, strict=False):  # members elsewhere come behind those
        pid = processes.pid_of(layout, node)
        known = {"node": node, "pid": pid, "process": detached.state_of(pid), "log": str(layout.log_file(node))}
        rows.append({**row, **known, **_quarantine(layout, node)})
    elsewhere = [row for row in picture.rows[len(rows) :] if row["node"] not in layout.nodes]
    return Survey((*rows, *elsewhere))


def _quarantine(layout: Layout, node: int) -> dict[str, Any]:
    """Return what a node that its peers will not have back has left behind."""
    reason = reason_of_quarantine(layout.data(node))
    return {"quarantined": False} if reason is None else {"quarantined": True, "error": f"in quarantine: {reason}"}
