"""Linearizable reads that write nothing to the log, like ReadIndex in Raft (P23). A token identifies each read.

The leader, node 1 of three, notes its commit slot as the read slot, and sends a numbered round of heartbeats. It
releases the read when a quorum, itself included, has answered and that slot is committed. A follower asks the leader
for a read slot with a numbered ReadIndex request, and releases the read when it has committed that slot itself.

An empty `Effects()` means that no read is released and nothing is sent.
"""

from __future__ import annotations

import pytest

from paxoskv.paxos.ballot import Ballot
from paxoskv.paxos.effects import Effects
from paxoskv.paxos.messages import Envelope, HeartbeatAck, ReadIndex, ReadIndexReply
from paxoskv.paxos.quorum import Quorums
from paxoskv.paxos.reads import FollowerReads, LeaderReads

pytestmark = pytest.mark.core

OUR_BALLOT = Ballot(round=3, node=1)
NOOP_SLOT = 5
"""The slot of the no-op with which the leader has opened its leadership."""

FAST_LINK_S, SLOW_LINK_S = 0.0, 0.15
"""Round trips. On a fast link, only one round or request is open at a time. On a slow link, they overlap."""


def leader_reads(nodes: int = 3) -> LeaderReads:
    return LeaderReads(node=1, ballot=OUR_BALLOT, quorums=Quorums.of(range(1, nodes + 1)), barrier_slot=NOOP_SLOT)


def follower_reads(next_request: int) -> FollowerReads:
    return FollowerReads(first_request=next_request - 1)


def ack(round_number: int, ballot: Ballot = OUR_BALLOT, promised: Ballot = OUR_BALLOT) -> HeartbeatAck:
    return HeartbeatAck(ballot=ballot, round=round_number, promised=promised)


def release_confirmed(reads: LeaderReads, commit_slot: int, members_change_after_slot: int = 99) -> Effects:
    """Finish the rounds that a quorum has confirmed, and release the reads that `commit_slot` allows."""
    out = Effects()
    reads.finish_rounds(commit_slot, members_change_after_slot, out)
    reads.release(commit_slot, out)
    return out


def test_a_read_waits_for_a_quorum_of_a_round_begun_after_it() -> None:
    reads = leader_reads()
    reads.add(token=1)
    assert reads.wants_round(round_trip_s=FAST_LINK_S, now=10.0)

    # A round of heartbeats begins, and the read waits for an answer.
    reads.on_round(number=7, commit_slot=9, now=10.0)
    assert release_confirmed(reads, commit_slot=9) == Effects()

    # Node 2 and the leader are a quorum.
    reads.on_ack(sender=2, msg=ack(round_number=7))
    assert release_confirmed(reads, commit_slot=9) == Effects(reads_ready=[1])


def test_reads_that_arrive_during_a_round_wait_for_the_next_one() -> None:
    """P23: a round of heartbeats proves nothing about the time after it was sent."""
    reads = leader_reads()

    # Read 2 arrives during round 7, which therefore confirms only read 1.
    reads.add(token=1)
    reads.on_round(number=7, commit_slot=9, now=10.0)
    reads.add(token=2)
    assert not reads.wants_round(round_trip_s=FAST_LINK_S, now=10.0)
    reads.on_ack(sender=2, msg=ack(round_number=7))
    assert release_confirmed(reads, commit_slot=9).reads_ready == [1]

    # Read 2 gets round 8. A repeated answer to round 7 does not confirm it, but an answer to round 8 does.
    assert reads.wants_round(round_trip_s=FAST_LINK_S, now=10.0)
    reads.on_round(number=8, commit_slot=9, now=10.0)
    reads.on_ack(sender=2, msg=ack(round_number=7))
    assert release_confirmed(reads, commit_slot=9) == Effects()
    reads.on_ack(sender=3, msg=ack(round_number=8))
    assert release_confirmed(reads, commit_slot=9).reads_ready == [2]


