"""A registration through outages, with a changing value, and with a key that somebody else has written."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from copy import copy
from random import Random

import pytest

from paxoskv import Lock, Registration, connect
from paxoskv.errors import BadRequest, LeaseLost, OutcomeUnknown, PermissionDenied
from paxoskv.net import protocol
from tests.client.fake import apply_and_drop, drop, hold, refuse, serve
from tests.support import eventually

PATIENCE_S = 60.0
TTL_S = 3.0
TOO_LARGE = bytes(2 << 20)


async def values(kv):
    return [entry.value for entry in await Registration.members(kv, "web")]


async def listed(kv, *expected):
    async def is_so():
        return await values(kv) == list(expected)

    await eventually(is_so, PATIENCE_S)


async def outage(node):
    """Stop the node for much longer than the TTL. Leases do not age meanwhile."""
    await node.stop()
    await asyncio.sleep(3 * TTL_S)
    await node.start()


async def test_an_outage_changes_nothing_in_the_list_although_a_lock_stays_lost(node, kv, caplog):
    lock = Lock(kv, "name", ttl_s=TTL_S)
    await lock.acquire()
    async with Registration(kv, "web", "me", ttl_s=TTL_S):
        before = await Registration.members(kv, "web")
        for _ in range(2):
            await outage(node)
            for _ in range(20):  # The lease lasts only if it is renewed again.
                await asyncio.sleep(TTL_S / 2)
                node.store.pass_time(TTL_S / 4)
        assert await Registration.members(kv, "web") == before
        assert lock.is_lost
    assert node.store.machine.leases == node.store.machine.keys == 0
    told = [line for line in caplog.messages if "registration" in line]
    assert ["cannot renew its lease, and keeps trying" in line for line in told] == [True, True]
    with pytest.raises(LeaseLost):
        await lock.release()


@pytest.mark.parametrize("gone", ["key", "lease"])
async def test_it_registers_anew_if_its_key_or_lease_went_while_it_was_cut_off(node, kv, gone):
    async with Registration(kv, "web", "me", ttl_s=TTL_S) as registration:
        (before,) = await Registration.members(kv, "web")
        node.always["keep_alive"] = node.always["follow"] = refuse(protocol.UNAVAILABLE)
        await asyncio.sleep(2 * TTL_S)
        await (kv.delete(registration.key) if gone == "key" else kv.revoke(before.lease))
        node.always.clear()
        await listed(kv, b"me")
        assert node.store.machine.leases == 1


async def test_a_new_value_keeps_its_lease_and_is_used_for_every_later_listing(node, kv):
    async with Registration(kv, "web", "starting") as registration:
        (before,) = await Registration.members(kv, "web")
        await registration.update("ready")
        (after,) = await Registration.members(kv, "web")
        assert (after.value, after.lease, after.created) == (b"ready", before.lease, before.created)
        await kv.delete(registration.key)
        await listed(kv, b"ready")
    assert node.store.machine.leases == node.store.machine.keys == 0


@pytest.mark.parametrize("gone", ["key", "lease"])
async def test_an_update_that_finds_the_instance_unlisted_lists_only_the_new_value(node, kv, gone):
    node.always["follow"] = hold
    async with Registration(kv, "web", "ready") as registration:
        (entry,) = await Registration.members(kv, "web")
        await (kv.delete(entry.key) if gone == "key" else kv.revoke(entry.lease))
        await registration.update("draining")
        assert [(one.value, one.version) for one in await Registration.members(kv, "web")] == [(b"draining", 1)]


@pytest.mark.parametrize("seed", range(10))
async def test_the_last_of_overlapping_updates_wins_through_any_mishap(node, kv, seed):
    random = Random(seed)
    for name in ("put", "acquire"):
        mishaps = [serve, serve, drop, apply_and_drop, hold, refuse(protocol.OUTCOME_UNKNOWN)]
        node.plan[name].extend([serve, *random.choices(mishaps, k=8)])
    async with Registration(kv.with_timeout(1), "web", "first") as registration:
        calls = []
        for number in range(30):
            calls.append(asyncio.create_task(registration.update(str(number))))
            await asyncio.sleep(random.choice([0, 0, 0.01, 0.7]))
            if random.random() < 0.2:
                random.choice(calls).cancel()
            if random.random() < 0.1:
                await kv.delete(registration.key)
        for end in await asyncio.gather(*calls, return_exceptions=True):
            assert end is None or isinstance(end, OutcomeUnknown | asyncio.CancelledError)
        await asyncio.sleep(PATIENCE_S)
        for _, request in node.held:  # late copies, as after a failover
            node.store.apply(request[2])
        await asyncio.sleep(PATIENCE_S)
        assert await values(kv) == [b"29"]
        await kv.delete(registration.key)
        await listed(kv, b"29")


async def test_an_unanswered_update_cannot_overwrite_a_later_one(node, kv):
    """A slow write of the same client keeps the session from acknowledging the unanswered one."""
    async with Registration(kv.with_timeout(1), "web", "first") as registration:
        node.always["delete"] = node.always["put"] = hold
        slow = asyncio.create_task(kv.with_timeout(PATIENCE_S).delete("other"))
        with pytest.raises(OutcomeUnknown):
            await registration.update("older")
        await asyncio.sleep(0.1)
        late = [request[2] for _, request in node.held if b"older" in request[2]]
        del node.always["put"]
        with suppress(OutcomeUnknown):
            await registration.update("newer")
        node.store.apply(late[0])
        node.always.clear()
        node.cut()
        await slow
        await listed(kv, b"newer")


async def test_an_update_in_an_outage_times_out_and_is_listed_afterwards(node, kv):
    async with Registration(kv, "web", "ready", ttl_s=TTL_S) as registration:
        await node.stop()
        for value in ("busy", "draining"):
            with pytest.raises(OutcomeUnknown, match="could not list its new value in 5 s, and keeps trying"):
                await registration.update(value)
        await node.start()
        await listed(kv, b"draining")


@pytest.mark.parametrize("is_listed", [True, False])
async def test_a_value_that_is_too_large_changes_nothing(kv, is_listed):
    async with Registration(kv, "web", "first", wait=is_listed) as registration:
        fits, refused = await asyncio.gather(*map(registration.update, ("second", TOO_LARGE)), return_exceptions=True)
        assert (fits, isinstance(refused, BadRequest)) == (None, True)
        assert await values(kv) == [b"second"]
        await kv.delete(registration.key)
        await listed(kv, b"second")


async def test_a_refused_update_raises_at_once_and_is_listed_when_access_returns(node, kv):
    async with Registration(kv, "web", "ready") as registration:
        node.always["put"] = refuse(protocol.DENIED)
        with pytest.raises(PermissionDenied):
            await asyncio.wait_for(registration.update("draining"), 1)
        node.always.clear()
        await listed(kv, b"draining")


async def test_a_user_who_may_only_write_can_update(node, kv):
    async with Registration(kv, "web", "ready") as registration:
        for needs_to_read in ("put_with", "txn", "get"):
            node.always[needs_to_read] = refuse(protocol.DENIED)
        await registration.update("draining")
        assert await values(kv) == [b"draining"]


async def test_an_update_needs_the_block_and_ends_with_it(node, kv):
    registration = Registration(kv, "web", "me")
    with pytest.raises(RuntimeError, match="not entered"):
        await registration.update("early")
    async with registration:
        with pytest.raises(TypeError, match="value must be str or bytes"):
            await registration.update(7)
        node.plan["put"].append(hold)
        updating = asyncio.create_task(registration.update("last"))
        await eventually(lambda: node.held, PATIENCE_S)
    with pytest.raises(OutcomeUnknown, match="has ended"):
        await updating
    node.release()
    assert await values(kv) == []
    with pytest.raises(RuntimeError, match="not entered"):
        await registration.update("late")


async def test_without_wait_it_starts_in_an_outage_and_is_listed_afterwards(node, caplog):
    await node.stop()
    async with connect(node.endpoint, wait=False) as kv:
        began_s = asyncio.get_running_loop().time()
        async with Registration(kv, "web", "me", wait=False):
            assert asyncio.get_running_loop().time() - began_s < 0.1
            async with Registration(kv, "web", "gone before the cluster returns", wait=False):
                await asyncio.sleep(12)
            await node.start()
            await asyncio.sleep(PATIENCE_S)
            assert await values(kv) == [b"me"]
            assert node.store.machine.leases == 1
    assert caplog.text.count("cannot be listed yet, and keeps trying") == 2


async def test_without_wait_a_mistake_is_still_reported(node, kv, caplog):
    with pytest.raises(RuntimeError):
        await Registration(connect(node.endpoint), "web", "me", wait=False).__aenter__()
    with pytest.raises(BadRequest, match="time to live"):
        await Registration(kv, "web", "me", ttl_s=0, wait=False).__aenter__()
    with pytest.raises(BadRequest):
        async with Registration(kv, "web", TOO_LARGE, wait=False):
            await asyncio.sleep(10)
    assert caplog.text.count("cannot be listed yet") == 1


@pytest.mark.parametrize("delay_s", [0, 10])
async def test_leaving_deletes_a_key_that_a_put_has_detached(node, kv, other, delay_s):
    async with Registration(kv, "web", "me") as registration:
        await other.put(registration.key, "by hand")
        await asyncio.sleep(delay_s)
        assert await values(kv) == [b"by hand"]
    assert node.store.machine.leases == node.store.machine.keys == 0


@pytest.mark.parametrize("delay_s", [0, 3 * TTL_S])
async def test_a_detached_key_is_deleted_after_an_outage_in_which_the_instance_has_left(node, kv, delay_s):
    async with Registration(kv, "web", "me", ttl_s=TTL_S) as registration:
        await kv.put(registration.key, "by hand")
        await node.stop()
        await asyncio.sleep(delay_s)
    await outage(node)
    await listed(kv)


async def test_a_detached_key_is_deleted_although_leaving_is_cancelled_again_and_again(node, kv):
    async def serve_for_ever():
        async with Registration(kv, "web", "me") as registration:
            await kv.put(registration.key, "by hand")
            await asyncio.Event().wait()

    serving = asyncio.create_task(serve_for_ever())
    await listed(kv, b"by hand")
    while serving.cancel():  # noqa: ASYNC110 - anyio cancels in every turn of the loop
        await asyncio.sleep(0)
    await listed(kv)
    assert node.store.machine.leases == 0


async def test_leaving_raises_nothing_if_the_client_was_closed_between_two_listings(node, kv, other):
    async with Registration(kv, "web", "me") as registration:
        node.always["revoke"] = hold
        await other.delete(registration.key)
        await eventually(lambda: node.held, PATIENCE_S)
        await kv.close()
    assert await values(other) == []


async def test_copies_of_a_process_that_enter_one_registration_are_each_listed(kv):
    registration = Registration(kv, "web", "address")
    async with copy(registration), copy(registration):
        assert await values(kv) == [b"address", b"address"]
