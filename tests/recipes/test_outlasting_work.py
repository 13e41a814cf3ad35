"""Closing a client frees nothing that running work uses. The end of that work frees it. Both clients are tested."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from typing import Any

import pytest

from paxoskv import (
    Barrier,
    ClientClosed,
    Election,
    LeaseLost,
    Lock,
    OutcomeUnknown,
    Partitioner,
    PeriodicJob,
    Queue,
    Unavailable,
    aio,
    sync,
)
from paxoskv.client.renewal.leases_in_use import GIVE_UP_S
from tests.client.fake import FakeNode, hold
from tests.support import eventually
from tests.virtual_time import suspend

pytestmark = pytest.mark.core

YEARLY = {"cron": "@yearly"}
TTL_S = 10

BLOCKS = {
    "lock": lambda recipes, kv: recipes.Lock(kv, "name"),
    "lock that is taken again": lambda recipes, kv: recipes.Lock(kv, "name"),
    "reader": lambda recipes, kv: recipes.RWLock(kv, "name").read(),
    "writer": lambda recipes, kv: recipes.RWLock(kv, "name").write(),
    "semaphore": lambda recipes, kv: recipes.Semaphore(kv, "name", 1),
    "election": lambda recipes, kv: recipes.Election(kv, "name"),
    "job": lambda recipes, kv: recipes.PeriodicJob(kv, "name", **YEARLY),
    "claim": lambda recipes, kv: recipes.Queue(kv, "name").claim(),
    "party": lambda recipes, kv: recipes.Barrier(kv, "name", 1),
    "party that may fail": lambda recipes, kv: recipes.Barrier(kv, "name", 1, all_must_finish=False),
    "parts": lambda recipes, kv: recipes.Partitioner(kv, "name", ["a"]),
}
KINDS = [*BLOCKS, "lead", "run", "run_forever", "scheduler"]
PARTIES = ["party", "party that may fail"]
ERRORS = (
    dict.fromkeys(["claim", *PARTIES], ClientClosed)
    | {"run": Unavailable}
    | dict.fromkeys(["parts", "lead", "run_forever", "scheduler"])
)
"""What each kind raises after its client was closed, if not LeaseLost."""


def now_s() -> float:
    return asyncio.get_running_loop().time()


class Program:
    """Works under a recipe of the asyncio client, and is slow to stop: its work goes on until `finish`."""

    recipes: Any = aio

    def __init__(self, kv: Any) -> None:
        self.kv = kv
        self.recipe: Any = None
        self.starts = 0
        self._may_end = asyncio.Event()

    async def begin(self, kind: str) -> None:
        """Return once the work runs."""
        self._task = asyncio.create_task(self._run(kind))
        await eventually(lambda: self.starts)

    async def finish(self) -> type[Exception] | None:
        """Let the work end, and return the class of the error that the recipe raises."""
        self._may_end.set()
        await asyncio.wait([self._task])
        return self._task.exception() and type(self._task.exception())

    async def call(self, method: Callable[[], Any]) -> Any:
        return await method()

    async def work(self) -> None:
        self.starts += 1
        while not self._may_end.is_set():
            with suppress(asyncio.CancelledError):
                await self._may_end.wait()
        self._may_end.clear()

    async def _run(self, kind: str) -> None:
        self.recipe = recipe = self._create(kind)
        if kind == "scheduler":
            await self._scheduler.run_forever()
        elif kind not in BLOCKS:
            await getattr(recipe, kind)(self.work)
        else:
            async with recipe:
                if kind == "parts":
                    await recipe.share()
                elif kind == "lock that is taken again":
                    await recipe.release()
                    await recipe.acquire()
                await self.work()

    def _create(self, kind: str) -> Any:
        if kind != "scheduler":
            return BLOCKS.get(kind, BLOCKS["election" if kind == "lead" else "job"])(self.recipes, self.kv)
        self._scheduler = self.recipes.Scheduler(self.kv, stop_timeout_s=0)
        self._scheduler.job("name", **YEARLY)(self.work)
        return self._scheduler["name"]


class BlockingProgram(Program):
    """The same with the blocking client."""

    recipes = sync

    async def call(self, method: Callable[[], Any]) -> Any:
        return await asyncio.to_thread(method)

    def work(self) -> None:
        self.kv._thread.call(super().work())  # Only a wait in a call lets the virtual time pass.

    async def _run(self, kind: str) -> None:
        await asyncio.to_thread(self._run_here, kind)

    def _run_here(self, kind: str) -> None:
        self.recipe = recipe = self._create(kind)
        if kind == "scheduler":
            self._scheduler.run_forever()
        elif kind not in BLOCKS:
            getattr(recipe, kind)(self.work)
        else:
            with recipe:
                if kind == "parts":
                    recipe.share()
                elif kind == "lock that is taken again":
                    recipe.release()
                    recipe.acquire()
                self.work()


@pytest.fixture(params=["asyncio", "blocking"])
async def program(request, node: FakeNode, other) -> AsyncIterator[Program]:
    """A program with an open client. The queue has an item, and the job is due."""
    await Queue(other, "name").put("item")
    await PeriodicJob(other, "name", **YEARLY).reset()
    kind = Program if request.param == "asyncio" else BlockingProgram
    program = kind(kind.recipes.connect(node.endpoint))
    await program.call(program.kv.open)
    yield program
    program._may_end.set()
    await program.call(program.kv.close)


@pytest.mark.parametrize("kind", KINDS)
async def test_closing_tells_the_work_and_only_its_end_frees_what_it_holds(node, other, program, kind):
    await program.begin(kind)
    await program.call(program.kv.close)
    await asyncio.sleep(TTL_S / 2)
    assert node.store.machine.leases == 1
    # A run that has seen the loss would raise that instead. The others cannot tell another task of a loss.
    if kind not in ("run", "lock that is taken again", *PARTIES):
        assert program.recipe.is_lost
    is_cancelled = kind == "run" and program.recipes is aio
    assert await program.finish() is (LeaseLost if is_cancelled else ERRORS.get(kind, LeaseLost))
    await eventually(lambda: not node.store.machine.leases, GIVE_UP_S)
    job = PeriodicJob(other, "name", **YEARLY)
    assert (await Queue(other, "name").size(), await job.is_done(job.period), program.starts) == (1, False, 1)


@pytest.mark.parametrize("kind", [kind for kind in KINDS if kind != "scheduler"])
async def test_closing_does_not_wait_and_the_lease_of_work_that_goes_on_expires(node, program, kind):
    await program.begin(kind)
    began_s = now_s()
    await program.call(program.kv.close)
    assert (now_s() - began_s, node.store.machine.leases) == (pytest.approx(0, abs=0.01), 1)
    await asyncio.sleep(TTL_S)
    node.store.pass_time(TTL_S + 1)
    assert (node.store.machine.leases, node.received("keep_alive")) == (0, [])
    await program.finish()


@pytest.mark.parametrize("trouble", ["stopped", "silent"])
@pytest.mark.parametrize("kind", ["lock", "claim", "lead", "run"])
async def test_a_node_that_is_gone_delays_the_end_by_a_second(node, program, kind, trouble):
    await program.begin(kind)
    await program.call(program.kv.close)
    if trouble == "stopped":
        await node.stop()
    node.always["revoke"] = hold
    began_s = now_s()
    await program.finish()
    assert now_s() - began_s == pytest.approx(GIVE_UP_S, abs=0.01)


async def test_closing_frees_a_lock_that_is_held_outside_a_block(node, program):
    await program.call(program.recipes.Lock(program.kv, "outside").acquire)
    await program.begin("lock")
    await program.call(program.kv.close)
    assert node.store.machine.leases == 1
    await program.finish()
    assert node.store.machine.leases == 0


async def test_work_that_uses_its_closed_client_is_told_the_remedy(program):
    await program.begin("lock")
    await program.call(program.kv.close)
    for call in (lambda: program.kv.get("k"), program.recipes.Lock(program.kv, "other").acquire):
        with pytest.raises(RuntimeError, match="the client is closed: call `open`"):
            await program.call(call)
    await program.finish()


async def test_a_client_that_was_opened_again_leaves_the_lock_to_its_block_too(node, program):
    await program.begin("lock")
    for step in (program.kv.close, program.kv.open, program.kv.close, program.kv.open):
        await program.call(step)
    assert node.store.machine.leases == 1
    assert (await program.finish(), node.store.machine.leases) == (LeaseLost, 0)


@pytest.mark.parametrize("call", ["resign", "release"])
async def test_resigning_during_lead_tells_the_work_and_only_its_end_frees_the_term(other, program, caplog, call):
    await program.begin("lead")
    successor = Election(other, "name")
    campaign = asyncio.create_task(successor.campaign())
    await program.call(getattr(program.recipe, call))
    with pytest.raises(LeaseLost, match="its leader has resigned"):
        await program.call(getattr(program.recipe, call))
    await asyncio.sleep(TTL_S / 2)
    assert (program.recipe.lost.is_set(), campaign.done()) == (True, False)
    program._may_end.set()
    assert await asyncio.wait_for(campaign, GIVE_UP_S)
    await successor.resign()
    await eventually(lambda: program.starts == 2)
    assert (await program.finish(), [line for line in caplog.messages if "returned at once" not in line]) == (None, [])


async def test_the_term_of_a_leader_that_has_resigned_but_never_stops_expires(node, program):
    await program.begin("lead")
    await program.call(program.recipe.resign)
    await asyncio.sleep(TTL_S)
    assert (node.store.machine.leases, node.received("keep_alive")) == (1, [])
    await program.call(program.kv.close)
    assert (await program.finish(), node.store.machine.leases) == (None, 0)


async def test_a_candidate_can_still_resign_at_once_without_lead(node, kv):
    election = Election(kv, "name")
    await election.campaign()
    await election.resign()
    assert node.store.machine.leases == 0


async def test_a_member_that_has_taken_up_its_lease_again_keeps_its_parts_too(node, kv):
    async with Partitioner(kv, "name", ["a"]) as parts:
        await parts.share()
        suspend(2 * TTL_S)
        assert (parts.is_lost, await parts.share()) == (True, ["a"])
        await kv.close()
        assert (len(node.received("acquire")), node.store.machine.leases) == (1, 1)
    assert (node.store.machine.leases, bool(kv._state.keeper.in_use)) == (0, False)


async def test_a_party_that_has_taken_up_its_lease_again_stays_in_its_round_too(node, kv):
    with suppress(RuntimeError):
        async with Barrier(kv, "name", 1):
            suspend(2 * TTL_S)
            await asyncio.sleep(TTL_S)
            await kv.close()
            leases = node.store.machine.leases
    assert (leases, node.store.machine.leases, bool(kv._state.keeper.in_use)) == (1, 0, False)


async def hold_until(kv: aio.Client, name: str, may_end: asyncio.Event | None = None) -> None:
    """Hold a lock in a block until the event is set, or by default until the lock is lost."""
    with suppress(LeaseLost):
        async with Lock(kv, name) as lock:
            await (may_end or lock.lost).wait()


async def test_work_that_stops_at_once_is_released_when_close_returns(node, kv):
    holding = asyncio.create_task(hold_until(kv, "name"))
    await eventually(lambda: node.store.machine.keys)
    await kv.close()
    assert node.store.machine.leases == 0
    await holding


async def test_blocks_that_end_together_share_one_connection(node, kv):
    may_end = asyncio.Event()
    holding = asyncio.gather(*(hold_until(kv, f"name{number}", may_end) for number in range(50)))
    await eventually(lambda: node.store.machine.keys == 50)
    await kv.close()
    may_end.set()
    await holding
    assert (node.store.machine.leases, node.accepted, node.store.machine.sessions) == (0, 2, 0)
    assert asyncio.all_tasks() == {asyncio.current_task()}


async def test_nested_blocks_wait_only_once_for_a_stopped_node(node, kv):
    with suppress(LeaseLost):
        async with Lock(kv, "a"), Lock(kv, "b"), Lock(kv, "c"):
            await kv.close()
            await node.stop()
            began_s = now_s()
    assert now_s() - began_s == pytest.approx(GIVE_UP_S, abs=0.01)


@pytest.mark.parametrize("turns", [1, 2, 5, 10, 20])
async def test_the_release_survives_the_end_of_the_event_loop_which_cancels_all_tasks(node, kv, turns):
    may_end = asyncio.Event()
    holding = asyncio.create_task(hold_until(kv, "name", may_end))
    await eventually(lambda: node.store.machine.keys)
    await kv.close()
    may_end.set()
    for _ in range(turns):
        await asyncio.sleep(0)
    for task in asyncio.all_tasks() - {asyncio.current_task()}:
        task.cancel()
    await asyncio.wait([holding])
    assert (holding.cancelled(), node.store.machine.leases) == (True, 0)


async def test_an_unanswered_write_of_the_work_cannot_follow_the_release(node, kv, other):
    with suppress(LeaseLost):
        async with Lock(kv, "name"):
            node.always["put"] = node.always["close"] = hold
            with pytest.raises(OutcomeUnknown):
                await kv.put("data", "stale")
            await kv.close()
            node.always.clear()
    node.store.apply(node.held[0][1][2])
    assert (node.store.machine.leases, (await other.get("data")).value) == (0, None)


async def test_the_release_finds_another_node(trio):
    with suppress(LeaseLost):
        async with aio.connect([one.endpoint for one in trio]) as kv, Lock(kv, "name"):
            await kv.close()
            await trio[0].stop()
    assert trio[1].store.machine.leases == 0


async def test_nothing_is_revoked_in_another_cluster_at_the_same_address(node, kv):
    with suppress(LeaseLost):
        async with Lock(kv, "name"):
            await kv.close()
            node.cluster = "c2"
    assert node.received("revoke") == []
