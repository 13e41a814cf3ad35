"""What the stored values of a job report, and what a person's actions write."""

import msgspec
import pytest

from paxoskv.kv.recipe_keys.job_reports import NotPossible, Report, StoredJob
from paxoskv.kv.recipe_keys.job_runs import FOLDER, JobRun
from paxoskv.kv.recipe_keys.jobs import Attempt, JobRecord

pytestmark = pytest.mark.core

RUN = JobRun(1000, 0, "web1", 7, "", "60.0", 960)
FAILURE = RUN._replace(error="full")
ATTEMPT = Attempt(5, RUN, 1020)
MINUTELY = "every 60 s"
DAMAGED = Report("unknown", "failed", "its record is damaged: forget the job")


def stored(values, holder=None):
    encoded = {b"name" + FOLDER + key.encode(): msgspec.json.encode(value) for key, value in values.items()}
    return StoredJob(b"name", encoded, holder)


@pytest.mark.parametrize(
    ("fields", "holder", "report"),
    [
        ({}, None, Report("@daily", "waiting", "", 1000)),
        ({}, 5, Report("@daily", "running", "", 1000)),
        ({"is_paused": True}, None, Report("@daily", "paused", is_paused=True)),
        ({"attempt": ATTEMPT}, 5, Report("@daily", "running", "", 1020, attempt=RUN)),
        ({"attempt": ATTEMPT}, None, Report("@daily", "failed", "its runner vanished", 1020, attempt=RUN)),
        (
            {"has_failed": True, "last_failure": FAILURE},
            None,
            Report("@daily", "failed", "full", 1000, last_failure=FAILURE),
        ),
        ({"attempt": Attempt(5, RUN._replace(started_s=1e30), 1020)}, 5, DAMAGED),
    ],
)
def test_a_report_has_the_state_its_reason_and_the_next_time(fields, holder, report):
    assert stored({"job": JobRecord("@daily", 1000, **fields)}, holder).reports(1000) == [report]


def test_a_job_of_an_earlier_release_is_running_while_its_lock_is_held():
    assert stored({"last": FAILURE._asdict()}, 5).reports(1000) == [Report(MINUTELY, "running", last_failure=FAILURE)]


def test_a_job_without_values_does_not_exist():
    assert stored({}).reports(1000) == []
    with pytest.raises(NotPossible) as refusal:
        stored({}).writes("pause")
    assert refusal.value.code == "no_such_job"


@pytest.mark.parametrize(
    ("more", "action", "deleted"),
    [
        ({"5.0": 200, "last": RUN._asdict()}, ["rerun"], {b"60.0", b"starts"}),
        ({"5.0": 200}, ["rerun"], {b"60.0", b"starts", b"5.0"}),
        ({"5.0": 200}, ["forget", MINUTELY], {b"60.0", b"job 60.0"}),
        ({}, ["forget", MINUTELY], {b"60.0", b"job 60.0", b"starts"}),
    ],
)
def test_an_action_deletes_only_the_keys_that_it_concerns(more, action, deleted):
    writes = stored({"job 60.0": JobRecord("60.0", 1020), "60.0": 16, "starts": {}, **more}).writes(*action)
    assert {key.partition(FOLDER)[2] for key, value in writes.items() if value is None} == deleted


@pytest.mark.parametrize(("done", "state"), [(15, "failed"), (16, "waiting"), (10**400, "failed"), ("x", "failed")])
def test_a_run_of_an_earlier_release_ends_a_failure_only_of_its_period(done, state):
    record = JobRecord("60.0", 960, last_failure=FAILURE, has_failed=True)
    assert [report.state for report in stored({"job 60.0": record, "60.0": done}).reports(1010)] == [state]
