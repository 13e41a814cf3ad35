"""Every recipe takes with one write and releases with one, records its process, and needs no watch while it holds."""

from __future__ import annotations

import asyncio
import os
import random
import socket
import time
from unittest.mock import AsyncMock

import pytest

from paxoskv import Barrier, Election, Lock, Partitioner, Queue, Registration, RWLock, Semaphore, connect, ops
from paxoskv.errors import (
    BadRequest,
    LeaseLost,
    LeaseNotFound,
    NoAnswer,
    NotHeld,
    OutcomeUnknown,
    PermissionDenied,
    Unavailable,
)
from paxoskv.kv import replies
from paxoskv.kv.command_schema import HOST_BYTES_MAX
from paxoskv.net import protocol
from paxoskv.recipes.base.wait_queue import next_change
from tests.client.fake import apply_and_drop, drop, hold, raw, refuse, reply, serve
from tests.support import eventually

PATIENCE_S = 30.0
TTL_S = 3600.0

LINES = {
    "lock": lambda kv: Lock(kv, "name", ttl_s=TTL_S),
    "lock in a view": lambda kv: Lock(kv.scoped("view/"), "name", ttl_s=TTL_S),
    "writer": lambda kv: RWLock(kv, "name", ttl_s=TTL_S).write(),
    "semaphore": lambda kv: Semaphore(kv, "name", 1, ttl_s=TTL_S),
    "election": lambda kv: Election(kv, "name", ttl_s=TTL_S),
}
RECIPES = LINES | {
    "barrier": lambda kv: Barrier(kv, "name", 1, ttl_s=TTL_S),
    "partitioner": lambda kv: Partitioner(kv, "name", ["a"], ttl_s=TTL_S),
    "registration": lambda kv: Registration(kv, "name", "10.0.0.7:80", ttl_s=TTL_S),
    "claim": lambda kv: Queue(kv, "name", ttl_s=TTL_S).claim(),
}


def requests_of(node):
    names = [name for name, _ in node.payloads if name not in ("open", "sync")]
    node.payloads.clear()
    return names


@pytest.mark.parametrize("make", LINES.values(), ids=LINES)
async def test_a_free_lock_costs_two_writes(node, kv, make):
    async with make(kv):
        pass
    assert requests_of(node) == ["acquire", "revoke"]


@pytest.mark.parametrize("make", LINES.values(), ids=LINES)
async def test_a_waiter_gets_its_turn_without_a_read(node, kv, other, make):
    async with make(other):
        waiting = asyncio.create_task(make(kv).acquire())
        await eventually(lambda: node.received("watch"), PATIENCE_S)
        assert not waiting.done()
    assert await waiting
    assert not node.received("range")


async def test_a_claim_costs_two_writes(node, kv):
    queue = Queue(kv, "name")
    await queue.put("job")
    requests_of(node)
    async with queue.claim():
        pass
    assert [name for name in requests_of(node) if name not in ("status", "await_item")] == ["acquire", "release"]
    assert (node.store.machine.leases, await queue.size()) == (0, 0)


async def test_a_claim_that_cannot_be_finished_leaves_no_lease(node, kv, other, unwatched):
    queue = Queue(kv, "name", ttl_s=TTL_S)
    await queue.put("job")
    with pytest.raises(LeaseLost):
        async with queue.claim():
            await other.delete_range("name/.queue/claims/")
    assert (node.store.machine.leases, await queue.size()) == (0, 1)


@pytest.mark.parametrize("make", RECIPES.values(), ids=RECIPES)
async def test_a_holder_records_its_process_and_takes_no_watch(node, kv, make):
    await Queue(kv, "name").put("job")
    machine = node.store.machine
    async with make(kv):
        [origin] = map(machine.origin, machine.lease_ids(0, 9))
        assert (origin.host.decode(), origin.process) == (socket.gethostname(), os.getpid())
        assert origin.since_ms / 1000 == pytest.approx(time.time(), abs=600)
        await asyncio.sleep(3)
        assert node.received("follow")
        assert not any(connection.watches for connection in node.connections)


async def test_many_locks_are_followed_together_and_again_on_a_new_connection(node, kv, other, monkeypatch):
    monkeypatch.setattr(protocol, "FOLLOWED_MAX", 20)
    locks = [Lock(kv, f"name/{number}", ttl_s=TTL_S) for number in range(50)]
    await asyncio.gather(*(lock.acquire() for lock in locks))
    await asyncio.sleep(0.5)
    assert len(node.received("follow")) == 3
    for connection in node.connections:
        connection.followed.clear()  # so that the notice is lost
    await other.delete(locks[7].key)
    node.cut()
    await asyncio.wait_for(locks[7].lost.wait(), 0.4)
    await asyncio.sleep(3)
    await other.delete(locks[49].key)
    await asyncio.wait_for(locks[49].lost.wait(), 0.1)
    assert [number for number, lock in enumerate(locks) if lock.is_lost] == [7, 49]
    assert not node.received("watch")


