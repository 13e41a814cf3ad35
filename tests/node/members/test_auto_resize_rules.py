"""The rules by which a cluster follows the member lists of its replicas (P61). Node N has the address "a:N"."""

from __future__ import annotations

import pytest
from hypothesis import given, strategies as st

from paxoskv.kv.members import FORMER, LEARNER, MEMBERS_MAX, VOTER, Member
from paxoskv.net.peers.handshake import PEER_MAGIC
from paxoskv.net.peers.join_request_messages import OFFER, Offer, decode_offer, digest_token, is_other_token
from paxoskv.net.protocol import ProtocolError, encode
from paxoskv.node.members import auto_resize_rules
from paxoskv.node.members.auto_resize_rules import (
    ABSENCE_WAIT_S,
    ARRIVAL_WAIT_S,
    BARRED,
    EXPELLED,
    GONE_S,
    INVITED,
    LISTED,
    STAYS,
    STOPS,
    UNLISTED,
    WANTS_TO_STOP,
    ClusterView,
    MemberView,
    Record,
    Report,
)
from paxoskv.node.replication.reconfiguration_planner import ADD, MOVE, PROMOTE, REMOVE, ChangeRequest, Membership, plan
from paxoskv.paxos.messages import DiskState

pytestmark = pytest.mark.core

THREE, FIVE = (1, 2, 3), (1, 2, 3, 4, 5)
GONE = MemberView(None, runs=False, is_able=False, silent_s=GONE_S)
AWAY = GONE._replace(silent_s=2.0)
OLDER = MemberView(None, runs=True, is_able=True, silent_s=0.0)


def lists(*nodes: int, intent: int = STAYS, leavers=(1,), records=None, is_able: bool = True) -> MemberView:
    report = Report(frozenset(f"a:{node}" for node in nodes), records or {}, intent, frozenset(leavers))
    return MemberView(report, runs=True, is_able=is_able, silent_s=0.0)


def cluster(*seen: MemberView, node: int = 1, learners=(), records=None, phase2: int = 0) -> ClusterView:
    by_node = dict(enumerate(seen, start=1))
    members = tuple(Member(one, LEARNER if one in learners else VOTER, f"a:{one}", "") for one in by_node)
    return ClusterView(node, Membership(phase2, len(seen), members), True, by_node, records or {})


def due(picture: ClusterView) -> ChangeRequest | None:
    step = auto_resize_rules.next_step(picture, "a:1")
    return step and step.request


# Shrinking


def test_a_member_that_is_gone_and_that_nobody_lists_is_removed_once_the_others_know_why() -> None:
    picture = cluster(*3 * [lists(*THREE)], GONE, GONE)
    step = auto_resize_rules.next_step(picture, "a:1")
    assert step == (ChangeRequest(REMOVE, 5), {"a:5": Record(5, UNLISTED)})
    told = lists(*THREE, records=step.records)
    assert not auto_resize_rules.is_prepared(cluster(told, told, lists(*THREE), GONE, GONE), step)
    assert auto_resize_rules.is_prepared(cluster(told, told, told, GONE, GONE), step)


@pytest.mark.parametrize(
    "seen",
    [
        pytest.param((*3 * [lists(*THREE)], GONE._replace(was_listed=False)), id="no list has named it"),
        pytest.param((*3 * [lists(*THREE)], AWAY), id="it may come back"),
        pytest.param((*3 * [lists(*THREE)], lists(1, 2, 3, 4)), id="it runs"),
        pytest.param((*3 * [lists(*THREE)], lists()), id="it runs as an ordinary node"),
        pytest.param((*2 * [lists(*THREE)], lists(1, 2, 3, 4), GONE), id="one lists it"),
        pytest.param((*2 * [lists(*THREE)], lists(1, 2, 3, 9), GONE), id="the lists differ"),
        pytest.param((*2 * [lists(*THREE)], OLDER, GONE), id="one runs an older version"),
        pytest.param((*3 * [lists(1, 2, 3, 4)], GONE, GONE), id="a listed member cannot agree"),
        pytest.param((*3 * [lists(1, 2, 9)], GONE), id="the addresses are spelled differently"),
    ],
)
def test_no_removal_is_due_for_a_member_that_is_still_needed(seen) -> None:
    assert due(cluster(*seen)) is None


