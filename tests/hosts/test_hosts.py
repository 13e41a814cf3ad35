"""Each use of the blocking client works in each host: in a view, in a job, and in that job while the host stops.
The stop also waits for the item that a started queue runs.

The servers run the manual's project. `PAXOSKV_LONG_TESTS=1 pytest tests/hosts` runs the whole table.
"""

from __future__ import annotations

import json
import re
import shlex
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import pytest

from paxoskv import sync, testing
from tests.hosts.servers import MARK, shown, start, visit
from tests.support import processes_with, wait_for

pytestmark = [pytest.mark.cluster, pytest.mark.linux]

HERE = Path(__file__).parent
PLACES = ["view", "job", "stopping job"]
TRACEBACK = re.compile(r"Traceback.*\n(?!.*(eventlet/patcher|gevent/threading|gevent/monkey))")
"""eventlet prints one of its own when it patches, and gevent at a fork during the exit."""
URLS = """
from django import http, urls
from shop.jobs import view
urlpatterns = [urls.path("", lambda request: http.HttpResponse(view()))]
"""
TASKS = """
from celery import signals
from mysite.celery import app
from shop.jobs import view
app.conf.worker_proc_alive_timeout = 90
task = app.task(view)
signals.worker_ready.connect(lambda **_: task.delay(), weak=False)
"""


class Host(NamedTuple):
    """stop: the signal that stops it, unless it ends by itself."""

    command: str
    stop: int | None = signal.SIGTERM
    exit_code: int = 0


def program(before: str = "", main: str = "script()", stop: int | None = None) -> Host:
    return Host("python -c " + shlex.quote(f"{before}\nfrom shop.jobs import *\n{main}"), stop)


GEVENT = "import gevent.monkey; gevent.monkey.patch_all()"
EVENTLET = "import eventlet; eventlet.monkey_patch()"
FOREGROUND = {"main": "view(); start(); jobs.run_forever()", "stop": signal.SIGTERM}
DAEMON = "call(); os.fork() and os._exit(0); os.setsid(); os.closerange(3, 256); os.close(0); script()"
GUNICORN = "gunicorn -b 127.0.0.1:PORT --timeout 600 --graceful-timeout 600 --no-control-socket"
UWSGI = shown("uwsgi --module").replace("\\\n", "").replace("8000", "PORT")
UVICORN = "uvicorn mysite.asgi:application --port PORT"
CELERY = "celery -A mysite -b memory:// worker --concurrency 1"

HOSTS = {
    "script": program(),
    "script with uvloop": program("import asyncio, uvloop; asyncio.set_event_loop_policy(uvloop.EventLoopPolicy())"),
    "foreground": program(**FOREGROUND),
    "daemon": program(main=DAEMON),
    "child": program(
        main="call(); p = multiprocessing.get_context('fork').Process(target=script); p.start(); p.join()"
    ),
    "gevent": program(GEVENT),
    "gevent foreground": program(GEVENT, **FOREGROUND),
    "eventlet": program(EVENTLET),
    "eventlet foreground": program(EVENTLET, **FOREGROUND),
    "freezegun": program("import freezegun; freezegun.freeze_time().start()"),
    "mocked clock": program("from unittest import mock; mock.patch('time.monotonic', lambda: 5.0).start()"),
    "gunicorn sync": Host(f"{GUNICORN} mysite.wsgi"),
    "gunicorn gthread": Host(f"{GUNICORN} mysite.wsgi --threads 2"),
    "gunicorn gevent": Host(f"{GUNICORN} mysite.wsgi -k gevent"),
    "gunicorn preload": Host(f"{GUNICORN} mysite.wsgi --preload"),
    "gunicorn gevent preload": Host(f"{GUNICORN} mysite.wsgi -k gevent --preload"),
    "gunicorn asgi": Host(f"{GUNICORN} mysite.asgi -k asgi"),
    "gunicorn uvicorn": Host(f"{GUNICORN} mysite.asgi -k uvicorn_worker.UvicornWorker"),
    "uwsgi": Host(UWSGI),
    "uwsgi threads": Host(f"{UWSGI} --threads 2"),
    "uwsgi lazy": Host(f"{UWSGI} --lazy-apps"),
    "uwsgi without a master": Host(UWSGI.partition("--master")[0] + "--enable-threads --die-on-term", exit_code=30),
    "uvicorn": Host(UVICORN, exit_code=-signal.SIGTERM),
    "uvicorn workers": Host(f"{UVICORN} --workers 2 --timeout-worker-healthcheck 600"),
    "celery prefork": Host(CELERY),
    **{f"celery {pool}": Host(f"{CELERY} --pool {pool}") for pool in ("solo", "threads", "gevent", "eventlet")},
}
WITHOUT_PROCESS_POOLS = {"eventlet", "eventlet foreground", "celery eventlet", "mocked clock", "celery prefork"}
"""In these hosts, Python's pool of processes hangs or is refused even without paxoskv."""
SAMPLE = {"script", "foreground", "mocked clock", "daemon", "eventlet", "gunicorn gevent", "uwsgi", "uvicorn"}


