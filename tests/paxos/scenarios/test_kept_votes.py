"""A start keeps the votes that its checkpoint covers only if they have the chosen values (P14).

A checkpoint is a snapshot of the state at some slot, and may come from another node. It also holds a promise that is at
least the ballot of every choice up to that slot. A vote at or above that promise has the chosen value (P2b).
"""

from collections import Counter
from itertools import product
from random import Random

import pytest

from tests.paxos.world import TIMEOUT_S, Cluster

pytestmark = pytest.mark.core


def checkpoint_of(cluster, node):
    """Return the slot and the promise that a checkpoint of `node` would hold now."""
    replica = cluster.replica(node)
    return replica.log.commit_slot, max(replica.promised, replica.log.chosen_ballot)


def disturb(cluster, random):
    """Cut off, restart or reconnect a node, or let all leaders propose."""
    node, draw = random.choice(list(cluster.nodes)), random.random()
    if draw < 0.3:
        cluster.heal()
        cluster.isolate(node)
    elif draw < 0.4:
        cluster.nodes[node].state = checkpoint_of(cluster, node)
        cluster.restart(node)  # The oracle checks each vote that the restarted node takes for chosen.
    for leader in cluster.leaders():
        for _ in range(random.randrange(4)):
            if cluster.replica(leader).can_propose():
                cluster.propose(leader, random.randbytes(8))
    cluster.tick(random.choice((0.1, 2)) * TIMEOUT_S)


def test_a_start_from_a_checkpoint_never_takes_a_losing_vote_for_chosen():
    """A checkpoint may cover slots that the journal still has as open votes.

    `has_chosen_votes` decides whether a starting node may keep those votes as the chosen values.

    `disturb` may cut off or restart a node, and lets leaders propose. `found` is what a restart would read from a
    journal, and `ahead` are the slots of the checkpoint that this journal does not know to be chosen.
    """
    seen = Counter()
    for seed in range(20):
        cluster, random = Cluster(), Random(seed)
        for _ in range(30):
            disturb(cluster, random)

            # After each random fault, pair every journal with every checkpoint. Count (truth, decision).
            for node, source in product(cluster.nodes.values(), cluster.nodes):
                found, (slot, promised) = node.journal.recovered(), checkpoint_of(cluster, source)
                ahead = range(found.known_slot + 1, slot + 1)
                if ahead and all(one in found.open_votes for one in ahead):
                    are_chosen = all(found.open_votes[one].value == cluster.chosen[one] for one in ahead)
                    seen["chosen" if are_chosen else "overruled", found.has_chosen_votes(slot, promised)] += 1

    # A losing vote is never kept, and both kinds of vote came up often enough.
    assert not seen["overruled", True]
    assert seen["overruled", False] > 5
    assert seen["chosen", True] > 100
