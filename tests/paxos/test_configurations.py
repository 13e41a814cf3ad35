"""Which voters decide which slot (P17)."""

from __future__ import annotations

import pytest
from hypothesis import given, strategies as st

from paxoskv.paxos.configurations import Configuration, Configurations
from paxoskv.paxos.quorum import Quorums
from tests.paxos.members import after, change

pytestmark = pytest.mark.core

FIRST_VOTERS = Quorums.of([1, 2, 3])


@given(alpha=st.integers(1, 6), is_change_by_slot=st.lists(st.booleans(), max_size=40))
def test_a_change_of_members_takes_effect_alpha_slots_after_its_own(alpha: int, is_change_by_slot: list[bool]) -> None:
    """A leader proposes up to `alpha` slots ahead, so a change that is chosen meanwhile must not alter their voters."""
    # Apply a random log. Keep what a node knows after each slot, and a plain table of the true voters of every slot.
    all_slots = range(1, len(is_change_by_slot) + 2 * alpha + 2)  # These reach beyond the effect of the last change.
    true_voters = dict.fromkeys(all_slots, FIRST_VOTERS)
    view_after = {0: Configurations((Configuration(first_slot=1, quorums=FIRST_VOTERS),), alpha)}
    last_change_starts = 1
    for slot, is_change in enumerate(is_change_by_slot, 1):
        new_voters = [slot, 100, 101]  # Each change gets a different set.
        value = change(new_voters) if is_change else b"an ordinary write"
        view_after[slot] = after(view_after[slot - 1], slot, value)
        if is_change and slot >= last_change_starts:  # A change is ignored while an earlier one is pending.
            last_change_starts = slot + alpha
            true_voters |= {later: Quorums.of(new_voters) for later in all_slots if later >= last_change_starts}

    # After each slot, the node knows the true voters of the next `alpha` slots, and where among them they change.
    for applied_slot, view in view_after.items():
        next_slot = applied_slot + 1
        next_configuration, unchanged_up_to = view.at(applied_slot)
        assert next_configuration.quorums == true_voters[next_slot]
        assert next_slot <= unchanged_up_to < next_slot + alpha
        for slot in range(next_slot, next_slot + alpha):
            assert view.of_slot(slot).quorums == true_voters[slot]
            has_same_voters = true_voters[slot] == true_voters[next_slot]
            assert has_same_voters == (slot <= unchanged_up_to)


def test_the_peers_of_a_node_are_all_other_voters_and_learners() -> None:
    """Nodes 1 to 3 vote. The listeners have no vote, but need the messages to follow the log."""
    configuration = Configuration(first_slot=1, quorums=FIRST_VOTERS, listeners=(4, 5))
    assert configuration.peers_of(2) == (1, 3, 4, 5)
    assert configuration.peers_of(5) == (1, 2, 3, 4)
