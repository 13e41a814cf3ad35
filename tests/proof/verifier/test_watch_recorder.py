"""A watch that starts after the changes of its key have left the history."""

from dataclasses import replace

import pytest

from paxoskv import connect
from paxoskv.proof.verifier.faults.base import in_background
from paxoskv.proof.verifier.watch_recorder import WatchRecorder
from tests.support import eventually
from tests.web.nodes import config_in, running


@pytest.mark.parametrize("has_short_history", [False, True])
async def test_a_compacted_watch_fails_the_run_unless_the_history_is_short(tmp_path, ports, has_short_history):
    config = replace(config_in(tmp_path, ports), quota_bytes=25 << 20)
    recorder = WatchRecorder(connect, 60, lambda: has_short_history)
    async with running(config), connect(config.listen_client, timeout_s=60) as kv:
        for value in "abc":
            last = await kv.put("key", value)
        for _ in range(12):
            await kv.put("filler", bytes(1 << 20))
        async with in_background(recorder.run([config.listen_client], lambda: [b"key"])):
            await eventually(lambda: recorder.troubles or recorder.compacted)
    if has_short_history:
        await recorder.settled({b"key": last.revision})
        assert (recorder.compacted, recorder.troubles) == ({b"key": 0}, [])
    else:
        assert not recorder.compacted
        assert "ended: Compacted" in recorder.troubles[0]
