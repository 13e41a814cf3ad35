"""Replicas that list each other never serve as two clusters, and a copy leaves its original alone (P63)."""

import asyncio
import shutil
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial

import pytest

import paxoskv
from paxoskv.diagnosis import problems as diagnosis, survey
from tests.embedded.conftest import PATIENCE_S
from tests.nodes import Running, config_in, running
from tests.support import eventually

pytestmark = pytest.mark.cluster


def serve(directory, me, members=None):
    return paxoskv.serve(directory, me=me, members=members, timeout_s=PATIENCE_S)


@pytest.mark.parametrize("is_copied", [True, pytest.param(False, marks=pytest.mark.long)])
async def test_of_directories_that_ran_alone_one_serves_and_the_other_keeps_its_data(tmp_path, members, is_copied):
    members, directories = members[:2], [tmp_path / "a", tmp_path / "b"]
    for directory in directories[: 2 - is_copied]:
        async with serve(directory, members[0]) as kv:
            await kv.put("kept", "yes")
    if is_copied:
        shutil.copytree(*directories)
    opening = (serve(directory, me, members).open() for directory, me in zip(directories, members, strict=True))
    outcomes = await asyncio.gather(*opening, return_exceptions=True)
    for outcome in outcomes:
        if not isinstance(outcome, Exception):
            await outcome.close()
    (lost,) = (at for at, outcome in enumerate(outcomes) if isinstance(outcome, Exception))
    assert isinstance(outcomes[lost], paxoskv.ConfigError)
    assert all(words in str(outcomes[lost]) for words in (*members, f"move {directories[lost]} away"))
    with pytest.raises(paxoskv.ConfigError, match=r"withdrawn\.json"):  # also while the winner is down
        await serve(directories[lost], members[lost], members).open()
    async with serve(directories[lost], members[lost]) as kv:
        assert (await kv.get("kept")).value == b"yes"


async def test_a_copy_that_lists_no_former_peer_raises(tmp_path, members):
    async with AsyncExitStack() as stack:
        replicas = [await stack.enter_async_context(serve(tmp_path / me, me, members[:2])) for me in members[:2]]
        await replicas[0].put("owner", "production")
    shutil.copytree(tmp_path / members[0], tmp_path / "copy")
    with pytest.raises(paxoskv.ConfigError, match="paxoskv recover"):
        await serve(tmp_path / "copy", members[4]).open()


async def test_doctor_finds_an_ordinary_node_of_another_cluster_at_the_address_of_a_member(tmp_path, ports):
    async def found(node):
        problems = diagnosis.problems(await survey.ask([node.config.listen_client], PATIENCE_S))
        return any(" reports: " in one.what and "cluster" in one.what for one in problems)

    stray, real = config_in(tmp_path / "stray", ports), config_in(tmp_path / "real", ports)
    real = replace(real, cluster={**real.cluster, 2: stray.listen_peer}, ballast_bytes=0)
    async with running(replace(stray, ballast_bytes=0)) as one, Running(real) as other:
        for node in (one, other):
            await eventually(partial(found, node), PATIENCE_S)


async def test_calls_name_both_sides_after_a_running_replica_has_given_way(tmp_path, members, ports):
    foreign = replace(config_in(tmp_path / "foreign", ports), ballast_bytes=0)
    async with serve(tmp_path / "own", members[0]) as kv:
        await kv.put("kept", "yes")
    async with serve(tmp_path / "own", members[0], [members[0], foreign.listen_peer]) as kv, running(foreign):

        async def is_explained():
            try:
                await kv.with_timeout(0.3).get("kept")
            except paxoskv.Unavailable as error:
                return all(words in str(error) for words in (members[0], foreign.listen_peer, "correct members"))
            return False

        await eventually(is_explained, PATIENCE_S)
