"""Which configuration rules which slot (P17).

A configuration is a set of voters. Its `listeners`, such as learners, receive all messages but have no vote. The
FOUNDING voters are nodes 1, 2 and 3.
"""

from __future__ import annotations

import pytest
from hypothesis import given, strategies as st

from paxoskv.paxos.configurations import Configuration, Configurations
from paxoskv.paxos.quorum import Quorums
from tests.paxos.members import after, change

pytestmark = pytest.mark.core

FOUNDING = Quorums.of([1, 2, 3])


@given(st.integers(1, 6), st.lists(st.booleans(), max_size=40))
def test_a_change_of_members_takes_effect_alpha_slots_after_its_own(alpha: int, log: list[bool]) -> None:
    """A change that is chosen in slot s rules from slot s + alpha on. `log` says which slots hold a change.

    `after` returns the state after one more slot. It adds a change to the `known` configurations, but ignores it if the
    previous change has not taken effect yet.
    """
    # Apply the log. Keep the state after each slot, and a plain table of the expected members of every slot.
    slots = range(1, len(log) + 2 * alpha + 2)  # These reach well beyond the effect of the last change.
    expected = dict.fromkeys(slots, FOUNDING)
    states = [Configurations((Configuration(first_slot=1, quorums=FOUNDING),), alpha)]
    for slot, is_change in enumerate(log, 1):
        members = [slot, 100, 101]  # Each change gets a different set.
        value = change(members) if is_change else b"an ordinary write"
        states.append(after(states[-1], slot, value))
        is_change_added = len(states[-1].known) > len(states[-2].known)
        if is_change_added:
            expected.update((later, Quorums.of(members)) for later in expected if later >= slot + alpha)

    # Each state knows the members of the next `alpha` slots. `at` returns the configuration of the first of them, and
    # `open_to`, the last of them that has the same members.
    for applied_slot, state in enumerate(states):
        configuration, open_to = state.at(applied_slot)
        assert configuration.quorums == expected[applied_slot + 1]
        for slot in range(applied_slot + 1, applied_slot + alpha + 1):
            assert state.of_slot(slot).quorums == expected[slot]
            assert (slot <= open_to) == (expected[slot] == expected[applied_slot + 1])
        assert applied_slot < open_to <= applied_slot + alpha


def test_the_peers_of_a_node_are_all_other_voters_and_learners() -> None:
    configuration = Configuration(first_slot=1, quorums=FOUNDING, listeners=(4, 5))
    assert configuration.peers_of(2) == (1, 3, 4, 5)
    assert configuration.peers_of(5) == (1, 2, 3, 4)
