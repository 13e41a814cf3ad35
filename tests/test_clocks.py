"""The steady clock skips a standstill of the process, and nothing else."""

import asyncio
import ctypes

import pytest

from tests.clocks import STEP_S_MAX, SteadyClock, steady_loops
from tests.support import Clock


def test_short_steps_count_in_full_and_long_ones_are_cut():
    real = Clock()
    steady = SteadyClock(real)
    began_s = steady()
    real.now_s += STEP_S_MAX / 2
    assert steady() - began_s == pytest.approx(STEP_S_MAX / 2)
    real.now_s += 60
    assert steady() - began_s == pytest.approx(STEP_S_MAX * 1.5)


async def test_a_timeout_outlasts_a_standstill_and_expires_later():
    with steady_loops():
        async with asyncio.timeout(0.5):
            ctypes.PyDLL(None).usleep(600_000)  # holds the GIL, so no thread runs
            await asyncio.sleep(0.01)
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.1):
                await asyncio.Event().wait()
