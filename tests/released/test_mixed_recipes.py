"""During a deploy, clients of 0.14.0 and of this version share a barrier, a partitioner and a list of services."""

import pickle
from concurrent.futures import ThreadPoolExecutor

import pytest

from paxoskv import sync, testing
from paxoskv.errors import BrokenBarrier
from tests.released.old_program import old_program
from tests.support import wait_for

pytestmark = pytest.mark.cluster

VERSION = "0.14.0"
"""The last release whose recipes lack `all_must_finish`, `party`, `member`, `max_hold_s` and `wait`."""

PATIENCE_S = 60.0
PARTS = list("abcdef")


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
    with old_program(VERSION, node.endpoints, tmp_path_factory.mktemp("released")) as program:
        yield program


def test_old_and_new_parties_meet_and_a_failure_of_a_new_one_is_reported(kv, old):
    def party(name, fails):
        with sync.Barrier(kv, "phase", 3, ttl_s=600, timeout_s=PATIENCE_S, all_must_finish=True, party=name):
            if fails:
                raise KeyError

    with ThreadPoolExecutor() as threads:
        for fails in (False, True, False, False):
            old.begin("[(party := sync.Barrier(kv, 'phase', 3, ttl_s=600)).enter(60), party.leave(60)]")
            ends = threads.submit(party, "a", False), threads.submit(party, "b", fails)
            errors = [end.exception() and type(end.exception()) for end in ends]
            assert errors == ([BrokenBarrier, KeyError] if fails else [None, None])
            assert old.result() == [None, None]
    assert kv.count("phase/").key_count == 0


def test_old_and_new_members_divide_the_parts_and_a_waiting_namesake_is_not_counted(kv, old, caplog):
    def shares(member):
        theirs, ours = old("feeds.share()"), member.share()
        assert not {*theirs} & {*ours}
        return len(theirs), len(ours)

    old(f"(feeds := stack.enter_context(sync.Partitioner(kv, 'feeds', {PARTS}, ttl_s=600))).share()")
    first, second = (sync.Partitioner(kv, "feeds", PARTS, ttl_s=600, member="a", max_hold_s=600) for _ in range(2))
    with ThreadPoolExecutor() as threads:
        with first:
            joining = threads.submit(second.__enter__)
            wait_for(lambda: "another member has the name 'a'" in caplog.text)
            assert shares(first) == (3, 3)
        joining.result(PATIENCE_S)
        assert shares(second) == (3, 3)
        second.__exit__(None, None, None)
    assert old("feeds.share()") == PARTS
    assert "different parts" not in caplog.text


def test_old_and_new_instances_see_each_other(kv, old):
    old("stack.enter_context(sync.Registration(kv, 'web', 'old', ttl_s=600)).key")
    with sync.Registration(kv, "web", "starting", ttl_s=600, wait=False) as instance:
        instance.update("new")
        ours = sorted(entry.value for entry in instance.members(kv, "web"))
        assert ours == old("sorted(entry.value for entry in sync.Registration.members(kv, 'web'))") == [b"new", b"old"]


def pickled_by(old, api):
    """Return a client, a partitioner and a registration that the old client has made and pickled."""
    recipes = f"{api}.Partitioner(new, 'p', ['a']), {api}.Registration(new, 'r', 'me')"
    pickled = old(f"pickle.dumps((new := {api}.connect(sys.argv[1], timeout_s=60), {recipes}))")
    return pickle.loads(pickled)  # noqa: S301 - the test made it


async def test_the_asyncio_recipes_of_an_old_pickle_work(old):
    kv, member, instance = pickled_by(old, "paxoskv")
    async with kv, member, instance:
        assert await member.share() == ["a"]
        member.extend()
        await instance.update("changed")
        assert [entry.value for entry in await instance.members(kv, "r")] == [b"changed"]


def test_the_blocking_recipes_of_an_old_pickle_work(old):
    kv, member, instance = pickled_by(old, "sync")
    with kv, member, instance:
        assert member.share() == ["a"]
        member.extend()
        instance.update("changed")
        assert [entry.value for entry in instance.members(kv, "r")] == [b"changed"]


def test_a_barrier_works_with_only_the_attributes_of_an_old_one(kv, old):
    """That is what cloudpickle restores. The standard library's pickle has never taken a barrier."""
    barrier, names = sync.Barrier(kv, "b", 1), old("list(vars(sync.Barrier(kv, 'b', 1)._aio))")
    barrier._aio.__dict__ = {name: getattr(barrier._aio, name) for name in names}
    with barrier:
        assert kv.get("b/.barrier/round")
