"""Leading for ever: through lost leads, outages and errors of the work, in both clients."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator

import pytest

import paxoskv
from paxoskv import aio
from paxoskv.aio import Election, PeriodicJob
from paxoskv.kv import replies
from paxoskv.recipes import election_retry
from tests.client.fake import FakeNode, reply
from tests.support import Clock, eventually

PATIENCE_S = 30.0


async def test_a_deposed_leader_cancels_its_work_and_campaigns_again(kv: aio.Client, other: aio.Client) -> None:
    begun, ended = asyncio.Queue[int](), asyncio.Queue[int]()
    leadership = Election(kv, "name")

    async def work() -> None:
        token = leadership.token
        begun.put_nowait(token)
        try:
            await asyncio.Event().wait()
        finally:
            ended.put_nowait(token)

    leading = asyncio.create_task(leadership.lead(work))
    async with asyncio.timeout(PATIENCE_S):
        first = await begun.get()
        lease = (await other.scan(b"name/.election/").__anext__()).lease
        await other.revoke(lease)
        assert await ended.get() == first
        assert await begun.get() > first
        leading.cancel()
        await asyncio.wait([leading])
        assert not [entry async for entry in other.scan("name/")], "it is given back at the end"


async def test_an_error_of_the_work_is_logged_and_gives_others_their_turn(
    kv: aio.Client, other: aio.Client, caplog: pytest.LogCaptureFixture
) -> None:
    calls = 0

    async def work() -> None:
        nonlocal calls
        calls += 1
        if calls < 3:
            raise KeyError("a bug")

    await asyncio.wait_for(Election(kv, "name").lead(work), PATIENCE_S)
    assert calls == 3
    failures = [record for record in caplog.records if record.levelno == logging.ERROR]
    assert len(failures) == 2
    assert failures[0].exc_info
    assert "the leader's work failed" in failures[0].getMessage()


async def test_a_limit_or_a_cancelled_task_in_the_work_is_an_error_of_it(
    kv: aio.Client, caplog: pytest.LogCaptureFixture
) -> None:
    """Neither ends the leading, nor passes for a lost lead."""
    calls = 0

    async def work() -> None:
        nonlocal calls
        calls += 1
        if calls == 1:
            raise TimeoutError
        if calls == 2:
            task = asyncio.create_task(asyncio.Event().wait())
            task.cancel()
            await task

    await asyncio.wait_for(Election(kv, "name").lead(work), PATIENCE_S)
    assert calls == 3
    failures = [record.exc_info[0] for record in caplog.records if record.exc_info]
    assert failures == [TimeoutError, RuntimeError]


async def test_work_that_cannot_be_done_is_refused_at_once(node: FakeNode, kv: aio.Client) -> None:
    """It would fail for ever, or pass for done."""

    async def work() -> None:
        raise AssertionError

    begun = work()
    for refused in (Election(kv, "name").lead(begun), PeriodicJob(kv, "name", 60).run(begun)):
        with pytest.raises(TypeError, match="not coroutine: pass it without calling it"):
            await asyncio.wait_for(refused, PATIENCE_S)
    begun.close()

    def try_blocking() -> None:
        with paxoskv.sync.connect(node.endpoint) as blocking:
            job, leadership = paxoskv.sync.PeriodicJob(blocking, "name", 60), paxoskv.sync.Election(blocking, "name")
            for call in (job.run, leadership.lead):
                with pytest.raises(TypeError, match="async def"):
                    call(work)
            assert not job.is_done(job.period)

    await asyncio.to_thread(try_blocking)


async def test_a_client_that_was_not_entered_is_called_so() -> None:
    async def work() -> None:
        pass

    with pytest.raises(RuntimeError, match="the client is not entered"):
        await asyncio.wait_for(Election(aio.connect("127.0.0.1:1"), "name").lead(work), PATIENCE_S)


async def test_an_outage_is_waited_out_and_a_refusal_is_not(node: FakeNode, kv: aio.Client) -> None:
    async def work() -> None:
        pass

    node.plan["acquire"] += [reply(replies.TOO_MANY_LEASES)] * 2
    await asyncio.wait_for(Election(kv, "name").lead(work), PATIENCE_S)
    node.plan["acquire"] += [reply(replies.DENIED)]
    with pytest.raises(paxoskv.PermissionDenied):
        await asyncio.wait_for(Election(kv, "name").lead(work), PATIENCE_S)


async def test_leading_ends_with_the_client(node: FakeNode) -> None:
    begun = asyncio.Event()

    async def work() -> None:
        begun.set()
        await asyncio.Event().wait()

    async with aio.connect(node.endpoint) as kv:
        leading = asyncio.create_task(Election(kv, "name").lead(work))
        await begun.wait()
    await asyncio.wait_for(leading, PATIENCE_S)


async def test_leading_ends_with_the_client_also_in_the_pause_after_a_failure(node: FakeNode) -> None:
    failed = asyncio.Event()

    async def work() -> None:
        failed.set()
        raise KeyError

    async with aio.connect(node.endpoint) as kv:
        leading = asyncio.create_task(Election(kv, "name").lead(work))
        await failed.wait()
        await eventually(lambda: node.store.machine.keys == 0, PATIENCE_S)
    await asyncio.wait_for(leading, election_retry.FIRST_S / 2)


def test_pauses_grow_while_the_work_fails() -> None:
    clock = Clock()
    one = election_retry.Terms("it", lambda: False, clock)

    def pauses(lasted_s: float) -> Iterator[float]:
        for _ in range(8):
            with one.term(), one.work(None):
                clock.now_s += lasted_s
                raise ValueError
            yield one.pause_s

    assert list(pauses(1)) == [1, 2, 4, 8, 16, 32, 60, 60]
    assert set(pauses(100)) == {1}


async def test_the_blocking_client_leads_for_ever_too(
    node: FakeNode, other: aio.Client, caplog: pytest.LogCaptureFixture
) -> None:
    kv = await asyncio.to_thread(paxoskv.sync.connect(node.endpoint).open)
    leadership = paxoskv.sync.Election(kv, "name")
    calls = 0

    def work() -> None:
        nonlocal calls
        calls += 1
        if calls == 1:
            raise KeyError("a bug")
        leadership.lost.wait()

    leading = asyncio.create_task(asyncio.to_thread(leadership.lead, work))
    await eventually(lambda: calls == 2, PATIENCE_S)
    await other.revoke((await anext(other.scan("name/.election/"))).lease)
    await eventually(lambda: calls == 3, PATIENCE_S)
    await asyncio.to_thread(kv.close)
    await asyncio.wait_for(leading, PATIENCE_S)
    assert calls == 3
    assert "the leader's work failed" in caplog.text


async def test_work_that_returns_at_once_gets_a_warning(kv: aio.Client, caplog: pytest.LogCaptureFixture) -> None:
    await Election(kv, "name").lead(lambda: asyncio.sleep(2 * election_retry.AT_ONCE_S))
    assert not caplog.text
    await Election(kv, "name").lead(list)
    assert "call `lead(start, stop)`" in caplog.text


async def test_each_start_that_succeeds_is_followed_by_a_stop(
    kv: aio.Client, other: aio.Client, caplog: pytest.LogCaptureFixture
) -> None:
    calls: list[str] = []
    leadership = Election(kv, "name")

    async def start() -> None:
        calls.append("start")
        if len(calls) == 1:
            raise KeyError

    async def stop() -> None:
        calls.append("stop")
        raise IndexError

    leading = asyncio.create_task(leadership.lead(start, stop))
    await eventually(lambda: len(calls) == 2, PATIENCE_S)
    await other.delete(leadership.key)
    await eventually(lambda: len(calls) == 4, PATIENCE_S)
    await kv.close()
    await asyncio.wait_for(leading, PATIENCE_S)
    assert calls == ["start", "start", "stop", "start", "stop"]
    assert [record.exc_info[0] for record in caplog.records if record.exc_info] == [KeyError, IndexError, IndexError]


async def test_a_stop_that_is_no_function_is_refused(node: FakeNode, kv: aio.Client) -> None:
    with pytest.raises(TypeError, match="the work"):
        await asyncio.wait_for(Election(kv, "name").lead(list, "stop"), PATIENCE_S)
    assert node.store.machine.keys == 0


async def test_work_that_returns_after_the_loss_of_the_lead_is_called_again(kv: aio.Client, caplog) -> None:
    election, tokens = Election(kv, "name"), []

    def work() -> None:
        tokens.append(election.token)
        if len(tokens) == 1:
            election.lost.set()

    await asyncio.wait_for(election.lead(work, in_thread=False), PATIENCE_S)
    assert (len(set(tokens)), caplog.text.count("returned at once")) == (2, 1)


async def test_a_candidate_pauses_after_a_failure_and_stops_its_work_when_cancelled(kv: aio.Client) -> None:
    def start() -> None:
        times_s.append(asyncio.get_running_loop().time())
        if len(times_s) < 3:
            raise KeyError

    times_s, stops = [], []
    leading = asyncio.create_task(Election(kv, "name").lead(start, lambda: stops.append(None)))
    await asyncio.sleep(5)
    assert ([round(time_s - times_s[0], 1) for time_s in times_s], stops) == ([0, 1, 3], [])
    leading.cancel()
    await asyncio.wait([leading])
    assert (leading.cancelled(), stops) == (True, [None])


@pytest.mark.parametrize("is_lost", [False, True], ids=["leading", "lost meanwhile"])
@pytest.mark.parametrize("kind", ["coroutine", "returned coroutine", "start and stop"])
async def test_a_cancelled_leader_cleans_up_in_peace(kv: aio.Client, kind: str, is_lost: bool) -> None:
    election, began, seen = Election(kv, "name"), asyncio.Event(), []

    async def clean_up() -> None:
        seen.append(election.is_lost)
        if is_lost:
            await kv.delete(election.key)
        await asyncio.sleep(5)
        seen.append(election.is_lost)

    async def work() -> None:
        try:
            began.set()
            await asyncio.Event().wait()
        finally:
            await clean_up()

    functions = {"coroutine": [work], "returned coroutine": [lambda: work()], "start and stop": [began.set, clean_up]}
    leading = asyncio.create_task(election.lead(*functions[kind]))
    await began.wait()
    leading.cancel()
    await asyncio.wait([leading])
    assert (leading.cancelled(), seen, await election.leader()) == (True, [False, is_lost], None)
