"""Rounds with `all_must_finish` through outages, lost keys and compactions."""

from __future__ import annotations

import asyncio
import gc
from contextlib import AsyncExitStack, asynccontextmanager
from random import Random

import pytest

from paxoskv import Barrier, connect, sync
from paxoskv.errors import BrokenBarrier, LeaseLost, Unavailable
from paxoskv.net import protocol
from tests.client.fake import FakeNode, apply_and_drop, drop, hold, refuse, serve
from tests.support import eventually

TTL_S = 6.0
TICK_S = 0.5
ROUND = b"name/.barrier/round"
LOSS = "the barrier 'name' was lost"


class Cluster:
    """A store whose leases age while it is up. Each client has a node of its own, so it can be cut off alone."""

    def __init__(self, template, stack):
        self.store, self.machine = template.store, template.store.machine
        self._template = template
        self.nodes = []
        self._stack = stack
        self._is_up = True

    async def add_node(self):
        self.nodes.append(node := FakeNode(store=self.store))
        node.features = self._template.features
        await node.start()
        self._stack.push_async_callback(node.stop)
        return node

    async def client(self):
        return await self._stack.enter_async_context(connect((await self.add_node()).endpoint))

    async def tick(self):
        while True:
            await asyncio.sleep(TICK_S)
            if self._is_up:
                self.store.pass_time(TICK_S)

    @asynccontextmanager
    async def outage(self):
        self._is_up = False
        async with cut_off(*self.nodes):
            yield
        self._is_up = True

    async def be_down(self, for_s=3 * TTL_S):
        async with self.outage():
            await asyncio.sleep(for_s)


@asynccontextmanager
async def cut_off(*nodes):
    for node in nodes:
        await node.stop()
    yield
    for node in nodes:
        await node.start()


@pytest.fixture
async def cluster(node):
    async with AsyncExitStack() as stack:
        cluster = Cluster(node, stack)
        ticking = asyncio.create_task(cluster.tick())
        yield cluster
        ticking.cancel()
        await asyncio.wait([ticking])


class Party:
    """Takes part in one round, in a task. Its work lasts until `end` is called."""

    def __init__(self, kv, parties=2, **options):
        self.is_inside = False
        self._work = asyncio.get_running_loop().create_future()
        self.outcome = asyncio.create_task(self._run(kv, parties, {"all_must_finish": True, "ttl_s": TTL_S} | options))

    def end(self, *, fails=False):
        self._work.set_result(fails)

    async def _run(self, kv, parties, options):
        try:
            async with Barrier(kv, "name", parties, **options):
                self.is_inside = True
                if await self._work:
                    raise KeyError
        except (BrokenBarrier, LeaseLost, KeyError) as error:
            return error
        return None


async def meet(cluster, **options):
    """Return two parties in their blocks. The first has arrived first, and uses the first node."""
    parties = []
    for _ in range(2):
        parties.append(Party(await cluster.client(), **options))
        await asyncio.sleep(0.1)
    assert all(party.is_inside for party in parties)
    return parties


async def outcomes(*parties):
    errors = await asyncio.wait_for(asyncio.gather(*(party.outcome for party in parties)), 20 * TTL_S)
    return [error and type(error) for error in errors]


async def finish(*parties):
    for party in parties:
        party.end()
    return await outcomes(*parties)


async def party_keys(kv):
    """Return the parties' entries in the order of arrival."""
    return sorted((entry for entry in (await kv.range("name/")).entries if entry.lease), key=lambda one: one.created)


async def compact(kv):
    await kv.put("other", "")
    await kv.compact((await kv.put("other", "")).revision)


async def test_a_round_survives_outages_while_its_parties_work(node, cluster, caplog):
    parties = await meet(cluster)
    for _ in range(3):
        await cluster.be_down()
        await asyncio.sleep(3 * TTL_S)
    assert await finish(*parties) == [None, None]
    assert cluster.machine.leases == cluster.machine.keys == 0
    assert LOSS not in caplog.text


