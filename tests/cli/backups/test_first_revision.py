"""A restored cluster starts above every revision that was issued, or `restore` refuses and creates nothing."""

from __future__ import annotations

import asyncio
import os
import re
import time
from pathlib import Path

import pytest

import paxoskv
from paxoskv.backup.schema import BackupMetadata
from paxoskv.node.config import NodeConfig
from tests.backup.making import machine_of, sent, write
from tests.cli.conftest import PATIENCE_S, Call
from tests.nodes import running
from tests.support import LOOPBACK, PortLease

LOCAL = ("--nodes", "1")
ONLY_MEMBER = ("--node", "1", "--cluster", "1=app-1:7401", "--cluster-token", "new")
ONE_OF_TWO = ("--node", "2", "--cluster", "1=app-1:7401,2=app-2:7401", "--cluster-token", "new")
EVERY_WAY = pytest.mark.parametrize("way", [LOCAL, ONLY_MEMBER, ONE_OF_TWO], ids=["local", "only member", "one of two"])


@pytest.fixture(autouse=True)
def facts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> BackupMetadata:
    """Those of the file `backup`, which is all that the current folder holds."""
    (folder := tmp_path / "here").mkdir()
    monkeypatch.chdir(folder)
    return write(folder / "backup", sent(machine_of(1))).facts


def now_us() -> int:
    return time.time_ns() // 1000


@pytest.mark.parametrize("way", [LOCAL, ONLY_MEMBER], ids=["local", "only member"])
def test_a_whole_cluster_starts_at_the_time_in_microseconds(call: Call, way) -> None:
    before_us = now_us()
    outcome = call("restore", "backup", "--dir", "new", *way, "-o", "json")
    assert before_us <= outcome.document["revision"] <= now_us()
    assert outcome.err == ""


def test_one_of_several_nodes_needs_a_revision_and_the_error_gives_one(call: Call) -> None:
    before_us = now_us()
    refused = call("restore", "backup", "--dir", "new", *ONE_OF_TWO)
    assert (refused.code, os.listdir()) == (2, ["backup"])
    assert "$(date +%s)000000 once" in refused.err
    (revision,) = re.findall(r"--revision (\d+) for this node and all others", refused.err)
    assert before_us <= int(revision) <= now_us()
    assert call("restore", "backup", "--dir", "new", *ONE_OF_TWO, "--revision", revision).err == ""
    assert call("inspect", "new", "-o", "json").document["revision"] == int(revision)


@EVERY_WAY
def test_a_clock_behind_the_time_of_the_backup_is_refused(call: Call, facts, monkeypatch, way) -> None:
    monkeypatch.setattr(time, "time_ns", lambda: facts.taken_at_us * 1000 - 1)
    refused = call("restore", "backup", "--dir", "new", *way)
    assert (refused.code, os.listdir()) == (2, ["backup"])
    assert re.search(f"clock is behind the backup's time, {re.escape(facts.taken_at)}.* --revision", refused.err)
    assert call("restore", "backup", "--dir", "new", *way, "--revision", str(facts.taken_at_us)).code == 0


@EVERY_WAY
def test_a_clock_behind_the_revision_of_the_backup_is_refused(call: Call, way) -> None:
    future = 2 * now_us()
    assert call("restore", "backup", "--dir", "first", *ONLY_MEMBER, "--revision", str(future)).code == 0
    assert call("recover", "first", "recovered").code == 0
    way = [word.replace("new", "newer") for word in way]
    refused = call("restore", "recovered", "--dir", "second", *way)
    assert (refused.code, os.path.exists("second")) == (2, False)
    assert re.search(f"clock is behind the backup's revision, {future}.* --revision", refused.err)


@EVERY_WAY
def test_a_revision_that_the_backup_has_reached_is_refused(call: Call, facts, way) -> None:
    refused = call("restore", "backup", "--dir", "new", *way, "--revision", str(facts.revision), "--allow-low-revision")
    assert (refused.code, os.listdir()) == (2, ["backup"])
    assert f"--revision must be above {facts.revision}" in refused.err


@EVERY_WAY
def test_a_revision_below_the_time_of_the_backup_is_refused_unless_it_is_allowed(call: Call, facts, way) -> None:
    for revision in (facts.revision + 1000, facts.taken_at_us - 1):
        words = ("restore", "backup", "--dir", "new", *way, "--revision", str(revision))
        refused = call(*words)
        assert (refused.code, os.listdir()) == (2, ["backup"])
        assert re.search("fencing tokens again.* --allow-low-revision", refused.err)
    allowed = call(*words, "--allow-low-revision", "-o", "json")
    assert (allowed.code, allowed.document["revision"], allowed.err) == (0, revision, "")


async def issue(config: NodeConfig) -> tuple[int, int]:
    """Run a node, and return a new fencing token and a new lease number."""
    async with (
        running(config),
        paxoskv.connect(config.listen_client, timeout_s=PATIENCE_S) as kv,
        paxoskv.Lock(kv, "disk") as lock,
        kv.lease(60) as lease,
    ):
        return lock.token, lease.id


def test_no_restore_repeats_a_token_or_a_lease_whichever_backup_it_uses(call: Call, ports: PortLease) -> None:
    """`recovered` comes from a cluster that was itself restored a moment before."""
    issued = []
    for name, file in (("a", "backup"), ("b", "backup"), ("c", "recovered"), ("d", "recovered"), ("e", "backup")):
        peer, client = (f"{LOOPBACK}:{port}" for port in ports.take(2))
        founder = ("--node", "1", "--cluster", f"1={peer}", "--cluster-token", name)
        assert call("restore", file, "--dir", name, *founder).code == 0
        config = NodeConfig(node=1, directory=Path(name), cluster={1: peer}, cluster_token=name, listen_client=client)
        issued.append(asyncio.run(issue(config)))
        if name == "b":
            assert call("recover", name, "recovered").code == 0
    for numbers in zip(*issued, strict=True):
        assert list(numbers) == sorted(set(numbers))
