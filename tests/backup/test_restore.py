"""A cluster that is made of a backup: what it has, and whom it does not know any more."""

from __future__ import annotations

import asyncio
import os
from dataclasses import replace
from pathlib import Path

import msgpack
import pytest

import paxoskv
from paxoskv.backup.reader import Backup
from paxoskv.backup.restore import NotEmpty, found_node, whole_or_nothing
from paxoskv.backup.users_and_roles import packed, unpacked
from paxoskv.kv import commands, operations, permissions, replies
from paxoskv.kv.members import VOTER, Member
from paxoskv.kv.permissions import Permissions
from paxoskv.kv.snapshots.snapshot import (
    END,
    EVENTS,
    HEAD,
    LEASES,
    MEMBERS,
    RECORDS,
    REPLIES,
    RIGHTS,
    SESSIONS,
    BadSnapshot,
    SnapshotReader,
)
from paxoskv.kv.state.range_queries import Query
from paxoskv.kv.state_machine import Machine
from paxoskv.node.config import NodeConfig
from paxoskv.node.server import recover
from paxoskv.storage.async_files import Folder
from paxoskv.storage.checkpoints import NEWEST, Checkpoints
from paxoskv.storage.errors import JournalCorrupt
from paxoskv.storage.journal import Journal
from tests.backup.making import FIRST_REVISION, machine_of, sent, verified_backup, write
from tests.kv.driver import Driver
from tests.nodes import Running, running
from tests.support import LOOPBACK, PortLease, eventually

FOUNDERS = {1: "127.0.0.1:7399", 2: "127.0.0.1:7398"}


def founder(directory: Path, node: int) -> NodeConfig:
    return NodeConfig(node=node, directory=directory, cluster=FOUNDERS, cluster_token="new")


async def founded(backup: Backup, config: NodeConfig) -> Machine:
    """What a founder finds at its first start."""
    await found_node(backup, config.directory, config.cluster_id, config.node, config.kv_limits, FIRST_REVISION)
    return await started(config)


async def started(config: NodeConfig) -> Machine:
    journal = await Journal.open(config.directory, config.cluster_id, config.node)
    try:
        return await recover(config, journal, Checkpoints(Folder(config.directory)), lambda: Machine(config.kv_limits))
    finally:
        await journal.close()


@pytest.mark.parametrize("seed", range(2))
async def test_all_founders_begin_with_the_same_state(tmp_path: Path, seed: int) -> None:
    """P26: with other limits than the old cluster had."""
    old = machine_of(seed)
    backup = write(tmp_path / "backup", sent(old))
    first, second = [await founded(backup, founder(tmp_path / str(node), node)) for node in (1, 2)]
    assert first.digest() == second.digest()
    assert first.query(Query(b"", b"")).records == old.query(Query(b"", b"")).records
    assert first.list_leases(0, 99) == old.list_leases(0, 99)
    assert (first.revision, first.applied_slot, first.now_ms) == (FIRST_REVISION, old.applied_slot, old.now_ms)
    assert first.sessions == 0


async def test_numbers_that_were_given_out_after_the_backup_are_not_used_again(tmp_path: Path) -> None:
    """P25, P28: a lease, a session, a fencing token from then mean nothing now."""
    d = Driver()
    d.one(commands.put(1, 1, 0, b"k", b"v"))
    backup = write(tmp_path / "backup", sent(d.machine))
    later = [
        d.one(commands.open_session()),
        d.one(commands.grant(1, 2, 1, 9000)),
        d.one(commands.put(1, 3, 2, b"k", b"w")),
    ]
    new = await founded(backup, founder(tmp_path / "1", 1))

    def one(command: bytes) -> replies.Reply:
        return new.apply(new.applied_slot + 1, commands.encode_batch(0, [command]))[0]

    for seq in (1, 3):
        assert one(commands.put(1, seq, 0, b"k", b"again"))[0] == replies.SESSION_EXPIRED
    session = one(commands.open_session())[3]
    assert session > later[0][3]
    assert one(commands.grant(session, 1, 0, 9000))[3] > later[1][3]
    assert one(commands.put(session, 2, 1, b"k", b"x"))[1] > later[2][1]


async def test_keys_go_on_expiring_and_older_versions_refuse_them(tmp_path: Path) -> None:
    d = Driver()
    d.do(operations.put_with(b"k", b"v", 500, operations.EXPIRES))
    new = await founded(write(tmp_path / "backup", sent(d.machine)), founder(tmp_path / "1", 1))
    assert new.features == {operations.EXPIRING, operations.RESTORE_RAISE}
    new.apply(new.applied_slot + 1, commands.encode_batch(501, []))
    assert new.keys == 0