@pytest.mark.parametrize("is_applied", [False, True])
@pytest.mark.parametrize("ttl_s", [TTL_S, 4 * TTL_S])
async def test_a_round_survives_an_outage_that_swallows_the_answer_to_an_entry(node, cluster, is_applied, ttl_s):
    def swallow(connection, request):
        cluster.nodes[1].always["acquire"] = hold
        if is_applied:
            cluster.store.apply(request[2])

    first, kv = Party(await cluster.client(), ttl_s=ttl_s), await cluster.client()
    await asyncio.sleep(1)
    cluster.nodes[1].always["acquire"] = swallow
    second = Party(kv, ttl_s=ttl_s)
    await asyncio.sleep(0.1)
    assert (cluster.nodes[1].always["acquire"], first.is_inside) == (hold, is_applied)
    async with cluster.outage():
        cluster.nodes[1].always.clear()
        await asyncio.sleep(2 * TTL_S)
    await asyncio.sleep(3 * ttl_s)
    if not is_applied:
        with pytest.raises(Unavailable):
            await outcomes(second)
        second = Party(kv, ttl_s=ttl_s)
        await eventually(lambda: first.is_inside and second.is_inside)
    assert await finish(first, second) == [None, None]
    assert cluster.machine.leases == cluster.machine.keys == 0


async def test_a_party_that_was_cut_off_at_its_entry_does_not_wait_for_the_round_that_it_has_broken(cluster):
    def swallow(connection, request):
        cluster.nodes[1].always["acquire"] = hold
        cluster.store.apply(request[2])

    first, kv = Party(await cluster.client()), await cluster.client()
    await asyncio.sleep(1)
    cluster.nodes[1].always["acquire"] = swallow
    second = Party(kv)
    await eventually(lambda: first.is_inside)
    async with cut_off(cluster.nodes[1]):
        cluster.nodes[1].always.clear()
        await asyncio.sleep(2 * TTL_S)
        assert await finish(first) == [BrokenBarrier]
    await asyncio.sleep(3 * TTL_S)
    assert second.outcome.done()
    with pytest.raises(Unavailable):
        await outcomes(second)


@pytest.mark.parametrize("all_must_finish", [False, True])
@pytest.mark.parametrize("rejoins", [False, True])
async def test_a_party_that_was_cut_off_before_it_read_the_line_notices_the_round_that_it_has_missed(
    cluster, kv, all_must_finish, rejoins
):
    def answer_and_fall_silent(connection, request):
        serve(connection, request)
        cluster.nodes[0].always |= {"range": hold, "sync": hold}

    missed = Party(await cluster.client(), all_must_finish=all_must_finish, party="a")
    if rejoins:
        await asyncio.sleep(1)
    cluster.nodes[0].always["acquire"] = answer_and_fall_silent
    if rejoins:
        await kv.revoke((await party_keys(kv))[0].lease)
    await asyncio.sleep(1)
    other = Party(kv, all_must_finish=all_must_finish)
    await eventually(lambda: other.is_inside)
    async with cut_off(cluster.nodes[0]):
        cluster.nodes[0].always.clear()
        await asyncio.sleep(2 * TTL_S)
        assert await finish(other) == [BrokenBarrier if all_must_finish else None]
    assert await outcomes(missed) == [LeaseLost]
    assert not await party_keys(kv)


@pytest.mark.parametrize("closes", [False, True])
async def test_the_wait_for_the_outcome_of_an_entry_ends_with_the_timeout_or_the_client(cluster, closes):
    kv = await cluster.client()
    cluster.nodes[0].always["acquire"] = hold
    party = Party(kv, timeout_s=None if closes else 3 * TTL_S)
    await asyncio.sleep(0.1)
    async with cluster.outage():
        await asyncio.sleep(2 * TTL_S)
        assert not party.outcome.done()
        if closes:
            await kv.close()
        with pytest.raises(Unavailable):
            await outcomes(party)


