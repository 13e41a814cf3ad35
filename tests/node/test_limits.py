"""The limits on counts: what lifts them, how they are raised, and the warning before one is reached."""

import asyncio
import json
from dataclasses import replace

import pytest

import paxoskv
from paxoskv.cli.app import run
from tests.nodes import config_in, running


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