async def test_the_members_of_the_old_cluster_are_not_those_of_the_new_one(tmp_path: Path) -> None:
    """P17: also where they had changed; the founders are the members."""
    d = Driver()
    d.one(commands.change_members(0, 0, [Member(1, VOTER, "a:1", ""), Member(4, VOTER, "b:1", "")]))
    backup = write(tmp_path / "backup", sent(d.machine))
    assert (await founded(backup, founder(tmp_path / "1", 1))).members == ()


def test_a_backup_refuses_an_unknown_kind_of_snapshot_piece() -> None:
    """A new kind of piece needs a decision: a place in the file, and one in a new cluster; or none, as three have."""
    kinds = {HEAD, LEASES, RECORDS, END, MEMBERS, RIGHTS} | {SESSIONS, REPLIES, EVENTS}
    reading = SnapshotReader()
    reading.open(msgpack.packb((HEAD, 1, {"revision": 1})))
    for kind in range(100):
        if kind not in kinds:
            with pytest.raises(BadSnapshot, match=f"a piece of kind {kind}"):
                reading.open(msgpack.packb((kind,)))


async def test_users_come_along_but_no_token_does(tmp_path: Path) -> None:
    """The file does not allow a login, or signing anything that the old cluster accepts."""
    d = Driver()
    govern = [
        (permissions.SET_USER, "root", b"verifier", b"the old secret"),
        (permissions.GIVE, "root", permissions.ADMIN),
        (permissions.ALLOW, "team", b"a", b"b", permissions.READ),
    ]
    for seq, action in enumerate(govern, 1):
        assert d.one(commands.govern(1, seq, 0, action))[0] == replies.APPLIED
    lease = d.one(commands.grant(1, 4, 0, 9000))[3]
    d.machine.rights.own("root", Permissions.LEASE, lease)
    old, backup = d.machine.rights, write(tmp_path / "backup", sent(d.machine))
    assert backup.facts.users == 1
    assert b"the old secret" not in (tmp_path / "backup").read_bytes()

    config = founder(tmp_path / "1", 1)
    await found_node(backup, config.directory, config.cluster_id, 1, config.kv_limits, FIRST_REVISION, "token")
    new = (await started(config)).rights
    assert (new.users, new.roles, new.owners) == (old.users, old.roles, old.owners)
    assert new.secret not in (b"", old.secret, backup.rights.secret)
    assert not (await founded(backup, founder(tmp_path / "2", 2))).rights.users, "only where a token was drawn"


def test_malformed_users_and_roles_are_refused() -> None:
    held = Permissions()
    held.change(None, (permissions.SET_USER, "root", b"verifier", b"s"))
    good = packed(held)
    assert unpacked(good).users == held.users
    for damaged in (b"", b"\x01", good[:-1], msgpack.packb([(1, "root", "no bytes", 1, ())]), msgpack.packb([(9,)]), 7):
        with pytest.raises(ValueError, match="users and roles"):
            unpacked(damaged)


async def test_a_founder_without_its_state_does_not_start(tmp_path: Path) -> None:
    """Two founders that lost it, after a crash while they were made, would begin again with slot 1."""
    backup, config = write(tmp_path / "backup", sent(machine_of(1))), founder(tmp_path / "1", 1)
    await found_node(backup, config.directory, config.cluster_id, 1, config.kv_limits, FIRST_REVISION)
    (config.directory / NEWEST).unlink()
    with pytest.raises(JournalCorrupt, match="Copy the file checkpoint from another member"):
        await started(config)


async def test_the_checkpoint_of_another_cluster_is_not_taken_for_one_of_ours(tmp_path: Path) -> None:
    """P50: an operator copies one from the wrong machine into the directory of a node that has lost its own."""
    backup = write(tmp_path / "backup", sent(machine_of(1)))
    ours = founder(tmp_path / "1", 1)
    theirs = replace(founder(tmp_path / "2", 1), cluster_token="another")
    for config in (ours, theirs):
        await founded(backup, config)
    (theirs.directory / NEWEST).replace(ours.directory / NEWEST)
    with pytest.raises(JournalCorrupt, match=f"is the state of cluster '{theirs.cluster_id}', and this is"):
        await started(ours)


