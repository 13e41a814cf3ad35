"""A small life that is drawn: all that was chosen is on the page, the same for a seed, and text stays text."""

from __future__ import annotations

import re

import pytest

from paxoskv.kv import commands
from paxoskv.paxos.ballot import Ballot
from paxoskv.paxos.messages import Accept
from paxoskv.verification.simulator import Result, run_plan
from paxoskv.verification.simulator.plans.random_plans import draw_small
from paxoskv.verification.simulator.tracing.event_recorder import EventRecorder, Learned, Moment, SentMessage
from paxoskv.verification.simulator.tracing.sequence_diagram import life_page
from tests.reports import body, text_in


def live(chronicle: EventRecorder | None) -> Result:
    return run_plan(draw_small(8, None, ("kill",), operations=2), chronicle=chronicle)


@pytest.fixture(scope="module")
def life() -> tuple[EventRecorder, Result]:
    chronicle = EventRecorder()
    return chronicle, live(chronicle)


def test_the_page_tells_every_slot_and_both_phases(life: tuple[EventRecorder, Result]) -> None:
    chronicle, result = life
    page = life_page(chronicle, result)
    assert result.passed
    assert len(chronicle.chosen) > 2
    assert [int(slot) for slot in re.findall(r"<title>Slot (\d+) is chosen", page)] == list(chronicle.chosen)
    for phase in ("Phase 1a", "Phase 1b", "Phase 2a", "Phase 2b", "fault: kill"):
        assert phase in page


def test_every_drawn_element_has_a_title_and_takes_focus(life: tuple[EventRecorder, Result]) -> None:
    groups = list(body(life_page(*life)).iter("g"))
    assert groups
    for group in groups:
        assert group.attrib["tabindex"] == "0"
        assert group.findtext("title")


def test_a_seed_is_drawn_the_same_and_watching_changes_nothing(life: tuple[EventRecorder, Result]) -> None:
    again = EventRecorder()
    assert live(again).trace_hash == life[1].trace_hash == live(None).trace_hash
    assert life_page(again, life[1]) == life_page(*life)


def test_text_of_users_stays_text(life) -> None:
    evil = b"<script>alert(1)</script>&\"'"
    value = commands.encode_batch(0, [commands.put(1, 1, 0, b"k\x00", evil)])
    first, then = Moment(1, 0.0), Moment(2, 0.1)
    chronicle = EventRecorder(nodes=(1, 2), chosen={1: value})
    chronicle.passages.append(SentMessage(1, 2, Accept(Ballot(1, 1), 1, value, 0), first, True, then))
    chronicle.learned.append(Learned(then, 1, 1, value, is_first=True))
    assert r"k\x00 = <script>alert(1)</script>" in text_in(life_page(chronicle, life[1]))
