"""The manual's Django job under gunicorn runs once a period, while workers and nodes are killed."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from contextlib import ExitStack, suppress
from itertools import pairwise

import pytest

from paxoskv import testing
from tests.manual import blocks
from tests.support import wait_for

SETUP = """
import os, django
from django.conf import settings
from django.core.wsgi import get_wsgi_application

database = {"ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite3", "OPTIONS": {"timeout": 60}}
settings.configure(DATABASES={"default": database}, INSTALLED_APPS=["reports"])
application = get_wsgi_application()
"""

COMMAND = """
import sys
from django.core.management.base import BaseCommand
from reports.models import Report

class Command(BaseCommand):
    requires_system_checks = []

    def handle(self, **options):
        Report.objects.get_or_create(due=sys.modules["wsgi"].jobs["nightly"].due)
"""
"""It takes the place of Django's `clearsessions`, which the manual calls."""

MODELS = """
import os, time
from django.db import connection, models

class Noting(models.Manager):
    def get_or_create(self, due):
        with connection.cursor() as cursor:
            cursor.execute("create table if not exists reports_report (id integer primary key, due datetime unique)")
        found = super().get_or_create(due=due)
        with open("runs", "a") as runs:
            print(int(due.timestamp()), os.getpid(), file=runs)
        time.sleep(0.2)  # a worker is killed here, before its run is recorded
        return found

class Report(models.Model):
    due = models.DateTimeField(unique=True)
    objects = Noting()
"""

WORKERS = {"sync": [], "gthread": ["--threads", "2"], "gevent": []}


def start(root, port, kind, endpoints, stack):
    command = f"-m gunicorn wsgi -b 127.0.0.1:{port} -k {kind} -w 2 --timeout 600 --no-control-socket".split()
    log = stack.enter_context((root / "log").open("ab"))
    environment = {**os.environ, "PAXOSKV_ENDPOINTS": endpoints}
    server = subprocess.Popen(
        [sys.executable, *command, *WORKERS[kind]], cwd=root, env=environment, stderr=log, start_new_session=True
    )
    stack.callback(server.wait)
    stack.callback(os.killpg, server.pid, signal.SIGKILL)


@pytest.mark.parametrize(
    ("kind", "nodes", "rounds"),
    [("gevent", 1, 1), *(pytest.param(kind, 3, 3, marks=pytest.mark.long) for kind in WORKERS)],
)
def test_a_job_that_uses_the_orm_runs_once_a_period(tmp_path, ports, kind, nodes, rounds):
    for package in ("django", "gunicorn", "gevent"):
        pytest.importorskip(package)
    (example,) = (block.text for block in blocks("docs/jobs.md") if "django" in block.text)
    (tmp_path / "wsgi.py").write_text(SETUP + example.replace('"30 3 * * *"', '"* * * * * *", ttl_s=3'))
    (tmp_path / "reports/management/commands").mkdir(parents=True)
    (tmp_path / "reports/management/commands/clearsessions.py").write_text(COMMAND)
    (tmp_path / "reports/models.py").write_text(MODELS)
    (tmp_path / "runs").touch()

    def runs():
        return [tuple(map(int, line.split())) for line in (tmp_path / "runs").read_text().splitlines()]

    def go_on(count):
        before = len(runs())
        wait_for(lambda: len(runs()) >= before + count or None, 120)

    killed = set()
    with testing.cluster(nodes) as cluster, ExitStack() as stack:
        start(tmp_path, ports.take(1)[0], kind, cluster.endpoints, stack)
        go_on(2)
        for _ in range(rounds):
            killed.add(runner := runs()[-1][1])
            with suppress(ProcessLookupError):
                os.kill(runner, signal.SIGKILL)
            go_on(2)
            if nodes > 1:
                cluster.kill(leader := cluster.leader())
                go_on(2)
                cluster.restart(leader)
                go_on(1)
    log = (tmp_path / "log").read_text()
    assert "SynchronousOnlyOperation" not in log
    repeated = [run for run, following in pairwise(runs()) if following[0] <= run[0] and run[1] not in killed]
    assert len(repeated) <= log.count(" is told to stop") + log.count(" failed, and is tried again"), (
        runs(),
        log,
    )  # as after a pause of a worker
