"""The thread or greenlet of a run closes its own connections of Django, and no others."""

import subprocess
import sys

import pytest

from paxoskv import testing
from tests.sync.greenlets import patching

pytestmark = pytest.mark.cluster

SETUP = """
import sys, time, django.conf

django.conf.settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}})
from django.db import connections, transaction
"""
CLIENT = """
import paxoskv

kv, used = paxoskv.sync.connect(sys.argv[1], timeout_s=60), []
jobs, items = paxoskv.sync.Scheduler(kv), paxoskv.sync.Queue(kv, "items", ttl_s=60, max_attempts=1)
"""
RUNS = """
def work(item=None):
    connections["default"].cursor().execute("select 1")
    used.append(connections["default"])
    assert item is None or item.value == b"good"

for name in ("greenlet", "thread"):
    jobs.job(name, cron="@yearly", ttl_s=60, real_thread=name == "thread")(work)
    jobs[name].reset()
items.put_all(["good", "bad"])
with transaction.atomic():
    paxoskv.sync.PeriodicJob(kv, "own", cron="@yearly", ttl_s=60).run(work)
    jobs.start()
    items.start(work, limit=2)
    while len(used) < 5:
        time.sleep(0.01)
    assert jobs.stop() and items.stop()
    print([one.connection is None for one in used])
"""
PATCHED_LATE = """
items.put("v")
with transaction.atomic():
    if sys.argv[2] == "shared":
        connections["default"].inc_thread_sharing()
    items.run_forever(lambda _: items.stop())
    print(connections["default"].closed_in_transaction)
"""


def output_of(folder, program, *arguments):
    with testing.node() as node:
        command = [sys.executable, "-c", program, node.endpoints, *arguments]
        done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=120, check=False)
    assert (done.returncode, "could not be closed" in done.stderr) == (0, False), done.stderr
    return done.stdout


@pytest.mark.parametrize("library", [None, "gevent", "eventlet"])
def test_only_the_connection_of_the_caller_stays_open(library, tmp_path):
    program = (patching(library) if library else "") + SETUP + CLIENT + RUNS
    assert output_of(tmp_path, program) == "[False, True, True, True, True]\n"


@pytest.mark.parametrize("sharing", ["own", "shared"])
def test_a_connection_that_all_greenlets_see_is_left_to_its_view(sharing, tmp_path):
    assert output_of(tmp_path, SETUP + patching("gevent") + CLIENT + PATCHED_LATE, sharing) == "False\n"
