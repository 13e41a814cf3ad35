"""What the records of a job and the time decide, and the state that they show."""

from __future__ import annotations

from random import Random
from types import SimpleNamespace

import msgspec
import pytest
from msgspec.structs import replace

from paxoskv import InvalidValue, JobRun
from paxoskv.kv.recipe_keys.jobs import Attempt, JobRecord, name_of, parse_record
from paxoskv.recipes.base.schedules import to_schedule
from paxoskv.recipes.jobs import decisions
from paxoskv.recipes.jobs.records import Records

HOURLY = to_schedule(None, "@hourly", None)
START = 3600 * 1000
END = START + 3600
NOW = START + 100
RUN = JobRun(START + 1, 0, "host", 7, "", HOURLY.name, START)
ATTEMPT = Attempt(5, RUN, END)
IDLE = JobRecord(HOURLY.name, END, 3600)
DUE = replace(IDLE, due_s=START)
RUNNING = replace(DUE, attempt=ATTEMPT, attempts=1, pause_s=30)
FAILED = decisions.fail(RUNNING, RUN._replace(error="no"), NOW - 10)
SPENT = decisions.fail(replace(RUNNING, pause_s=None), RUN._replace(error="no"), NOW)
OTHER = replace(IDLE, schedule="other", since_s=START + 10)
SINCE = f"since {HOURLY.name}"
AHEAD = replace(FAILED, due_s=END, retry_s=END + 30, last_failure=RUN._replace(started_s=END, due_s=END, error="no"))
EARLIER = {"other": [START]}
DONE = {HOURLY.name: [START + 50]}


def decide(stored, **caller):
    values = {f"name/.job.done/{key}".encode(): msgspec.json.encode(value) for key, value in stored.items()}
    entries = {key: SimpleNamespace(key=key, value=value, modified=9) for key, value in values.items()}
    return decisions.decide(Records(b"name", entries), decisions.Caller(HOURLY, **{"began_s": NOW} | caller), NOW)


CASES = {
    "new": ({}, {}, "store", END),
    "begun during an outage": ({"job": IDLE}, {"began_s": START}, "attempt", START),
    "missed by 0.4.0": ({SINCE: START}, {}, "attempt", START),
    "new to 0.4.0": ({SINCE: START + 1}, {}, "store", END),
    "replaced in 0.4.0": ({SINCE: 1, "last": RUN._replace(schedule="other")._asdict()}, {}, "store", END),
    "done by 0.4.0": ({"job": FAILED, "starts": DONE}, {}, "store", END),
    "done by 0.4.0 after the last attempt": ({"job": SPENT, "starts": DONE}, {}, "store", END),
    "idle": ({"job": IDLE}, {}, 3500, END),
    "a clock a little ahead": ({"job": replace(IDLE, due_s=END + 3600)}, {}, 3500, END + 3600),
    "a clock far ahead": ({"job": replace(IDLE, due_s=END + 7200)}, {}, "attempt", START),
    "running": ({"job": RUNNING}, {}, "take over", START),
    "in a pause": ({"job": FAILED}, {}, 20, START),
    "in the last second of a pause": ({"job": FAILED}, {"waited_s": 29}, 1, START),
    "failed at the very start": (
        {"job": replace(SPENT, last_failure=RUN._replace(started_s=START))},
        {"began_s": 0},
        3500,
        END,
    ),
    "done while another attempt runs": ({"job": RUNNING, "starts": DONE}, {"wanted": HOURLY.at(NOW)}, 0, START),
    "paused by a newer schedule": (
        {"job": replace(OTHER, due_s=NOW - 30, is_paused=True)},
        {"began_s": START + 1},
        3500,
        END,
    ),
    "after the pause by its own clock": ({"job": FAILED}, {"waited_s": 30}, "attempt", START),
    "no attempt left": ({"job": SPENT}, {"began_s": 0}, 3500, END),
    "no attempt left after an earlier success": ({"job": SPENT, "starts": EARLIER}, {"began_s": 0}, 3500, END),
    "failed on a clock that is ahead": ({"job": AHEAD, "starts": DONE}, {"began_s": 0}, 3500, END),
    "asked again": ({"job": SPENT, "again": 0}, {}, "attempt", START),
    "asked before": ({"job": replace(SPENT, request=9), "again": 0}, {}, 3500, END),
    "changed": ({"job": OTHER}, {}, "store", END),
    "changed while owed": ({"job": replace(OTHER, due_s=NOW), "starts": DONE}, {}, "attempt", NOW),
    "changed after a run of 0.4.0": ({"job": replace(OTHER, due_s=9), "starts": {"other": [10]}}, {}, "store", END),
    "due by a newer schedule": ({"job": replace(OTHER, due_s=NOW - 1)}, {"began_s": START + 1}, 29, END),
    "left by a newer schedule": ({"job": replace(OTHER, due_s=NOW - 30)}, {"began_s": START + 1}, "store", END),
}