@pytest.mark.parametrize(
    "message",
    [
        ack(round_number=6),
        ack(round_number=7, ballot=Ballot(round=2, node=1)),
        ack(round_number=7, ballot=Ballot(round=4, node=1)),
        ack(round_number=7, promised=Ballot(round=4, node=2)),
    ],
    ids=["earlier round", "earlier ballot", "later ballot", "promised another"],
)
def test_an_ack_that_does_not_confirm_this_leadership_is_not_counted(message: HeartbeatAck) -> None:
    """P23: the answer must be for this round or a later one, for our ballot, and without a higher promise."""
    reads = leader_reads()
    reads.add(token=1)
    reads.on_round(number=7, commit_slot=9, now=10.0)
    reads.on_ack(sender=2, msg=message)
    assert release_confirmed(reads, commit_slot=9) == Effects()


def test_an_ack_of_a_later_round_confirms_as_well() -> None:
    """The read's own heartbeats may be lost. Any later round also began after the read."""
    reads = leader_reads()
    reads.add(token=1)
    reads.on_round(number=7, commit_slot=9, now=10.0)
    reads.on_ack(sender=2, msg=ack(round_number=8))
    assert release_confirmed(reads, commit_slot=9).reads_ready == [1]


def test_two_acks_of_one_peer_do_not_confirm_a_read_among_five_nodes() -> None:
    """A quorum of three needs the leader and two different peers."""
    reads = leader_reads(nodes=5)
    reads.add(token=1)
    reads.on_round(number=7, commit_slot=9, now=10.0)
    reads.on_ack(sender=2, msg=ack(round_number=7))
    reads.on_ack(sender=2, msg=ack(round_number=7))
    assert release_confirmed(reads, commit_slot=9) == Effects()


def test_no_read_before_the_leaders_opening_noop_is_chosen() -> None:
    """P23: until then, the leader may lack writes that its predecessor has acknowledged."""
    reads = leader_reads()
    reads.add(token=1)
    reads.on_round(number=7, commit_slot=2, now=10.0)
    reads.on_ack(sender=2, msg=ack(round_number=7))

    # A quorum has confirmed the read, but it waits until the commit slot reaches the no-op.
    assert release_confirmed(reads, commit_slot=NOOP_SLOT - 1) == Effects()
    assert release_confirmed(reads, commit_slot=NOOP_SLOT).reads_ready == [1]


def test_a_read_waits_for_the_slot_noted_when_its_round_began() -> None:
    """Any write that was committed by then may have been acknowledged, so an older state would be stale (P23)."""
    reads, noted_slot = leader_reads(), NOOP_SLOT + 3
    reads.add(token=1)
    reads.on_round(number=1, commit_slot=noted_slot, now=10.0)
    reads.on_ack(sender=2, msg=ack(round_number=1))

    # A quorum has answered. A real commit slot never falls; the lower one only probes which slot the read waits for.
    assert release_confirmed(reads, commit_slot=noted_slot - 1) == Effects()
    assert release_confirmed(reads, commit_slot=noted_slot).reads_ready == [1]


def test_a_new_leader_tells_a_follower_to_wait_for_its_opening_noop() -> None:
    """Until that slot is chosen, the leader's commit slot may lag behind writes that were acknowledged earlier."""
    reads = leader_reads()

    # Follower 3 sends its ReadIndex number 77, and node 2 confirms the round of heartbeats for it.
    reads.add_request(sender=3, request=77)
    assert reads.wants_round(round_trip_s=FAST_LINK_S, now=10.0)
    reads.on_round(number=7, commit_slot=2, now=10.0)
    reads.on_ack(sender=2, msg=ack(round_number=7))

    # The reply leaves at once. It makes the follower wait for the no-op in slot 5, although the leader is at slot 3.
    assert release_confirmed(reads, commit_slot=3) == Effects(
        send_now=[
            Envelope(to=3, message=ReadIndexReply(request=77, ballot=OUR_BALLOT, read_slot=NOOP_SLOT, commit_slot=3))
        ]
    )


