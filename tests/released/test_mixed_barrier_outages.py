"""During a deploy, parties of 0.15.0 and of this version share rounds with `all_must_finish`."""

import time
from contextlib import ExitStack

import pytest

from paxoskv import sync, testing
from paxoskv.client.transport.lease_keepalive import RENEWALS_PER_TTL
from paxoskv.errors import BrokenBarrier
from tests.released.old_program import old_program
from tests.support import wait_for

pytestmark = pytest.mark.cluster

PATIENCE_S = 60.0
TTL_S = 5.0


@pytest.fixture(scope="module")
def cluster():
    with testing.cluster(1) as cluster:
        yield cluster


@pytest.fixture
def kv(cluster):
    with cluster.client(timeout_s=PATIENCE_S) as kv:
        yield kv


@pytest.fixture(scope="module")
def old(cluster, tmp_path_factory):
    with old_program("0.15.0", cluster.endpoints, tmp_path_factory.mktemp("released")) as program:
        yield program


def meet(kv, old, name, old_ttl_s, ttl_s):
    """Let an old and a new party enter. Return the stack that ends the new one's block."""
    entry = f"stack.enter_context(sync.Barrier(kv, {name!r}, 2, ttl_s={old_ttl_s}, all_must_finish=True, party='old'))"
    old.begin(f"bool({entry})")
    block = ExitStack()
    block.enter_context(sync.Barrier(kv, name, 2, ttl_s=ttl_s, timeout_s=PATIENCE_S, all_must_finish=True, party="new"))
    assert old.result()
    return block


def outlast_ttl(cluster, kv):
    """Keep the cluster down for longer than `TTL_S`. Then wait for as long again, by the clock of its leases."""
    witness = kv.lease(TTL_S).__enter__()
    cluster.kill(1)
    assert witness.lost.wait(PATIENCE_S)
    time.sleep(TTL_S / RENEWALS_PER_TTL)  # The parties may have renewed their leases this much later.
    cluster.restart(1)
    kv.put("witness", "", lease=kv.grant(TTL_S).lease)
    wait_for(lambda: not kv.get("witness"), PATIENCE_S)


def test_a_new_party_survives_an_outage_and_an_old_one_counts_it(cluster, kv, old):
    with meet(kv, old, "whole", old_ttl_s=600, ttl_s=TTL_S):
        outlast_ttl(cluster, kv)
        old.begin("error_of(stack.close)")
    assert old.result() is None
    assert kv.count("whole/").key_count == 0


def test_an_outage_still_takes_the_key_of_an_old_party_and_both_learn_of_it(cluster, kv, old):
    block = meet(kv, old, "broken", old_ttl_s=TTL_S, ttl_s=TTL_S)
    outlast_ttl(cluster, kv)
    wait_for(lambda: [entry.value for entry in kv.range("broken/").entries if entry.lease] == [b"new"], PATIENCE_S)
    old.begin("error_of(stack.close)")
    with pytest.raises(BrokenBarrier, match="1 of 2 parties did not finish"):
        block.close()
    assert old.result() == "BrokenBarrier"