def test_a_directory_is_filled_whole_or_not_at_all(tmp_path: Path) -> None:
    def fill(directory: Path) -> None:
        with whole_or_nothing(directory, "a command"):
            (directory / "a" / "b").mkdir(parents=True)
            (directory / "file").touch()
            raise ZeroDivisionError

    for directory in (tmp_path / "new", tmp_path):
        with pytest.raises(ZeroDivisionError):
            fill(directory)
    assert os.listdir(tmp_path) == []
    (tmp_path / "precious").touch()
    with pytest.raises(NotEmpty, match="it contains precious"), whole_or_nothing(tmp_path, "a command"):
        pass
    assert os.listdir(tmp_path) == ["precious"]


# With a node


async def test_a_cluster_lives_on_and_its_old_clients_are_refused(tmp_path: Path, ports: PortLease) -> None:
    """P34: their sessions, and what they remember, belong to another cluster."""
    client, peer = (f"{LOOPBACK}:{port}" for port in ports.take(2))
    old = NodeConfig(
        node=1, directory=tmp_path / "old", cluster={1: peer}, listen_client=client, ballast_bytes=0, bootstrap=True
    )
    new = replace(old, directory=tmp_path / "new", cluster_token="new", bootstrap=False)
    path, seen = tmp_path / "backup", []
    async with running(old):
        kv = await paxoskv.connect(client, timeout_s=30).open()
        lease = await kv.grant(60)
        await kv.put(b"\x00\xff", b"\xff", lease=lease.lease)
        await kv.put_many({f"{number}": "x" * 9000 for number in range(100)})
        made = await kv.backup(path, progress=lambda come, size: seen.append((come, size)))
        assert (made.revision, made.keys, made.node) == (2, 101, 1)
        assert seen[-1][0] == seen[-1][1] > 900_000 < made.size_bytes
        late = await kv.put("late", "never seen again")
        with pytest.raises(FileExistsError):
            await kv.backup(path)
    await found_node(verified_backup(path), new.directory, new.cluster_id, 1, new.kv_limits, FIRST_REVISION)
    async with running(new):
        with pytest.raises(
            paxoskv.ProtocolMismatch, match=f"belongs to cluster {new.cluster_id}, not {old.cluster_id}"
        ):
            await kv.get("late")
        await kv.close()
        async with paxoskv.connect(client) as kv:
            assert (await kv.get(b"\x00\xff")).value == b"\xff"
            assert (await kv.time_to_live(lease.lease)).keys == (b"\x00\xff",)
            assert (await kv.get("late")).entry is None
            assert (await kv.put("late", "anew")).revision > late.revision


@pytest.mark.parametrize("odd_one", ["a later backup", "no data"])
async def test_an_odd_founder_takes_no_part_and_nothing_acknowledged_is_lost(
    tmp_path: Path, ports: PortLease, odd_one: str
) -> None:
    """P50: it would lead after the leader's end, and know nothing of what the other two had acknowledged."""
    places = [f"{LOOPBACK}:{port}" for port in ports.take(6)]
    peers = dict(enumerate(places[3:], 1))
    configs = [
        NodeConfig(
            node=node,
            directory=tmp_path / str(node),
            cluster=peers,
            listen_client=places[node - 1],
            cluster_token="new",
            ballast_bytes=0,
            bootstrap=node == 3 and odd_one == "no data",
        )
        for node in peers
    ]
    monday, later = (write(tmp_path / f"backup{seed}", sent(machine_of(seed))) for seed in (1, 2))
    for config, backup in zip(configs, (monday, monday, later), strict=True):
        if not config.bootstrap:
            await found_node(backup, config.directory, config.cluster_id, config.node, config.kv_limits, FIRST_REVISION)
    nodes = [Running(config) for config in configs]
    try:
        async with paxoskv.connect(places[:2], timeout_s=30) as kv:
            await kv.put("new", "acknowledged")

        async def all_know() -> bool:
            return [(await node.status()).get("founded_otherwise") for node in nodes] == [(3,), (3,), (1, 2)]

        await eventually(all_know, 60, "every node knows which ones were founded otherwise")
        odd = await eventually(nodes[2].status, 60)
        assert (odd["role"], odd["healthy"]) == ("follower", False)
        assert "it is not participating" in odd["error"]

        async def is_silent() -> bool:
            try:
                async with paxoskv.connect(places[2], timeout_s=0.2) as kv:
                    return not await kv.get("new", consistency="stale")
            except paxoskv.Unavailable:
                return True

        await eventually(is_silent, 20, "it tells nobody of its state")
        await nodes[0].end()
        nodes[0].start()
        async with paxoskv.connect(places[:2], timeout_s=30) as kv:
            assert (await kv.get("new")).value == b"acknowledged"
    finally:
        await asyncio.gather(*(node.end() for node in nodes))
