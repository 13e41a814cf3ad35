"""A start keeps the votes that its checkpoint covers only if they have the chosen values (P14)."""

from collections import Counter
from itertools import product
from random import Random

import pytest

from tests.paxos.world import TIMEOUT_S, Cluster

pytestmark = pytest.mark.core


def checkpoint_of(world, node):
    replica = world.replica(node)
    return replica.log.commit_slot, max(replica.promised, replica.log.chosen_ballot)


def disturb(world, random):
    """Cut off, restart or reconnect a node, or let all leaders propose."""
    node, draw = random.choice(list(world.nodes)), random.random()
    if draw < 0.3:
        world.heal()
        world.isolate(node)
    elif draw < 0.4:
        world.nodes[node].state = checkpoint_of(world, node)
        world.restart(node)  # The world compares each vote that the start calls chosen.
    for leader in world.leaders():
        for _ in range(random.randrange(4)):
            if world.replica(leader).can_propose():
                world.propose(leader, random.randbytes(8))
    world.tick(random.choice((0.1, 2)) * TIMEOUT_S)


def test_no_checkpoint_of_any_node_lets_a_start_keep_an_overruled_vote():
    seen = Counter()
    for seed in range(20):
        world, random = Cluster(), Random(seed)
        for _ in range(30):
            disturb(world, random)
            for node, source in product(world.nodes.values(), world.nodes):
                found, (slot, promised) = node.journal.recovered(), checkpoint_of(world, source)
                ahead = range(found.known_slot + 1, slot + 1)
                if ahead and all(one in found.open_votes for one in ahead):
                    are_chosen = all(found.open_votes[one].value == world.chosen[one] for one in ahead)
                    seen["chosen" if are_chosen else "overruled", found.has_chosen_votes(slot, promised)] += 1
    assert not seen["overruled", True]
    assert seen["overruled", False] > 5
    assert seen["chosen", True] > 100