def test_a_fixed_quorum_size_prevents_a_removal_but_no_deploy() -> None:
    picture = cluster(*3 * [lists(*THREE)], GONE, phase2=4)
    assert (due(picture), auto_resize_rules.why_not_arrived(picture)) == (None, None)


def test_a_stop_that_would_cost_the_quorum_does_not_wait_for_the_silence_to_last() -> None:
    leaving = lists(*THREE, intent=WANTS_TO_STOP)
    assert due(cluster(*2 * [lists(*THREE)], leaving, AWAY, AWAY)) == ChangeRequest(REMOVE, 5)
    assert due(cluster(*2 * [lists(*THREE)], leaving, lists(*FIVE), AWAY)) is None
    assert due(cluster(lists(*THREE), lists(*FIVE), leaving, GONE, GONE)) is None


def test_only_silent_voters_that_the_own_list_lacks_count_as_omitted() -> None:
    picture = cluster(lists(1, 2), GONE, lists(*FIVE), AWAY, GONE, learners=[5])
    assert auto_resize_rules.omitted_voters(picture) == ["a:4"]
    assert auto_resize_rules.omitted_voters(cluster(lists(), GONE, GONE)) == [], "an ordinary node has no list"
    assert auto_resize_rules.omitted_voters(cluster(GONE, GONE, node=3)) == [], "a newcomer knows only the founders"


def test_three_replicas_can_shrink_to_one() -> None:
    leaving = lists(*THREE, intent=WANTS_TO_STOP)
    assert due(cluster(lists(1), leaving, AWAY)) == ChangeRequest(REMOVE, 3)
    assert due(cluster(lists(1), leaving)) == ChangeRequest(REMOVE, 2)
    assert auto_resize_rules.why_not_stop(cluster(lists(1), leaving, node=2)) is not None


@pytest.mark.parametrize(
    ("intents", "first"),
    [((WANTS_TO_STOP, WANTS_TO_STOP), 2), ((STOPS, WANTS_TO_STOP), 2), ((WANTS_TO_STOP, STOPS), 3)],
)
def test_of_two_surplus_replicas_that_stop_together_the_first_to_go_is_removed_first(intents, first) -> None:
    """Otherwise two voters would be left, of which one is gone, and no further change would be possible."""
    seen = (lists(1), *[lists(1, node, intent=intent) for node, intent in enumerate(intents, start=2)])
    assert due(cluster(*seen)) == ChangeRequest(REMOVE, first)
    assert "would lose its quorum" in auto_resize_rules.why_not_stop(cluster(*seen, node=5 - first)).reason


def test_a_replaced_voter_is_removed_only_to_save_the_quorum() -> None:
    assert due(cluster(lists(*THREE), lists(*THREE), GONE, lists(1, 2, 4))) is None
    leaving = lists(*THREE, intent=WANTS_TO_STOP)
    assert due(cluster(lists(*THREE), leaving, GONE, lists(1, 2, 4))) == ChangeRequest(REMOVE, 3)
    assert due(cluster(lists(*THREE), leaving, GONE._replace(was_listed=False), lists(1, 2, 4))) is None


def test_a_voter_that_is_cut_off_stays_if_its_removal_would_not_save_the_quorum() -> None:
    """Node 3 has taken the place of a fourth address, which the two others still list."""
    picture = cluster(lists(1, 2, 4, intent=WANTS_TO_STOP), lists(1, 2, 4), AWAY)
    assert due(picture) is None
    assert "still counts on node 3" in auto_resize_rules.why_not_stop(picture).reason


def test_two_replicas_that_want_to_stop_do_not_prevent_a_removal() -> None:
    leaving = lists(*THREE, intent=WANTS_TO_STOP)
    assert due(cluster(lists(*THREE), leaving, leaving, AWAY, AWAY)) == ChangeRequest(REMOVE, 5)


def test_a_surplus_replica_that_stops_is_removed_even_if_that_saves_no_quorum() -> None:
    leaving = lists(*THREE, intent=WANTS_TO_STOP)
    assert due(cluster(lists(1, 2), leaving, leaving, phase2=1)) == ChangeRequest(REMOVE, 3)


