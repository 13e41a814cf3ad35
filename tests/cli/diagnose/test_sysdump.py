"""`sysdump`: one archive for support, without keys, values or secrets."""

from __future__ import annotations

import asyncio
import json
import tarfile
from pathlib import Path

import paxoskv
from paxoskv.cli.diagnose.sysdump import harmless
from tests.cli.conftest import Call
from tests.support import PortLease
from tests.web.nodes import config_in, running


async def test_a_sysdump_has_the_diagnostics_and_no_stored_key(tmp_path: Path, ports: PortLease, call: Call) -> None:
    config, file = config_in(tmp_path, ports), tmp_path / "dump.tar.gz"
    async with running(config), paxoskv.connect(config.listen_client, timeout_s=20) as kv:
        await kv.put("hush", "hush")
        arguments = "sysdump", str(file), "--endpoints", config.listen_client, "-o", "json"
        outcome = await asyncio.to_thread(call, *arguments)
        again = await asyncio.to_thread(call, *arguments)
    assert (outcome.code, again.code) == (0, 2)
    assert (again.document["code"], file.stat().st_mode & 0o777) == ("exists", 0o600)
    with tarfile.open(file) as archive:
        parts = {one.name: (archive.extractfile(one) or file.open("rb")).read().decode() for one in archive}
    assert parts.keys() == {f"dump/{name}" for name in outcome.document["contents"]}
    assert json.loads(parts["dump/status.json"])["nodes"][0]["keys"] == 1
    assert json.loads(parts["dump/versions.json"])["paxoskv"] == paxoskv.__version__
    assert parts["dump/doctor.txt"].startswith("All is well")
    assert "paxoskv_mvcc_keys 1.0" in parts["dump/metrics/node1.txt"]
    assert "hush" not in str(parts)


def test_settings_and_logs_lose_what_is_secret() -> None:
    text = (
        'node = 1\ncluster_token = "hush"\n'
        "2026-01-01 INFO n1 paxoskv.node.audit: audit user=ana action=put on=hush\n"
        '{"logger": "paxoskv.node.audit", "on": ["hush"]}\n'
        '{"logger": "paxoskv.node.audit", "on": ["a\u2028b\x85c", "hush"]}\n'
        "2026-01-01 INFO n1 paxoskv.node.server: serving\n"
    )
    assert harmless(text) == "node = 1\ncluster_token = (left out)\n2026-01-01 INFO n1 paxoskv.node.server: serving\n"
