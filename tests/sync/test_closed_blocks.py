"""A block that outlasts its client keeps its own error, and reports only what it has lost."""

from collections.abc import Iterator
from contextlib import nullcontext

import pytest

from paxoskv import LeaseLost, sync
from tests.client.fake import FakeNode


def claim(kv: sync.Client) -> sync.Claim:
    """Return the claim of a new item."""
    queue = sync.Queue(kv, "name")
    queue.put("item")
    return queue.claim()


QUIET = {
    "watch": lambda kv: kv.watch("k"),
    "typed watch": lambda kv: kv.typed(int).watch("k"),
    "cache": lambda kv: sync.Cache(kv, "k"),
    "registration": lambda kv: sync.Registration(kv, "name", "here"),
    "partitioner": lambda kv: sync.Partitioner(kv, "name", ["a"]),
    "scheduler": sync.Scheduler,
}
HELD = {
    "lease": lambda kv: kv.lease(600),
    "lock": lambda kv: sync.Lock(kv, "name"),
    "semaphore": lambda kv: sync.Semaphore(kv, "name", 2),
    "reader": lambda kv: sync.RWLock(kv, "name").read(),
    "election": lambda kv: sync.Election(kv, "name"),
    "job": lambda kv: sync.PeriodicJob(kv, "name", 600),
}
UNFINISHED = {"claim": claim, "barrier": lambda kv: sync.Barrier(kv, "name", 1)}
ALL = QUIET | HELD | UNFINISHED


@pytest.fixture(autouse=True)
def brief(monkeypatch: pytest.MonkeyPatch) -> None:
    """Closing waits until the task of a registration has ended its pause."""
    monkeypatch.setattr("paxoskv.recipes.registration_keeper.RETRY_S", 0.0)


@pytest.fixture(params=["alone", "beside another client"])
def client(request: pytest.FixtureRequest, node: FakeNode) -> Iterator[sync.Client]:
    """A client whose closing ends the loop, or one that shares it."""
    other = nullcontext() if request.param == "alone" else sync.connect(node.endpoint, timeout_s=60)
    with other, sync.connect(node.endpoint, timeout_s=60) as client:
        yield client


@pytest.mark.parametrize("is_opened_again", [False, True])
@pytest.mark.parametrize("create", ALL.values(), ids=ALL)
def test_an_error_leaves_the_block_unchanged(client, create, is_opened_again):
    error = SystemExit(0)

    def fail() -> None:
        with create(client):
            client.close()
            if is_opened_again:
                client.open()
            raise error

    with pytest.raises(SystemExit) as raised:
        fail()
    client.close()
    assert raised.value is error


@pytest.mark.parametrize("create", QUIET.values(), ids=QUIET)
def test_a_block_that_promises_nothing_ends_quietly(client, create):
    with create(client):
        client.close()
    assert not client._is_ours()


@pytest.mark.parametrize("create", HELD.values(), ids=HELD)
def test_a_block_reports_that_closing_has_ended_its_lease(client, create):
    with pytest.raises(LeaseLost, match="its client was closed"), create(client):
        client.close()


def test_a_lease_that_was_lost_before_the_closing_names_its_own_cause(client):
    def outlive() -> None:
        with client.lease(600) as lease:
            lease._aio._entered().expires_s = 0.0
            client.close()

    with pytest.raises(LeaseLost, match="ran out without a renewal"):
        outlive()


@pytest.mark.parametrize("create", UNFINISHED.values(), ids=UNFINISHED)
def test_a_block_reports_what_it_could_not_finish(kv, create):
    with pytest.raises(RuntimeError, match=r"the client is closed, so .* 'name'"), create(kv):
        kv.close()


def test_a_block_that_had_finished_reports_nothing(client):
    item = claim(client)
    with client.lease(600) as lease, item:
        assert lease.end()
        item.finish()
        client.close()


@pytest.mark.parametrize("name", ["cache", "partitioner", "lock", "barrier"])
def test_a_recipe_works_again_after_its_client_was_opened_again(client, name):
    recipe = ALL[name](client)

    def fail() -> None:
        with recipe:
            client.close()
            raise KeyError(name)

    with pytest.raises(KeyError):
        fail()
    with client, recipe as entered:
        assert entered is recipe


def test_a_watch_can_be_closed_after_its_client(client):
    watch = client.watch("k")
    events = iter(watch)
    client.close()
    watch.close()
    with pytest.raises(RuntimeError, match="is closed"):
        next(events)