def test_an_unlisted_voter_is_removed_if_removing_a_replaced_one_too_saves_the_quorum() -> None:
    """Three replicas have moved to new addresses, one by one, and each has kept the list that it started with."""
    leaving = lists(1, 2, 3, intent=WANTS_TO_STOP)
    assert due(cluster(AWAY, AWAY, leaving, lists(2, 3, 4), lists(3, 4, 5), node=5)) == ChangeRequest(REMOVE, 1)


presences = st.sampled_from([GONE, AWAY, OLDER]) | st.builds(
    lambda nodes, intent, is_able: lists(*nodes, intent=intent, is_able=is_able),
    st.sampled_from([(), (1,), THREE, (1, 2, 4), FIVE]),
    st.sampled_from([STAYS, STAYS, WANTS_TO_STOP, STOPS]),
    st.booleans(),
)


@given(st.lists(presences, min_size=1, max_size=5))
def test_a_removal_never_picks_a_staying_member_or_one_listed_by_all(others) -> None:
    picture = cluster(lists(*THREE), *others)
    if (request := due(picture)) is not None:
        removed = picture.seen[request.node]
        assert request.kind == REMOVE
        assert not removed.runs or removed.intent != STAYS
        assert any(f"a:{request.node}" not in one.listed for one in picture.seen.values() if one.runs)
        voters = plan(picture.known, request).quorums.members
        assert 2 * sum(picture.seen[node].is_able for node in voters) > len(voters)


# Growing


def test_a_replica_is_added_at_its_own_request_and_the_next_one_waits_for_its_vote() -> None:
    old = 3 * [lists(*THREE)]
    step = auto_resize_rules.admission(cluster(*old), "a:4")
    assert step == (ChangeRequest(ADD, 0, "a:4"), {"a:4": Record(4, INVITED)})
    behind = cluster(*old, lists(*FIVE, is_able=False), learners=[4], records=step.records)
    assert due(behind) is None
    assert "one at a time" in auto_resize_rules.admission(behind, "a:5")
    assert due(cluster(*old, lists(*FIVE), learners=[4], records=step.records)) == ChangeRequest(PROMOTE, 4)
    died = cluster(*old, GONE, learners=[4], records=step.records)
    assert auto_resize_rules.admission(died, "a:5").request == ChangeRequest(ADD, 0, "a:5")


def test_a_learner_that_an_operator_has_added_stays_one() -> None:
    assert due(cluster(*4 * [lists(1, 2, 3, 4)], learners=[4])) is None


def test_a_new_replica_that_appears_just_before_its_removal_gets_its_vote() -> None:
    old, records = 3 * [lists(*THREE)], {"a:4": Record(4, INVITED)}
    removal = auto_resize_rules.next_step(cluster(*old, GONE, learners=[4], records=records), "a:1")
    assert removal.request == ChangeRequest(REMOVE, 4)
    records = auto_resize_rules.merged(records, removal.records)
    assert due(cluster(*old, lists(*FIVE), learners=[4], records=records)) == ChangeRequest(PROMOTE, 4)
    assert due(cluster(*old, lists(), learners=[4], records=records)) is None, "an ordinary node asks for no vote"


def test_the_removal_of_an_earlier_member_at_its_address_gives_an_operators_learner_no_vote() -> None:
    assert due(cluster(*4 * [lists(1, 2, 3, 4)], learners=[4], records={"a:4": Record(3, UNLISTED)})) is None


def test_a_leader_adds_nobody_before_a_quorum_could_tell_it_of_a_bar() -> None:
    assert "too few members" in auto_resize_rules.admission(cluster(lists(*THREE), AWAY, AWAY), "a:4")


@pytest.mark.parametrize(
    ("event", "has_been_member", "is_welcome"),
    [
        (None, False, True),
        (None, True, False),
        (BARRED, False, False),
        (BARRED, True, False),
        (UNLISTED, True, True),
        (LISTED, True, False),
    ],
)
def test_only_an_operator_undoes_the_removal_by_an_operator(event, has_been_member, is_welcome) -> None:
    picture = cluster(lists(1), records={} if event is None else {"a:2": Record(2, event)})
    assert (auto_resize_rules.why_not_welcome(picture, "a:2", has_been_member) is None) == is_welcome


