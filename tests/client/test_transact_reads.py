"""`transact` checks all that its work reads: it compares a scan, and refuses a read through the client."""

from __future__ import annotations

import asyncio
import dataclasses
import inspect
import threading
from types import SimpleNamespace

import pytest

import paxoskv
from paxoskv import TooLarge, ops, sync, testing

pytestmark = [pytest.mark.core, pytest.mark.real_time]


@pytest.fixture(scope="module")
def cluster():
    with testing.node() as node:
        yield node


@pytest.fixture
def other(cluster, request):
    """A second client, with the same keys as `user`."""
    with cluster.client(timeout_s=60) as kv:
        yield kv.scoped(f"{request.node.name}/")


async def done(result):
    """Return the result of a call of either client. That of an iterator is its first item."""
    if hasattr(result, "__anext__"):
        first = await anext(result, None)
        await result.aclose()
        return first
    if inspect.isgenerator(result):
        return next(result, None)
    return await result if inspect.isawaitable(result) else result


def without_loop(work):
    """Return `async def` work as a plain function. With the blocking client, nothing in it suspends."""

    def plain(transaction):
        with pytest.raises(StopIteration) as end:
            work(transaction).send(None)
        return end.value.value

    return plain


@pytest.fixture(params=["asyncio", "blocking"])
async def user(cluster, request):
    """A scoped client, the module of its recipes, and `transact` for `async def` work."""
    scope = f"{request.node.name}/"
    if request.param == "asyncio":
        async with paxoskv.connect(cluster.endpoints, timeout_s=60) as client:
            kv = client.scoped(scope)
            yield SimpleNamespace(kv=kv, recipes=paxoskv, transact=lambda work, view=kv: view.transact(work))
        return
    with cluster.client(timeout_s=60) as client:
        kv = client.scoped(scope)
        yield SimpleNamespace(
            kv=kv, recipes=sync, transact=lambda work, view=kv: done(view.transact(without_loop(work)))
        )


# Scans


@pytest.mark.parametrize(
    ("meanwhile", "seen"),
    [
        (ops.put("seats/b", "2"), [{b"seats/a": b"1"}, {b"seats/a": b"1", b"seats/b": b"2"}]),
        (ops.put("seats/a", "2"), [{b"seats/a": b"1"}, {b"seats/a": b"2"}]),
        (ops.delete("seats/a"), [{b"seats/a": b"1"}, {}]),
        (ops.put("seats0", "2"), [{b"seats/a": b"1"}]),
    ],
    ids=["created", "changed", "deleted", "outside"],
)
async def test_work_runs_again_exactly_if_its_scan_has_changed(user, other, meanwhile, seen):
    scans = []

    async def work(transaction):
        scans.append(await done(transaction.scan("seats/")))
        if len(scans) == 1:
            other.txn(then=[meanwhile])
        transaction.put("count", str(len(scans[-1])))

    other.put("seats/a", "1")
    await user.transact(work)
    assert scans == seen
    assert int(other.get("count").value) == len(seen[-1])


async def test_a_scan_sees_the_revision_of_the_first_read_and_the_own_writes_in_order(user, other):
    async def work(transaction):
        await done(transaction.get("elsewhere"))
        if not other.get("k/late"):
            other.put("k/late", "0")
            assert [*await done(transaction.scan("k/"))] == [b"k/b", b"k/c", b"k/d"]
        transaction.put("k/a", "new")
        transaction.put("k/c", "new")
        transaction.put("l", "new")
        transaction.delete("k/d")
        return [*(await done(transaction.scan("k/"))).items()]

    other.put_many(dict.fromkeys(["k/b", "k/c", "k/d"], "0"))
    assert await user.transact(work) == [(b"k/a", b"new"), (b"k/b", b"0"), (b"k/c", b"new"), (b"k/late", b"0")]


async def test_a_scan_of_an_empty_store_notices_the_first_key(kv):
    async def book(transaction):
        seats, _ = await asyncio.gather(transaction.scan(""), transaction.get("k"))
        if not seats:
            transaction.put(str(id(asyncio.current_task())), "")

    await asyncio.gather(*(kv.transact(book) for _ in range(3)))
    assert (await kv.count()).key_count == 1


