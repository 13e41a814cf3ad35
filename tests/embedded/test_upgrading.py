"""An embedded node reminds of an open upgrade, and finishes it only if a worker asks for that."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from paxoskv.embedded import upgrading
from paxoskv.embedded.control import Hello
from paxoskv.kv.validation import FEATURES
from paxoskv.net import protocol
from paxoskv.node.request_types import Refusal
from tests.support import Clock

TURNS = 100
"""Of the event loop. They are enough for many checks."""


class UpgradedNode:
    """Node 1 of a cluster whose last member is upgraded after the first attempt to finish."""

    def __init__(self, leader: int) -> None:
        self.state = SimpleNamespace(features=frozenset())
        self.leadership = SimpleNamespace(node=1, leader=leader)
        self.admin = self
        self.attempts = 0

    def report(self) -> dict:
        return {"missing_features": sorted(FEATURES - self.state.features)}

    async def probe(self) -> None:
        pass

    def finish_own_upgrade(self, done) -> None:
        self.attempts += 1
        if self.attempts == 1:
            done(Refusal(protocol.NOT_CHANGED, "node 3 runs an older version", 0))
        else:
            self.state.features = FEATURES
            done(False)


@pytest.mark.parametrize(("is_asked", "leader", "attempts"), [(False, 1, 0), (True, 2, 0), (True, 1, 2)])
async def test_only_a_leader_that_is_asked_finishes(monkeypatch, caplog, is_asked, leader, attempts) -> None:
    monkeypatch.setattr(upgrading, "CHECK_S", 0)
    node, workers = UpgradedNode(leader), SimpleNamespace(hellos=[Hello(), Hello(finishes_upgrade=is_asked)])
    attending = asyncio.create_task(upgrading.attend(node, workers))
    for _ in range(TURNS):
        await asyncio.sleep(0)
    assert (node.attempts, attending.done()) == (attempts, attempts > 0)
    assert caplog.text.count("the upgrade is not finished") == 1
    attending.cancel()
    await asyncio.wait([attending])


@pytest.mark.parametrize("has_quorum", [True, False])
async def test_a_node_that_lags_does_not_call_a_finished_upgrade_open(monkeypatch, caplog, has_quorum) -> None:
    async def catch_up() -> None:
        node.state.features = FEATURES
        if not has_quorum:
            raise Refusal(protocol.UNAVAILABLE, "no leader")

    monkeypatch.setattr(upgrading, "CHECK_S", 0)
    node = UpgradedNode(leader=1)
    node.probe = catch_up
    await upgrading.attend(node, SimpleNamespace(hellos=[Hello(finishes_upgrade=True)]))
    assert (caplog.messages, node.attempts) == ([], 0)


async def attend_at(monkeypatch, node, times_s, is_asked=False) -> None:
    """Let the node check once at each of these times."""

    async def sleep(_) -> None:
        clock.now_s = times_s.pop(0)

    clock, hellos = Clock(), [Hello(finishes_upgrade=is_asked)]
    monkeypatch.setattr(upgrading, "time", SimpleNamespace(monotonic=clock))
    monkeypatch.setattr(upgrading, "asyncio", SimpleNamespace(sleep=sleep))
    with suppress(IndexError):
        await upgrading.attend(node, SimpleNamespace(hellos=hellos))


@pytest.mark.parametrize(("is_asked", "probes", "words"), [(False, 2, "pass finish_upgrade"), (True, 4, "as soon as")])
async def test_an_open_upgrade_is_mentioned_once_a_day(monkeypatch, caplog, is_asked, probes, words) -> None:
    node = UpgradedNode(leader=2)
    node.probe = AsyncMock()
    await attend_at(monkeypatch, node, [1, 86_000, 86_500, 86_501], is_asked)
    assert ([words in message for message in caplog.messages], node.probe.call_count) == ([True, True], probes)


@pytest.mark.parametrize(("missing", "probes"), [(["new"], 2), ([], 0)], ids=["no quorum", "nothing is missing"])
async def test_an_upgrade_that_is_not_known_to_be_open_is_left_alone(monkeypatch, caplog, missing, probes) -> None:
    node = UpgradedNode(leader=1)
    node.probe = AsyncMock(side_effect=Refusal(protocol.UNAVAILABLE, "no leader"))
    node.report = lambda: {"missing_features": missing}
    await attend_at(monkeypatch, node, [1, 2], is_asked=True)
    assert (caplog.messages, node.attempts, node.probe.call_count) == ([], 0, probes)
