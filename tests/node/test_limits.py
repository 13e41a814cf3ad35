"""The limits on counts: what lifts them, how they are raised, and the warning before one is reached."""

import asyncio
import json
from dataclasses import replace

import pytest

import paxoskv
from paxoskv.cli.app import run
from paxoskv.kv import operations
from paxoskv.kv.commands import encode_batch, grant, open_session, write
from paxoskv.kv.estimates import command_cost
from paxoskv.kv.key_records import header
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.state import leases, store
from paxoskv.kv.validation import admit
from paxoskv.net import protocol
from paxoskv.node.request_types import Waiter
from paxoskv.paxos.messages import Heartbeat
from tests.node.lab import Answers, Lab, serve
from tests.node.watching import WatchHarness
from tests.nodes import config_in, running

pytestmark = pytest.mark.core


@pytest.fixture
def config(tmp_path, ports):
    return replace(config_in(tmp_path, ports), ballast_bytes=0, leases_max=5, watches_max=5)


@pytest.fixture
def say(config, capfd):
    async def say(*words):
        capfd.readouterr()
        await asyncio.to_thread(run, ["--endpoints", config.listen_client, "--timeout", "60", *words, "-o", "json"])
        return json.loads(capfd.readouterr().out)

    return say


async def warnings(say):
    return [one for one in (await say("doctor"))["problems"] if "limit" in one["what"]]


async def test_doctor_warns_of_a_limit_and_a_running_cluster_raises_it(config, say):
    async with running(config), paxoskv.connect(config.listen_client, timeout_s=60) as kv:
        for _ in range(3):
            await kv.grant(600)
        assert await warnings(say) == []
        await kv.grant(600)
        (warning,) = await warnings(say)
        assert warning["what"] == "The limit leases_max is nearly reached: 4 of 5"
        assert "paxoskv limit set leases_max" in warning["remedy"]
        await kv.grant(600)
        with pytest.raises(paxoskv.TooManyLeases, match="paxoskv limit set"):
            await kv.grant(600)
        assert (await say("limit", "set", "leases_max", "0"))["code"] == "usage"
        assert (await say("limit", "set", "leases_max", "100"))["limit"] == 100
        await kv.grant(600)
    async with running(config):
        assert (await say("limit", "list"))["limits"][0] == {"name": "leases_max", "used": 6, "limit": 100, "node": 0}
        assert await warnings(say) == []


async def test_doctor_warns_of_the_limit_of_a_node(config, say):
    async with running(config), paxoskv.connect(config.listen_client, timeout_s=60) as kv:
        async with kv.watch("a"), kv.watch("b"), kv.watch("c"), kv.watch("d"):
            (warning,) = await warnings(say)
        assert warning["what"] == "The limit watches_max is nearly reached: 4 of 5 on node 1"


async def test_doctor_does_not_count_its_own_spare_place(config, say):
    async with running(replace(config, connections_max=1)), paxoskv.connect(config.listen_client, timeout_s=60):
        (warning,) = await warnings(say)
    assert warning["what"] == "The limit connections_max is reached: 1 of 1 on node 1"


def test_a_leader_sends_heartbeats_while_it_applies_a_long_slot(monkeypatch):
    lab = Lab(3)
    lab.elect()
    puts = [operations.put(b"%d" % number, b"") for number in range(5)]
    lab.engine.propose(encode_batch(0, [open_session(), write(1, 1, 0, operations.txn([], puts))]))
    lab.settle()

    def slow_header(packed):
        lab.now_s += 1
        return header(packed)

    monkeypatch.setattr(store, "_PULSE_KEYS", 1)
    monkeypatch.setattr(store, "header", slow_header)
    lab.seat.take()
    lab.engine.propose(encode_batch(0, [write(1, 2, 1, operations.delete_range(b"", b""))]))
    lab.settle()
    beats = [event[2] for event in lab.seat.take() if event[:2] == ("send", 2) and type(event[2]) is Heartbeat]
    assert [(beat.commit_slot, beat.connected) for beat in beats[:4]] == [(lab.engine.machine.applied_slot, True)] * 4


def test_a_leader_sends_heartbeats_while_many_leases_expire(monkeypatch):
    lab = Lab(3)
    lab.elect()
    lab.engine.propose(encode_batch(0, [open_session(), *[grant(1, seq, 0, 1000) for seq in range(1, 6)]]))
    lab.settle()

    def slow_removal(*_):
        lab.now_s += 1
        return 0

    monkeypatch.setattr(leases, "_PULSE_LEASES", 1)
    monkeypatch.setattr(store.Store, "remove_leased", slow_removal)
    lab.seat.take()
    lab.engine.propose(encode_batch(2000, []))
    lab.settle()
    beats = [event[2] for event in lab.seat.take() if event[:2] == ("send", 2) and type(event[2]) is Heartbeat]
    assert [beat.connected for beat in beats[:4]] == [True] * 4


def test_the_time_of_a_long_slot_ends_no_lease_on_a_single_node(monkeypatch):
    node = WatchHarness()
    node.operate(operations.txn([], [operations.put(b"%d" % number, b"") for number in range(5)]))
    node.write(grant(*node.header(), 2000))

    def slow_header(packed):
        node.lab.now_s += 1
        return header(packed)

    monkeypatch.setattr(store, "_PULSE_KEYS", 1)
    monkeypatch.setattr(store, "header", slow_header)
    node.operate(operations.delete_range(b"", b""))
    monkeypatch.undo()
    node.put(b"a")
    assert node.machine.leases == 1
    node.lab.now_s += 3
    node.put(b"a")
    assert node.machine.leases == 0


def test_a_write_over_many_expired_keys_is_refused_until_they_are_removed(monkeypatch):
    monkeypatch.setattr(command_cost, "SKIPPED_KEYS_MAX", 2)
    limits = KvLimits(expiry_keys_max=1)
    lab, answers = Lab(limits=limits), Answers()
    service = serve(lab, limits, lambda *_: False)
    lab.elect()
    puts = [operations.put_with(b"%d" % number, b"", 10, operations.EXPIRES) for number in range(4)]
    batch = [open_session(), write(1, 1, 0, operations.txn([], puts))]
    lab.engine.propose(encode_batch(0, batch, [operations.STRICT_EXPIRY]))
    for number, value in enumerate((encode_batch(11, []), b"")):
        lab.engine.propose(value)
        lab.settle()
        reading = write(1, 2, 1, operations.txn([], [operations.read_range(b"", b"", 1)]))
        service.proposals.submit(admit(reading, limits), Waiter(answers, number))
        lab.settle()
    assert [answers.got[number][0] for number in range(2)] == [protocol.OVERLOADED, protocol.OK]
