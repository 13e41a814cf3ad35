"""`redirect` points the application's clients at a test node, and the real cluster gets no request."""

from __future__ import annotations

import os
import subprocess
import sys
from dataclasses import dataclass

import pytest

import paxoskv
from paxoskv import sync, testing
from tests.embedded.conftest import SECRET
from tests.testing.projects import Project


@dataclass
class Config:
    rate: int = 0


@pytest.fixture
def real(monkeypatch):
    """The developer's cluster. Under this name, it does not count as a test node."""
    with testing.node() as node:
        monkeypatch.setenv("PAXOSKV_ENDPOINTS", endpoints := node.endpoints.replace("127.0.0.1", "localhost"))
        yield endpoints
        assert os.environ["PAXOSKV_ENDPOINTS"] == endpoints
        with node.client(timeout_s=60) as kv:
            assert kv.sync().revision == 0


CLIENTS = {
    "default": lambda real, data: sync.connect(timeout_s=60),
    "open": lambda real, data: sync.connect(real, timeout_s=60).open(),
    "login": lambda real, data: sync.connect(
        real, timeout_s=60, ssl=paxoskv.tls_context(secret=SECRET), user="shop", password="secret"
    ),
    "serve": lambda real, data: sync.serve(data, timeout_s=60),
}


@pytest.mark.parametrize("create", CLIENTS.values(), ids=CLIENTS)
def test_each_test_begins_with_an_empty_store(real, tmp_path, create):
    kv = create(real, tmp_path / "data")
    settings, lock = sync.Settings(kv, "config/", Config), sync.Lock(kv, "lock")
    limiter = sync.RateLimiter(kv, "logins", 1, 10**6)
    for _ in range(2):
        with testing.redirect(), lock:
            assert (settings.current, kv.incr("config/rate").value, settings.refreshed()) == (Config(0), 1, Config(1))
            assert [limiter.hit().allowed for _ in range(2)] == [True, False]
        with pytest.raises(RuntimeError, match="closed"):
            kv.put("from a forgotten thread", "")
    assert list(tmp_path.iterdir()) == []


def test_a_client_that_one_test_closes_works_in_the_next_and_can_return_to_its_cluster(real):
    kv = sync.connect(timeout_s=60)
    with testing.redirect(), kv:
        kv.incr("n")
    with testing.redirect():
        assert kv.incr("n").value == 1
    with kv:
        assert (repr(kv), kv.get("n").value) == (f"<blocking Client of {real}>", None)


def test_the_inner_block_wins_and_clients_of_test_nodes_stay(real):
    with testing.node() as outer, outer.client(timeout_s=60) as own, testing.redirect(outer):
        kv = sync.connect(timeout_s=60)
        with testing.redirect():
            kv.put("inner", "")
            own.put("own", "")
        kv.put("outer", "")
        subprocess.run([sys.executable, "-m", "paxoskv", "put", "subprocess", "x", "--timeout", "60"], check=True)
        assert [entry.key for entry in own.scan()] == [b"outer", b"own", b"subprocess"]


async def test_asyncio_clients_are_redirected_unless_they_are_open(real, tmp_path):
    kv, embedded = paxoskv.connect(timeout_s=60), paxoskv.serve(tmp_path / "data", timeout_s=60)
    async with testing.node() as node:
        with testing.redirect(node):
            async with kv, embedded:
                assert [(await one.incr("n")).value for one in (kv, embedded)] == [1, 2]
                assert (await embedded.ready(), embedded.endpoint) == (True, node.endpoints)
            assert (await embedded.ready(), list(tmp_path.iterdir())) == (False, [])
        async with kv:
            with pytest.raises(RuntimeError, match="open it after `redirect`"), testing.redirect(node):
                pass


def test_an_address_is_refused():
    with pytest.raises(TypeError, match="takes a node or a cluster"), testing.redirect("127.0.0.1:1"):
        pass


@pytest.mark.parametrize("workers", ["0", pytest.param("2", marks=pytest.mark.long)])
def test_the_fixture_reaches_a_client_that_was_opened_at_import(real, project: Project, workers):
    project.write(
        test_shop="""
        import paxoskv, pytest
        kv = paxoskv.sync.connect(timeout_s=60).open()

        @pytest.mark.parametrize("turn", range(3))
        def test_count(paxoskv_redirect, turn):
            with kv:
                kv.incr("n")
            with paxoskv_redirect.client(timeout_s=60) as own:
                assert own.get("n").value == kv.get("n").value == b"1"
        """
    )
    project.run("-n", workers).assert_outcomes(passed=3)


CHILDREN = """
import multiprocessing, sys
import paxoskv

real, method = sys.argv[1:]
kv = paxoskv.sync.connect(real, timeout_s=60).open()
Process = multiprocessing.get_context(method).Process

def run(process):
    process.start()
    process.join()
    assert process.exitcode == 0

def visit():
    kv.incr("visits")

def visit_other_node_and_delegate(endpoints):
    paxoskv.sync.connect(endpoints, timeout_s=60).incr("visits", 10)
    run(Process(target=visit))

def stay():
    assert real in repr(kv) and "paxoskv.testing" not in sys.modules

if __name__ == "__main__":
    made_earlier = Process(target=visit)
    with paxoskv.testing.redirect():
        run(made_earlier)
        assert kv.get("visits").value == b"1"
    with paxoskv.testing.node() as other, other.client(timeout_s=60) as own, paxoskv.testing.redirect():
        run(Process(target=visit_other_node_and_delegate, args=[other.endpoints]))
        assert (kv.get("visits").value, own.get("visits").value) == (b"1", b"10")
        started_later = Process(target=stay)
    run(started_later)
"""


@pytest.mark.parametrize("method", ["spawn", "forkserver"])
def test_a_child_of_multiprocessing_is_redirected_if_it_starts_within_the_block(real, tmp_path, method):
    (program := tmp_path / "children.py").write_text(CHILDREN)
    command = [sys.executable, program, real, method]
    done = subprocess.run(command, capture_output=True, text=True, timeout=110, check=False)
    assert done.returncode == 0, done.stderr


CACHE_OF_CHILD = """
import multiprocessing
import paxoskv

kv = paxoskv.sync.connect(timeout_s=60).open()
cache = paxoskv.sync.Cache(kv, "").__enter__()

def work():
    kv.put("k", "v")
    assert cache.refreshed()["k"].value == b"v"
    with paxoskv.testing.redirect():
        assert not kv.get("k")

if __name__ == "__main__":
    with paxoskv.testing.redirect(), multiprocessing.get_context("spawn").Pool(1) as pool:
        pool.apply(work)
        assert kv.get("k")
"""


def test_a_child_keeps_what_its_main_module_has_started_on_the_test_node(real, tmp_path):
    (program := tmp_path / "cache_of_child.py").write_text(CACHE_OF_CHILD)
    done = subprocess.run([sys.executable, program], capture_output=True, text=True, timeout=110, check=False)
    assert done.returncode == 0, done.stderr
