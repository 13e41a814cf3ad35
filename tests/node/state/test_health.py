"""What a node says is wrong with it, in its status and in its log (P5, P9)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random
from types import SimpleNamespace
from typing import Any, cast

import pytest

from paxoskv.node.state import health
from paxoskv.node.state.health import Health
from paxoskv.node.state.scrubber import Scrubber
from paxoskv.paxos.ballot import NO_BALLOT, Ballot, Vote
from paxoskv.paxos.log import Log
from paxoskv.paxos.messages import Heartbeat, Learn
from paxoskv.paxos.quorum import Quorums
from paxoskv.paxos.replica import Replica, Settings
from paxoskv.paxos.timing import Timing
from paxoskv.storage.writer import JournalWriter
from tests.support import eventually

B2 = Ballot(1, 2)


@dataclass
class Rest:
    """What a Health asks of the writer and of the scrubber."""

    stalled: str | None = None
    held_back: str | None = None
    mended: int = 0
    fields: dict[str, Callable[[], Any]] = field(default_factory=dict)

    def gauges(self) -> dict[str, Callable[[], Any]]:
        return self.fields


class HealthHarness:
    """A node 1 of three, with the log it starts with."""

    def __init__(self, slots: Log) -> None:
        settings = Settings(1, Quorums.of((1, 2, 3)), Timing())
        self.replica = Replica(settings, slots, NO_BALLOT, Random(1), 100.0)
        self.rest = Rest()
        self.sync_s = 0.001
        checkpointer, divergence = SimpleNamespace(problem=None), SimpleNamespace(error=lambda: None)
        self.transfer = SimpleNamespace(problem=None)
        writer, scrubber = cast(JournalWriter, self.rest), cast(Scrubber, self.rest)
        self.health = Health(
            self.replica, writer, scrubber, checkpointer, divergence, self.transfer, lambda: self.sync_s
        )

    def status(self) -> dict[str, Any]:
        return {name: gauge() for name, gauge in self.health.gauges().items()}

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