@pytest.mark.parametrize(("stored", "caller", "action", "due_s"), CASES.values(), ids=CASES)
def test_the_records_decide_on_an_action_or_the_seconds_to_wait(stored, caller, action, due_s):
    step = decide(stored, **caller)
    assert (step.wait_s if step.action == "wait" else step.action, step.record.due_s) == (action, due_s)


def test_a_success_of_an_earlier_release_ends_a_failure():
    record = decide({"job": FAILED, "starts": DONE, "last": RUN._asdict()}).record
    assert record == replace(IDLE, pause_s=30, last_success=RUN, last_failure=FAILED.last_failure)


@pytest.mark.parametrize(("first_s", "pauses_s"), [(1000, [1000, 2000, 3600, None]), (5000, [5000] * 3 + [None])])
def test_pauses_double_up_to_an_hour_and_end_with_the_period(first_s, pauses_s):
    record = replace(DUE, pause_s=3000)
    for pause_s in pauses_s:
        record = decisions.fail(decisions.begin(record, ATTEMPT, decisions.Limits(4, first_s, None)), RUN, NOW)
        assert (record.pause_s, record.next_s) == (pause_s, min(NOW + (pause_s or END), END))


@pytest.mark.parametrize(("due_s", "owed_s"), [(START - 3600, START - 3600), (END, START)])
def test_an_attempt_keeps_since_when_a_run_is_owed(due_s, owed_s):
    assert decisions.begin(replace(IDLE, due_s=due_s), ATTEMPT, decisions.Limits(None, 1, None)).due_s == owed_s


def test_a_pause_and_a_time_limit_may_be_below_a_second():
    assert decisions.begin(DUE, ATTEMPT, decisions.Limits(None, 0.1, 0.1)).pause_s == 0.1


def test_a_late_success_leaves_later_attempts_and_periods_alone():
    period = HOURLY.at(NOW)
    later = replace(FAILED, last_failure=RUN._replace(due_s=END))
    assert decisions.succeed(RUNNING, 5, RUN, period) == replace(IDLE, last_success=RUN)
    assert decisions.succeed(FAILED, 5, RUN, period) == replace(
        IDLE, last_success=RUN, last_failure=FAILED.last_failure
    )
    assert decisions.succeed(RUNNING, 4, RUN, period) == replace(RUNNING, last_success=RUN)
    assert decisions.succeed(later, 4, RUN, period) == later


@pytest.mark.parametrize(
    ("record", "holder", "until_s", "states"),
    [
        (IDLE, None, END + 60, "waiting overdue"),
        (replace(IDLE, period_s=1), None, END + 10, "waiting overdue"),
        (DUE, 4, END + 60, "running overdue"),
        (RUNNING, 5, END + 60, "running overdue"),
        (replace(RUNNING, attempt=replace(ATTEMPT, time_limit_s=9)), 5, START + 10, "running hung"),
        (RUNNING, 6, NOW, "failed failed"),
        (replace(FAILED, is_paused=True), None, END + 60, "paused paused"),
    ],
)
def test_the_state_follows_from_the_record_the_holder_and_the_time(record, holder, until_s, states):
    assert [record.state(holder, until_s), record.state(holder, until_s + 1)] == states.split()


def test_only_the_keys_of_records_have_a_name():
    keys = [b"a/b/.job.done/job", b"a/.job.done/job 60.0", b"a/.job.done/jobs", b"job"]
    assert list(map(name_of, keys)) == [b"a/b", b"a", None, None]


def test_a_damaged_record_is_refused_or_usable():
    random = Random(1)
    for _ in range(3000):
        value = bytearray(msgspec.json.encode(random.choice([RUNNING, FAILED])))
        at = random.randrange(len(value))
        value[at : at + random.randrange(3)] = random.choice([b"-", b"e99", b"9" * 30, b"null", random.randbytes(1)])
        if record := parse_record(bytes(value)):
            step = decide({"job": record})
            assert parse_record(msgspec.json.encode(step.record)) == step.record
    with pytest.raises(InvalidValue, match="delete it"):
        decide({"job": []})