async def test_a_scan_at_a_compacted_revision_restarts_the_work(user, other):
    async def work(transaction):
        if await done(transaction.get("k")) is None:
            other.put("k", "1")
            other.compact(other.put("k", "2").revision)
        return await done(transaction.scan(""))

    other.put("first", "")
    assert await user.transact(work) == {b"first": b"", b"k": b"2"}


async def test_a_typed_scan_decodes_and_skips_the_keys_of_recipes(user, other):
    async def work(transaction):
        transaction.put("n/b", 2)
        return await done(transaction.scan("n/"))

    other.put("n/a", "1")
    with sync.Lock(other, "n/a"):
        assert await user.transact(work, user.kv.typed(int)) == {b"n/a": 1, b"n/b": 2}


@pytest.mark.parametrize("count", [127, 128, 1023, 2500])
async def test_a_scan_says_if_it_has_found_more_keys_than_a_commit_can_check(user, other, count):
    async def reading(transaction):
        return len(await done(transaction.scan("k/")))

    async def writing(transaction):
        transaction.put("count", str(await reading(transaction)))

    other.put_all((f"k/{number}", "") for number in range(count))
    assert await user.transact(reading) == count
    if count == 127:
        await user.transact(writing)
    else:
        with pytest.raises(TooLarge, match=f"have found {count} keys.* Scan a longer prefix"):
            await user.transact(writing)
    assert bool(other.get("count")) == (count == 127)


# Calls of the client inside the work


@dataclasses.dataclass
class Config:
    rate: int = 1


async def entered(block, then=lambda _: None):
    if hasattr(block, "__aenter__"):
        async with block:
            return await done(then(block))
    with block:
        return await done(then(block))


async def failing_inner_work(user):
    async def work(transaction):
        raise LookupError(await done(transaction.get("k")))

    with pytest.raises(LookupError):
        await user.transact(work)


async def writing_inner_work(transaction):
    transaction.put("k", str(len(await done(transaction.scan("k")))))


async def claimed(user):
    queue = user.recipes.Queue(user.kv, "q")
    for take in queue.get, lambda: entered(queue.claim()):
        await done(queue.put("item"))
        await done(take())


async def refused_lock(user):
    def second(_):
        return user.recipes.Lock(user.kv, "l").acquire(blocking=False)

    assert not await entered(user.recipes.Lock(user.kv, "l"), second)


READS = {
    "get": lambda user: user.kv.get("k"),
    "get at revision 0": lambda user: user.kv.get("k", revision=0),
    "get_many": lambda user: user.kv.get_many(["k"]),
    "ttl": lambda user: user.kv.ttl("k"),
    "range": lambda user: user.kv.range("k"),
    "scan": lambda user: user.kv.scan("k"),
    "count": lambda user: user.kv.count("k"),
    "sorted_range": lambda user: user.kv.sorted_range("k"),
    "ls": lambda user: user.kv.ls(),
    "history": lambda user: user.kv.history("k"),
    "leases": lambda user: user.kv.leases(),
    "observe": lambda user: user.kv.observe("k"),
    "txn that gets": lambda user: user.kv.txn(then=[ops.put("a", ""), ops.txn(otherwise=[ops.get("k")])]),
    "txn that compares": lambda user: user.kv.txn(compare=[ops.absent("k")]),
    "view": lambda user: user.kv.scoped("a/").with_timeout(60).typed(int).get("k"),
    "inner transact": lambda user: user.transact(lambda transaction: done(transaction.get("k"))),
    "inner transact that fails": failing_inner_work,
    "counter": lambda user: user.recipes.Counter(user.kv, "k").value(),
    "queue": lambda user: user.recipes.Queue(user.kv, "q").size(),
    "lock": lambda user: user.recipes.Lock(user.kv, "l").holder(),
    "election": lambda user: user.recipes.Election(user.kv, "e").leader(),
    "registration": lambda user: user.recipes.Registration.members(user.kv, "r"),
    "job": lambda user: user.recipes.PeriodicJob(user.kv, "j", period_s=60).last_run(),
    "refreshed cache": lambda user: entered(user.recipes.Cache(user.kv), lambda cache: cache.refreshed()),
}

