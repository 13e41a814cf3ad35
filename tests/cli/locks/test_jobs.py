"""Jobs on the command line: schedules, and running a period again."""

from __future__ import annotations

import re
import signal

import pytest

import paxoskv
from paxoskv.cli.common import failures
from paxoskv.cli.locks.jobs import last_runs
from paxoskv.kv.recipe_keys.job_runs import LAST
from tests.cli.conftest import PATIENCE_S, ending, line

YEARLY = ("lock", "--cron", "@yearly", "--timezone", "Asia/Tokyo", "nightly")


async def test_a_period_runs_again_only_when_a_person_asks(shell, spawn):
    assert "no job 'nightly'" in (await shell("rerun", "nightly")).err
    code, out, _ = await ending(await spawn(*YEARLY, "sh", "-c", "echo $PAXOSKV_JOB_DUE"))
    assert code == 0
    assert re.fullmatch(rb"\d{4}-01-01T00:00:00\+09:00\n", out)
    assert await ending(await spawn(*YEARLY, "echo", "twice")) == (0, b"", "")
    assert (await shell("rerun", "nightly", "-o", "json")).document == {"name": "nightly"}

    running = await spawn(*YEARLY[:-1], "--forever", "nightly", "sh", "-c", "echo again; exec sleep 100")
    assert (await line(running)).strip() == b"again"
    refused = await shell("rerun", "nightly")
    assert (refused.code, "is running" in refused.err) == (failures.NOT_MET, True)
    running.send_signal(signal.SIGTERM)
    assert await ending(running) == (128 + signal.SIGTERM, b"", "")
    async with paxoskv.connect(shell.endpoints, timeout_s=PATIENCE_S) as kv:
        assert (await last_runs(kv, b"night"))[b"nightly"].error == "exit code 143"


async def test_locks_reads_the_last_runs_of_many_jobs_in_pages(shell, monkeypatch):
    async def work():
        pass

    async with paxoskv.connect(shell.endpoints, timeout_s=PATIENCE_S) as kv:
        await paxoskv.PeriodicJob(kv, "job", period_s=3600).run(work)
    shell.seed({b"job%d%s" % (number, LAST): shell.value(b"job" + LAST) for number in range(120)})
    get_many, pages = paxoskv.Client.get_many, []

    async def counting(kv, keys):
        pages.append(len(keys))
        return await get_many(kv, keys)

    monkeypatch.setattr(paxoskv.Client, "get_many", counting)
    async with paxoskv.connect(shell.endpoints, timeout_s=PATIENCE_S) as kv:
        assert len(await last_runs(kv, b"")) == 121
    assert pages == [50, 50, 21]


async def test_a_schedule_runs_each_period_once_and_outlasts_a_failure(spawn, tmp_path):
    script = 'mkdir "$0" 2>/dev/null && exit 3; echo $PAXOSKV_JOB_DUE'
    running = await spawn("lock", "--cron", "* * * * * *", "--forever", "tick", "sh", "-c", script, str(tmp_path / "x"))
    assert await line(running) < await line(running)
    running.send_signal(signal.SIGTERM)
    assert (await ending(running))[2].startswith("the job 'tick' failed, and is tried again in 1 s: exit code 3\n")


@pytest.mark.parametrize(
    ("options", "words"),
    [
        (["--cron", "61 * * * *"], "bad minute"),
        (["--cron", "*/90 * * * *"], "as period_s, or with --once-per"),
        (["--cron", ""], "no cron expression"),
        (["--cron", "@daily", "--timezone", "CEST"], "no time zone 'CEST'"),
        (["--cron", "@daily", "--once-per", "60"], "only one of"),
        (["--cron", "@daily", "--forever", "--wait", "1"], "omit --wait"),
        (["--forever"], "need --cron or --once-per"),
    ],
)
async def test_a_wrong_schedule_is_a_usage_error(shell, options, words):
    outcome = await shell("lock", *options, "nightly", "true")
    assert (outcome.code, words in outcome.err) == (failures.USAGE, True)
