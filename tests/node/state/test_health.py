"""What a node says is wrong with it, in its status and in its log (P5, P9)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from random import Random
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import patch

import pytest

from paxoskv.internal.histogram import Histogram
from paxoskv.node.state import health
from paxoskv.node.state.health import Health
from paxoskv.node.state.scrubber import Scrubber
from paxoskv.paxos.ballot import NO_BALLOT, Ballot, Vote
from paxoskv.paxos.log import Log
from paxoskv.paxos.messages import Heartbeat, Learn
from paxoskv.paxos.quorum import Quorums
from paxoskv.paxos.replica import Replica, Settings
from paxoskv.paxos.settings import Role
from paxoskv.paxos.timing import Timing
from paxoskv.storage.writer import JournalWriter
from tests.support import eventually

B2 = Ballot(1, 2)


@dataclass
class Rest:
    """What a Health asks of the writer and of the scrubber."""

    stalled: str | None = None
    held_back: str | None = None
    repaired: int = 0
    backlog_records: int = 0
    times: Histogram = field(default_factory=Histogram)
    fields: dict[str, Callable[[], Any]] = field(default_factory=dict)

    def gauges(self) -> dict[str, Callable[[], Any]]:
        return self.fields


class HealthHarness:
    """A node 1 of three, with the log it starts with."""

    def __init__(self, slots: Log, replica: Any = None) -> None:
        settings = Settings(1, Quorums.of((1, 2, 3)), Timing())
        self.replica = replica or Replica(settings, slots, NO_BALLOT, Random(1), 100.0)
        self.rest = Rest()
        self.sync_s = 0.001
        self.checkpointer, divergence = SimpleNamespace(problem=None), SimpleNamespace(error=lambda: None)
        self.transfer = SimpleNamespace(problem=None)
        writer, scrubber = cast(JournalWriter, self.rest), cast(Scrubber, self.rest)
        self.health = Health(
            self.replica,
            writer,
            scrubber,
            self.checkpointer,
            divergence,
            self.transfer,
            lambda: self.sync_s,
            lambda: None,
        )

    def status(self) -> dict[str, Any]:
        return {name: gauge() for name, gauge in self.health.gauges().items()}

    async def wait(self, seconds: int, meanwhile: Callable[[], object] = lambda: None) -> None:
        """Let `watch` run for so many of its pauses."""
        pauses = iter(range(seconds))

        async def sleep(_: float) -> None:
            if next(pauses, None) is None:
                raise TimeoutError
            meanwhile()

        with patch.object(health, "asyncio", SimpleNamespace(sleep=sleep)), suppress(TimeoutError):
            await self.health.watch()

    def learn(self, slot: int) -> None:
        """Node 2 teaches a slot."""
        self.replica.on_message(2, Heartbeat(NO_BALLOT, slot, 1, True), 100.0)
        self.replica.on_message(2, Learn(slot, 0, ((slot, Vote(B2, b"")),)), 100.0)


def test_a_sound_node_has_nothing_to_say() -> None:
    status = HealthHarness(Log()).status()
    assert (status["healthy"], status["error"], status["quarantined"]) == (True, None, False)
    assert (status["repairing"], status["faulty_slots"], status["repaired_rows"]) == (False, [], 0)


def test_a_node_that_cannot_copy_a_state_is_not_healthy() -> None:
    harness = HealthHarness(Log())
    harness.transfer.problem = "no room"
    assert harness.status()["error"] == "no room"


def test_a_repairing_node_says_what_it_waits_for() -> None:
    harness = HealthHarness(Log(3, {}, [4, 9], 0, known_slot=4))
    status = harness.status()
    assert (status["healthy"], status["repairing"], status["faulty_slots"]) == (False, True, [4, 9])
    assert "repairing: the chosen value in slot 4 is lost here" in status["error"]
    assert "damaged records: 2;" in status["error"]
    harness.learn(4)
    status = harness.status()
    assert (status["healthy"], status["repairing"], status["faulty_slots"]) == (False, False, [9])
    assert "damaged records: 1, from slot 9 on; the next leader will rewrite them" in status["error"]
    assert status["repaired_rows"] == 1
    harness.replica.on_message(2, Heartbeat(B2, 4, 2, True), 100.0)
    assert harness.status()["error"] == "damaged records: 1, from slot 9 on; they are being rewritten"


def test_a_full_disk_comes_first() -> None:
    harness = HealthHarness(Log(3, {}, [4], 0, known_slot=4))
    harness.rest.stalled = "disk full, free space in /data"
    assert harness.status()["error"] == "disk full, free space in /data"


def test_only_the_first_of_many_damaged_slots_are_listed() -> None:
    status = HealthHarness(Log(0, {}, range(1, 1000), 0, known_slot=999)).status()
    assert status["faulty_slots"] == list(range(1, 65))
    assert "damaged records: 999;" in status["error"]


async def test_trouble_and_its_end_are_logged_once_each(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(health, "WATCH_S", 0.001)
    caplog.set_level("INFO")
    harness = HealthHarness(Log(3, {}, [4], 0, known_slot=4))
    watch = asyncio.create_task(harness.health.watch())
    await eventually(lambda: "not healthy" in caplog.messages)
    harness.learn(4)
    await eventually(lambda: "healthy again" in caplog.messages)
    watch.cancel()
    assert caplog.messages == ["not healthy", "healthy again"]


async def test_a_slow_disk_is_logged_and_reported_but_its_node_stays_healthy(caplog):
    harness = HealthHarness(Log())
    assert harness.status()["slow_sync_ms"] is None
    harness.sync_s = 0.5
    watch = asyncio.create_task(harness.health.watch())
    await eventually(lambda: "the disk is slow" in caplog.text)
    watch.cancel()
    assert (harness.status()["slow_sync_ms"], harness.status()["healthy"]) == (500, True)


def leading(open_slots=0, has_room=True):
    """Return a harness whose replica leads."""
    replica = SimpleNamespace(role=Role.LEADER, log=SimpleNamespace(commit_slot=7, is_repairing=False, repaired=0))
    replica.next_slot, replica.damaged_slots, replica.can_propose = 8 + open_slots, [], lambda: has_room
    return HealthHarness(Log(), replica)


def summary(harness):
    status = harness.status()
    return status["healthy"], status["can_write"], harness.health.is_reliable


async def test_a_follower_whose_disk_hangs_is_not_healthy_until_a_sync_ends():
    harness = HealthHarness(Log())
    harness.rest.backlog_records = 1
    await harness.wait(7)
    assert summary(harness) == (True, True, True)
    await harness.wait(0)
    assert summary(harness) == (False, False, False)
    assert harness.health.error() == "the disk hangs: no sync has ended for 8 s"
    harness.rest.times.record_s(8.0)
    assert summary(harness) == (True, True, True)


async def test_neither_an_idle_disk_nor_a_busy_one_hangs():
    harness = leading()
    await harness.wait(20)
    assert summary(harness) == (True, True, True)
    harness.rest.backlog_records = 1
    await harness.wait(20, lambda: harness.rest.times.record_s(1.0))
    assert summary(harness) == (True, True, True)


async def test_a_leader_whose_disk_hangs_stays_healthy_while_values_are_chosen_but_nobody_counts_on_it():
    harness = leading(open_slots=100)
    harness.rest.backlog_records = 1

    def choose():
        harness.replica.log.commit_slot += 1

    await harness.wait(20, choose)
    assert summary(harness) == (True, True, False)
    await harness.wait(8)
    assert summary(harness) == (False, False, False)
    assert "the disk hangs" in harness.health.error()


@pytest.mark.parametrize("state", [{"open_slots": 1}, {"has_room": False}])
async def test_a_leader_that_completes_no_write_is_not_healthy(state):
    harness = leading(**state)
    await harness.wait(8)
    assert summary(harness) == (False, False, False)
    assert "too few members vote" in harness.health.error()


def test_a_node_that_cannot_make_checkpoints_is_not_healthy_but_takes_part_in_writes():
    harness = leading()
    harness.checkpointer.problem = "a new checkpoint could not be read back"
    assert summary(harness) == (False, True, False)