async def test_blocking_parties_with_names_survive_an_outage(cluster, kv):
    def party(endpoint, name):
        with (
            sync.connect(endpoint) as own,
            own.watch(key="finish") as orders,
            sync.Barrier(own, "name", 2, ttl_s=TTL_S, all_must_finish=True, party=name),
        ):
            orders.next()

    endpoint = (await cluster.add_node()).endpoint
    threads = [asyncio.create_task(asyncio.to_thread(party, endpoint, name)) for name in "ab"]
    await asyncio.sleep(1)
    await cluster.be_down()
    await asyncio.sleep(3 * TTL_S)
    await kv.put("finish", "")
    assert await asyncio.gather(*threads, return_exceptions=True) == [None, None]


async def test_a_namesake_waits_for_a_party_that_has_survived_an_outage(cluster, kv):
    first = Party(await cluster.client(), 1, party="a")
    await asyncio.sleep(1)
    await cluster.be_down()
    second = Party(kv, 1, party="a")
    await asyncio.sleep(3 * TTL_S)
    assert not second.is_inside
    assert await finish(first, second) == [None, None]


async def test_an_outage_still_takes_the_place_of_a_party_without_the_option(cluster):
    parties = await meet(cluster, all_must_finish=False)
    await cluster.be_down()
    await asyncio.sleep(3 * TTL_S)
    assert await finish(*parties) == [LeaseLost, LeaseLost]


@pytest.mark.parametrize("has_outage", [False, True])
@pytest.mark.parametrize("loss", ["revoked", "deleted"])
async def test_a_key_that_has_gone_is_not_put_again(cluster, kv, caplog, loss, has_outage):
    parties = await meet(cluster)
    ours, theirs = await party_keys(kv)
    async with cluster.outage() if has_outage else AsyncExitStack():
        await asyncio.sleep(3 * TTL_S)
        await (kv.revoke(ours.lease) if loss == "revoked" else kv.delete(ours.key))
    await asyncio.sleep(TTL_S)
    assert caplog.text.count(LOSS) == 1
    requests = len(cluster.nodes[0].payloads)
    await asyncio.sleep(3 * TTL_S)
    assert len(cluster.nodes[0].payloads) == requests
    assert await party_keys(kv) == [theirs]
    assert await finish(*parties) == [BrokenBarrier, BrokenBarrier]
    assert caplog.text.count(LOSS) == 1


async def test_a_party_that_alone_is_cut_off_breaks_the_round_and_logs_its_loss(cluster, caplog):
    parties = await meet(cluster)
    async with cut_off(cluster.nodes[0]):
        await asyncio.sleep(2 * TTL_S)
        ending = asyncio.create_task(finish(*parties))
        await asyncio.sleep(TTL_S)
    assert await ending == [BrokenBarrier, BrokenBarrier]
    assert caplog.text.count(LOSS) == 1


@pytest.mark.parametrize(("refusals", "expected"), [(1, None), (1000, BrokenBarrier)])
async def test_a_party_outlasts_a_refusal_after_an_outage_while_its_lease_does(cluster, caplog, refusals, expected):
    parties = await meet(cluster)
    async with cluster.outage():
        await asyncio.sleep(3 * TTL_S)
        cluster.nodes[0].plan["keep_alive"] += [refuse(protocol.DENIED)] * refusals
    await asyncio.sleep(3 * TTL_S)
    assert caplog.text.count(LOSS) == (expected is not None)
    assert await finish(*parties) == [expected] * 2


async def test_a_party_keeps_its_lease_while_its_last_write_has_to_wait(cluster):
    quick, slow = await meet(cluster)
    cluster.nodes[0].always["release"] = refuse(protocol.OVERLOADED, 100)
    quick.end()
    await asyncio.sleep(1)
    await cluster.be_down()
    await asyncio.sleep(3 * TTL_S)
    cluster.nodes[0].always.clear()
    slow.end()
    assert await outcomes(quick, slow) == [None, None]


