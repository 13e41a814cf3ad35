"""The blocking form of redis-py's lock: its threads, and Ctrl-C."""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from paxoskv.compat.redis import Lock, LockError
from tests.client.fake import hold
from tests.sync.interrupts import await_held, interrupt_when


def test_each_thread_has_its_own_token_unless_they_share_it(kv):
    with ThreadPoolExecutor(1) as pool:
        with Lock(kv, "name", timeout=600) as lock:
            assert not pool.submit(lock.owned).result()
            assert isinstance(pool.submit(lock.release).exception(), LockError)
            assert (lock.owned(), lock.extend(1), lock.reacquire(), lock.acquire(0, False)) == (True, True, True, False)
        shared = Lock(kv, "name", thread_local=False)
        assert shared.acquire(blocking=False)
        assert pool.submit(lambda: kv.guarded(shared.guard).put("k", "v")).result()
        pool.submit(shared.release).result()
        assert not shared.locked()


PRELOADED = """
import sys
from paxoskv import sync
from paxoskv.compat.redis import Lock
from gevent import monkey, spawn
monkey.patch_all()
with sync.connect(sys.argv[1], timeout_s=60) as kv, Lock(kv, "name") as lock:
    print(lock.owned(), spawn(lock.owned).get())
"""


def test_each_greenlet_has_its_own_token_although_gevent_has_patched_after_the_import(node):
    pytest.importorskip("gevent")
    command = [sys.executable, "-W", "ignore", "-c", PRELOADED, node.endpoint]
    assert subprocess.check_output(command, text=True, timeout=120) == "True False\n"


def test_a_token_can_be_handed_over_in_a_new_local(kv):
    giver, receiver = Lock(kv, "name"), Lock(kv, "name")
    giver.acquire()
    receiver.local = SimpleNamespace(token=giver.local.token)
    receiver.release()
    assert not giver.locked()


def test_a_block_raises_if_the_lock_stays_taken(kv):
    kv.put("name", "another token")
    with pytest.raises(LockError, match="held by somebody else"), Lock(kv, "name", sleep=0.01, blocking_timeout=0.03):
        pytest.fail("the block has run")


def test_an_interrupted_acquire_leaves_no_key(node, kv):
    node.plan["txn"].append(lambda *request: (node.store.apply(request[1][2]), hold(*request)))
    presser = interrupt_when(lambda: await_held(node, 1))
    with pytest.raises(KeyboardInterrupt):
        Lock(kv, "name").acquire()
    presser.join()
    assert not kv.count("name").key_count


def test_a_script_is_refused_unless_its_method_is_overridden(kv):
    class Beat(Lock):
        def do_extend(self, additional_time, replace_ttl):
            return super().do_extend(additional_time, True)

    with pytest.raises(TypeError, match="replace_ttl=True"):
        Lock(kv, "name").lua_extend = "script"
    with Beat(kv, "name", timeout=600) as lock:
        lock.lua_extend = "script"
        lock.extend(600)
        assert kv.ttl("name") <= 600


def test_the_source_of_a_script_is_refused_too(kv):
    with pytest.raises(TypeError, match=r"LUA_RELEASE_SCRIPT: .*do_release"):
        type("Scripted", (Lock,), {"LUA_RELEASE_SCRIPT": "script"})(kv, "name")


def test_the_work_of_transact_may_take_and_extend_the_lock(kv):
    def work(txn):
        with Lock(kv.scoped("app/"), "name", timeout=600) as lock:
            assert (lock.extend(1), lock.reacquire()) == (True, True)
        assert lock.do_acquire("token")
        txn.put("done", "yes")

    kv.transact(work)
    assert kv.get("done").value == b"yes"


def test_redis_is_not_imported():
    program = "import sys, paxoskv.compat.redis; sys.exit('redis' in sys.modules)"
    assert subprocess.call([sys.executable, "-c", program], timeout=120) == 0
