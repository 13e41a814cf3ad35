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


@pytest.fixture
async def upgraded(tmp_path, ports):
    """The configuration of a node whose journal an earlier release has used."""
    config = replace(config_in(tmp_path, ports), ballast_bytes=0)
    async with running(config):
        pass
    journal = await Journal.open(config.directory, config.cluster_id, 1)
    await journal._connection.query("DELETE FROM meta WHERE name = 'announcements'")
    await journal.close()
    return config


async def test_an_upgraded_cluster_can_roll_back_until_the_upgrade_is_finished(upgraded, capfd):
    async def say(*words):
        capfd.readouterr()
        code = await asyncio.to_thread(run, ["--endpoints", upgraded.listen_client, "--timeout", "60", *words])
        assert code == 0 or words == ("doctor",), "a slow disk is a problem for the doctor"
        return " ".join(capfd.readouterr().out.split())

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
        has_new_features = validation.FEATURES > validation.PREVIOUS_FEATURES
        verdict = "no longer possible" if has_new_features else "possible, and there is nothing to finish"
        assert f"a rollback to the previous release is {verdict}" in await say("status")


async def test_a_feature_of_an_earlier_release_brings_the_others_of_that_release_only(upgraded, caplog):
    async with running(upgraded) as node, paxoskv.connect(upgraded.listen_client, timeout_s=60) as kv:
        await kv.incr("hits", ttl_s=60)
        status = await node.status()
    assert (status["can_downgrade"], set(status["missing_features"])) == (
        True,
        validation.FEATURES - validation.FEATURES_OF_0_3,
    )
    (line,) = (record for record in caplog.records if "a rollback" in record.message)
    assert line.message == "ruling out a rollback to 0.2.0"
    assert line.reason == "a command uses expiring counters"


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


NEXT = validation.FEATURES | {"a", "b"}
OLDER, PREVIOUS = validation.OLDER_FEATURES, validation.PREVIOUS_FEATURES


@pytest.mark.parametrize(
    ("origin", "required", "needed", "after", "closed"),
    [
        ("new", set(), (), NEXT, None),
        ("0.3.0", set(), (), validation.FEATURES_OF_0_3, None),
        ("0.3.0", set(), ("expiring counters",), validation.FEATURES_OF_0_3, None),
        ("older", set(), (EXPIRING,), {EXPIRING}, None),
        ("older", OLDER, ("raise-revision",), validation.FEATURES_OF_0_3, "0.2.0"),
        ("0.3.0", set(), (SET_QUOTA,), validation.FEATURES_OF_0_4, "0.3.0"),
        ("older", validation.FEATURES_OF_0_3, ("raise-revision",), validation.FEATURES_OF_0_3, None),
        ("older", PREVIOUS, (SET_QUOTA,), PREVIOUS, None),
        ("older", PREVIOUS, ("a",), NEXT, validation.PREVIOUS_VERSION),
        ("older", OLDER, ("a",), NEXT, validation.PREVIOUS_VERSION),
    ],
)
def test_a_batch_brings_the_features_of_one_release(monkeypatch, caplog, origin, required, needed, after, closed):
    monkeypatch.setattr(validation, "FEATURES", NEXT)
    announcements = SimpleNamespace(is_uniform=origin == "new", began_with_previous=origin == "0.3.0")
    engine = SimpleNamespace(machine=SimpleNamespace(features=frozenset(required)), ballot=(1, 1))
    upgrade = Upgrade(engine, SimpleNamespace(announcements=announcements, all_support=lambda _: True))
    for _ in range(2):
        assert {*required, *upgrade.features_for([SimpleNamespace(features=lambda: needed)], needed)} == after
    assert caplog.messages == ([f"ruling out a rollback to {closed}"] if closed else [])


@pytest.mark.parametrize(
    ("third", "refusal"),
    [
        ([], "node 3 is not known to run this version: start it with this version, or remove it"),
        ([hello(3, validation.OLDER_FEATURES)], "node 3 runs an older version: upgrade it first"),
        ([hello(3, FEATURES)], None),
    ],
)
async def test_an_upgrade_is_finished_only_if_all_members_are_upgraded(third, refusal):
    lab, answers = Lab(), Answers()
    lab.mesh.handshake = await heard(started(FakeJournal(), features=FEATURES), hello(2, FEATURES), *third)
    service = serve(lab, KvLimits(), lambda *_: False)
    lab.elect()
    do(service.requests.parse((protocol.UPGRADE, 1, 0), answers))
    lab.settle()
    assert answers.got[1][:2] == ((protocol.NOT_CHANGED, refusal) if refusal else (protocol.OK, 0))
    assert (STRICT_EXPIRY in lab.engine.machine.features) == (refusal is None)


def test_the_features_of_the_previous_release_are_all_still_there():
    assert validation.OLDER_FEATURES < validation.PREVIOUS_FEATURES <= validation.FEATURES


async def delete_many(kv):
    await kv.put_all({f"dir/{number}": "" for number in range(10_001)})
    return await kv.delete_range("dir/")


async def test_a_new_cluster_deletes_many_keys_without_any_step(tmp_path, ports):
    config = replace(config_in(tmp_path, ports), ballast_bytes=0)
    async with running(config), paxoskv.connect(config.listen_client, timeout_s=60) as kv:
        assert (await delete_many(kv)).deleted == 10_001


async def test_an_upgraded_cluster_names_the_step_that_lifts_its_limits(upgraded):
    async with running(upgraded), paxoskv.connect(upgraded.listen_client, timeout_s=60) as kv:
        with pytest.raises(paxoskv.TooLarge, match="paxoskv upgrade finish"):
            await delete_many(kv)
        assert await asyncio.to_thread(run, ["--endpoints", upgraded.listen_client, "upgrade", "finish"]) == 0
        assert (await kv.delete_range("dir/")).deleted == 10_001