async def test_a_party_that_raises_in_an_outage_does_not_return(cluster, kv):
    failed, alive = await meet(cluster)
    async with cluster.outage():
        await asyncio.sleep(2 * TTL_S)
        failed.end(fails=True)
        assert await outcomes(failed) == [KeyError]
    await asyncio.sleep(3 * TTL_S)
    assert len(await party_keys(kv)) == cluster.machine.leases == 1
    assert await finish(alive) == [BrokenBarrier]


@pytest.mark.parametrize("trouble", [hold, refuse(protocol.DENIED)])
async def test_closing_the_client_while_a_party_takes_its_lease_up_logs_nothing(cluster, caplog, trouble):
    kv = await cluster.client()
    await kv.lease(600).__aenter__()
    barrier = Barrier(kv, "name", 1, ttl_s=TTL_S, all_must_finish=True)
    await barrier.__aenter__()
    await cluster.be_down()
    cluster.nodes[0].always |= {"keep_alive": trouble, "revoke": hold}  # So closing takes a while.
    await asyncio.sleep(TTL_S / 2)
    assert cluster.nodes[0].received("keep_alive")
    caplog.clear()
    await kv.close()
    assert not caplog.records
    assert not [task for task in asyncio.all_tasks() if "barrier" in task.get_name()]


async def test_a_party_expires_once_its_thread_has_ended_and_nothing_refers_to_it(cluster, monkeypatch):
    monkeypatch.setattr("paxoskv.client.renewal.kept_lease.has_exited", lambda _: True)
    kv = await asyncio.to_thread(sync.connect, (await cluster.add_node()).endpoint)
    barrier = sync.Barrier(kv, "name", 1, ttl_s=TTL_S, all_must_finish=True)
    await asyncio.to_thread(barrier.__enter__)
    await cluster.be_down()
    await asyncio.sleep(3 * TTL_S)
    assert cluster.machine.leases == 1
    del barrier
    gc.collect()
    await asyncio.sleep(3 * TTL_S)
    assert cluster.machine.leases == 0
    await asyncio.to_thread(kv.close)


@pytest.mark.parametrize("fails", [False, True])
async def test_a_finished_party_watches_again_after_each_compaction(cluster, kv, fails):
    quick, slow = await meet(cluster)
    quick.end()
    for _ in range(2):
        await asyncio.sleep(TTL_S)
        async with cut_off(cluster.nodes[0]):
            await compact(kv)
    await asyncio.sleep(TTL_S)
    slow.end(fails=fails)
    assert await outcomes(quick, slow) == ([BrokenBarrier, KeyError] if fails else [None, None])
    assert "may be" not in str(quick.outcome.result())


async def test_a_finished_party_outlasts_an_outage_that_follows_a_compaction(cluster, kv):
    quick, slow = await meet(cluster)
    quick.end()
    await asyncio.sleep(1)
    async with cut_off(cluster.nodes[0]):
        await compact(kv)
        cluster.nodes[0].always["get"] = drop
    await asyncio.sleep(3 * TTL_S)
    cluster.nodes[0].always.clear()
    slow.end()
    assert await outcomes(quick, slow) == [None, None]


async def test_a_finished_party_finds_the_end_of_its_round_in_the_history_that_is_left(cluster, kv):
    quick, slow = await meet(cluster)
    quick.end()
    await asyncio.sleep(1)
    async with cut_off(cluster.nodes[0]):
        await compact(kv)
        assert await finish(slow) == [None]
        broken = Party(kv, 1)
        broken.end(fails=True)
        assert await outcomes(broken) == [KeyError]
        assert await finish(Party(kv, 1)) == [None]
    assert await outcomes(quick) == [None]


async def test_a_party_whose_round_ended_before_the_compaction_does_not_take_a_later_round_for_its_own(cluster, kv):
    quick, slow = await meet(cluster)
    quick.end()
    await asyncio.sleep(1)
    async with cut_off(cluster.nodes[0]):
        slow.end(fails=True)
        later = Party(kv, 1)
        await eventually(lambda: later.is_inside)
        await compact(kv)
        assert await finish(later) == [None]
    assert await outcomes(quick, slow) == [BrokenBarrier, KeyError]
    assert "may be broken: the end of its round is no longer in the history" in str(quick.outcome.result())


