"""`paxoskv locks` and the page show the last run of each job."""

from __future__ import annotations

import asyncio
import os
import re

import pytest

import paxoskv
from paxoskv.cli.app import run
from tests.web.nodes import config_in, running


async def test_the_last_runs_are_listed_while_no_job_runs(tmp_path, ports, capfd):
    async def fail():
        raise OSError("<b>full</b>")

    async def jobs(**query):
        async with visitor.session.get("/page/jobs", params=query) as response:
            found = (await response.json())["jobs"]
        return [(job["text"], job["error"], (job["last_success"] or job["last_failure"])["pid"]) for job in found]

    config = config_in(tmp_path, ports)
    async with running(config) as visitor, paxoskv.connect(config.listen_client, timeout_s=60) as kv:
        await paxoskv.PeriodicJob(kv, "backup", 60).run(list)
        with pytest.raises(OSError, match="full"):
            await paxoskv.PeriodicJob(kv, "report", 60).run(fail)
        assert await jobs() == [("backup", "", os.getpid()), ("report", "OSError: <b>full</b>", os.getpid())]
        assert [name for name, _, _ in await jobs(text="BACK")] == ["backup"]
        await kv.put("other/.job.done/last", "no record")
        assert await asyncio.to_thread(run, ["locks", "--endpoints", config.listen_client, "--timeout", "60"]) == 0
    _, backup, report = capfd.readouterr().out.splitlines()
    assert re.fullmatch(rf"backup +\d{{4}}-\S+ +[\d.]+ s +\S+ process {os.getpid()} +done", backup)
    assert report.endswith("failed: OSError: <b>full</b>")
