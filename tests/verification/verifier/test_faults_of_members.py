"""Lost disks on a live cluster: the node comes back under a new number, in its old part."""

from random import Random

import pytest

from paxoskv.verification.verifier.faults import FAULTS, members

pytestmark = [pytest.mark.cluster, pytest.mark.asyncio(loop_scope="module")]


@pytest.mark.long
async def test_a_voter_rejoins_and_then_another_one_may_fail(live):
    async with FAULTS["rejoin"].inject(live.stage, Random(1)) as hit:
        assert "as node 4" in hit
        assert sum(live.cluster.member(node).runs for node in live.cluster.nodes) == 2
        await live.progresses()
    assert (len(live.cluster.founders), live.cluster.nodes[-1]) == (2, 4)
    await live.is_sound()


@pytest.mark.long
async def test_a_learner_rejoins_and_is_removed(live):
    before = live.cluster.nodes
    async with FAULTS["rejoin-learner"].inject(live.stage, Random(2)):
        assert len(live.cluster.nodes) == len(before) + 1
    assert live.cluster.nodes == before
    await live.is_sound()


@pytest.mark.long
async def test_a_node_that_does_not_rejoin_is_a_surprise_and_gets_its_disk_back(live, monkeypatch):
    monkeypatch.setattr(members, "CATCH_UP_TIMEOUT_S", 0)
    monkeypatch.setattr(live.cluster, "_text_of_newcomer", lambda *_, **__: "")
    before = live.cluster.nodes
    async with FAULTS["rejoin"].inject(live.stage, Random(3)):
        pass
    assert any("has not rejoined" in surprise for surprise in live.stage.surprises)
    assert live.cluster.nodes == before
    live.stage.surprises.clear()
    await live.is_sound()