async def test_a_holder_leaves_a_node_that_stalls(trio):
    async with connect([one.endpoint for one in trio]) as kv, connect(trio[0].endpoint) as other:
        lock = Lock(kv, "name", ttl_s=TTL_S)
        await lock.acquire()
        trio[0].always["follow"] = hold
        await other.delete(lock.key)
        for one in trio:
            one.point_to(trio[1])
        await asyncio.wait_for(lock.lost.wait(), PATIENCE_S)


async def test_a_key_that_a_put_has_detached_is_held_until_it_is_deleted(kv, other):
    lock = Lock(kv, "name", ttl_s=TTL_S)
    await lock.acquire()
    await other.put(lock.key, "busy")
    await asyncio.sleep(3)
    assert lock.is_held
    await other.delete(lock.key)
    await asyncio.wait_for(lock.lost.wait(), 1)


async def test_a_waiter_whose_key_goes_with_the_holders_does_not_hold(node, kv, other):
    await Lock(other, "name").acquire()
    lock = Lock(kv, "name")
    waiting = asyncio.create_task(lock.acquire())
    await eventually(lambda: node.received("watch"), PATIENCE_S)
    deleted = await other.delete_range("name/", with_locks=True)
    assert await waiting
    assert lock.token > deleted.revision


@pytest.mark.parametrize("make", RECIPES.values(), ids=RECIPES)
async def test_a_refused_write_reaches_the_caller_and_leaves_nothing(node, kv, make):
    await Queue(kv, "name").put("job")
    node.always["acquire"] = refuse(protocol.BAD_REQUEST)
    with pytest.raises(BadRequest, match="scripted refusal"):
        await make(kv).__aenter__()
    assert (len(node.received("acquire")), len(node.received("grant")), node.store.machine.leases) == (1, 0, 0)


async def test_an_impossible_ttl_is_refused_and_slows_no_other_lock(node, kv):
    with pytest.raises(BadRequest, match="the TTL of a lease must be"):
        await Lock(kv, "name", ttl_s=0.001).acquire()
    requests_of(node)
    await Lock(kv, "name").acquire()
    assert requests_of(node) == ["acquire"]


@pytest.mark.parametrize(
    "wrong",
    [
        drop,
        apply_and_drop,
        raw(0, (1, 1), (0, 1, 1, 1, (None, 7))),
    ],
)
async def test_a_lock_is_taken_once_whatever_happens_to_its_first_write(node, kv, wrong):
    node.plan["acquire"].append(wrong)
    assert await Lock(kv, "name").acquire()
    assert (node.store.machine.leases, node.store.machine.keys) == (1, 1)


async def test_a_refusal_is_final_and_revokes_nothing(node, kv):
    node.always["acquire"] = reply(replies.DENIED)
    node.always["rivals"] = refuse(protocol.DENIED)
    with pytest.raises(PermissionDenied):
        await Lock(kv, "name").acquire()
    assert requests_of(node) == ["acquire", "rivals"]  # The denial may have been about the keys of the other classes.


@pytest.mark.parametrize("wrong", [refuse(protocol.UNAVAILABLE), drop, hold])
async def test_a_limited_wait_ends_without_an_answer(node, kv, wrong):
    node.always["acquire"] = wrong
    with pytest.raises(NoAnswer):
        await Lock(kv, "name").acquire(timeout_s=0.05)


@pytest.mark.parametrize("is_late", [False, True])
async def test_a_write_with_an_unknown_outcome_leaves_no_key(node, is_late):
    node.always["acquire"] = hold if is_late else apply_and_drop
    async with connect(node.endpoint, timeout_s=0.5) as kv:
        with pytest.raises(Unavailable, match="was not acquired"):
            await Lock(kv, "name", ttl_s=TTL_S).acquire()
        await asyncio.sleep(3)
        for _, request in node.held:  # copies that arrive after the revocation
            node.store.apply(request[2])
        assert (node.store.machine.leases, node.store.machine.keys) == (0, 0)


async def test_closing_the_client_revokes_a_lock_that_is_under_way(node):
    node.plan["acquire"].append(lambda connection, request: connection.node.store.apply(request[2]))
    async with connect(node.endpoint) as kv:
        acquiring = asyncio.create_task(Lock(kv, "name", ttl_s=TTL_S).acquire())
        await eventually(lambda: node.store.machine.leases, PATIENCE_S)
    await asyncio.gather(acquiring, return_exceptions=True)
    assert node.store.machine.leases == 0


async def test_no_renewal_overtakes_a_slow_grant(node, kv):
    node.plan["acquire"].append(hold)
    acquiring = asyncio.create_task((lock := Lock(kv, "name", ttl_s=1.5)).acquire())
    await asyncio.sleep(0.8)
    assert not node.received("keep_alive")
    node.release()
    await acquiring
    await asyncio.sleep(5)
    assert lock.is_held