def write_project(root: Path, host: Host) -> None:
    """Copy the manual's project, with the changes that the manual asks for under this host."""
    shutil.copytree(HERE.parents[1] / "docs/example", root, dirs_exist_ok=True)
    shutil.copy(HERE / "uses.py", root / "shop/jobs.py")
    (root / "mysite/urls.py").write_text(URLS)
    (root / "shop/tasks.py").write_text(TASKS)
    wsgi, celery = root / "mysite/wsgi.py", root / "mysite/celery.py"
    if "--pool" in host.command:
        celery.write_text(celery.read_text().replace("worker_process_", "worker_"))
    if "--preload" in host.command:
        wsgi.write_text(wsgi.read_text().replace("jobs.start()", ""))
        (root / "gunicorn.conf.py").write_text(shown("post_worker_init"))
    for path in (*root.glob("mysite/*.py"), *root.glob("gunicorn.conf.py")):
        path.write_text(path.read_text().replace("import jobs", "import start as begin").replace("jobs.start", "begin"))


@pytest.mark.parametrize("name", [one if one in SAMPLE else pytest.param(one, marks=pytest.mark.long) for one in HOSTS])
def test_each_use_works_and_the_stop_is_orderly(name, tmp_path, ports, monkeypatch):
    if name in WITHOUT_PROCESS_POOLS:
        monkeypatch.setenv("WITHOUT_PROCESS_POOLS", "1")
    host, (port,) = HOSTS[name], ports.take(1)
    write_project(tmp_path, host)
    with testing.node() as node, node.client(timeout_s=60) as kv, ExitStack() as stack:
        process = start(tmp_path, host.command.replace("PORT", str(port)), node.endpoints, stack)
        if "PORT" in host.command:
            assert b" 200 " in wait_for(lambda: visit(port))
        if "--lazy-apps" in host.command:  # A worker of uWSGI misses a stop while it loads the application.
            wait_for(lambda: (tmp_path / "log").read_text().count(" ready in ") == 2)
        wait_for((tmp_path / "view").exists)
        job = sync.PeriodicJob(kv, "job", cron="@yearly")
        job.reset()
        (items := sync.Queue(kv, "items")).put("v")
        wait_for((tmp_path / "job").exists)
        wait_for((tmp_path / "item").exists)
        if host.stop:
            process.send_signal(host.stop)
        assert process.wait(60) == host.exit_code
        wait_for(lambda: not processes_with(MARK, str(tmp_path)))

        for place in PLACES:
            errors = json.loads((tmp_path / place).read_text())
            assert [use for use in errors if errors[use]] == [], place + "".join(errors.values())
        assert (job.is_done(job.period), job.contenders(), sync.Lock(kv, "kept").contenders()) == (True, [], [])
        assert (kv.get("ended").value, items.size()) == (b"1", 0)
        assert not TRACEBACK.search((tmp_path / "log").read_text())
        if "--master" in host.command:
            assert process.pid not in (job.last_run().pid, int(kv.get("begun").value))


FROZEN = """
import freezegun, paxoskv.testing
with freezegun.freeze_time("2030-01-01") as clock, paxoskv.testing.node() as node, node.client(timeout_s=60) as kv:
    job = paxoskv.sync.PeriodicJob(kv, "job", cron="@daily", ttl_s=60)
    assert job.run(list) and not job.run(list)
    clock.tick(24 * 3600)
    assert job.run(list)
"""


def test_a_node_starts_inside_a_test_whose_clock_is_frozen():
    subprocess.run([sys.executable, "-c", FROZEN], timeout=120, check=True)
