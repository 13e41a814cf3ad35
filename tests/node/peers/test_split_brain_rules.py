"""Of two nodes that do not belong together and list each other, at most one serves (P63)."""

from contextlib import suppress

import pytest
from hypothesis import assume, given, strategies as st
from msgspec.structs import replace

from paxoskv.net.peers.split_brain_messages import NodeIdentity, decode_standing
from paxoskv.net.protocol import ProtocolError
from paxoskv.node.peers.split_brain_rules import are_rivals, is_stranded, loser

pytestmark = pytest.mark.core

MEMBER = NodeIdentity("real", 2, "p1", "a:2", 3, 3, 9, True, holds_list=True, has_leader=True, is_serving=True)
RESTARTING = replace(MEMBER, has_leader=False, is_serving=False)
STRAY = NodeIdentity("stray", 1, "p2", "a:3", 1, 1, 99, has_leader=True, is_serving=True)
STARTING = NodeIdentity("zzz", 1, "p3", "a:1", 1, 1, 999)
COPY = replace(MEMBER, process="p4", address="a:1", is_at_home=False)


def standings(process):
    small, flags = st.integers(1, 3), [st.booleans()] * 4
    return st.builds(NodeIdentity, st.sampled_from("ab"), small, st.just(process), st.just("a:1"), *[small] * 3, *flags)


@given(standings("p1"), standings("p2"))
def test_rivals_that_list_each_other_agree_on_one_loser_whoever_asks(one, other):
    one, other = replace(one, lists_other=True), replace(other, lists_other=True)
    assert are_rivals(one, other) == are_rivals(other, one)
    assume(are_rivals(one, other))
    assert loser(one, other) is loser(other, one)
    assert loser(one, other) is not None or all(side.holds_list and not side.has_leader for side in (one, other))


@pytest.mark.parametrize(
    ("winner", "beaten"),
    [
        (RESTARTING, STRAY),
        (STRAY, STARTING),
        (STARTING, replace(STARTING, cluster="zzzz", process="p9", revision=5)),
        (RESTARTING, COPY),
        (MEMBER, replace(RESTARTING, cluster="with five voters", process="p9", voters=5)),
        (RESTARTING, replace(STRAY, cluster="real")),
    ],
    ids=["listed cluster", "serving", "more data", "original", "quorum", "cluster that has grown since the copy"],
)
def test_the_side_with_more_to_lose_serves(winner, beaten):
    winner, beaten = replace(winner, lists_other=True), replace(beaten, lists_other=True)
    assert are_rivals(winner, beaten)
    assert loser(winner, beaten) is beaten


def test_a_node_that_lists_nobody_stops_only_if_it_is_alone_and_the_asker_has_a_quorum():
    alone = replace(STRAY, is_alone=True)
    assert [loser(asker, alone) for asker in (MEMBER, RESTARTING, STARTING)] == [alone, None, STARTING]


def test_a_foreign_node_at_a_listed_address_fails_a_start_but_stops_no_running_cluster():
    assert [loser(asker, STRAY) for asker in (MEMBER, RESTARTING)] == [None, RESTARTING]
    assert loser(replace(RESTARTING, dials_other=True), STRAY) is None
    assert loser(unlisted := replace(MEMBER, holds_list=False), STRAY) is unlisted
    assert loser(MEMBER, NodeIdentity("of an earlier version, which may have the same list")) is MEMBER


def test_members_of_one_cluster_are_no_rivals():
    founder = NodeIdentity("real", 1, "p5", "a:1", 1, 1, is_at_home=True)  # it has not applied its last slots yet
    for other in (MEMBER, replace(MEMBER, node=3, process="p9"), founder, NodeIdentity("real")):
        assert not are_rivals(MEMBER, other)


@pytest.mark.parametrize(
    ("address", "named", "members", "expected"),
    [
        ("b:9", ["b:9"], 3, True),
        ("b:9", ["b:9", "a:1"], 3, True),
        ("b:9", ["b:9", "a:2"], 3, False),
        ("a:1", ["a:1"], 3, False),
        ("b:9", ["b:9"], 1, False),
    ],
    ids=["copy", "copy that lists its original", "moved", "shrinking to one", "never had peers"],
)
def test_a_copy_that_names_no_former_peer_is_stranded(address, named, members, expected):
    assert is_stranded(1, address, {node: f"a:{node}" for node in range(1, members + 1)}, named) == expected


def test_a_damaged_standing_is_refused_or_understood():
    payload = MEMBER.encode()
    assert decode_standing(payload) == MEMBER
    for at in range(len(payload)):
        for byte in (0, 0x7F, 0x90, 0xA1, 0xC0, 0xC3, 0xCF, 0xFF):
            with suppress(ProtocolError):
                assert isinstance(
                    decode_standing(payload[:at] + bytes([byte]) + payload[at + 1 :]), NodeIdentity | None
                )
