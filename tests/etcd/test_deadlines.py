"""A call with the header grpc-timeout ends soon after its deadline, and never before it."""

import asyncio
from unittest.mock import Mock

import pytest

from paxoskv.etcd.deadlines import CHECK_S, Deadlines
from tests.virtual_time import VirtualLoop


@pytest.mark.parametrize("gap_s", [0.03, 9])
def test_each_open_call_ends_once_within_two_checks_of_its_deadline(gap_s):
    def call(timeout, is_open=True):
        return Mock(call=Mock(metadata={b"grpc-timeout": timeout}, is_open=is_open))

    async def run():
        clock = asyncio.get_running_loop().time
        deadlines = Deadlines(lambda context: late_s.append(clock() - context.due_s))
        for context in (call(b"1m", is_open=False), call(b"1S", is_open=False)):
            deadlines.add(context)
        for timeout, seconds in ((b"1n", 0), (b"250m", 0.25), (b"2S", 2), (b"1500000u", 1.5)):
            deadlines.add(context := call(timeout))
            context.due_s = clock() + seconds
            await asyncio.sleep(gap_s)
        await asyncio.sleep(3)

    late_s = []
    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        runner.run(run())
    assert [0 <= seconds <= 2.01 * CHECK_S for seconds in late_s] == [True] * 4
