"""`verify` through etcd's API. Mutants of paxoskv/etcd show that the run sees faults."""

import json
from contextlib import nullcontext
from unittest.mock import AsyncMock, Mock

import pytest

from paxoskv.cli.app import run
from paxoskv.etcd import messages as m
from paxoskv.verification.testbed.quota_exhaustion import Written
from paxoskv.verification.verifier import etcd_workload
from paxoskv.verification.verifier.etcd_workload import EtcdWatch
from paxoskv.verification.verifier.watch_lag_estimate import WriteVolume
from paxoskv.verification.verifier.watch_recorder import WatchEvent


@pytest.mark.cluster
def test_clients_of_both_apis_make_one_linearizable_history(tmp_path, capsys):
    line = "verify --seconds 5 --etcd-clients 6 --faults delay,corrupt,kill --seed 3 -o json --dir"
    code = run([*line.split(), str(tmp_path / "run")])
    document = json.loads(capsys.readouterr().out)
    assert code == 0, document
    assert 0 < document["etcd_ops"] < document["ops"]


def test_there_are_no_more_clients_of_etcd_than_clients(capsys):
    assert run(["verify", "--clients", "2", "--etcd-clients", "3"]) == 2
    assert "at most 2" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("oldest", "revisions", "is_right"),
    [(0, (2, 3, 4), True), (3, (3, 4), True), (3, (4,), False), (0, (2, 3, 3, 4), False), (0, (3, 2, 4), False)],
)
async def test_a_watch_may_skip_only_what_was_compacted(oldest, revisions, is_right):
    watch = EtcdWatch(b"k", seed=1)
    watch.take(
        m.WatchResponse(m.ResponseHeader(revision=4), created=True, canceled=oldest > 0, compact_revision=oldest)
    )
    watch.take(m.WatchResponse(events=[m.Event(kv=m.KeyValue(b"k", mod_revision=one)) for one in revisions]))
    assert (await watch.compare({b"k": [WatchEvent(one, b"") for one in (2, 3, 4)]}, WriteVolume()) == []) is is_right


@pytest.mark.parametrize(("store_revision", "is_excused"), [(20, False), (20_000, True)])
async def test_a_compacted_watch_is_judged_by_the_revision_that_a_read_returns(store_revision, is_excused, monkeypatch):
    compacted = m.WatchResponse(m.ResponseHeader(), canceled=True, compact_revision=10)
    stream = nullcontext(Mock(receive=AsyncMock(return_value=compacted)))
    read = AsyncMock(return_value=m.RangeResponse(m.ResponseHeader(revision=store_revision)))
    monkeypatch.setattr(etcd_workload, "stream", lambda channel, method: stream)
    monkeypatch.setattr(etcd_workload, "call", read)
    monkeypatch.setattr(etcd_workload, "MOVE_CHANCE", 0)
    watch, churn = EtcdWatch(b"k", seed=1), WriteVolume()
    churn.quota_bytes = 1 << 30
    churn.writes.append((range(1, store_revision), Written(1)))
    await watch._watch(Mock())
    complaint = f"etcd's API compacted a watch only {store_revision} revisions behind"
    assert await watch.compare({}, churn) == ([] if is_excused else [complaint])
