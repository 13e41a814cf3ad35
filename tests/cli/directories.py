"""The directory of a local cluster that is not running."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from paxoskv.cli.local.create_and_preflight import create, prepare
from paxoskv.cli.local.directory_layout import Layout


def born(directory: Path, environ: dict[str, str], **given: Any) -> Layout:
    """Make a cluster of one node; nothing runs."""
    directory.mkdir(exist_ok=True)
    flags = {"nodes": 1, "base_port": None, "phase2_quorum": None, "lease_reads": False, **given}
    return create(prepare(directory, **flags, environ=environ))
