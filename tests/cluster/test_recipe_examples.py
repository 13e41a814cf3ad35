"""The manual's examples of a barrier, a registration and a partitioner work while the leader is killed."""

import threading

import pytest

import paxoskv
from paxoskv import testing
from tests.manual import blocks
from tests.support import wait_for

PATIENCE_S = 60.0


@pytest.fixture(scope="module")
def three():
    with testing.cluster() as cluster:
        yield cluster


@pytest.mark.parametrize(
    ("recipe", "written"),
    [
        ("Barrier", [b"results/a", b"results/b", b"results/c"]),
        ("Registration", []),
        ("Partitioner", [b"crawled/blogs", b"crawled/news", b"crawled/papers"]),
    ],
)
def test_an_example_works_although_the_leader_is_killed_in_its_block(three, monkeypatch, capsys, recipe, written):
    (example,) = (block for block in blocks("docs/recipes.md") if f"sync.{recipe}(" in block.text)
    enter, first = getattr(paxoskv.sync, recipe).__enter__, threading.Lock()

    def enter_and_kill(self):
        entered = enter(self)
        if first.acquire(blocking=False):
            three.kill(three.leader())
        return entered

    monkeypatch.setattr(getattr(paxoskv.sync, recipe), "__enter__", enter_and_kill)
    three.restore()
    with three.client(timeout_s=PATIENCE_S) as kv:
        kv.delete_range("", everything=True)
        exec(example.text, {"kv": kv, "paxoskv": paxoskv})
        assert first.locked()
        assert capsys.readouterr().out == (example.output or "")
        wait_for(lambda: [entry.key for entry in kv.scan("")] == written)
