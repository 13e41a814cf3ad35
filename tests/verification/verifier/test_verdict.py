"""The judgement of a run: whatever is wrong condemns it, found by more than one means where that is possible."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from paxoskv.verification.checker import judge
from paxoskv.verification.verifier.verdict import Counter, Final, Verdict, judge_run
from paxoskv.verification.verifier.watch_recorder import WatchEvent, last_changes
from tests.verification.verifier.evidences import History, evidence, sound_history

KEY = b"key-0001"


def verdict_on(history: History, **changes: Any) -> Verdict:
    """The judgement of a history of one key; what it held in the end is given."""
    return judge_run(evidence(history.operations, **{"counters": {}, **changes}))


def test_a_sound_run_passes() -> None:
    verdict = judge_run(evidence())
    assert verdict.passed
    assert verdict.complaints() == []


def test_a_write_lost_between_recording_and_judging_is_found_twice() -> None:
    """The cluster has forgotten the acknowledged 1.2: the last read returns what it had replaced."""
    history = History()
    history.put(KEY, b"0.1")
    history.put(KEY, b"1.2")
    history.get(KEY, b"0.1")
    verdict = verdict_on(history, finals={KEY: Final(b"0.1", 1)})
    assert verdict.linearizable is False
    assert verdict.lost_writes == ("key-0001: put of b'1.2' at revision 2, but the key's final revision is 1",)
    assert not verdict.passed


def test_a_key_that_is_gone_without_a_delete_is_lost() -> None:
    history = History()
    history.put(KEY, b"0.1")
    verdict = verdict_on(history, finals={KEY: Final(None, 0)})
    assert len(verdict.lost_writes) == 1
    assert not verdict.passed


def test_a_key_that_was_deleted_is_not_lost() -> None:
    history = History()
    history.put(KEY, b"0.1")
    history.delete(KEY)
    history.get(KEY, None)
    assert verdict_on(history, finals={KEY: Final(None, 0)}).passed


def test_an_unknown_write_may_have_replaced_an_acknowledged_one() -> None:
    history = History()
    history.put(KEY, b"0.1")
    history.put(KEY, b"1.2", outcome="info")
    history.get(KEY, b"1.2")
    assert verdict_on(history, finals={KEY: Final(b"1.2", 2)}).passed


def test_a_key_that_could_not_be_read_in_the_end_is_lost() -> None:
    history = History()
    history.put(KEY, b"0.1")
    assert verdict_on(history, finals={}).lost_writes == ("key-0001: could not be read at the end of the run",)


def test_a_value_that_nobody_wrote_is_a_phantom() -> None:
    history = History()
    history.put(KEY, b"0.1")
    history.get(KEY, b"9.9")
    verdict = verdict_on(history, finals={KEY: Final(b"0.1", 1)})
    assert verdict.phantoms == ("key-0001: b'9.9' was read, which had not been written",)
    assert verdict.linearizable is False


def test_a_write_that_surely_did_not_happen_must_not_be_read() -> None:
    history = History()
    history.put(KEY, b"0.1", outcome="fail")
    history.get(KEY, b"0.1")
    verdict = verdict_on(history, finals={KEY: Final(b"0.1", 1)})
    assert verdict.phantoms == ("key-0001: b'0.1' was read, whose write was reported as failed",)


def test_a_value_read_before_its_write_began_is_a_phantom() -> None:
    history = History()
    history.get(KEY, b"0.1")
    history.put(KEY, b"0.1")
    assert len(verdict_on(history, finals={KEY: Final(b"0.1", 1)}).phantoms) == 1


def test_a_comparison_that_did_not_hold_is_an_answer_and_no_write() -> None:
    history = History()
    history.put(KEY, b"0.1")
    history.cas(KEY, b"other", b"1.2", outcome="mismatch")
    assert verdict_on(history, finals={KEY: Final(b"0.1", 1)}).passed


@pytest.mark.parametrize(
    ("value", "added", "perhaps_added", "is_right"),
    [
        (b"2/1.4", 2, 0, True),
        (b"3/1.4", 2, 1, True),
        (b"2/1.4", 2, 1, True),
        (b"1/1.4", 2, 0, False),
        (b"3/1.4", 2, 0, False),
        (b"4/1.4", 2, 1, False),
        (None, 0, 0, True),
        (None, 1, 0, False),
    ],
)
def test_counters_stand_where_the_additions_allow(
    value: bytes | None, added: int, perhaps_added: int, is_right: bool
) -> None:
    counters = {b"counter-0001": Counter(added, perhaps_added)}
    finals = {KEY: Final(b"1.2", 2), b"counter-0001": Final(value, 4)}
    verdict = judge_run(evidence(counters=counters, finals=finals))
    assert (verdict.wrong_counters == ()) == is_right


@pytest.mark.parametrize(
    ("changes", "complaint"),
    [
        (
            {"states": {1: (12, "abcd"), 2: (12, "abcd"), 3: (12, "dead")}},
            "nodes at the same slot have different states",
        ),
        ({"disagreements": ["slot 4: a on node 1, b on node 2"]}, "nodes at the same slot have different states"),
        ({"states": None}, "the nodes did not reach the same slot"),
        ({"surprises": ["node 2 ended by itself"]}, "surprise: node 2 ended by itself"),
        ({"injections": []}, "no fault was injected"),
    ],
)
def test_every_other_kind_of_complaint_fails_the_run(changes: dict[str, Any], complaint: str) -> None:
    verdict = judge_run(evidence(**changes))
    assert not verdict.passed
    assert any(line.startswith(complaint) for line in verdict.complaints())


UNSEEN = [
    ([], "revision 1 was not delivered"),
    ([WatchEvent(1, b"0.2")], "revision 1 delivered b'0.2', not b'0.1'"),
    ([WatchEvent(1, None)], "revision 1 delivered None, not b'0.1'"),
    ([WatchEvent(1, b"0.1"), WatchEvent(1, b"0.1")], "revision 1 was delivered after 1"),
    ([WatchEvent(2, b"?"), WatchEvent(1, b"0.1")], "revision 1 was delivered after 2"),
]


@pytest.mark.parametrize(("compacted", "passes"), [({KEY: 0}, True), ({KEY: 1}, False), ({b"other": 0}, False)])
def test_a_compacted_watch_is_checked_up_to_its_last_event(compacted, passes):
    history = History()
    history.put(KEY, b"0.1")
    assert verdict_on(history, finals={KEY: Final(b"0.1", 1)}, news={KEY: []}, compacted=compacted).passed == passes


@pytest.mark.parametrize(("news", "complaint"), UNSEEN)
def test_a_watch_has_to_tell_every_acknowledged_write_once_and_in_order(news: list[WatchEvent], complaint: str) -> None:
    """P29."""
    history = History()
    history.put(KEY, b"0.1")
    assert verdict_on(history, finals={KEY: Final(b"0.1", 1)}).passed
    verdict = verdict_on(history, finals={KEY: Final(b"0.1", 1)}, news={KEY: news})
    assert [complaint in line for line in verdict.unseen] == [True]
    assert not verdict.passed


def test_the_verifier_waits_for_the_watch_of_a_key_that_was_written_and_deleted_at_the_very_end() -> None:
    history = History()
    history.put(KEY, b"0.1")
    assert last_changes(history.operations, {KEY: 0, b"other": 7}) == {KEY: 1, b"other": 7}


def test_a_watch_may_tell_what_nobody_is_sure_of() -> None:
    history = History()
    history.put(KEY, b"0.1", outcome="info")
    history.get(KEY, b"0.1")
    assert verdict_on(history, finals={KEY: Final(b"0.1", 1)}, news={KEY: [WatchEvent(1, b"0.1")]}).passed


def test_a_torn_transaction_fails_the_run() -> None:
    verdict = judge_run(evidence(unbalanced=["the accounts of bank-0001 held 5 together"]))
    assert verdict.complaints() == ["torn: the accounts of bank-0001 held 5 together"]
    assert not verdict.passed


def test_an_undecided_history_does_not_pass(monkeypatch: pytest.MonkeyPatch) -> None:
    """Undecided is a failure of the run, not a pass."""
    history = sound_history()
    undecided = replace(judge(history.operations), linearizable=None)
    monkeypatch.setattr("paxoskv.verification.verifier.verdict.judge", lambda operations: undecided)
    verdict = judge_run(evidence(history.operations))
    assert not verdict.passed
    assert verdict.complaints() == ["the history is undecided"]


def test_the_sample_history_has_acknowledged_puts_gets_and_cas() -> None:
    """The history at hand has acknowledged writes of every sort that the judge looks at."""
    outcomes = {(operation.f, operation.outcome) for operation in sound_history().operations}
    assert outcomes == {("put", "ok"), ("get", "ok"), ("cas", "ok")}


@pytest.mark.parametrize("is_delivered", [True, False])
def test_a_watch_has_to_deliver_a_delete_between_two_puts(is_delivered: bool) -> None:
    history = History()
    history.put(KEY, b"0.1")
    history.delete(KEY)
    history.put(KEY, b"0.2")
    events = [WatchEvent(1, b"0.1"), *[WatchEvent(2, None)] * is_delivered, WatchEvent(3, b"0.2")]
    verdict = verdict_on(history, finals={KEY: Final(b"0.2", 3)}, news={KEY: events})
    assert verdict.passed == is_delivered
