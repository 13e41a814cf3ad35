"""`verify` through etcd's API. Mutants of paxoskv/etcd show that the run sees faults."""

import json

import pytest

from paxoskv.cli.app import run
from paxoskv.etcd import messages as m
from paxoskv.proof.verifier.churn import Churn
from paxoskv.proof.verifier.etcd_workload import EtcdWatch
from paxoskv.proof.verifier.watch_recorder import WatchEvent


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
    assert (await watch.compare({b"k": [WatchEvent(one, b"") for one in (2, 3, 4)]}, Churn()) == []) is is_right
