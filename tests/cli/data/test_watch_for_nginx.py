"""The manual's command that keeps the list of a proxy, with the real nginx."""

from __future__ import annotations

import os
import sys
from pathlib import Path

import aiohttp
import pytest

from tests.cli.conftest import Shell
from tests.manual import shown
from tests.support import LOOPBACK, PortLease
from tests.web import proxies

pytestmark = pytest.mark.skipif(proxies.missing("nginx"), reason="nginx is not installed")


@pytest.mark.parametrize("instances", [[], ["127.0.0.1:81", "127.0.0.1:82"]], ids=["no instance", "two instances"])
async def test_nginx_accepts_the_list_although_locks_and_another_service_are_below_its_name(
    shell: Shell, instances: list[str], tmp_path: Path, ports: PortLease, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}:{os.environ['PATH']}")
    shell.seed({b"services/web/%d" % number: one.encode() for number, one in enumerate(instances)})
    shell.seed({b"services/web/migration/.lock/01": b"host7 process 12"})
    shell.seed({b"services/web/admin/x": b"127.0.0.1:83", b"services/web/694d7a5c1f0e2b03": b""})
    command = shown("docs/commands.md", "--coalesce").split("'")[1]
    watch = "watch", "services/web/", "--prefix", "--initial", "--limit", "1", "--coalesce"
    assert (await shell(*watch, "--exec", f"cd {tmp_path}\n{command}")).code == 0

    listed = tmp_path / "upstream.conf"
    servers = [line for line in listed.read_text().splitlines() if not line.endswith(" down;")]
    assert servers == [f"server {one};" for one in instances]
    configuration = f"upstream web {{ include {listed}; }} server {{ listen 80; return 204; }}"
    [port] = ports.take(1)
    # The request also waits for the end of nginx's start, during which it can miss the signal that stops it.
    async with (
        proxies.standing("nginx", tmp_path / "nginx", port, configuration, {}),
        aiohttp.request("GET", f"http://{LOOPBACK}:{port}/") as answer,
    ):
        assert answer.status == 204
