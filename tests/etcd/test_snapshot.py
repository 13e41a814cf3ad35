"""Snapshot sends a backup, and Defragment frees disk space."""

import pytest

from paxoskv.backup.reader import open_backup
from paxoskv.etcd import client, messages as m, methods, snapshot
from paxoskv.grpc.protobuf import decode
from paxoskv.node.state.backups import BACKUPS_MAX
from tests.etcd.conftest import error_of
from tests.support import eventually


async def saved(etcd):
    blobs = []
    with etcd.channel.open(methods.SNAPSHOT.path) as call:
        etcd.channel.send_only(call, b"")
        while (response := await call.receive()) is not None:
            blobs.append(decode(m.SnapshotResponse, response).blob)
    return b"".join(blobs)


async def test_a_snapshot_is_a_backup_with_a_size_that_etcdctl_accepts(etcd, config, tmp_path):
    revision = await etcd.put(b"k", bytes(600_000), lease=await etcd.grant())
    with client.stream(etcd.channel, methods.SNAPSHOT) as cancelled:
        cancelled.send(m.Empty())
        await etcd.keys()
    file = tmp_path / "saved.db"
    assert file.write_bytes(await saved(etcd)) % 512 == 32
    facts = open_backup(file).facts
    assert (facts.revision, facts.keys, facts.leases) == (revision, 1, 1)
    await eventually(lambda: not list(config.directory.glob("snapshot*")), 30)


@pytest.mark.parametrize(
    ("name", "replacement", "reason"),
    [
        ("module_command", lambda name: ("sh", "-c", "echo no room >&2; exit 1"), "no room"),
        ("disk_usage", lambda path: type("Usage", (), {"free": 0}), "free some space"),
    ],
)
async def test_a_snapshot_that_cannot_be_written_fails_with_the_reason(etcd, monkeypatch, name, replacement, reason):
    monkeypatch.setattr(snapshot, name, replacement)
    for _ in range(BACKUPS_MAX + 1):  # a failed attempt leaves no copy of the state behind
        assert (await error_of(saved(etcd))).endswith(reason)
    assert await etcd.put(b"k")


async def test_defragment_frees_the_space_of_deleted_data_before_it_answers(etcd, config):
    def disk_bytes():
        return sum(path.stat().st_size for path in config.directory.iterdir() if "ballast" not in path.name)

    for number in range(3):
        await etcd.put(b"k%d" % number, bytes(600_000))
    await client.call(etcd.channel, methods.DELETE_RANGE, m.DeleteRangeRequest(b"k", b"l"))
    await client.call(etcd.channel, methods.COMPACT, m.CompactionRequest(await etcd.put(b"left")))
    assert disk_bytes() > 1_800_000
    await client.call(etcd.channel, methods.DEFRAGMENT, m.Empty())
    assert disk_bytes() < 300_000
