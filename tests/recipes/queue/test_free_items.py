"""How consumers find free items, and what that costs."""

import asyncio
from contextlib import nullcontext, suppress
from random import Random

import pytest

from paxoskv import aio
from paxoskv.aio import Queue
from paxoskv.client import internals_for_recipes, ops
from paxoskv.errors import NoAnswer, PermissionDenied
from paxoskv.net import protocol
from paxoskv.recipes.queue import consumer_memory, free_items
from paxoskv.recipes.queue.consumer_memory import ConsumerMemory, Detour, Hints
from tests.client import serving
from tests.client.fake import hold, refuse, serve
from tests.recipes.queue.queues import take

pytestmark = pytest.mark.usefixtures("unwatched")


@pytest.fixture
def short_pages(monkeypatch):
    monkeypatch.setattr(free_items, "_CLAIMS_MAX", 3)
    monkeypatch.setattr(free_items, "_SPARE_KEYS", 1)


def slowly(connection, request):
    asyncio.get_running_loop().call_later(0.002, serve, connection, request)


@pytest.mark.usefixtures("short_pages")
@pytest.mark.parametrize("seed", range(4))
async def test_a_lookup_overlooks_no_free_item_whatever_changes_between_its_reads(node, kv, other, monkeypatch, seed):
    random, keys, turn = Random(seed), Queue(kv, "name")._keys, asyncio.Lock()
    free, free_at = set(), {}

    async def change():
        number = random.choice(sorted(free)) if free and random.random() < 0.3 else random.randrange(1, 40)
        has_item, has_claim = random.choices([(True, True), (True, False), (False, False)], [6, 2, 2])[0]
        wanted = {keys.item(number): has_item, keys.claim(number): has_claim}
        done = await other.txn(then=[ops.put(key, "") if has else ops.delete(key) for key, has in wanted.items()])
        (free.add if has_item and not has_claim else free.discard)(number)
        free_at[done.revision] = set(free)
        return done.revision

    def disturbed(read):
        async def call(*arguments, **named):
            assert not named.get("revision")
            assert not named.get("continuation")
            await asyncio.sleep(random.choice([0, 0.001]))
            async with turn:
                if random.random() < 0.4:
                    await change()
                return await read(*arguments, **named)

        return call

    monkeypatch.setattr(kv, "range", disturbed(kv.range))
    monkeypatch.setattr(kv, "count", disturbed(kv.count))
    for _ in range(250):
        first = await change()
        found = await keys.free(1, Hints(claims=random.choice([0, 3, 40])))
        if isinstance(found, free_items.NoneFree):
            assert not free_at[found.revision]
        else:
            always = set.intersection(*(then for at, then in free_at.items() if at >= first))
            assert found <= min(always, default=found)


@pytest.mark.usefixtures("short_pages")
@pytest.mark.parametrize("page_bytes", [70, 1 << 20])
@pytest.mark.parametrize("free", [[], [1], [30], [2, 3, 11, 20], [9, 28, 29, 30]])
async def test_each_rank_names_its_own_item_even_if_pages_end_early(kv, monkeypatch, free, page_bytes):
    monkeypatch.setattr(serving, "PAGE_BYTES_MAX", page_bytes)
    keys = Queue(kv, "name")._keys
    await kv.put_many({keys.item(number): "" for number in range(1, 31)})
    done = await kv.put_many({keys.claim(number): "" for number in range(1, 31) if number not in free})
    for rank in range(1, 7):
        assert await keys.free(rank, Hints()) == max(free[:rank], default=free_items.NoneFree(done.revision))
        for passed in (1, 2, 9, 27, 30):
            later = [number for number in free if number > passed]
            assert await keys.free_on(Detour(passed, done.revision), rank) == max(later[:rank], default=None)


async def test_an_item_that_returns_ahead_of_many_delayed_ones_costs_six_reads(node, kv):
    keys = Queue(kv, "name")._keys
    await kv.put_all((keys.item(number), "") for number in range(1, 5002))
    await kv.put_all((keys.claim(number), "") for number in range(2, 5002))
    assert await keys.free(1, Hints(claims=5000)) == 1
    assert len(node.received("range")) == 6


async def test_a_claim_needs_one_lookup_among_few_claims_and_costs_no_more_among_very_many(node, kv):
    queue = Queue(kv, "name", ttl_s=600)  # so that no renewal is counted
    await asyncio.gather(*(queue.put("v") for _ in range(170)))
    costs = []
    for _ in range(160):
        before = len(node.payloads), node.told_keys
        await queue.claim().__aenter__()
        costs.append((len(node.payloads) - before[0], node.told_keys - before[1]))
    assert {requests for requests, _ in costs[:128]} == {3}
    assert len(set(costs[140:])) == 1, costs
    assert costs[-1][0] == 6


