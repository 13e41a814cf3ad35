"""When a run gets the warning that it blocks the other greenlets. tests/sync/test_job_threads.py has real greenlets."""

import asyncio

import pytest

from paxoskv.sync import work_threads


@pytest.mark.parametrize(("delay_s", "warnings"), [(0, 0), (1, 0), (600, 1)])
async def test_only_a_wait_of_seconds_is_logged_and_before_the_run_ends(monkeypatch, caplog, delay_s, warnings):
    def in_greenlet(*_):
        ended = asyncio.Future()
        ended.get_loop().call_later(delay_s, ended.set_result, None)
        return ended

    monkeypatch.setattr(work_threads, "in_thread", in_greenlet)
    with work_threads._warning_if_blocked("the job", spawn=None):
        await asyncio.sleep(60)
        assert len(caplog.messages) == warnings
    await asyncio.sleep(0)
    assert len(caplog.messages) == warnings
