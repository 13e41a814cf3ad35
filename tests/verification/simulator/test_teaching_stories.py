"""The replicas do what the comments of each story claim, and a reader can step through its page."""

from __future__ import annotations

import pytest

from paxoskv.paxos.ballot import NO_BALLOT, NOOP, Ballot, Vote
from paxoskv.paxos.candidate import Candidate
from paxoskv.verification.simulator.tracing.story_player import StoryPlayer
from paxoskv.verification.simulator.tracing.story_slides import story_page
from paxoskv.verification.simulator.tracing.teaching_stories import STORIES
from tests.web.browser import CHROMIUM, PHONE, browser

A, B = b"x = A", b"x = B"
HEIGHT_THEN_NEXT = (
    "[document.querySelector('.slides').offsetHeight, document.querySelector('button + button').click()][0]"
)
LOGS = {
    "write": [NOOP, A],
    "leader-dies": [NOOP, A, NOOP],
    "two-candidates": [NOOP, B, NOOP],
    "old-leader": [NOOP, NOOP, B],
}


def play(name):
    stage = StoryPlayer()
    STORIES[name].script(stage)
    return stage.steps


def around(name, words):
    """Return the nodes before and after the step whose comment has these words."""
    steps = play(name)
    (index,) = (index for index, step in enumerate(steps) if words in step.lesson)
    return steps[index - 1].nodes, steps[index].nodes


def log_of(state):
    return [state.votes[slot].value for slot in range(1, state.commit_slot + 1)]


@pytest.mark.parametrize("name", STORIES)
def test_the_nodes_agree_in_every_step_and_the_survivors_learn_the_whole_log(name):
    steps = play(name)
    for step in steps:
        assert all(log_of(state) == LOGS[name][: state.commit_slot] for state in step.nodes.values())
    assert all(log_of(state) == LOGS[name] for state in steps[-1].nodes.values() if state.role != "dead")
    assert story_page(name, steps) == story_page(name, play(name))


def test_a_new_leader_takes_over_a_write_that_it_has_never_seen():
    before, after = around("leader-dies", "rule of the highest vote")
    assert 2 not in before[3].votes
    assert before[2].votes[2] == Vote(Ballot(1, 1), A)
    assert after[3].votes[2] == Vote(Ballot(2, 3), A)


def test_the_arrow_of_a_promise_shows_the_reported_vote():
    assert ">Promise 2.3\nslot 2: [x = A], voted in 1.1<" in story_page("A story", play("leader-dies"))


def test_a_candidate_takes_the_round_after_the_highest_that_it_has_heard_of():
    before, after = around("two-candidates", "begins with round 2")
    assert (before[1].promised, before[3].promised, after[3].promised) == (Ballot(1, 1), NO_BALLOT, Ballot(2, 3))


def test_the_higher_of_two_votes_wins():
    before, after = around("two-candidates", "gives up its own vote")
    assert (before[1].votes[2].value, before[2].votes[2].value, after[1].votes[2].value) == (A, B, B)


@pytest.mark.parametrize(("name", "words"), [("two-candidates", "Two nodes now"), ("old-leader", "keeps its promise")])
def test_two_nodes_lead_at_once(name, words):
    _, nodes = around(name, words)
    assert [state.role for state in nodes.values()] == ["leader", "follower", "leader"]


def test_a_story_shows_what_the_real_code_does(monkeypatch):
    monkeypatch.setattr(Candidate, "recovered", lambda _, slot: [Vote(Ballot(1, 1), B)] if slot else [])
    assert log_of(play("leader-dies")[-1].nodes[3]) == [NOOP, B, NOOP]


@pytest.mark.skipif(CHROMIUM is None, reason="no Chromium is installed")
async def test_a_reader_steps_forward_and_back_on_a_phone_and_each_step_fits_its_screen(tmp_path):
    page = tmp_path / "story.html"
    page.write_text(story_page("A story", play("leader-dies")), encoding="utf-8")
    async with browser(tmp_path / "profile") as chromium, chromium.tab() as tab:
        await tab.go(page.as_uri(), PHONE)
        await tab.click("button", "Back")
        await tab.click("button", "Next")
        await tab.sees("Slot 2: [x = A], voted in ballot 1.1", ".slides > div > :not([hidden]) .changed")
        await tab.misses("Step 1 of")
        assert await tab.run("document.documentElement.scrollWidth") <= PHONE[0]
        await tab.press("ArrowLeft")
        await tab.sees("Step 1 of")
        await tab.misses("Step 2 of")
        assert tab.complaints == []

        for name in STORIES:
            steps, page = play(name), tmp_path / f"{name}.html"
            page.write_text(story_page(name, steps), encoding="utf-8")
            await tab.go(page.as_uri(), PHONE)
            await tab.until(f"document.title.startsWith('{name}:') && !document.querySelector('nav').hidden")
            assert max([await tab.run(HEIGHT_THEN_NEXT) for _ in steps]) <= PHONE[1], name
