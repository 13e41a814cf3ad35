"""Embedded nodes as a cluster: founding, lost directories, growth, TLS and restoring."""

from __future__ import annotations

import asyncio
import dataclasses
import shutil
import sys
import time
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

import paxoskv
from paxoskv.cli.security.certificate_authority import Authority
from paxoskv.client.admin.members import ADD, MOVE, change
from paxoskv.embedded import node_supervisor
from paxoskv.storage.lockfile import holder
from tests.certificates import Certificates
from tests.embedded.conftest import PATIENCE_S
from tests.support import eventually

pytestmark = pytest.mark.cluster


class Replicas(AsyncExitStack):
    """Replicas in this process, by their index in `members`."""

    def __init__(self, root: Path, members: list[str]) -> None:
        super().__init__()
        self.root, self.members, self.kv = root, members, {}
        self.settings = {"timeout_s": PATIENCE_S, "listen_http": "none", "ballast_bytes": 0}

    async def start(self, *indexes: int, listed: int = 3) -> None:
        async def start(index: int) -> None:
            me, members = self.members[index], self.members[:listed]
            client = paxoskv.serve(self.root / str(index), me=me, members=members, **self.settings)
            self.kv[index] = await self.enter_async_context(client)

        await asyncio.gather(*map(start, indexes))

    async def stop(self, *indexes: int, wipe: bool = False) -> None:
        for index in indexes:
            await self.kv.pop(index).close()
            if wipe:
                shutil.rmtree(self.root / str(index))

    async def are_ready(self) -> None:
        for kv in self.kv.values():
            await eventually(kv.ready, PATIENCE_S)

    async def voters_become(self, index: int, *nodes: int) -> None:
        async def is_so() -> bool:
            members = (await self.kv[index].status())["members"]
            return [(one["node"], one["part"]) for one in members] == [(node, "voter") for node in nodes]

        await eventually(is_so, PATIENCE_S)

    async def command(self, *words: str | Path) -> None:
        process = await asyncio.create_subprocess_exec(sys.executable, "-m", "paxoskv", *words)
        assert await process.wait() == 0

    async def member(self, *words: str) -> None:
        await self.command("member", *words, "--endpoints", self.kv[0].endpoint, "--timeout", str(PATIENCE_S))


@pytest.fixture
async def replicas(tmp_path: Path, members: list[str]):
    async with Replicas(tmp_path, members) as replicas:
        yield replicas
        await asyncio.gather(*(kv.close() for kv in replicas.kv.values()))  # one by one, each would wait for the others


async def fails_in_time(kv: paxoskv.Client) -> None:
    with pytest.raises(paxoskv.Unavailable):
        await kv.with_timeout(0.3).get("k")


async def test_replicas_found_in_any_order_with_tls_and_a_wiped_founder_replaces_itself(replicas: Replicas) -> None:
    certs = replicas.root / "certs"
    Authority.found(certs, "test", 100).node("any", ["127.0.0.1"], 100)
    replicas.settings |= {"tls_ca": certs / "ca.pem", "tls_cert": certs / "node-any.pem"}
    replicas.settings |= {"tls_key": certs / "node-any.key"}
    await replicas.start(2, 0)
    await fails_in_time(replicas.kv[0])
    assert not list(replicas.root.glob("*/journal.db"))
    await replicas.start(1)
    await replicas.kv[2].put("k", "kept")
    await replicas.kv[1].get("k")
    await replicas.stop(0, wipe=True)
    await replicas.start(0)
    assert (await replicas.kv[0].get("k")).value == b"kept"
    await replicas.voters_become(0, 2, 3, 4)


@pytest.mark.long
async def test_a_leader_hands_over_when_its_application_exits(replicas: Replicas) -> None:
    replicas.settings |= {"election_timeout_s": 8, "heartbeat_s": 0.1}
    await replicas.start(0, 1, 2)
    for kv in replicas.kv.values():
        await kv.put("k", "v")
    leader = (await replicas.kv[0].status())["leader"]
    await replicas.stop(leader - 1)
    for kv in replicas.kv.values():
        assert (await kv.status(kv.endpoint))["leader"] not in (None, leader)


