"""The cluster in words."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from paxoskv.diagnosis.survey import Survey
from paxoskv.web import cluster_overview
from paxoskv.web.cluster_overview import FRESH_S, Members, _duration, overview
from tests.diagnosis.rows import answering, gone
from tests.virtual_time import on_virtual_time


@pytest.mark.parametrize(
    ("seconds", "told"),
    [
        (0.4, "0 seconds"),
        (1.2, "1 second"),
        (59.4, "59 seconds"),
        (59.6, "1 minute"),
        (150, "2 minutes"),
        (3600, "1 hour"),
        (200_000, "2 days"),
    ],
)
def test_a_duration_is_told_as_people_say_it(seconds: float, told: str) -> None:
    assert _duration(seconds) == told


def test_the_overview_shows_the_use_of_the_quota() -> None:
    quota = {"quota_bytes": 2_000_000, "quota_used_bytes": 1_700_000, "keys": 3, "revision": 3, "leader_for_s": 1.0}
    shown = overview(Survey((answering(1, **quota),)), 1)
    assert "85 % of the quota is used" in shown["summary"]
    assert any("nearly full" in problem["what"] for problem in shown["problems"])


def test_the_overview_believes_the_newest_state_and_the_highest_ballot() -> None:
    old = {"keys": 5, "revision": 5, "applied_slot": 4999}
    new = {"keys": 1, "revision": 1234, "leader": 2, "ballot": (2, 2)}
    rows = (
        answering(1, **old, leader_for_s=9000.0, reasons=["of node 1"]),
        answering(2, **new, leader_for_s=120.0, role="leader"),
        answering(3, **new, leader_for_s=1.0, reasons=["of node 3"]),
        gone(4, node=4),
    )
    shown = overview(Survey(rows), 3)
    assert shown["summary"] == "Node 2 has led for 2 minutes. 3 of 4 members answer. 1 key, revision 1,234."
    states = ["wrongly believes that it leads", "leads", "follows", "does not answer"]
    assert ([member["state"] for member in shown["members"]], shown["reasons"]) == (states, ["of node 3"])
    assert [member["severity"] == "fine" for member in shown["members"][2:]] == [True, False]


@on_virtual_time
async def test_visitors_share_one_survey_which_outlasts_those_who_leave(monkeypatch) -> None:
    async def ask_one(endpoint, timeout_s, dialling, kept):
        asked.append((endpoint, dialling))
        await asyncio.sleep(answer_s)
        return gone(2)

    monkeypatch.setattr(cluster_overview, "ask_one", ask_one)
    node = SimpleNamespace(members=[SimpleNamespace(node=2)], endpoints={2: "two"}, config=SimpleNamespace(node=1))
    node.cluster = "c1"
    members, asked, answer_s = Members(node, "tls"), [], 2 * FRESH_S
    leaving = asyncio.create_task(members.survey())
    await asyncio.sleep(1.5 * FRESH_S)
    leaving.cancel()
    assert ([row["node"] for row in (await members.survey()).rows], asked) == ([2], [("two", "tls")])
    answer_s = 0
    for pause_s, surveys in ((0, 2), (FRESH_S / 2, 2), (FRESH_S, 3)):
        await asyncio.sleep(pause_s)
        await members.survey()
        assert len(asked) == surveys
    answer_s = 600
    await asyncio.sleep(2 * FRESH_S)
    waiting = asyncio.create_task(members.survey())
    await asyncio.sleep(0)
    await asyncio.wait_for(members.close(), 1)
    await asyncio.wait([waiting])
    assert waiting.cancelled()


def test_the_overview_names_a_leader_whose_disk_hangs():
    row = answering(1, keys=1, revision=1, leader_for_s=120.0, healthy=False, error="the disk hangs")
    shown = overview(Survey((row,)), 1)
    assert (shown["verdict"], shown["members"][0]["state"]) == ("The cluster takes no writes", "leads")
    assert shown["summary"].startswith("Node 1 has led for 2 minutes.")


def test_bad_jobs_are_listed_apart_from_the_problems_of_the_cluster():
    facts = {"keys": 1, "revision": 1, "leader_for_s": 1.0}
    survey = Survey((answering(1, **facts), answering(2, **facts), gone(3, node=3)))
    shown = overview(survey, 1, {"waiting": 5, "failed": 2, "hung": 0, "overdue": 1})
    assert [one["what"] for one in shown["job_problems"]] == ["2 jobs have failed", "1 job is overdue"]
    assert (shown["verdict"], len(shown["problems"])) == ("It works, with one thing to look at", 1)