HARMLESS = {
    "stale get": lambda user: user.kv.get("k", consistency="stale"),
    "stale get_many": lambda user: user.kv.get_many(["k"], consistency="stale"),
    "stale sorted_range": lambda user: user.kv.sorted_range("k", consistency="stale"),
    "past get": lambda user: user.kv.get("k", revision=user.revision),
    "past scan": lambda user: user.kv.scan("k", revision=user.revision),
    "past history": lambda user: user.kv.history("k", before=user.revision),
    "status": lambda user: user.kv.status(),
    "incr": lambda user: user.kv.incr("k"),
    "txn that writes": lambda user: user.kv.txn(compare=[ops.present("k")], then=[ops.delete("k")]),
    "attach": lambda user: user.kv.attach("k", None),
    "update": lambda user: user.kv.typed(int).update("k", abs),
    "conditional delete": lambda user: user.kv.typed(int).delete("k", expect=1),
    "inner transact": lambda user: user.transact(writing_inner_work),
    "lease": lambda user: entered(user.kv.lease()),
    "lock": refused_lock,
    "queue": claimed,
    "requeue": lambda user: user.recipes.Queue(user.kv, "q").requeue(1),
    "barrier": lambda user: entered(user.recipes.Barrier(user.kv, "b", 1)),
    "partitioner": lambda user: entered(user.recipes.Partitioner(user.kv, "p", ["a"])),
    "registration": lambda user: entered(user.recipes.Registration(user.kv, "r", "a")),
    "rate limiter": lambda user: user.recipes.RateLimiter(user.kv, "r", 5, 60).hit(cost=2),
    "cache": lambda user: entered(user.recipes.Cache(user.kv)),
    "settings": lambda user: entered(user.recipes.Settings(user.kv, "c/", Config), lambda one: one.update(rate=2)),
}


def writing_after(call, user):
    async def work(transaction):
        await done(call(user))
        transaction.put("written", "1")

    return work


@pytest.mark.parametrize("name", READS)
async def test_work_that_has_read_through_the_client_may_not_write(user, other, name):
    for view in user.kv, user.kv.typed(str):
        with pytest.raises(RuntimeError, match=r"not written: .* Use the transaction's `get` or `scan`"):
            await user.transact(writing_after(READS[name], user), view)
    assert not other.get("written")
    await user.transact(lambda _: done(READS[name](user)))


@pytest.mark.parametrize("name", HARMLESS)
async def test_work_may_write_after_a_call_that_is_complete_in_itself(user, other, name):
    user.revision = other.put("k", "1").revision
    await user.transact(writing_after(HARMLESS[name], user))
    assert other.get("written")


async def test_reads_through_another_client_and_after_the_work_do_not_count(user, other):
    for _ in range(2):
        await user.transact(writing_after(lambda _: other.get("k"), user))
        assert await done(user.kv.get("written"))


@pytest.mark.parametrize("is_started_by_work", [False, True])
async def test_the_read_of_a_task_counts_if_the_work_has_started_it(kv, is_started_by_work):
    is_working = asyncio.Event()

    async def read():
        await is_working.wait()
        await kv.get("k")

    async def work(transaction):
        is_working.set()
        await asyncio.gather(bystander, *([read()] if is_started_by_work else []))
        transaction.put("k", "v")

    bystander = asyncio.create_task(read())
    (outcome,) = await asyncio.gather(kv.transact(work), return_exceptions=True)
    assert isinstance(outcome, RuntimeError) == is_started_by_work


def test_another_thread_may_read_through_the_client_while_work_runs(other):
    meeting = threading.Barrier(2, timeout=60)

    def read():
        meeting.wait()
        other.get("k")
        meeting.wait()

    def work(transaction):
        meeting.wait()
        meeting.wait()
        transaction.put("k", "v")

    bystander = threading.Thread(target=read)
    bystander.start()
    other.transact(work)
    bystander.join()
    assert other.get("k")
