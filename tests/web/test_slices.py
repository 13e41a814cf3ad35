"""What the page reads leaves the event loop to the node."""

from __future__ import annotations

import asyncio

import pytest

from paxoskv.web import slices
from paxoskv.web.slices import REST, SLICE_S, Slices, Steps

STEPS = 200


async def test_work_of_all_visitors_takes_little_of_the_time(monkeypatch: pytest.MonkeyPatch) -> None:
    worked_s, rested_s, longest, steps_since = 0.0, 0.0, 0, 0
    sleep = asyncio.sleep

    async def rest(delay_s: float) -> None:
        nonlocal rested_s, steps_since
        rested_s, steps_since = rested_s + delay_s, 0
        await sleep(0)

    def work(result: int) -> Steps[int]:
        nonlocal worked_s, steps_since, longest
        for _ in range(STEPS):
            worked_s += SLICE_S / 4
            steps_since += 1
            longest = max(longest, steps_since)
            yield
        return result

    monkeypatch.setattr(slices, "thread_time", lambda: worked_s)
    monkeypatch.setattr(asyncio.get_running_loop(), "time", lambda: worked_s + rested_s)
    monkeypatch.setattr(asyncio, "sleep", rest)
    visitors = Slices()
    assert await asyncio.gather(*(visitors.run(work(number)) for number in range(3))) == [0, 1, 2]
    assert longest <= 5, "nothing waits for more than a slice, and the step that passes it"
    assert rested_s > 0.9 * REST * worked_s


async def test_what_goes_wrong_in_one_stops_no_other() -> None:
    def fail() -> Steps[int]:
        yield
        raise LookupError

    def work() -> Steps[int]:
        yield
        return 1

    visitors = Slices()
    results = await asyncio.gather(visitors.run(fail()), visitors.run(work()), return_exceptions=True)
    assert [type(result) for result in results] == [LookupError, int]
