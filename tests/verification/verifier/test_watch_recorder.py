"""A watch that starts after the changes of its key have left the history."""

from dataclasses import replace

import pytest

from paxoskv import connect
from paxoskv.etcd import messages as m
from paxoskv.verification.testbed.quota_exhaustion import LARGE_VALUES, WAYS, Written
from paxoskv.verification.verifier.etcd_workload import EtcdWatch
from paxoskv.verification.verifier.faults.base import in_background
from paxoskv.verification.verifier.watch_lag_estimate import WriteVolume
from paxoskv.verification.verifier.watch_recorder import WatchRecorder
from tests.support import eventually
from tests.web.nodes import config_in, running

QUOTA_BYTES = 32 << 20


def churn_of(written: Written, revisions: range) -> WriteVolume:
    churn = WriteVolume()
    churn.quota_bytes = QUOTA_BYTES
    churn.writes += [(range(revision, revision + 1), written) for revision in revisions]
    return churn


@pytest.mark.parametrize(("way", "kept"), [(WAYS["history"], 20), (LARGE_VALUES, 8), (WAYS["tiny keys"], 100)])
def test_the_history_holds_a_sixteenth_of_the_quota_and_what_a_checkpoint_keeps(way, kept):
    churn = churn_of(way.written, range(1, 1_000))
    assert not churn.exceeds_history(501, 500 + kept)
    assert churn.exceeds_history(501, 501 + kept)


def test_no_watch_is_excused_outside_the_fault():
    assert not churn_of(LARGE_VALUES.written, range(1, 100)).exceeds_history(100, 1_000_000)


@pytest.mark.parametrize(
    ("value_bytes", "history_events_max", "troubles"),
    [(1 << 19, None, []), (100, 16, ["the watch of key was compacted only 43 revisions behind"])],
    ids=["the watch is far behind", "the node forgets too early"],
)
async def test_a_compacted_watch_is_excused_only_beyond_the_promised_history(
    tmp_path, ports, value_bytes, history_events_max, troubles
):
    config = replace(config_in(tmp_path, ports), quota_bytes=QUOTA_BYTES, history_events_max=history_events_max)
    recorder = WatchRecorder(connect, 60)
    async with running(config), connect(config.listen_client, timeout_s=60) as kv:
        for value in "abc":
            last = await kv.put("key", value)
        for _ in range(40):
            filler = await kv.put("filler", bytes(value_bytes))
        async with in_background(recorder.run([config.listen_client], lambda: [b"key"])):
            await eventually(lambda: recorder.troubles or recorder.compacted)
    churn = churn_of(Written(1, value_bytes, value_bytes), range(last.revision + 1, filler.revision + 1))
    await recorder.settled({b"key": last.revision}, churn)
    assert (recorder.compacted, recorder.troubles) == ({b"key": 0}, troubles)


@pytest.mark.parametrize(("behind", "flaws"), [(2, ["etcd's API compacted a watch only 2 revisions behind"]), (50, [])])
async def test_a_watch_of_etcd_is_excused_only_beyond_the_promised_history(behind, flaws):
    watch = EtcdWatch(b"k", seed=1)
    watch.take(m.WatchResponse(m.ResponseHeader(revision=behind), canceled=True, compact_revision=2))
    assert await watch.compare({}, churn_of(LARGE_VALUES.written, range(1, 100))) == flaws
