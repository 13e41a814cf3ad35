"""Only a new feature or an explicit step rules out a rollback to the previous release (P35)."""

import asyncio
import json
from dataclasses import replace
from types import SimpleNamespace

import pytest

import paxoskv
from paxoskv.cli.app import run
from paxoskv.kv import validation
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.operations import EXPIRING, SET_QUOTA, STRICT_EXPIRY
from paxoskv.net import protocol
from paxoskv.node.features import FEATURES
from paxoskv.node.replication.upgrade import Upgrade
from paxoskv.storage.journal import Journal
from tests.node.announced import FakeJournal, heard, hello, started
from tests.node.lab import Answers, Lab, do, serve
from tests.nodes import config_in, running

pytestmark = pytest.mark.core


NEXT = validation.FEATURES | {"a", "b"}
PREVIOUS = validation.PREVIOUS_FEATURES


@pytest.fixture
async def upgraded(tmp_path, ports):
    """The configuration of a node whose journal an earlier release has used, and whose log has no features."""
    config = replace(config_in(tmp_path, ports), ballast_bytes=0)
    async with running(config):
        pass
    journal = await Journal.open(config.directory, config.cluster_id, 1)
    await journal._connection.query("DELETE FROM meta WHERE name = 'announcements'")
    await journal.close()
    return config


async def test_an_upgraded_cluster_can_roll_back_until_the_upgrade_is_finished(upgraded, capfd, monkeypatch):
    async def say(*words):
        capfd.readouterr()
        code = await asyncio.to_thread(run, ["--endpoints", upgraded.listen_client, "--timeout", "60", *words])
        assert code == 0 or words == ("doctor",), "a slow disk is a problem for the doctor"
        return " ".join(capfd.readouterr().out.split())

    monkeypatch.setattr(validation, "PREVIOUS_FEATURES", PREVIOUS - {STRICT_EXPIRY})
    async with running(upgraded) as node, paxoskv.connect(upgraded.listen_client, timeout_s=60) as kv:
        await kv.put("session", "ann", ttl_s=600)
        await kv.grant(600)
        await say("user", "add", "ann", "--no-password")
        assert "without --dry-run" in await say("upgrade", "finish", "--dry-run")
        await kv.put("plain", "")
        assert (await node.status())["can_downgrade"]
        assert f"run `paxoskv --endpoints {upgraded.listen_client} upgrade finish`" in await say("doctor")
        for is_changed in (True, False):
            document = json.loads(await say("upgrade", "finish", "-o", "json"))
            asked = {"release": paxoskv.__version__, "not_asked": []}
            assert document == {"finished": True, "changed": is_changed, "dry_run": False, **asked}
    async with running(upgraded) as node:
        assert not (await node.status())["missing_features"]
        assert "a rollback to the previous release is no longer possible" in await say("status")


async def test_a_new_cluster_needs_no_step_and_says_nothing_of_a_rollback(tmp_path, ports, capfd, caplog):
    config = replace(config_in(tmp_path, ports), ballast_bytes=0)
    async with running(config) as node, paxoskv.connect(config.listen_client, timeout_s=60) as kv:
        for words in (["status"], ["doctor"], ["upgrade", "finish"]):
            await asyncio.to_thread(run, ["--endpoints", config.listen_client, "--timeout", "60", *words])
        await kv.put("plain", "")
        status = await node.status()
    assert (status["can_downgrade"], list(status["missing_features"])) == (False, [])
    printed = capfd.readouterr().out
    assert "nothing to finish" in printed
    assert "a rollback" not in printed + caplog.text


@pytest.mark.parametrize(
    ("origin", "required", "needed", "after", "closed"),
    [
        ("new", set(), (), NEXT, None),
        ("older", set(), (), PREVIOUS, None),
        ("older", {EXPIRING}, (SET_QUOTA,), PREVIOUS, None),
        ("older", PREVIOUS, (SET_QUOTA,), PREVIOUS, None),
        ("older", PREVIOUS, ("a",), NEXT, validation.PREVIOUS_VERSION),
        ("older", set(), ("a",), NEXT, validation.PREVIOUS_VERSION),
    ],
)
def test_a_batch_brings_the_features_of_one_release(monkeypatch, caplog, origin, required, needed, after, closed):
    monkeypatch.setattr(validation, "FEATURES", NEXT)
    announcements = SimpleNamespace(
        is_uniform=origin == "new",
    )
    engine = SimpleNamespace(machine=SimpleNamespace(features=frozenset(required)), ballot=(1, 1))
    upgrade = Upgrade(engine, SimpleNamespace(announcements=announcements, all_support=lambda _: True))
    for _ in range(2):
        assert {*required, *upgrade.features_for([SimpleNamespace(features=lambda: needed)], needed)} == after
    assert caplog.messages == ([f"ruling out a rollback to {closed}"] if closed else [])


@pytest.mark.parametrize(
    ("third", "refusal"),
    [
        ([], "node 3 is not known to run this version: start it with this version, or remove it"),
        ([hello(3, FEATURES)], "node 3 runs an older version: upgrade it first"),
        ([hello(3, FEATURES | NEXT)], None),
    ],
)
async def test_an_upgrade_is_finished_only_if_all_members_are_upgraded(monkeypatch, third, refusal):
    monkeypatch.setattr(validation, "FEATURES", NEXT)
    lab, answers = Lab(), Answers()
    lab.mesh.handshake = await heard(
        started(FakeJournal(), features=FEATURES | NEXT), hello(2, FEATURES | NEXT), *third
    )
    service = serve(lab, KvLimits(), lambda *_: False)
    lab.elect()
    do(service.requests.parse((protocol.UPGRADE, 1, 0), answers))
    lab.settle()
    assert answers.got[1][:2] == ((protocol.NOT_CHANGED, refusal) if refusal else (protocol.OK, 0))
    assert ("a" in lab.engine.machine.features) == (refusal is None)


async def test_an_idle_leader_turns_on_the_features_of_the_previous_release_without_any_member():
    lab = Lab()
    lab.mesh.handshake = started(FakeJournal(), features=FEATURES)
    service = serve(lab, KvLimits(), lambda *_: False)
    lab.elect()
    for _ in range(2):
        service.on_timer()
        lab.settle()
        assert lab.engine.machine.features == PREVIOUS
    assert lab.engine.machine.applied_slot == lab.engine.replica.next_slot - 1 <= 2


def test_the_features_of_the_previous_release_are_all_still_there():
    assert validation.PREVIOUS_FEATURES <= validation.FEATURES


async def delete_many(kv):
    await kv.put_all({f"dir/{number}": "" for number in range(10_001)})
    return await kv.delete_range("dir/")


async def test_a_new_cluster_deletes_many_keys_without_any_step(tmp_path, ports):
    config = replace(config_in(tmp_path, ports), ballast_bytes=0)
    async with running(config), paxoskv.connect(config.listen_client, timeout_s=60) as kv:
        assert (await delete_many(kv)).deleted == 10_001


async def test_an_upgraded_cluster_deletes_many_keys_without_any_step(upgraded):
    async with running(upgraded), paxoskv.connect(upgraded.listen_client, timeout_s=60) as kv:
        assert (await delete_many(kv)).deleted == 10_001
