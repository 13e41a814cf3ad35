"""Jobs that start in uWSGI's master run in its worker, whatever the application does with `post_fork_hook`."""

from __future__ import annotations

from contextlib import ExitStack

import pytest

from paxoskv import sync, testing
from tests.hosts.servers import start
from tests.support import wait_for

pytestmark = [pytest.mark.cluster, pytest.mark.linux]

APPLICATION = """
import paxoskv, uwsgi

kv = paxoskv.sync.connect(timeout_s=60)
jobs, calls = paxoskv.sync.Scheduler(kv), []
jobs.job("job", cron="@yearly", ttl_s=60)(lambda: kv.put("seen", f"worker {uwsgi.worker_id()}, calls {len(calls)}"))
application = print

def hook():
    calls.append(1)
"""
HOOKS = {
    "assigned": "jobs.start(); uwsgi.post_fork_hook = hook",
    "chained": "uwsgi.post_fork_hook = hook; jobs.start(); uwsgi.post_fork_hook = lambda f=uwsgi.post_fork_hook: f()",
    "failing": "jobs.start(); uwsgi.post_fork_hook = lambda: (hook(), 1 / 0)",
    "decorated": "jobs.start(); import uwsgidecorators; uwsgidecorators.postfork(hook)",
}


@pytest.mark.parametrize("hook", HOOKS.values(), ids=HOOKS)
def test_jobs_start_after_a_hook_that_is_set_later(hook, tmp_path):
    (tmp_path / "app.py").write_text(APPLICATION + hook)
    with testing.node() as node, node.client(timeout_s=60) as kv, ExitStack() as stack:
        sync.PeriodicJob(kv, "job", cron="@yearly").reset()
        start(tmp_path, "uwsgi --module app --socket socket --master --enable-threads", node.endpoints, stack)
        assert wait_for(lambda: kv.get("seen")).value == b"worker 1, calls 1"
