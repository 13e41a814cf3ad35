"""No restore repeats a fencing token: `restore` reads no clock, and the first leader raises the revision (P87)."""

from __future__ import annotations

import asyncio
import time
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest

import paxoskv
from paxoskv.backup.first_revision import first_revision, pending_raise
from paxoskv.backup.schema import BackupMetadata
from paxoskv.node.config import NodeConfig
from paxoskv.node.keys import restore_raise
from tests.backup.making import FIRST_REVISION, machine_of, sent, write
from tests.cli.conftest import PATIENCE_S, Call
from tests.nodes import running
from tests.support import LOOPBACK, PortLease, eventually
from tests.web import nodes as web

CLUSTER_OF_TWO = ("--cluster", "1=app-1:7401,2=app-2:7401", "--cluster-token", "new")
PUT = {"key": "aw==", "value": "dg=="}


@pytest.fixture(autouse=True)
def facts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> BackupMetadata:
    """Those of the file `backup`, which is all that the current folder holds."""
    (folder := tmp_path / "here").mkdir()
    monkeypatch.chdir(folder)
    return write(folder / "backup", sent(machine_of(1))).facts


@pytest.fixture
def restore(call: Call, ports: PortLease):
    """A function that restores a file as the only node of a new cluster, and returns the node's configuration."""

    def restore_as(name: str, file: str = "backup", *flags: str) -> NodeConfig:
        peer, client, http = (f"{LOOPBACK}:{port}" for port in ports.take(3))
        founder = ("--node", "1", "--cluster", f"1={peer}", "--cluster-token", name)
        outcome = call("restore", file, "--dir", name, *founder, *flags)
        assert (outcome.code, outcome.err) == (0, "")
        config = NodeConfig(node=1, directory=Path(name), cluster={1: peer}, cluster_token=name, listen_client=client)
        return replace(config, listen_http=http, election_timeout_s=PATIENCE_S)

    return restore_as


def set_clock(monkeypatch: pytest.MonkeyPatch, time_us: int) -> None:
    """Stop the clock that a leader reads for the raise."""
    monkeypatch.setattr(restore_raise, "time", SimpleNamespace(time_ns=lambda: time_us * 1000))


async def issue(config: NodeConfig) -> tuple[int, int]:
    """Run a node, and return a new fencing token and a new lease number."""
    async with (
        running(config),
        paxoskv.connect(config.listen_client, timeout_s=PATIENCE_S) as kv,
        paxoskv.Lock(kv, "disk") as lock,
        kv.lease(60) as lease,
    ):
        return lock.token, lease.id


def test_nodes_that_are_restored_at_different_times_get_the_same_state(call: Call, facts, monkeypatch) -> None:
    found = []
    for node, time_ns in (("1", 0), ("2", 2 * time.time_ns())):
        monkeypatch.setattr(time, "time_ns", lambda time_ns=time_ns: time_ns)
        made = call("restore", "backup", "--dir", node, "--node", node, *CLUSTER_OF_TWO, "-o", "json")
        assert (made.code, made.document["revision"]) == (0, facts.taken_at_us)
        found.append(call("inspect", node, "-o", "json").document["digest"])
    assert found[0] == found[1]


@pytest.mark.parametrize("highest", ["taken_at_us", "revision", "leases_granted", "sessions_opened"])
def test_the_clock_or_the_chosen_revision_has_to_be_past_all_that_the_backup_has_reached(facts, highest) -> None:
    if highest != "taken_at_us":
        facts = replace(facts, **{highest: FIRST_REVISION})
    reached = getattr(facts, highest)
    for chosen in (0, 1, reached):
        pending = pending_raise(facts, chosen)
        assert first_revision(facts, chosen) == reached
        assert (pending.accepts(reached), pending.accepts(reached + 1)) == (False, True)
    assert first_revision(facts, reached + 1) == reached + 1
    assert pending_raise(facts, reached + 1).accepts(1)


