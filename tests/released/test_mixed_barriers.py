"""During a deploy, programs of the previous release and of this one share barriers."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from paxoskv import sync, testing
from paxoskv.errors import BrokenBarrier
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


def party(kv, parties, fails=False):
    with sync.Barrier(kv, "phase", parties, ttl_s=600, timeout_s=PATIENCE_S):
        if fails:
            raise KeyError


def old_entry(parties, options):
    return f"(block := sync.Barrier(kv, 'phase', {parties}, ttl_s=600, {options})).__enter__()"


@pytest.mark.parametrize("fails", [False, True])
@pytest.mark.parametrize(("options", "old_error"), [("all_must_finish=False", None), ("", "BrokenBarrier")])
def test_the_failure_of_a_new_party_reaches_every_party_that_must_finish(kv, old, fails, options, old_error):
    old.begin(f"{old_entry(3, options)} and error_of(lambda: block.__exit__(None, None, None))")
    with ThreadPoolExecutor() as threads:
        ends = threads.submit(party, kv, 3), threads.submit(party, kv, 3, fails)
    assert [end.exception() and type(end.exception()) for end in ends] == (
        [BrokenBarrier, KeyError] if fails else [None, None]
    )
    assert old.result() == (old_error if fails else None)
    assert kv.count("phase/").key_count == 0


def test_the_failure_of_an_old_party_breaks_the_round(kv, old):
    old.begin(f"{old_entry(2, '')} and block.__exit__(KeyError, KeyError(), None)")
    with pytest.raises(BrokenBarrier, match="1 of 2 parties did not finish"):
        party(kv, 2)
    assert old.result() is None