def test_ordinary_nodes_add_nobody() -> None:
    assert auto_resize_rules.why_not_welcome(cluster(lists(), lists()), "a:3", has_been_member=False) is not None


def test_only_a_cluster_of_one_takes_a_new_address_by_itself() -> None:
    assert auto_resize_rules.next_step(cluster(lists(7, 8)), "a:7").request == ChangeRequest(MOVE, 1, "a:7")
    assert auto_resize_rules.next_step(cluster(lists(7, 2), lists(7, 2)), "a:7") is None
    known = cluster(lists(1)).known
    assert plan(known, ChangeRequest(MOVE, 1, "a:1")).members == known.members, "an operator may repeat it"


# Records


def test_a_list_leaves_a_record_of_its_members_and_keeps_their_invitations() -> None:
    members = cluster(*4 * [OLDER], learners=[3]).members
    records = auto_resize_rules.listings({"a:2": Record(1, INVITED)}, members, {"a:1", "a:2", "a:3", "a:9"})
    assert records == {"a:1": Record(1, LISTED), "a:3": Record(0, LISTED)}


def test_a_member_counts_as_listed_unless_its_address_was_vacated_before_it_came() -> None:
    member = Member(5, VOTER, "a:1", "")
    records = [Record(1, LISTED), Record(1, INVITED), Record(5, UNLISTED), Record(4, UNLISTED), Record(6, BARRED)]
    assert [auto_resize_rules.was_listed({"a:1": record}, member) for record in records] == [
        True,
        True,
        True,
        False,
        False,
    ]
    assert not auto_resize_rules.was_listed({}, member)


def test_a_voter_can_be_removed_after_the_learner_that_was_to_replace_it() -> None:
    step = auto_resize_rules.ResizeStep(ChangeRequest(REMOVE, 2), {"a:2": Record(2, UNLISTED)})
    assert auto_resize_rules.is_prepared(cluster(lists(1, records={"a:2": Record(3, UNLISTED)})), step)
    assert not auto_resize_rules.is_prepared(cluster(lists(1, records={"a:2": Record(2, LISTED)})), step)


def test_a_removal_bars_the_address_unless_it_was_announced_or_the_address_is_in_use() -> None:
    bars = auto_resize_rules.bars(
        [Member(1, FORMER, "a:1", ""), Member(2, FORMER, "a:2", ""), Member(3, VOTER, "a:1", "")]
    )
    assert bars == {"a:2": Record(2, BARRED)}
    assert auto_resize_rules.merged({"a:2": Record(2, INVITED)}, bars) == bars
    assert auto_resize_rules.merged({"a:2": Record(2, UNLISTED)}, bars) == {"a:2": Record(2, UNLISTED)}


def test_a_member_that_an_operator_has_removed_is_expelled_only_if_its_bar_is_outweighed() -> None:
    members = [Member(node, FORMER, f"a:{node}", "") for node in THREE]
    records = {"a:1": Record(1, UNLISTED), "a:2": Record(4, UNLISTED), "a:3": Record(3, LISTED)}
    assert auto_resize_rules.expulsions(records, members) == {"a:1": Record(1, EXPELLED), "a:2": Record(4, EXPELLED)}
    assert auto_resize_rules.expulsions(records, cluster(*3 * [OLDER]).members) == {}


@pytest.mark.parametrize("part", [LEARNER, FORMER])
def test_the_successor_of_an_unlisted_member_is_invited(part) -> None:
    members, records = [Member(4, part, "a:4", ""), Member(5, LEARNER, "a:4", "")], {"a:4": Record(4, UNLISTED)}
    assert auto_resize_rules.renewed_invitations(records, members, {"a:4"}) == {"a:4": Record(5, INVITED)}
    assert auto_resize_rules.renewed_invitations(records, members, {"a:1"}) == {}, "an ordinary node asks for no vote"
    assert auto_resize_rules.renewed_invitations({"a:4": Record(4, LISTED)}, members, {"a:4"}) == {}


def test_a_learner_that_an_operator_adds_after_a_removal_is_no_successor() -> None:
    known = cluster(*4 * [OLDER]).known
    known = known._replace(members=plan(known, ChangeRequest(REMOVE, 4)).members)
    added = plan(known, ChangeRequest(ADD, 0, "a:4")).members
    assert auto_resize_rules.renewed_invitations({"a:4": Record(4, UNLISTED)}, added, {"a:4"}) == {}