def test_a_lost_leadership_fails_every_read_whatever_it_waits_for() -> None:
    """A deposed leader collects its open reads with `take`, and fails them. A read left behind would hang (P23)."""
    reads = leader_reads()
    awaits_commit, awaits_acks, awaits_round = 1, 2, 3

    # A quorum confirms the first read, but the leader's opening no-op is not committed yet.
    reads.add(token=awaits_commit)
    reads.on_round(number=7, commit_slot=NOOP_SLOT - 1, now=10.0)
    reads.on_ack(sender=2, msg=ack(round_number=7))
    release_confirmed(reads, commit_slot=NOOP_SLOT - 1)

    reads.add(token=awaits_acks)
    reads.on_round(number=8, commit_slot=NOOP_SLOT - 1, now=10.0)
    reads.add(token=awaits_round)

    assert sorted(reads.take().tokens) == [awaits_commit, awaits_acks, awaits_round]
    assert not reads.take(), "no read is failed twice"


def test_a_follower_sends_one_request_for_all_waiting_reads() -> None:
    reads, out = follower_reads(next_request=41), Effects()
    reads.add(token=1)
    reads.add(token=2)
    reads.ask(leader=3, round_trip_s=FAST_LINK_S, now=10.0, out=out)

    # A later read sends nothing while that request is open.
    reads.add(token=4)
    reads.ask(leader=3, round_trip_s=FAST_LINK_S, now=10.1, out=out)
    assert out == Effects(send_now=[Envelope(to=3, message=ReadIndex(request=41))])


def reply(request: int, read_slot: int) -> ReadIndexReply:
    return ReadIndexReply(request=request, ballot=OUR_BALLOT, read_slot=read_slot, commit_slot=read_slot)


def deliver_reply(reads: FollowerReads, request: int, read_slot: int, own_commit_slot: int) -> Effects:
    """Deliver the leader's reply to `request`, and release the reads that the follower's own commit slot allows."""
    out = Effects()
    reads.on_answer(reply(request, read_slot))
    reads.release(own_commit_slot, out)
    return out


def test_a_follower_waits_until_it_has_the_slot() -> None:
    reads = follower_reads(next_request=41)
    reads.add(token=1)
    reads.ask(leader=3, round_trip_s=FAST_LINK_S, now=10.0, out=Effects())

    # The leader names slot 6, but the follower has committed only slot 5.
    assert deliver_reply(reads, request=41, read_slot=6, own_commit_slot=5) == Effects()

    # The read is released when slot 6 is committed.
    out = Effects()
    reads.release(commit_slot=6, out=out)
    assert out == Effects(reads_ready=[1])


@pytest.mark.parametrize("number", [40, 42, 0])
def test_a_reply_to_another_request_releases_no_read(number: int) -> None:
    """P31: the open request has the number 41. Any other reply is late, or from before a restart."""
    reads = follower_reads(next_request=41)
    reads.add(token=1)
    reads.ask(leader=3, round_trip_s=FAST_LINK_S, now=10.0, out=Effects())
    assert deliver_reply(reads, number, read_slot=1, own_commit_slot=9) == Effects()


def test_a_late_reply_does_not_release_reads_that_began_after_its_request() -> None:
    """The reply's read slot may be older than a write that was acknowledged before the later read began."""
    reads = follower_reads(next_request=41)

    # Request 41 times out, and read 1 fails.
    reads.add(token=1)
    reads.ask(leader=3, round_trip_s=FAST_LINK_S, now=10.0, out=Effects())
    failed = Effects()
    reads.fail_overdue(before_s=10.0, out=failed)
    assert failed == Effects(reads_failed=[1])

    # Its late reply does not release read 2, either before or after request 42 is sent.
    reads.add(token=2)
    assert deliver_reply(reads, request=41, read_slot=1, own_commit_slot=9) == Effects()
    reads.ask(leader=3, round_trip_s=FAST_LINK_S, now=10.5, out=Effects())
    assert deliver_reply(reads, request=41, read_slot=1, own_commit_slot=9) == Effects()

    # The reply to request 42 does.
    assert deliver_reply(reads, request=42, read_slot=1, own_commit_slot=9).reads_ready == [2]


