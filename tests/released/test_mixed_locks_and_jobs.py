"""During a deploy, programs of the previous release and of this one share locks and jobs."""

import pytest

from paxoskv import sync, testing
from tests.released.old_program import old_program

pytestmark = pytest.mark.cluster

PATIENCE_S = 60.0


@pytest.fixture(scope="module")
def node():
    with testing.node() as node:
        yield node


@pytest.fixture
def kv(node):
    with node.client(timeout_s=PATIENCE_S) as kv:
        yield kv


@pytest.fixture(scope="module")
def old(node, tmp_path_factory):
    with old_program(node.endpoints, tmp_path_factory.mktemp("released")) as program:
        yield program


def test_a_lock_passes_from_one_version_to_the_other(kv, old):
    lock = sync.Lock(kv, "name", ttl_s=600)
    assert old("(lock := sync.Lock(kv, 'name', ttl_s=600)).acquire()")
    assert not lock.acquire(blocking=False)
    old.begin("lock.release() and None")
    with lock as held:
        old.result()
        assert not old("lock.acquire(blocking=False)")
        token = held.token
        old.begin("stack.enter_context(lock).token")
    assert old.result() > token
    old("stack.close()")


def test_a_job_runs_once_in_its_period_whichever_version_is_first(kv, old):
    assert old("sync.PeriodicJob(kv, 'old first', cron='@yearly').run(lambda: None)")
    assert not sync.PeriodicJob(kv, "old first", cron="@yearly").run(pytest.fail)
    assert sync.PeriodicJob(kv, "new first", cron="@yearly").run(lambda: None)
    assert not old("sync.PeriodicJob(kv, 'new first', cron='@yearly').run(lambda: None)")