@pytest.mark.parametrize("event", [BARRED, EXPELLED])
def test_records_of_new_addresses_never_evict_a_barred_address(event) -> None:
    records = {"a:1": Record(1, event)}
    for node in range(2, 300):
        records = auto_resize_rules.merged(records, {f"a:{node}": Record(node, UNLISTED)})
    assert len(records) == MEMBERS_MAX + 1
    assert {"a:1", "a:299"} <= records.keys()


# The gates of a deploy


def test_a_deploy_waits_for_the_removal_of_dead_voters_but_not_for_ones_that_are_still_listed() -> None:
    assert "node 5 is gone" in auto_resize_rules.why_not_arrived(cluster(*3 * [lists(*THREE)], AWAY, AWAY))
    assert auto_resize_rules.why_not_arrived(cluster(lists(*THREE), *2 * [lists(*FIVE)], AWAY, AWAY)) is None
    assert auto_resize_rules.why_not_arrived(cluster(*3 * [lists(*THREE)])._replace(has_settled=False)) is not None


@pytest.mark.parametrize(
    ("others", "wait_s"),
    [
        pytest.param([], None, id="alone"),
        pytest.param([lists(*THREE)], None, id="two voters"),
        pytest.param([lists(*THREE), OLDER], None, id="all run"),
        pytest.param([lists(*THREE), lists(*THREE, leavers=())], ABSENCE_WAIT_S, id="one has not heard of it"),
        pytest.param([lists(*THREE), AWAY], ABSENCE_WAIT_S, id="one is away"),
        pytest.param([lists(*THREE), lists(*THREE, is_able=False)], ABSENCE_WAIT_S, id="one is behind"),
        pytest.param([lists(*THREE), lists(*THREE, intent=STOPS)], ABSENCE_WAIT_S, id="one stops"),
        pytest.param([AWAY, AWAY], None, id="the quorum is lost"),
        pytest.param(2 * [lists(*THREE, intent=WANTS_TO_STOP)], None, id="all stop"),
    ],
)
def test_a_stop_waits_only_if_that_can_save_the_quorum(others, wait_s) -> None:
    wait = auto_resize_rules.why_not_stop(cluster(lists(*THREE, intent=WANTS_TO_STOP), *others))
    assert (wait and wait.at_most_s) == wait_s


@pytest.mark.parametrize(
    ("others", "expected", "waits"),
    [
        pytest.param([AWAY, AWAY], {3}, True, id="the last peer has paused"),
        pytest.param([AWAY, AWAY], {1}, False, id="the last peer has said that it stops"),
        pytest.param([AWAY, lists(*THREE, intent=WANTS_TO_STOP)], {2}, False, id="all that run stop"),
        pytest.param([AWAY, AWAY, AWAY, AWAY], {3}, False, id="too few could return"),
    ],
)
def test_a_needed_replica_outwaits_the_silence_of_a_peer(others, expected, waits) -> None:
    """P81."""
    picture = cluster(lists(*THREE, intent=WANTS_TO_STOP), *others)
    assert (auto_resize_rules.why_not_stop(picture, expected) is not None) == waits


def test_only_the_lower_of_two_stopping_nodes_may_stop() -> None:
    seen = (lists(*THREE, leavers=(2, 3)), *[lists(*THREE, intent=WANTS_TO_STOP, leavers=[one]) for one in (3, 2)])
    assert [auto_resize_rules.why_not_stop(cluster(*seen, node=node)) is None for node in (2, 3)] == [True, False]


@pytest.mark.parametrize(("leavers", "may_stop"), [((3,), True), ((2, 3), False)])
def test_a_node_does_not_count_on_a_lower_one_of_whose_stop_only_a_peer_has_heard(leavers, may_stop) -> None:
    """The leader removes the lower one first, and the link between the two may be slower than that."""
    seen = (lists(1, leavers=leavers), lists(1, 2, leavers=[3]), lists(1, 3, intent=WANTS_TO_STOP))
    assert (auto_resize_rules.why_not_stop(cluster(*seen, node=3)) is None) == may_stop


