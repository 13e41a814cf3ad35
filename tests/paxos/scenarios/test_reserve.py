"""A full disk keeps a small reserve, so that a new leader can still serve reads (P9).

A new leader serves reads only after the values that it has recovered in phase 1, and a no-op after them, are chosen.
These slots are "urgent". A full disk uses its reserve for votes in them, and refuses new writes.
"""

import pytest

from paxoskv.paxos.acceptor import NAMED_BYTES_MIN
from paxoskv.paxos.ballot import NOOP
from paxoskv.paxos.log import FULL_BYTES_MAX
from paxoskv.paxos.messages import AcceptAgain, Accepted, ValueNeeded
from tests.paxos.world import TICK_S, Cluster

pytestmark = pytest.mark.core

WINDOW = 4
"""The number of slots that may be proposed and not yet chosen."""
RESERVE_BYTES = FULL_BYTES_MAX
LARGE_VALUE = b"a" * NAMED_BYTES_MIN
"""A repeated proposal leaves out a value of this size, so a follower that lacks it has to ask for it."""


def serves_reads(cluster):
    (leader,) = cluster.leaders()
    token = cluster.read(leader)
    cluster.deliver_all()
    return cluster.read_results.get(token) == "ready"


def run_for_a_second(cluster, lost=()):
    """Deliver all messages except those of the types `lost`, and return the types that were sent."""
    sent = set()
    for _ in range(round(1 / TICK_S)):
        cluster.now += TICK_S
        cluster.run_timers()
        while cluster.wire:
            packet = cluster.wire.pop(0)
            sent.add(type(packet.message))
            if not isinstance(packet.message, lost):
                cluster.deliver_packet(packet)
    return sent


def elect_leader_that_must_recover(values, full_disks):
    """Return a cluster whose new leader, node 1, has just found `values` in its own votes and in no others."""
    cluster = Cluster(nodes=3, window=WINDOW)
    cluster.elect(1)

    # Node 1 votes for the values, but its proposals are lost.
    for value in values:
        cluster.propose(1, value)
    cluster.drop_all()

    # All nodes restart, and node 1 is elected again.
    for node in cluster.nodes:
        cluster.restart(node)
        cluster.fill_disk(node, is_full=node in full_disks)
    cluster.start_phase1(1)
    while not cluster.leaders():
        cluster.deliver_packet(cluster.wire.pop(0))
    return cluster


@pytest.mark.parametrize("seed", range(3))
def test_reads_go_on_after_many_restarts_with_full_disks(seed):
    """Each restart adds an urgent slot. If full disks voted only for the first few, reads would stop for good."""
    cluster = Cluster(nodes=3, window=WINDOW, seed=seed)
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


@pytest.mark.parametrize("full_disks", [(2, 3), (1, 2, 3)], ids=["full followers", "all full"])
@pytest.mark.parametrize(
    "values",
    [[NOOP, b"a"], [NOOP, b"a", NOOP, b"b"], [LARGE_VALUE], [NOOP, LARGE_VALUE]],
    ids=["behind a no-op", "a whole window", "large", "large and behind a no-op"],
)
def test_full_disks_vote_for_every_recovered_value(values, full_disks):
    """A follower takes a leader's first no-op for the last urgent slot, but that no-op may be a recovered one.

    The leader therefore marks the urgent slots when it repeats its proposals. Otherwise full disks would refuse the
    later values as new writes, and would not ask for large ones.
    """
    cluster = elect_leader_that_must_recover(values, full_disks)
    cluster.run_for(seconds=2.0)
    assert cluster.leaders() == [1]

    # The values lie between the no-ops of the first and the second leadership.
    assert cluster.chosen == dict(enumerate([NOOP, *values, NOOP], start=1))
    assert serves_reads(cluster)


def test_a_value_that_is_larger_than_the_reserve_is_not_fetched_again_and_again():
    """The leader repeats a large proposal without its value (AcceptAgain), and followers ask for that (ValueNeeded).

    If they kept asking for a value that they cannot store, each repetition would send it over the network in vain.
    """
    cluster = elect_leader_that_must_recover([b"a" * RESERVE_BYTES], full_disks=(2, 3))

    # The followers fetch the value, and find that it does not fit.
    cluster.run_for(seconds=2.0)
    assert cluster.leaders() == [1]

    # The leader keeps repeating its proposal, but they ask no more.
    sent_types = run_for_a_second(cluster)
    assert AcceptAgain in sent_types
    assert ValueNeeded not in sent_types

    # One more disk with room makes a quorum.
    cluster.fill_disk(2, is_full=False)
    cluster.run_for(seconds=1.0)
    assert serves_reads(cluster)


def test_a_new_write_gets_none_of_the_reserve_although_it_is_repeated_with_urgent_slots():
    """Writes would soon use up the reserve, and leave none for the no-op that the next leader needs for reads."""
    cluster = Cluster(nodes=3)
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
    """If a repeated proposal needed room a second time, one lost answer would keep the slot open, and block reads."""
    cluster = elect_leader_that_must_recover([b"a" * (RESERVE_BYTES // 2)], full_disks=(2, 3))

    # The followers vote, but their answers are lost. The rest of the reserve is smaller than the value.
    run_for_a_second(cluster, lost=Accepted)
    slot_of_value = 2
    assert slot_of_value in cluster.replica(2).log.votes

    # They still answer the repeated proposal, because a vote that is already stored needs no more space.
    cluster.run_for(seconds=2.0)
    assert serves_reads(cluster)


def test_a_new_write_that_is_larger_than_the_reserve_keeps_no_recovered_value_out():
    """Once an urgent value has not fitted into its reserve, a follower stops asking that leader for large values.

    If an oversized new write had the same effect, a recovered value that does fit would never be chosen.
    """
    cluster = elect_leader_that_must_recover([LARGE_VALUE], full_disks=(2, 3))

    # The proposals of the recovered value and the no-op are lost. That no-op marks the end of the urgent slots, so the
    # followers cannot tell that the next proposal is a new write. It does not fit into their reserve.
    cluster.drop_all()
    cluster.propose(1, b"b" * RESERVE_BYTES)

    # The leader repeats the urgent slots. The followers fetch the recovered value and vote for it, so reads work.
    cluster.run_for(seconds=2.0)
    assert serves_reads(cluster)
