"""The clients of the memory fault: the bystander reports harm, and the watchers beside it are served."""

import asyncio

import pytest
import uvloop

from paxoskv import connect
from paxoskv.verification.verifier import large_reply_workload
from paxoskv.verification.verifier.faults.base import in_background
from paxoskv.verification.verifier.lock_holding_client import KEY, VALUE, Suffered, bystander
from tests.support import eventually
from tests.web.nodes import config_in, running


async def test_the_bystander_passes_until_its_lock_is_taken_away(tmp_path, ports):
    config = config_in(tmp_path, ports)
    async with running(config), connect(config.listen_client, timeout_s=60) as kv:
        async with bystander([config.listen_client]):
            pass
        assert (await kv.get(KEY)).value == VALUE
        with pytest.raises(Suffered, match=r"exited with 1: .*(GuardFailed|LeaseLost)"):
            async with bystander([config.listen_client]):
                await kv.delete_range(f"{KEY}/")


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_a_bystander_that_has_exited_before_the_end_of_the_block_is_reported(monkeypatch, run):
    started, start = [], asyncio.create_subprocess_exec

    async def recording(*command, **pipes):
        started.append(await start(*command, **pipes))
        return started[0]

    async def story():
        async with bystander(["not:an:endpoint"]):
            await started[0].wait()
            await eventually(started[0].stdin.is_closing)

    monkeypatch.setattr(asyncio, "create_subprocess_exec", recording)
    with pytest.raises(Suffered, match=r"exited with 1: .*BadRequest"):
        run(story())


async def test_the_watcher_that_decodes_nothing_has_a_watch(tmp_path, ports):
    async def is_watching():
        return (await kv.status())["watches"] == 1

    config = config_in(tmp_path, ports)
    async with running(config), connect(config.listen_client, timeout_s=60) as kv:
        revision = (await kv.put(KEY, VALUE)).revision
        async with in_background(large_reply_workload._watch(config.listen_client, revision + 1)):
            await eventually(is_watching)