def test_a_stop_waits_longer_for_a_replica_that_catches_up_unless_it_is_that_one() -> None:
    seen, records = (*4 * [lists(*FIVE)], lists(*FIVE, is_able=False)), {"a:5": Record(5, INVITED)}
    assert auto_resize_rules.why_not_stop(cluster(*seen, learners=[5], records=records)).at_most_s == ARRIVAL_WAIT_S
    assert auto_resize_rules.why_not_stop(cluster(*seen, node=5, learners=[5], records=records)) is None


# The offer on the wire

fields = st.none() | st.integers(-1, 2**63 - 1) | st.sampled_from(["", "a:1", "\u200b", "a" * 301, b"a"])


@given(st.lists(fields | st.lists(fields, max_size=2), max_size=3))
def test_an_offer_is_read_or_refused(rest) -> None:
    try:
        offer = decode_offer(encode(PEER_MAGIC, OFFER, *rest))
    except ProtocolError:
        return
    assert decode_offer(offer.encode()) == Offer(rest[0], bool(rest[1]))
    assert len(offer.address) <= 300


@pytest.mark.parametrize("token", ["prod", "prod-eu", "é" * 100, f"prod-{'b' * 32}"], ids=range(4))
def test_a_token_fits_the_cluster_that_was_founded_or_restored_with_it(token) -> None:
    digest = decode_offer(Offer("a:1", False, digest_token(token)).encode()).token_digest
    nonce = "a" * 32
    tokens = [token, f"{token[:60]}-{nonce}", f"prod-us-{nonce}", "prod-us", f"paxoskv-{nonce}"]
    assert [is_other_token(digest, one) for one in tokens] == [False, False, True, True, True]
    assert not is_other_token(digest_token(""), token)


# Bad disks


def full(presence: MemberView) -> MemberView:
    return presence._replace(disk=DiskState(is_full=True))


def test_a_replica_is_not_removed_if_writes_would_then_need_a_full_disk() -> None:
    staying, leaving = lists(1, 2), lists(*THREE, intent=WANTS_TO_STOP)
    assert due(cluster(staying, full(staying), leaving)) is None
    assert due(cluster(full(lists(1)), leaving, leaving)) is None
    assert due(cluster(staying, staying, full(GONE))) == ChangeRequest(REMOVE, 3)


def test_leaving_replicas_are_removed_at_once_if_a_full_disk_makes_them_necessary() -> None:
    staying, leaving = lists(*THREE), lists(*FIVE, intent=WANTS_TO_STOP)
    assert due(cluster(staying, staying, staying, leaving, leaving)) is None
    assert due(cluster(staying, staying, full(staying), leaving, leaving)) == ChangeRequest(REMOVE, 4)


def test_a_new_replica_with_a_full_disk_gets_no_vote() -> None:
    seen = *3 * [lists(*THREE)], full(lists(*FIVE))
    assert due(cluster(*seen, learners=[4], records={"a:4": Record(4, INVITED)})) is None


def test_a_stop_waits_for_a_full_disk_only_if_it_would_end_the_writes() -> None:
    staying, leaving = lists(*THREE), lists(*THREE, intent=WANTS_TO_STOP)
    assert "still counts on node 3" in auto_resize_rules.why_not_stop(cluster(leaving, staying, full(staying))).reason
    assert auto_resize_rules.why_not_stop(cluster(full(leaving), staying, staying)) is None
    assert auto_resize_rules.why_not_stop(cluster(leaving, full(staying), full(staying))) is None


@given(st.lists(presences, min_size=1, max_size=4), st.sets(st.sampled_from(FIVE), min_size=1))
def test_a_bad_disk_never_lets_a_stop_or_a_change_go_ahead_sooner(others, bad) -> None:
    step = auto_resize_rules.ResizeStep(ChangeRequest(REMOVE, 2), {"a:2": Record(2, UNLISTED)})
    good = cluster(lists(*THREE, intent=WANTS_TO_STOP, records=step.records), *others)
    worse = cluster(*(full(one) if node in bad else one for node, one in good.seen.items()))
    assert auto_resize_rules.why_not_stop(worse) or not auto_resize_rules.why_not_stop(good)
    assert auto_resize_rules.is_prepared(worse, step) == auto_resize_rules.is_prepared(good, step)