@pytest.mark.long
async def test_a_leader_hands_over_during_a_reload_and_can_lead_again(replicas: Replicas, monkeypatch) -> None:
    master = await asyncio.create_subprocess_exec("sleep", "600")
    replicas.push_async_callback(master.wait)
    replicas.callback(master.kill)
    monkeypatch.setattr(node_supervisor, "master_pid", lambda: master.pid)
    await replicas.start(0, 1, 2)
    for kv in replicas.kv.values():
        await kv.put("k", "v")
    leader = (await replicas.kv[0].status())["leader"]
    endpoint, node = replicas.kv[leader - 1].endpoint, holder(replicas.root / str(leader - 1))
    await replicas.stop(leader - 1)
    assert (await paxoskv.node_status(endpoint, timeout_s=PATIENCE_S))["role"] != "leader"
    await replicas.start(leader - 1)
    await replicas.command("transfer", str(leader), "--endpoints", endpoint, "--timeout", str(PATIENCE_S))
    assert holder(replicas.root / str(leader - 1)) == node


@pytest.mark.long
async def test_a_directory_that_is_removed_under_a_running_replica_is_replaced(replicas: Replicas) -> None:
    await replicas.start(0, 1, 2)
    for kv in replicas.kv.values():
        await kv.put("k", "kept")
    (replicas.root / "1").rename(replicas.root / "gone")
    await replicas.voters_become(0, 1, 3, 4)
    assert (await replicas.kv[1].get("k")).value == b"kept"


@pytest.mark.long
async def test_a_wiped_majority_waits_and_a_backup_restores_it(replicas: Replicas, caplog) -> None:
    await replicas.start(0, 1, 2)
    for kv in replicas.kv.values():
        await kv.put("k", "kept")
    await replicas.kv[0].backup(backup := replicas.root / "backup")
    await replicas.stop(2)
    await replicas.stop(0, 1, wipe=True)
    await replicas.start(0, 1)
    await eventually(lambda: "waiting for all members" in caplog.text, PATIENCE_S)
    await replicas.start(2)
    await eventually(lambda: "waiting to join" in caplog.text, PATIENCE_S)
    for kv in replicas.kv.values():
        await fails_in_time(kv)
    assert [path.parent.name for path in replicas.root.glob("*/journal.db")] == ["2"]

    await replicas.stop(0, 1, 2, wipe=True)
    cluster = ",".join(f"{node}={address}" for node, address in enumerate(replicas.members[:3], start=1))
    for index in range(3):
        flags = "--node", str(index + 1), "--cluster", cluster, "--cluster-token", "second"
        await replicas.command("restore", backup, "--dir", replicas.root / str(index), *flags)
    restored_us = time.time_ns() // 1000
    await replicas.start(0, 1, 2)
    assert (await replicas.kv[1].get("k")).value == b"kept"
    assert (await replicas.kv[2].put("token", "")).revision > restored_us
    await replicas.stop(0, wipe=True)
    await replicas.start(0)
    await replicas.voters_become(0, 2, 3, 4)


async def test_one_node_becomes_three_and_the_commands_for_that_still_succeed(replicas: Replicas) -> None:
    members = replicas.members
    kv = paxoskv.serve(replicas.root / "0", listen_peer=members[4], **replicas.settings)
    assert not await kv.ready()
    async with kv:
        await kv.put("k", "kept")
        await eventually(kv.ready, PATIENCE_S)
    assert not await kv.ready()
    await replicas.start(0, 1, 2)
    await replicas.are_ready()
    await replicas.voters_become(0, 1, 2, 3)
    for kind, node, address in ((MOVE, 1, members[0]), (ADD, 0, members[1]), (ADD, 7, members[2])):
        changed = await change(replicas.kv[0], kind, node, address)
        assert (changed.member(changed.node).address, len(changed.members)) == (address, 3)
    assert (await replicas.kv[2].get("k")).value == b"kept"


@pytest.mark.long
async def test_a_stop_that_would_cost_the_quorum_waits_for_the_absent_replica(replicas: Replicas, caplog) -> None:
    await replicas.start(0, 1, 2)
    await replicas.are_ready()
    await replicas.stop(2)  # it may wait for a moment: a ready replica knows the leader, but perhaps not yet the third
    assert "stops although it is needed" not in caplog.text
    caplog.clear()
    stopping = asyncio.create_task(replicas.stop(1))
    await eventually(lambda: "waits before it stops" in caplog.text, PATIENCE_S)
    await replicas.kv[0].put("k", "v")
    await replicas.start(2)
    await stopping
    await replicas.are_ready()
    await replicas.stop(2)
    assert "stops although it is needed" in caplog.text

    async def is_not_ready() -> bool:
        return not await replicas.kv[0].ready()

    await eventually(is_not_ready, PATIENCE_S)


