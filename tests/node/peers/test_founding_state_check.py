"""Whom a node takes for a founder of its own cluster, and what it says of the others (P50)."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from types import SimpleNamespace

import pytest

from paxoskv.kv.limits import KvLimits
from paxoskv.kv.snapshots.snapshot import BadSnapshot
from paxoskv.kv.state.initial_state import Founding
from paxoskv.kv.state_machine import Machine
from paxoskv.net.peers.handshake import Incarnation, InitialState, Refused, RosterSnapshot, decode_hello
from paxoskv.node.peers.founding_state_check import FoundingMembers
from paxoskv.node.peers.roster import Roster
from tests.node.altered import reloaded
from tests.node.lab import configured
from tests.node.peers.handshakes import TWO, HandshakeHarness

pytestmark = pytest.mark.core

EMPTY = Founding(0, "e" * 16, is_first=True)
MONDAY = Founding(544, "a" * 16, is_first=True)
LATER = Founding(802, "b" * 16, is_first=True)
OLD_LOG = Founding(700, "c" * 16, is_first=False)
"""Of a cluster whose first version did not keep the founding state."""


def founders(own: Founding | None, count: int = 3, **told: Founding | None) -> FoundingMembers:
    """Node 1, after the others have introduced themselves: node2=..."""
    one = FoundingMembers(
        configured(), SimpleNamespace(founding=own), Roster(dict.fromkeys(range(1, count + 1), "a:1"))
    )
    for name, founding in told.items():
        try:
            one.check(int(name.removeprefix("node")), founding)
        except Refused:
            continue
    return one


@pytest.mark.parametrize(
    ("one", "other", "differ"),
    [
        (EMPTY, EMPTY, False),
        (EMPTY, MONDAY, True),
        (MONDAY, LATER, True),
        (MONDAY, MONDAY._replace(digest="b" * 16), True),
        (OLD_LOG, MONDAY, False),
        (OLD_LOG, EMPTY, False),
        (OLD_LOG, LATER, True),
        (OLD_LOG, OLD_LOG._replace(slot=900, digest="d" * 16), False),
    ],
)
def test_founding_states_are_the_same_or_contradict_each_other(one: Founding, other: Founding, differ: bool) -> None:
    """An old log that had come to slot 700 cannot have begun with slot 802; with what else it began nobody knows."""
    assert one.contradicts(other) == other.contradicts(one) == differ


def test_the_majority_continues_and_the_differing_founder_names_the_remedy() -> None:
    right, odd = founders(MONDAY, node2=MONDAY, node3=LATER), founders(LATER, node2=MONDAY, node3=MONDAY)
    assert right.others == [3]
    assert right.error() is None
    assert odd.is_alone
    assert "node 1 began with a backup of slot 802" in str(odd.error())
    assert "paxoskv restore" in str(odd.error())


@pytest.mark.parametrize("told", [{"node2": EMPTY}, {"node2": EMPTY, "node3": LATER}, {"node2": EMPTY, "node3": None}])
def test_a_missing_majority_is_reported_without_blaming_a_founder(told: dict[str, Founding | None]) -> None:
    """All three differ, one was not met yet, or one runs an older version."""
    one = founders(MONDAY, **told)
    assert not one.is_alone
    assert "no matching majority is known" in str(one.error())


def test_a_founder_that_was_made_anew_is_taken() -> None:
    one = founders(MONDAY, node2=LATER)
    one.check(2, MONDAY)
    assert one.others == []
    assert one.error() is None


@pytest.mark.parametrize(
    ("told", "agreed_slot", "best"),
    [
        (OLD_LOG._replace(slot=600), 800, OLD_LOG._replace(slot=600)),
        (OLD_LOG._replace(slot=600), 650, OLD_LOG),
        (OLD_LOG._replace(slot=900), 999, OLD_LOG),
        (MONDAY, 800, MONDAY),
        (MONDAY, 0, OLD_LOG),
    ],
)
def test_members_with_equal_logs_adopt_the_oldest_founding_state(
    told: Founding, agreed_slot: int, best: Founding
) -> None:
    """The oldest that any of them knows, once the states themselves have shown that the log is the same."""
    assert founders(OLD_LOG, node2=told).agreed(lambda _: agreed_slot) == best


def test_a_node_without_a_founding_state_is_admitted_only_by_the_majority() -> None:
    """It would take over a state that most others do not share."""
    founders(MONDAY, node2=MONDAY, node3=LATER).check(4, None)
    with pytest.raises(Refused, match="most others with another state"):
        founders(LATER, node2=MONDAY, node3=MONDAY).check(4, None)


async def test_a_founder_with_another_state_is_refused_without_side_effects() -> None:
    """It remembers an earlier directory of this node, other members, and lives of them that nobody else has met."""
    harness = HandshakeHarness()
    harness.handshake.founders.own = lambda: MONDAY
    roster = RosterSnapshot(9_000, 9, ((2, 1, "b:2", ""), (9, 1, "b:9", "")))
    known = {1: Incarnation("a former life", 99), 3: Incarnation("life-3b", 99)}
    odd = replace(TWO, founding=InitialState(*LATER), known=known, roster=roster)
    for expected in (None, 2):
        refused = await harness.refusal(odd, expected)
        assert "node 2 began with a backup of slot 802" in str(refused)
        assert "node 1 with a backup of slot 544" in str(refused)
        assert refused.forgotten is None, "it may come back with the right state"
    assert harness.failures == []
    assert harness.saved == []
    assert harness.handshake.roster.latest.slot == 0
    await harness.handshake.admit(replace(TWO, incarnation="life-2b", founding=InitialState(*MONDAY)))


async def test_a_hello_tells_the_founding_state() -> None:
    harness = HandshakeHarness()
    harness.handshake.founders.own = lambda: OLD_LOG
    hello = decode_hello(harness.handshake.hello(2).encode())
    assert hello.founding == OLD_LOG
    await asyncio.sleep(0)


def test_the_founding_state_stays_what_it_was() -> None:
    """P50: over commands, checkpoints and restarts; and one of an older version tells what it can."""
    limits = KvLimits()
    one, empty = Machine(limits), Machine(limits).digest()
    assert one.founding == Founding(0, empty, is_first=True)
    for slot in range(1, 4):
        one.apply(slot, b"")
    assert reloaded(one).founding == Founding(0, empty, is_first=True)
    assert reloaded(one, without="founding").founding == Founding(3, one.digest(), is_first=False)
    with pytest.raises(BadSnapshot, match="as the state that its cluster began with"):
        reloaded(one, founding=("3", 3, 3))


def test_a_state_that_is_not_the_first_is_not_called_a_backup():
    assert str(Founding(544, "a" * 16, is_first=False)) == "a state older than that of slot 544"