def test_an_overdue_request_fails_its_own_reads_and_the_next_request_follows() -> None:
    """On a fast link, new reads queue behind the open request. If that is lost, they must not fail or hang with it."""
    reads, out = follower_reads(next_request=41), Effects()
    first_read, queued_read, asked_at = 1, 2, 10.0
    reads.add(first_read)
    reads.ask(leader=3, round_trip_s=FAST_LINK_S, now=asked_at, out=out)
    reads.add(queued_read)

    # `fail_overdue` gives up the requests that were sent at or before the given time.
    reads.fail_overdue(before_s=asked_at - 0.1, out=out)
    assert out.reads_failed == []
    reads.fail_overdue(before_s=asked_at, out=out)

    # The queued read now gets request 42.
    reads.ask(leader=3, round_trip_s=FAST_LINK_S, now=asked_at + 0.5, out=out)
    assert out == Effects(
        send_now=[Envelope(to=3, message=ReadIndex(request=41)), Envelope(to=3, message=ReadIndex(request=42))],
        reads_failed=[first_read],
    )


def test_overlapping_requests_time_out_separately_and_fail_together() -> None:
    """On a slow link, several requests are open at once. The timeout of an old one must not fail a recent one."""
    reads, out = follower_reads(next_request=41), Effects()
    for token, asked_at in ((1, 11.0), (2, 12.0), (3, 13.0)):
        reads.add(token)
        reads.ask(leader=3, round_trip_s=SLOW_LINK_S, now=asked_at, out=out)

    # The requests that were sent at or before time 12 time out.
    reads.fail_overdue(before_s=12.0, out=out)
    assert out.reads_failed == [1, 2]

    # The node calls `fail` when its leader changes, which fails the remaining read too.
    reads.fail(out)
    assert out.reads_failed == [1, 2, 3]


def test_a_read_is_given_up_by_a_node_that_does_not_catch_up() -> None:
    """Catching up may take any time. So a read times out even after the leader's reply, and can go elsewhere (P33)."""
    reads, out, asked_at = follower_reads(next_request=41), Effects(), 10.0
    reads.add(token=1)
    reads.ask(leader=3, round_trip_s=FAST_LINK_S, now=asked_at, out=Effects())
    assert deliver_reply(reads, request=41, read_slot=6, own_commit_slot=5) == Effects()

    # `fail_overdue` gives up the reads that were requested at or before the given time.
    reads.fail_overdue(before_s=asked_at - 0.1, out=out)
    assert out.reads_failed == []
    reads.fail_overdue(before_s=asked_at, out=out)

    # Slot 6 arrives too late. The read has failed, and is not also released.
    reads.release(commit_slot=6, out=out)
    assert out == Effects(reads_failed=[1])


def test_a_change_of_leader_fails_everything_unanswered() -> None:
    reads, out = follower_reads(next_request=41), Effects()

    # Read 1 has its reply, and waits for slot 9.
    reads.add(token=1)
    reads.ask(leader=3, round_trip_s=FAST_LINK_S, now=10.0, out=Effects())
    deliver_reply(reads, request=41, read_slot=9, own_commit_slot=1)

    # Read 2 waits for the leader's reply, and read 3 has no request yet.
    reads.add(token=2)
    reads.ask(leader=3, round_trip_s=FAST_LINK_S, now=10.0, out=Effects())
    reads.add(token=3)

    # The node calls `fail` when its leader changes. All three fail, and the late reply for read 2 releases nothing.
    reads.fail(out)
    assert sorted(out.reads_failed) == [1, 2, 3]
    assert deliver_reply(reads, request=42, read_slot=1, own_commit_slot=9) == Effects()