@pytest.mark.long
async def test_replicas_that_shrinking_has_removed_come_back_with_their_directories(replicas: Replicas) -> None:
    await replicas.start(0, 1, 2)
    await replicas.are_ready()
    await replicas.stop(0)
    await replicas.start(0, listed=1)
    await replicas.are_ready()
    await replicas.stop(2, 1)
    await replicas.voters_become(0, 1)
    await replicas.kv[0].put("k", "kept")
    await replicas.start(1, 2)
    await replicas.voters_become(0, 1, 4, 5)
    assert (await replicas.kv[2].get("k")).value == b"kept"


@pytest.mark.long
async def test_a_removed_replica_waits_until_it_is_added_again(replicas: Replicas, caplog) -> None:
    await replicas.start(0, 1, listed=2)
    await replicas.are_ready()
    await replicas.kv[0].put("k", "kept")
    await replicas.member("remove", "2")
    await eventually(lambda: "an operator has removed node 2" in caplog.text, PATIENCE_S)
    await replicas.stop(0)
    await replicas.stop(1, wipe=True)
    caplog.clear()
    await replicas.start(0, 1, listed=2)
    await eventually(lambda: "an operator has removed node 2" in caplog.text, PATIENCE_S)
    assert not await replicas.kv[1].ready()
    waiting = holder(replicas.root / "1")
    await replicas.voters_become(0, 1)
    await replicas.member("add", replicas.members[1])
    await replicas.voters_become(0, 1, 3)
    assert holder(replicas.root / "1") == waiting
    assert (await replicas.kv[1].get("k")).value == b"kept"


@pytest.mark.long
async def test_a_wiped_replica_whose_list_is_outdated_finds_the_members_that_dial_it(replicas: Replicas) -> None:
    await replicas.start(0, listed=1)
    await replicas.kv[0].put("k", "kept")
    await replicas.start(1, 2)
    for address in replicas.members[1:3]:
        await replicas.member("add", address)
    await replicas.stop(0, wipe=True)
    await replicas.start(0, listed=1)
    assert (await replicas.kv[0].get("k")).value == b"kept"
    await replicas.voters_become(0, 2, 3, 4)


async def test_a_cluster_with_a_later_token_and_a_certificate_for_each_node_grows(replicas: Replicas) -> None:
    certificates = Certificates(replicas.root / "certs")

    def serve(node: int, size: int, **token: str):
        members, settings = replicas.members[:size], replicas.settings | certificates.settings(node) | token
        return paxoskv.serve(replicas.root / str(node), me=members[node - 1], members=members, **settings)

    async with serve(1, size=1) as founder:
        await founder.put("key", "value")
    async with serve(1, size=2, cluster_token="later"), serve(2, size=2, cluster_token="later"):
        await eventually((replicas.root / "2/joined.json").exists, PATIENCE_S)


@dataclasses.dataclass
class Config:
    workers: int = 4


async def test_a_setting_that_stops_every_replica_is_repaired_by_a_majority_that_does_not_open_it(replicas):
    await replicas.start(0, 1, 2)
    await replicas.are_ready()
    await replicas.kv[0].compact((await replicas.kv[0].put("web/workers", "8o")).revision)
    with pytest.raises(paxoskv.InvalidValue, match="with `update`, which works without opening the settings"):
        await paxoskv.Settings(replicas.kv[0], "web/", Config, begin_with_defaults=True).open()
    await asyncio.gather(*map(replicas.stop, (0, 1, 2)))

    await replicas.start(0, 1)
    await asyncio.gather(*(paxoskv.Settings(kv, "web/", Config).update(workers=8) for kv in replicas.kv.values()))
    await replicas.start(2)
    async with paxoskv.Settings(replicas.kv[2], "web/", Config) as settings:
        assert (await settings.refreshed(), settings.error) == (Config(8), None)