async def test_numbers_of_leases_are_exact_in_json_and_differ_after_the_same_seed(node, kv, monkeypatch):
    monkeypatch.setattr(socket, "gethostname", lambda: "h" * 2 * HOST_BYTES_MAX)
    for name in "abcdefgh":
        random.seed(7)
        await Lock(kv, name).acquire()
    random.seed()
    leases = node.store.machine.lease_ids(0, 9)
    assert [1 << 52 <= lease < 1 << 53 for lease in leases] == [True] * 8
    assert {node.store.machine.origin(lease).host for lease in leases} == {b"h" * HOST_BYTES_MAX}


async def test_a_long_host_name_is_cut_by_its_bytes(node, kv, monkeypatch):
    monkeypatch.setattr(socket, "gethostname", lambda: "é" * HOST_BYTES_MAX)
    machine = node.store.machine
    async with Lock(kv, "name"):
        [origin] = map(machine.origin, machine.lease_ids(0, 9))
    assert len(origin.host) == HOST_BYTES_MAX


async def test_a_claim_in_a_view_is_finished_in_that_view(node, kv):
    queue = Queue(kv.scoped("view/"), "name")
    await queue.put("job")
    claim = queue.claim()
    async with claim:
        done = await claim.finish([ops.put("done", "yes"), read := ops.get("done")])
    assert (done.of(read).key, (await kv.get("view/done")).value) == (b"done", b"yes")
    assert (await queue.size(), node.store.machine.leases) == (0, 0)
    assert len(node.received("release")) == 1


async def test_a_consumer_that_loses_a_race_keeps_its_lease_for_the_next_item(node, kv):
    queue = Queue(kv, "name")
    for value in "12":
        await queue.put(value)
    items = await asyncio.gather(*(queue.claim(0).__aenter__() for _ in range(2)))
    assert (sorted(items), len(node.received("acquire")), node.store.machine.leases) == ([(1, b"1"), (2, b"2")], 2, 2)


async def test_a_lock_is_renewed_after_a_time_without_any(kv):
    lock = Lock(kv, "name", ttl_s=3)
    async with lock:
        pass
    await asyncio.sleep(5)
    async with lock:
        await asyncio.sleep(5)
        assert lock.is_held


async def test_a_refused_renewal_is_repeated_soon_but_not_at_once(node, kv):
    node.plan["keep_alive"] += [reply(replies.DENIED)] * 2
    async with Lock(kv, "name", ttl_s=30):
        await asyncio.sleep(11)
        assert len(node.received("keep_alive")) == 1
        await asyncio.sleep(3)
        assert len(node.received("keep_alive")) == 3


async def test_a_free_lock_that_expires_before_its_reply_arrives_is_taken_again(node, frozen):
    kv, clock = frozen

    def serve_and_expire(connection, request):
        serve(connection, request)
        node.store.pass_time(11)
        clock.now_s += 11

    node.plan["acquire"].append(serve_and_expire)
    lock = Lock(kv, "name", ttl_s=10)
    assert await lock.acquire()
    assert (lock.is_held, node.store.machine.keys) == (True, 1)


async def test_a_holder_that_had_to_wait_notices_the_deletion_of_its_key(node, other):
    async with connect(node.endpoint) as kv:
        lock = Lock(kv, "name", ttl_s=TTL_S)
        async with Lock(other, "name"):
            waiting = asyncio.create_task(lock.acquire(True))
            await asyncio.sleep(1)
        assert await waiting
        await asyncio.sleep(3)
        assert lock.is_held
        await other.delete(lock.key)
        await asyncio.wait_for(lock.lost.wait(), 1)


async def test_the_very_next_revision_ends_the_wait_for_a_change(kv):
    seen = await kv.put("name/a", "")
    await kv.delete("name/a")
    await asyncio.wait_for(next_change(kv, b"name/", seen.revision), 1)


async def test_blocks_that_have_released_early_leave_another_holder_alone(node, kv):
    semaphore = Semaphore(kv, "name", 3)

    async def release_early(stay_s):
        with pytest.raises(NotHeld):
            await hold_briefly(stay_s)

    async def hold_briefly(stay_s):
        async with semaphore:
            await semaphore.release()
            await asyncio.sleep(stay_s)

    await asyncio.create_task(semaphore.acquire())
    await asyncio.gather(release_early(1), release_early(2))
    assert node.store.machine.leases == 1


@pytest.mark.parametrize(
    ("answers", "existed"),
    [
        ([None], True),
        ([LeaseNotFound("gone")], False),
        ([OutcomeUnknown("no answer"), LeaseNotFound("gone")], True),
        ([PermissionDenied("not yours")], True),
    ],
)
async def test_a_revocation_reports_a_loss_only_if_no_attempt_can_have_ended_the_lease(
    kv, monkeypatch, answers, existed
):
    keeper = kv._state.keeper
    monkeypatch.setattr(keeper, "_write_revoke", AsyncMock(side_effect=answers))
    assert await keeper.revoke(7) is existed