def test_four_rounds_may_begin_at_once_on_a_slow_link():
    """Waiting for the previous round would cost a read up to a second round trip, so rounds overlap.

    To limit the traffic, four may begin at once, and then one more every 2 ms.
    """
    reads, start = leader_reads(), 10.0
    for number in (1, 2, 3, 4):
        reads.add(token=number)
        assert reads.wants_round(SLOW_LINK_S, now=start)
        reads.on_round(number, commit_slot=9, now=start)

    reads.add(token=5)
    assert not reads.wants_round(SLOW_LINK_S, now=start)
    assert reads.wants_round(SLOW_LINK_S, now=start + 0.002)


def test_an_ack_of_one_of_several_open_rounds_confirms_only_the_reads_before_it():
    """The peer may have promised a new leader since its answer, so the answer proves nothing for later reads."""
    reads = leader_reads()

    # Reads 1 to 4 get the rounds 1 to 4, and read 5 has no round yet.
    for number in (1, 2, 3, 4):
        reads.add(token=number)
        reads.on_round(number, commit_slot=9, now=10.0)
    reads.add(token=5)

    reads.on_ack(sender=2, msg=ack(round_number=2))
    assert release_confirmed(reads, commit_slot=9).reads_ready == [1, 2]
    still_waiting = reads.take().tokens
    assert sorted(still_waiting) == [3, 4, 5]


def test_a_slow_link_gets_more_rounds_the_longer_the_first_one_takes():
    """With a fixed limit on open rounds, new reads on a slow link would have to wait for the answer to an old round.

    So the limit starts at four, and grows by one for every 2 ms that the oldest round has been open.
    """
    reads, start = leader_reads(), 10.0
    open_rounds, first_limit, seconds_per_extra_round = 9, 4, 0.002
    for number in range(1, open_rounds + 1):
        reads.on_round(number, commit_slot=9, now=start)

    reads.add(token=1)
    limit_catches_up_at = start + (open_rounds - first_limit) * seconds_per_extra_round
    assert not reads.wants_round(SLOW_LINK_S, now=limit_catches_up_at - 0.001)
    assert reads.wants_round(SLOW_LINK_S, now=limit_catches_up_at + 0.001)


def test_a_reply_serves_its_own_request_and_earlier_ones_but_no_later_one():
    """A reply's read slot is fresh enough for all reads that began before its request. For others, it may be stale."""
    reads, out = follower_reads(next_request=101), Effects()

    # On a slow link, each read gets a request at once.
    for token in (1, 2, 3):
        reads.add(token)
        reads.ask(leader=3, round_trip_s=SLOW_LINK_S, now=10.0, out=out)
    assert [envelope.message.request for envelope in out.send_now] == [101, 102, 103]

    # `on_answer` returns whether it has used the reply.
    assert not reads.on_answer(reply(request=104, read_slot=9)), "this request was never sent"
    assert reads.on_answer(reply(request=102, read_slot=9))
    assert not reads.on_answer(reply(request=101, read_slot=9)), "the reply to 102 has served this request too"
    reads.release(commit_slot=9, out=out)
    assert out.reads_ready == [1, 2]

    # Failing all open reads shows that read 3 was still waiting.
    reads.fail(out)
    assert out.reads_failed == [3]


def test_a_quorum_confirms_a_read_up_to_the_last_slot_that_it_decides() -> None:
    """After a change of members, the new ones may elect a leader and choose values unknown to the old ones.

    So a quorum of the old members cannot confirm a read whose slot lies beyond the change (P17).
    """
    reads, read_slot = leader_reads(), 9
    reads.add(token=1)
    reads.on_round(number=7, commit_slot=read_slot, now=10.0)
    reads.on_ack(sender=2, msg=ack(round_number=7))  # This completes a quorum of the old members.

    if_new_members_decide_it = release_confirmed(reads, read_slot, members_change_after_slot=read_slot - 1)
    assert if_new_members_decide_it == Effects()

    if_old_members_decide_it = release_confirmed(reads, read_slot, members_change_after_slot=read_slot)
    assert if_old_members_decide_it == Effects(reads_ready=[1])
