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


def run_random_fault_and_writes(cluster, random):
    """Perhaps cut off or restart a node. Then let all leaders propose, and let time pass."""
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


def judge_start(cluster, journal, checkpoint):
    """Judge the journal's votes in the slots that only the checkpoint knows to be chosen.

    Returns whether all are "chosen" or one is "losing", and whether a start would have "kept" or "dropped" them.
    Returns None if there are no such slots, or if one has no vote.
    """
    checkpoint_slot, promised = checkpoint
    slots = range(journal.known_slot + 1, checkpoint_slot + 1)
    if not slots or any(slot not in journal.open_votes for slot in slots):
        return None
    are_chosen = all(journal.open_votes[slot].value == cluster.chosen[slot] for slot in slots)
    are_kept = journal.has_chosen_votes(checkpoint_slot, promised)
    return "chosen" if are_chosen else "losing", "kept" if are_kept else "dropped"


def test_a_start_from_a_checkpoint_never_takes_a_losing_vote_for_chosen():
    """A checkpoint says that its slots are chosen, but a node's own vote in one may be for a proposal that lost.

    If the node kept that vote at its start, it would later give it to peers as the chosen value.
    """
    outcomes = Counter()
    for seed in range(20):
        cluster, random = Cluster(), Random(seed)
        for _step in range(30):
            run_random_fault_and_writes(cluster, random)

            # Suppose that each node started now, with its own journal and the checkpoint of any node.
            journals = [node.journal.recovered() for node in cluster.nodes.values()]
            checkpoints = [checkpoint_of(cluster, node) for node in cluster.nodes]
            for journal, checkpoint in product(journals, checkpoints):
                outcomes[judge_start(cluster, journal, checkpoint)] += 1

    assert outcomes["losing", "kept"] == 0

    # The run proves something only if losing votes came up, and if a start does not simply drop all votes.
    assert outcomes["losing", "dropped"] > 5
    assert outcomes["chosen", "kept"] > 100
