"""The other stores are measured with the settings that make the comparison fair."""

import subprocess
from contextlib import ExitStack
from unittest.mock import AsyncMock, call

import pytest

from paxoskv.paxos.timing import Timing
from scripts.etcd.tools import Missing
from scripts.measure import bad_links, distance, lock_load, locks, nats_cluster, rigs, size
from scripts.measure.rigs import Work

pytestmark = pytest.mark.linux


class StartedError(Exception):
    """Carries the command line of the first process, which is not run."""


@pytest.fixture
def first_command(monkeypatch):
    def refuse(command, **_):
        raise StartedError(command)

    monkeypatch.setattr(subprocess, "Popen", refuse)

    def run(start):
        with pytest.raises(StartedError) as started, ExitStack() as stack:
            start(stack)
        return started.value.args[0]

    return run


def test_every_etcd_has_the_snapshot_count_of_newer_versions(first_command, tmp_path):
    starts = [
        lambda stack: stack.enter_context(rigs.etcd_rig(tmp_path, Work("put", 1), "etcd", spreads=False)),
        lambda stack: stack.enter_context(size._cluster(tmp_path, 1, "etcd")),
        lambda stack: locks._start(stack, "etcd", tmp_path, "etcd"),
    ]
    for command in [*map(first_command, starts), bad_links._command("etcd", "etcd", 1, tmp_path)]:
        assert "--snapshot-count=10000" in command


def test_only_the_paused_leader_is_measured_with_other_election_timeouts(first_command, tmp_path, monkeypatch):
    def flags(side, scene):
        # paxoskv takes the first turn, so etcd's command stands in for it here.
        if side == "etcd":
            monkeypatch.setattr(distance, "paxoskv_command", distance.etcd_command)
            monkeypatch.setitem(distance.SAME_ELECTIONS, "paxoskv", distance.SAME_ELECTIONS["etcd"])
        command = first_command(lambda _: distance.measure(tmp_path, 1, None, [scene]))
        return dict(word.split("=", 1) for word in command if "=" in word)

    assert not [flag for flag in flags("paxoskv", "trips") if "election" in flag]
    ours, theirs = flags("paxoskv", "silence"), flags("etcd", "silence")
    timeout_s = int(theirs["--election-timeout"]) / 1000
    assert float(ours["--election-timeout-s"]) == float(ours["--election-jitter-s"]) == timeout_s
    assert float(ours["--heartbeat-s"]) == int(theirs["--heartbeat-interval"]) / 1000
    assert timeout_s == Timing().election_timeout_s
    assert theirs["--snapshot-count"] == "10000"


@pytest.fixture
def install_nats(tmp_path, monkeypatch):
    def install(report):
        (tmp_path / "nats-server").write_text(f"#!/bin/sh\necho '{report}'\n")
        (tmp_path / "nats-server").chmod(0o755)

    monkeypatch.setenv("PATH", str(tmp_path))
    return install


@pytest.mark.parametrize("version", ["2.10.0", "2.15.1", "3.0.0-RC.1"])
def test_the_version_of_nats_is_that_of_its_server(install_nats, version):
    install_nats(f"nats-server: v{version}")
    assert nats_cluster.version() == version


@pytest.mark.parametrize("report", [None, "nats-server: v2.9.10", "", "v2"])
def test_a_nats_that_cannot_sync_every_write_is_refused_before_anything_starts(install_nats, report):
    if report is not None:
        install_nats(report)
    with pytest.raises(Missing, match=r"nats-server 2\.10 or later"):
        locks.require_programs(["nats"])


def test_nats_syncs_every_write(tmp_path):
    assert nats_cluster.configuration(tmp_path, 1, 4, [4, 5, 6])["jetstream"]["sync_interval"] == "always"


async def test_a_waiter_for_a_lock_in_nats_tries_again_and_deletes_only_its_own_key(monkeypatch):
    monkeypatch.setattr(lock_load, "POLL_S", 0)
    bucket = AsyncMock()
    bucket.create.side_effect = [FileExistsError, FileExistsError, 7]
    await lock_load.take_nats_lock(bucket, FileExistsError)
    assert bucket.mock_calls == [*[call.create("lock", b"holder")] * 3, call.delete("lock", last=7)]


async def test_a_release_in_nats_is_repeated_if_it_meets_another_write():
    refusal, bucket = OSError(), AsyncMock()
    refusal.err_code = 10164
    bucket.delete.side_effect = [refusal, True]
    await lock_load.take_nats_lock(bucket, FileExistsError)
    assert bucket.delete.await_count == 2
