"""Full disks use their reserve for every slot that the reads of a new leader wait for, and for no other (P9).

A new leader serves reads only after the values that it has recovered in phase 1, and a no-op after them, are chosen.
These slots are "urgent". A full disk has a reserve of FULL_BYTES_MAX for its votes in them.

A value of NAMED_BYTES_MIN or more is large. Its proposal is repeated without it (AcceptAgain), and a follower that
wants the value answers ValueNeeded. WINDOW is the number of slots that may be in flight at once.

In `just_elected`, node 1 has been elected again, and has recovered `values` from slot 2 on. No other node has them yet,
and the nodes in `full` have full disks. `leader_that_recovers` is the same cluster two seconds later. `run_a_while`
runs for a second, drops the messages of type `lost`, and returns the types of all that were sent.

The cluster (see `tests.paxos.world`) has three nodes. `run_for` lets seconds pass, and delivers all messages. `chosen`
maps each slot to what a quorum has voted for.
"""

import pytest

from paxoskv.paxos.acceptor import NAMED_BYTES_MIN
from paxoskv.paxos.ballot import NOOP
from paxoskv.paxos.log import FULL_BYTES_MAX
from paxoskv.paxos.messages import AcceptAgain, Accepted, ValueNeeded
from tests.paxos.world import TICK_S, Cluster

pytestmark = pytest.mark.core

WINDOW = 4


def serves_reads(cluster):
    (leader,) = cluster.leaders()
    token = cluster.read(leader)
    cluster.deliver_all()
    return cluster.read_results.get(token) == "ready"


def run_a_while(cluster, lost=()):
    """Deliver all messages except those of the types `lost`, and return the types that were sent."""
    sent = set()
    for _ in range(100):
        cluster.now += TICK_S
        cluster.run_timers()
        while cluster.wire:
            packet = cluster.wire.pop(0)
            sent.add(type(packet.message))
            if not isinstance(packet.message, lost):
                cluster.deliver_packet(packet)
    return sent


def just_elected(values, full):
    """Return a cluster whose new leader, node 1, has just found `values` in its own votes and in no others."""
    cluster = Cluster(window=WINDOW)
    cluster.elect(1)

    # Node 1 votes for the values, but its proposals are lost.
    for value in values:
        cluster.propose(1, value)
    cluster.drop_all()

    # All nodes restart, and node 1 is elected again.
    for node in cluster.nodes:
        cluster.restart(node)
        cluster.fill_disk(node, is_full=node in full)
    cluster.start_phase1(1)
    while not cluster.leaders():
        cluster.deliver_packet(cluster.wire.pop(0))
    return cluster


def leader_that_recovers(values, full):
    """Return the cluster of `just_elected` after its leader has had time to repeat its proposals."""
    cluster = just_elected(values, full)
    cluster.run_for(seconds=2.0)
    assert cluster.leaders() == [1]
    return cluster


@pytest.mark.parametrize("seed", range(3))
def test_reads_go_on_after_many_restarts_with_full_disks(seed):
    cluster = Cluster(window=WINDOW, seed=seed)
    cluster.elect(1)
    cluster.write(1, b"a")

    # Each new leader recovers the no-ops of the earlier ones, because no journal records that they were chosen. In the
    # end there are more of them than fit into the window.
    for _ in range(2 * WINDOW):
        for node in cluster.nodes:
            cluster.restart(node)
            cluster.fill_disk(node)
        cluster.run_for(seconds=4.0)
        assert serves_reads(cluster)


@pytest.mark.parametrize("full", [(2, 3), (1, 2, 3)])
@pytest.mark.parametrize(
    "values",
    [[NOOP, b"a"], [NOOP, b"a", NOOP, b"b"], [b"a" * NAMED_BYTES_MIN], [NOOP, b"a" * NAMED_BYTES_MIN]],
    ids=["behind a no-op", "a whole window", "large", "large and behind a no-op"],
)
def test_full_disks_vote_for_every_recovered_value(values, full):
    """A follower must not take a recovered no-op for the leader's own, which is the last urgent slot."""
    cluster = leader_that_recovers(values, full)

    # The values lie between the no-ops of the first and the second leadership.
    assert cluster.chosen == dict(enumerate([NOOP, *values, NOOP], start=1))
    assert serves_reads(cluster)


def test_a_value_that_is_larger_than_the_reserve_is_not_fetched_again_and_again():
    cluster = leader_that_recovers([b"a" * FULL_BYTES_MAX], full=(2, 3))

    # The followers have found that the value does not fit. The leader repeats its proposal, but they ask no more.
    sent = run_a_while(cluster)
    assert AcceptAgain in sent
    assert ValueNeeded not in sent

    # One more disk with room makes a quorum.
    cluster.fill_disk(2, is_full=False)
    cluster.run_for(seconds=1.0)
    assert serves_reads(cluster)


def test_a_new_write_gets_none_of_the_reserve_although_it_is_repeated_with_urgent_slots():
    cluster = Cluster()
    cluster.elect(1)

    # Node 1 is elected again, and proposes a write right after its no-op. Both proposals are lost.
    cluster.start_phase1(1)
    while not cluster.leaders():
        cluster.deliver_packet(cluster.wire.pop(0))
    cluster.propose(1, b"new")
    cluster.drop_all()

    # The disks of its followers fill up before it repeats both. They vote for the no-op, but not for the write.
    cluster.fill_disk(2)
    cluster.fill_disk(3)
    cluster.run_for(seconds=2.0)
    assert serves_reads(cluster)
    assert b"new" not in cluster.chosen.values()


def test_a_vote_that_has_taken_most_of_the_reserve_is_confirmed_again():
    cluster = just_elected([b"a" * (FULL_BYTES_MAX // 2)], full=(2, 3))

    # The followers vote, but their answers are lost. The rest of the reserve is smaller than the value.
    run_a_while(cluster, lost=Accepted)
    slot_of_value = 2
    assert slot_of_value in cluster.replica(2).log.votes

    # They still answer the repeated proposal, because a vote that is already stored needs no more space.
    cluster.run_for(seconds=2.0)
    assert serves_reads(cluster)


def test_a_new_write_that_is_larger_than_the_reserve_keeps_no_recovered_value_out():
    """A follower stops asking for values once an urgent one has not fitted. A new write must not have that effect."""
    cluster = just_elected([b"a" * NAMED_BYTES_MIN], full=(2, 3))

    # The proposals of the recovered value and the no-op are lost. Without that no-op, the followers cannot tell that
    # the next proposal is a new write. It does not fit into their reserve.
    cluster.drop_all()
    cluster.propose(1, b"b" * FULL_BYTES_MAX)

    # The leader repeats the urgent slots. The followers fetch the recovered value and vote for it, so reads work.
    cluster.run_for(seconds=2.0)
    assert serves_reads(cluster)