@pytest.mark.parametrize("has_revision", [False, True], ids=["no revision", "always the same revision"])
def test_no_restore_repeats_a_token_or_a_lease_whichever_backup_it_uses(call: Call, restore, has_revision) -> None:
    """`recovered` comes from a cluster that was itself restored a moment before."""
    flags = [f"--revision={time.time_ns() // 1000}"] if has_revision else []
    issued = []
    for name, file in (("a", "backup"), ("b", "backup"), ("c", "recovered"), ("d", "recovered"), ("e", "backup")):
        issued.append(asyncio.run(issue(restore(name, file, *flags))))
        if name == "b":
            assert call("recover", name, "recovered").code == 0
    for numbers in zip(*issued, strict=True):
        assert list(numbers) == sorted(set(numbers))


def test_the_clock_counts_at_the_first_start_and_never_again(restore, monkeypatch) -> None:
    config = restore("a")
    set_clock(monkeypatch, FIRST_REVISION)
    first, _ = asyncio.run(issue(config))
    set_clock(monkeypatch, 2 * FIRST_REVISION)
    second, _ = asyncio.run(issue(config))
    assert FIRST_REVISION < first < second < FIRST_REVISION + 1000


@pytest.mark.parametrize("is_clock_right", [True, False])
def test_a_chosen_revision_is_a_lower_bound_and_stands_in_for_a_wrong_clock(restore, monkeypatch, is_clock_right):
    if not is_clock_right:
        set_clock(monkeypatch, 1)
    issued = asyncio.run(issue(restore("a", "backup", f"--revision={FIRST_REVISION}")))
    assert all(FIRST_REVISION < number < FIRST_REVISION + 1000 for number in issued)


def test_recover_keeps_the_lower_bound_of_a_directory_that_has_never_run(call: Call, restore) -> None:
    restore("a", "backup", f"--revision={FIRST_REVISION}")
    assert call("recover", "a", "recovered").code == 0
    config = restore("b", "recovered")

    async def error() -> str:
        async with running(config) as node:
            return (await node.status())["error"]

    assert f"--revision above {FIRST_REVISION}" in asyncio.run(error())


def test_behind_the_backup_every_port_refuses_until_the_clock_is_corrected(restore, facts, monkeypatch) -> None:
    config = restore("a")
    set_clock(monkeypatch, facts.taken_at_us - 10**7)

    async def first_event(kv: paxoskv.Client) -> bytes:
        async with kv.watch("k") as watch:
            await kv.put("k", "seen")
            return (await anext(aiter(watch))).key

    async def check(visitor: web.Visitor, kv: paxoskv.Client) -> None:
        async def is_unhealthy() -> bool:
            return not (await kv.status())["healthy"]

        await eventually(is_unhealthy, PATIENCE_S)
        status = await kv.status()
        assert (status["can_write"], await visitor.is_ready()) == (False, False)
        assert "the clock of its leader is 10 s behind the backup" in status["error"]
        hasty = kv.with_timeout(0.5)

        async def put_by_etcd() -> int:
            async with visitor.session.post("/v3/kv/put", json=PUT) as response:
                return response.status

        async def is_told_why(attempt) -> bool:
            """After a stall, a call may time out before it has the node's answer."""
            with pytest.raises(paxoskv.Unavailable) as refused:
                await attempt()
            return "correct the leader's clock" in str(refused.value)

        by_etcd = asyncio.create_task(put_by_etcd())
        for attempt in (
            lambda: hasty.put("k", "v"),
            lambda: hasty.get("k"),
            lambda: hasty.lease(60).__aenter__(),
            lambda: hasty.watch("k").__aenter__(),
        ):
            await eventually(partial(is_told_why, attempt), PATIENCE_S)
        assert await by_etcd == 503
        assert (await kv.get("k", consistency="stale")).revision == status["revision"]

        watching = asyncio.create_task(first_event(kv))
        await asyncio.sleep(0)
        set_clock(monkeypatch, FIRST_REVISION)
        assert await watching == b"k"
        assert await put_by_etcd() == 200
        assert (await kv.get("k")).entry.created > FIRST_REVISION
        assert (await kv.status())["healthy"]

    async def run() -> None:
        async with (
            web.running(config, is_ready=False) as visitor,
            paxoskv.connect(config.listen_client, timeout_s=PATIENCE_S) as kv,
        ):
            await check(visitor, kv)

    asyncio.run(run())
