"""The Django example's backend for `django.tasks`, with real workers."""

import os
import shutil
import subprocess
import sys
from contextlib import ExitStack

import pytest

from paxoskv import sync
from tests.cluster.shop import EXAMPLE, PATIENCE_S
from tests.support import wait_for

MORE_TASKS = """

import threading
from shop.store import kv


@task(takes_context=True)
def hang_once(context, customer):
    kv.put(f"began/{context.attempt}", context.task_result.id)
    if context.attempt == 1:
        threading.Event().wait()
    ship.call(customer)


@task
async def greet(name):
    queue().current_item().then.append(paxoskv.ops.put("greeted", name))


@task
def count_sessions():
    from django.contrib.sessions.models import Session
    kv.put("sessions", str(Session.objects.count()))
"""

MORE_TESTS = """

from django.contrib.sessions.models import Session
from django.tasks import signals
from django.utils.safestring import mark_safe
from shop.tasks import count_sessions, greet


class MoreTests(TestCase):
    def setUp(self):
        self.enterContext(paxoskv.testing.redirect())

    def test_rows(self):
        with self.captureOnCommitCallbacks(execute=True):
            Session.objects.create(session_key="a", expire_date=timezone.now())
            count_sessions.enqueue()
            assert queue().size() == 0
        assert (queue().run_ready(), kv.get("sessions").value, Session.objects.count()) == (1, b"1", 1)

    def test_signals(self):
        seen = []
        note = lambda task_result, **_: seen.append(task_result.status)
        for signal in signals.task_enqueued, signals.task_started, signals.task_finished:
            signal.connect(note)
        with self.captureOnCommitCallbacks(execute=True):
            greet.enqueue(mark_safe("ana"))  # This is what a template gives.
            greet.enqueue(7)
        self.assertRaises(TypeError, queue().run_ready)
        assert seen == ["READY", "READY", "RUNNING", "SUCCESSFUL", "RUNNING", "FAILED"]
        assert kv.get("greeted").value == b"ana"

    def test_arguments(self):
        self.assertRaises(TypeError, greet.enqueue, nmae="ana")
        with self.captureOnCommitCallbacks(execute=True):
            greet.enqueue(name="ana")
        queue().put(queue().get().replace(b'"name"', b'"renamed"'))
        assert (queue().run_ready(), queue().size(), kv.get("greeted").value) == (1, 1, None)
"""


@pytest.fixture
def project(tmp_path):
    root = shutil.copytree(EXAMPLE, tmp_path / "project")
    for name, old, new in [
        ("store.py", "with_timeout(0.4)", "with_timeout(60)"),  # The machine may be busy.
        ("backend.py", "max_attempts=MAX_ATTEMPTS", "max_attempts=MAX_ATTEMPTS, ttl_s=3"),
    ]:
        text = (root / "shop" / name).read_text()
        assert old in text
        (root / "shop" / name).write_text(text.replace(old, new))
    for name, more in ("tasks.py", MORE_TASKS), ("tests.py", MORE_TESTS):
        with (root / "shop" / name).open("a") as file:
            file.write(more)
    return root


def test_a_task_sees_the_rows_of_a_test_case_sends_signals_and_checks_its_arguments(project):
    command = [sys.executable, "manage.py", "test", "shop.tests.MoreTests"]
    done = subprocess.run(command, cwd=project, capture_output=True, text=True, check=False)
    assert (done.returncode, "Ran 3 tests" in done.stderr) == (0, True), done.stderr


def test_the_task_of_a_killed_worker_runs_on_another_and_stores_its_result_once(project, paxoskv_node):
    environment = os.environ | {"PAXOSKV_ENDPOINTS": paxoskv_node.endpoints}

    def manage(*words):
        process = stack.enter_context(
            subprocess.Popen([sys.executable, "manage.py", *words], cwd=project, env=environment)
        )
        stack.callback(process.kill)
        return process

    with ExitStack() as stack, paxoskv_node.client(timeout_s=PATIENCE_S) as kv:
        first = manage("work")
        assert manage("shell", "-c", "from shop.tasks import hang_once; hang_once.enqueue('ana')").wait(PATIENCE_S) == 0
        result_id = wait_for(lambda: kv.get("shop/began/1").value)
        first.kill()
        second = manage("work")
        wait_for(lambda: sync.Queue(kv, "shop/tasks/default").size() == 0)
        assert [entry.value for entry in kv.scan("shop/shipped/")] == [b"ana"]
        assert kv.get("shop/began/2").value == result_id
        second.terminate()
        assert second.wait(PATIENCE_S) == 0
