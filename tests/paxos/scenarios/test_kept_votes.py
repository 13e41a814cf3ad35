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
    cluster.run_for(seconds=random.choice((0.1, 2)) * TIMEOUT_S)


def test_a_start_from_a_checkpoint_never_takes_a_losing_vote_for_chosen():
    """A checkpoint may cover slots that the journal still has as open votes.

    An open vote is one that the node does not know to be chosen. `has_chosen_votes` decides whether a starting node may
    keep such votes as the chosen values. The test compares that decision with `cluster.chosen`, which is the truth.

    `disturb` may cut off or restart a node, and lets leaders propose.
    """
    seen = Counter()
    for seed in range(20):
        cluster, random = Cluster(), Random(seed)
        for _ in range(30):
            disturb(cluster, random)

            # Suppose that each node restarted now, with its own journal and the checkpoint of any node.
            for node, source in product(cluster.nodes.values(), cluster.nodes):
                journal = node.journal.recovered()
                checkpoint_slot, promised = checkpoint_of(cluster, source)

                # Only the checkpoint knows that these slots are chosen. The journal needs a vote in each to keep them.
                slots = range(journal.known_slot + 1, checkpoint_slot + 1)
                if slots and all(slot in journal.open_votes for slot in slots):
                    are_chosen = all(journal.open_votes[slot].value == cluster.chosen[slot] for slot in slots)
                    are_kept = journal.has_chosen_votes(checkpoint_slot, promised)
                    seen["chosen" if are_chosen else "losing", "kept" if are_kept else "dropped"] += 1

    # A losing vote is never kept, and both kinds of vote came up often enough.
    assert not seen["losing", "kept"]
    assert seen["losing", "dropped"] > 5
    assert seen["chosen", "kept"] > 100