@pytest.mark.parametrize("how", ["claim", "get"])
async def test_idle_workers_with_a_timeout_write_about_as_much_as_those_without(node, kv, monkeypatch, how):
    monkeypatch.setattr(consumer_memory, "_RANDOM", Random(1))
    node.always |= dict.fromkeys(("range", "acquire", "txn"), slowly)

    async def work(name, timeout_s):
        async with aio.connect(node.endpoint) as own:
            while True:
                with suppress(TimeoutError):
                    await take(Queue(own, name), how, timeout_s)

    async def count_writes(name, timeout_s):
        workers = [asyncio.create_task(work(name, timeout_s)) for _ in range(20)]
        for _ in "learning", "measured":
            before = len(node.store.applied)
            for _ in range(15):
                await asyncio.sleep(1.137)
                await Queue(kv, name).put("x")
        count = len(node.store.applied) - before
        for worker in workers:
            worker.cancel()
        await asyncio.wait(workers)
        return count

    with_timeout = await count_writes("one", 1)
    assert with_timeout < 1.5 * await count_writes("two", None)
    assert with_timeout < 15 * 10


@pytest.mark.parametrize("how", ["claim", "get"])
async def test_a_worker_that_backs_off_takes_a_free_item_at_its_timeout_and_the_next_at_once(kv, monkeypatch, how):
    monkeypatch.setattr(consumer_memory._RANDOM, "random", lambda: 1.0)
    queue, clock = Queue(kv, "name"), asyncio.get_running_loop().time
    internals_for_recipes.shared(kv, ConsumerMemory).keep(queue._keys.items, Hints(backoff_s=1.0))
    for expected_s in (0.5, 0.1):
        began_s, taking = clock(), asyncio.create_task(take(queue, how, 0.5))
        await asyncio.sleep(0.1)
        await queue.put("x")
        assert await taking == b"x"
        assert clock() - began_s == pytest.approx(expected_s, abs=0.05)


def test_a_client_forgets_the_hints_of_the_queue_that_it_has_not_used_for_longest(monkeypatch):
    monkeypatch.setattr(consumer_memory, "HINTS_MAX", 3)
    memory = ConsumerMemory()
    for claims, queue in enumerate([b"a", b"b", b"a", b"c"], 1):
        memory.keep(queue, Hints(claims=claims))
    assert [memory.take(queue).claims for queue in (b"a", b"a", b"a", b"b", b"c")] == [3, 1, 0, 0, 4]
    assert not memory._by_queue


@pytest.mark.parametrize("how", ["claim", "get"])
@pytest.mark.parametrize(("races", "cause"), [(100, "other consumers were faster"), (1, "no node answered")])
async def test_an_error_after_lost_races_names_its_true_cause(node, kv, other, monkeypatch, how, races, cause):
    queue = Queue(kv, "name")
    await asyncio.gather(*(queue.put("x") for _ in range(100)))
    free, left = queue._keys.free, iter(range(races, 0, -1))

    async def overtaken(*arguments):
        if not next(left, 0):
            node.always["range"] = hold
        number = await free(*arguments)
        await other.put(queue._keys.claim(number), "")
        await asyncio.sleep(0.13)
        return number

    monkeypatch.setattr(queue._keys, "free", overtaken)
    with pytest.raises(NoAnswer, match=cause):
        await take(queue, how, 0)
    assert internals_for_recipes.is_down(kv) == (races == 1)


@pytest.mark.parametrize("how", ["get", "claim"])
async def test_a_role_may_allow_the_claims_and_the_items_separately(node, kv, how):
    queue = Queue(kv, "name")

    def within_one_directory(connection, request):
        spans_both = queue._keys.claims in request and protocol.prefix_end(queue._keys.items) in request
        denied.append(spans_both)
        (refuse(protocol.DENIED) if spans_both else serve)(connection, request)

    denied = []
    node.plan["range"] += [within_one_directory] * 20
    await queue.put("1")
    assert await take(queue, how, 0) == b"1"
    with pytest.raises(TimeoutError):
        await take(queue, how, 0)
    assert denied.count(True) == 1, "each refusal is a line in the audit log"


async def test_a_role_that_was_taken_away_for_a_while_leaves_no_hint(node, kv):
    keys, hints = Queue(kv, "name")._keys, Hints()
    node.plan["range"] += [refuse(protocol.DENIED)] * 2
    with pytest.raises(PermissionDenied):
        await keys.free(1, hints)
    assert hints == Hints()


@pytest.mark.parametrize("may_watch", [False, True])
async def test_only_an_event_makes_a_consumer_forget_the_refusal_of_its_role(node, kv, may_watch):
    queue = Queue(kv, "name")
    node.plan["range"].append(refuse(protocol.DENIED))
    if not may_watch:
        node.plan["watch"].append(refuse(protocol.DENIED))
    getting = asyncio.create_task(queue.get(5))
    await asyncio.sleep(1)
    await queue.put("1")
    with nullcontext() if may_watch else pytest.raises(PermissionDenied):
        assert await getting == b"1"
    assert internals_for_recipes.shared(kv, ConsumerMemory).take(queue._keys.items).may_read_both == may_watch
