"""Fixtures of the tests of `serve`."""

from __future__ import annotations

from pathlib import Path

import pytest

import paxoskv
from tests.support import PortLease

PATIENCE_S = 90.0
SECRET = "not a real secret, but as long as one"


@pytest.fixture
def members(ports: PortLease) -> list[str]:
    """Five peer addresses, whose client and HTTP ports are free too."""
    base = ports.base(5)
    return [f"127.0.0.1:{base + 100 + node}" for node in range(1, 6)]


@pytest.fixture
def data(tmp_path: Path) -> Path:
    """A data directory."""
    return tmp_path / "data"


def serve(data: Path, members: list[str], form=paxoskv, **settings):
    """Return a single node. It gets no `me`, and stays away from the default ports."""
    return form.serve(data, **{"listen_peer": members[0], "timeout_s": PATIENCE_S, **settings})


def port_of(member: str, offset: int) -> str:
    """Return the address of a member's client port (-100) or HTTP port (100)."""
    host, _, port = member.rpartition(":")
    return f"{host}:{int(port) + offset}"
