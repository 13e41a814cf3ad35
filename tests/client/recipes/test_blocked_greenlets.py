"""When a run gets the warning that it blocks the other greenlets. tests/sync/test_jobs.py has real greenlets."""

import asyncio

import pytest

from paxoskv.sync.scheduler import _warning_if_blocked


@pytest.mark.parametrize(("delay_s", "warnings"), [(0, 0), (1, 0), (600, 1)])
async def test_only_a_wait_of_seconds_is_logged_and_before_the_run_ends(caplog, delay_s, warnings):
    with _warning_if_blocked("the job", lambda run: asyncio.get_running_loop().call_later(delay_s, run)):
        await asyncio.sleep(60)
        assert len(caplog.messages) == warnings
    await asyncio.sleep(0)
    assert len(caplog.messages) == warnings
