"""What runs for a program's lifetime comes back after its access does, or ends with an error that its user sees."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

import pytest

from paxoskv import Cache, Election, Registration, Scheduler, Settings, connect
from paxoskv.errors import CertificateRefused, LoginFailed, Unavailable
from paxoskv.net import protocol
from tests.client.fake import refuse
from tests.client.mishaps import Door
from tests.support import eventually

PATIENCE_S = 30.0
TTL_S = 3.0

each_refusal = pytest.mark.parametrize("refusal", [CertificateRefused, LoginFailed])


@dataclass
class Config:
    rate: int = 1


@pytest.fixture
def door(trio, monkeypatch):
    return Door(trio, monkeypatch)


@pytest.fixture
async def kv(trio):
    async with connect([node.endpoint for node in trio]) as kv:
        yield kv


async def unlist(trio, registration):
    """Let a long time pass, in which the registration's lease ends."""
    await asyncio.sleep(60)
    trio[0].store.pass_time(60)
    assert not trio[0].store.machine.get(registration.key)


@each_refusal
async def test_a_registration_returns_after_each_refusal_and_warns_once_of_it(trio, kv, door, refusal, caplog):
    async with Registration(kv, "web", "me", ttl_s=TTL_S) as registration:
        for count in (1, 2):
            door.shut(refusal)
            await asyncio.sleep(2 * TTL_S)
            door.attempts = 0
            await unlist(trio, registration)
            assert 30 < door.attempts <= 61 * len(trio)
            door.open()
            await eventually(lambda: trio[0].store.machine.get(registration.key), PATIENCE_S)
            await asyncio.sleep(1)
            assert len(caplog.messages) == count
    assert all(line.startswith("the registration 'web/") for line in caplog.messages)
    assert all("keeps trying" in line and refusal.__name__ in line for line in caplog.messages)


@each_refusal
async def test_leaving_a_registration_raises_a_refusal_that_lasts(trio, kv, door, refusal):
    registration = await Registration(kv, "web", "me", ttl_s=TTL_S).__aenter__()
    door.shut(refusal)
    await unlist(trio, registration)
    with pytest.raises(refusal):
        await registration.__aexit__(None, None, None)
    with pytest.raises(refusal):
        await Registration(kv, "web", "me").__aenter__()


async def test_a_registration_warns_of_a_refusal_that_follows_an_outage(trio, kv, door, caplog):
    async with Registration(kv, "web", "me", ttl_s=TTL_S) as registration:
        door.shut(Unavailable)
        await unlist(trio, registration)
        trio[0].always |= dict.fromkeys(["acquire", "grant"], refuse(protocol.DENIED))
        door.open()
        await unlist(trio, registration)
    assert [("Unavailable" in line, "scripted refusal" in line) for line in caplog.messages] == [
        (True, False),
        (False, True),
    ]


async def test_a_registration_that_returns_at_once_warns_once(kv, caplog):
    async with Registration(kv, "web", "me", ttl_s=TTL_S) as registration:
        await kv.delete(registration.key)
        await asyncio.sleep(10)
    (line,) = caplog.messages
    assert "was lost: its key was deleted" in line
    assert line.endswith("It is listed again")


async def test_closing_the_client_in_an_outage_gives_a_registration_no_warning(kv, door, caplog):
    async with Registration(kv, "web", "me", ttl_s=TTL_S):
        door.shut(Unavailable)
        await kv.close()
        await asyncio.sleep(10)
    assert not caplog.messages


@each_refusal
async def test_settings_return_and_log_one_line_whichever_node_refuses(kv, door, refusal, caplog):
    async with Settings(kv, "config/", Config) as settings:
        door.shut(refusal)
        await asyncio.sleep(60)
        assert isinstance(settings.error, refusal)
        door.open()
        await kv.put("config/rate", "2")
        assert await settings.changed(timeout_s=PATIENCE_S) == Config(2)
    assert len(caplog.messages) == 1


@each_refusal
async def test_a_scheduled_job_returns_and_warns_once(kv, door, refusal, caplog, monkeypatch):
    ran, loop = asyncio.Event(), asyncio.get_running_loop()
    monkeypatch.setattr("paxoskv.recipes.base.clock_periods.now_s", lambda: 1e9 + loop.time())

    async def work():
        ran.set()

    scheduler = Scheduler(kv)
    scheduler.job("name", 10)(work)
    door.shut(refusal)
    async with scheduler:
        await asyncio.sleep(60)
        door.open()
        await asyncio.wait_for(ran.wait(), PATIENCE_S)
    assert len(caplog.messages) == 1


@each_refusal
async def test_a_cache_a_watch_and_a_leader_raise_the_refusal(kv, door, refusal):
    leading = asyncio.create_task(Election(kv, "name", ttl_s=TTL_S).lead(asyncio.Event().wait))
    async with Cache(kv, "a/") as cache, kv.watch("a/") as watch:
        await asyncio.sleep(1)
        door.shut(refusal)
        with pytest.raises(refusal):
            await asyncio.wait_for(watch.next(), 1)
        await asyncio.sleep(0.1)
        with pytest.raises(refusal):
            len(cache)
    with pytest.raises(refusal):
        await asyncio.wait_for(leading, 2 * TTL_S)


@pytest.mark.parametrize(("others", "warnings"), [(CertificateRefused, 1), (Unavailable, 0)])
async def test_a_cache_that_waits_for_a_dead_node_warns_of_a_refused_certificate(kv, door, others, warnings, caplog):
    async with Cache(kv, "a/") as cache:
        door.shut(Unavailable, others, others)
        await asyncio.sleep(60)
        door.open()
        await kv.put("a/1", "new")
        await eventually(lambda: "a/1" in cache, PATIENCE_S)
    assert ["says CertificateRefused" in line for line in caplog.messages] == [True] * warnings


async def test_a_candidate_that_waits_for_a_dead_node_warns_once(kv, door, caplog):
    door.shut(Unavailable, CertificateRefused, CertificateRefused)
    leading = asyncio.create_task(Election(kv, "name").lead(lambda: asyncio.sleep(2)))
    await asyncio.sleep(60)
    door.open()
    await asyncio.wait_for(leading, PATIENCE_S)
    assert ["says CertificateRefused" in line for line in caplog.messages] == [True]