class RandomRound:
    """One round with random troubles. is_broken: a party has raised, or has lost its key before it was counted."""

    def __init__(self, cluster, admin, chance, parties):
        self._cluster, self._admin, self._chance = cluster, admin, chance
        self._working = dict(zip(parties, cluster.nodes, strict=True))
        self.is_broken = False

    async def run(self):
        troubles = [self._end_work, self._outage, self._compact, self._lose_answer] * 4
        troubles += [self._lose_key, self._cut_off_worker]
        while self._working:
            await self._chance.choice(troubles)()
            await asyncio.sleep(self._chance.choice([1.1, TTL_S, 2 * TTL_S]))

    async def _end_work(self):
        party = self._chance.choice(list(self._working))
        del self._working[party]
        fails = self._chance.random() < 0.07
        self.is_broken |= fails
        party.end(fails=fails)

    async def _outage(self):
        """The cluster comes back with a shorter history, as after a restart."""
        await asyncio.sleep(TTL_S)  # Each party renews its lease between two outages.
        async with self._cluster.outage():
            await asyncio.sleep(self._chance.uniform(0, 2 * TTL_S))
            if self._chance.random() < 0.3:
                await self._end_work()
            await asyncio.sleep(self._chance.uniform(0, 2 * TTL_S))
            if self._chance.random() < 0.5:
                await compact(self._admin)

    async def _compact(self):
        """The parties that no longer work miss a compaction, and perhaps the end of the round before or after it."""
        await asyncio.sleep(TTL_S)  # They have made their last writes.
        async with cut_off(*(node for node in self._cluster.nodes if node not in self._working.values())):
            for step in self._chance.sample([self._end_work, lambda: compact(self._admin)], 2):
                await step()
                await asyncio.sleep(2)
            if not self._working and self._chance.random() < 0.5:
                async with Barrier(self._admin, "name", 1, all_must_finish=True):  # a whole round, but not theirs
                    await compact(self._admin)

    async def _lose_answer(self):
        node = self._chance.choice(self._cluster.nodes)
        node.plan[self._chance.choice(["release", "keep_alive", "txn"])].append(apply_and_drop)

    async def _lose_key(self):
        await asyncio.sleep(TTL_S)  # Only those that still work have keys after this.
        if entries := await party_keys(self._admin):
            entry = self._chance.choice(entries)
            await self._chance.choice(
                [lambda: self._admin.delete(entry.key), lambda: self._admin.revoke(entry.lease)]
            )()
            self.is_broken = True

    async def _cut_off_worker(self):
        async with cut_off(self._chance.choice(list(self._working.values()))):
            await asyncio.sleep(2 * TTL_S)
        self.is_broken = True


@pytest.mark.parametrize("seed", range(40))
async def test_no_party_succeeds_in_a_broken_round_and_all_succeed_in_a_whole_one(cluster, kv, seed):
    chance = Random(seed)
    clients = [await cluster.client() for _ in range(chance.randint(2, 4))]
    for _ in range(2):
        parties = [Party(one, len(clients), party=chance.choice([None, f"p{at}"])) for at, one in enumerate(clients)]
        await asyncio.sleep(TTL_S)
        assert all(party.is_inside for party in parties)
        async with kv.watch(key=ROUND, puts=False) as removals:
            troubled = RandomRound(cluster, kv, chance, parties)
            await troubled.run()
            results = await outcomes(*parties)
            if troubled.is_broken:
                assert None not in results
            elif any(results):
                assert (await removals.next()).revision <= cluster.machine.compacted_revision
                assert all("may be broken" in str(party.outcome.result() or "may be broken") for party in parties)
        await asyncio.sleep(2 * TTL_S)
        assert not await party_keys(kv)
        assert cluster.machine.leases == 0
