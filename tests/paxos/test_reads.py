"""Linearizable reads that write nothing to the log, at the leader and at a follower (P23).

A read is identified by a token. The leader confirms reads with a numbered round of heartbeats. A follower sends a
numbered ReadIndex request, and the reply names the slot that it must have committed before it answers.

The leader is node 1 of three by default, and its opening no-op is in NOOP_SLOT, which is 5. `on_round` begins a round
for the waiting reads. `release_confirmed` returns the reads that may be answered, by default at commit slot 9.

A follower's `ask` sends a request, numbered from `first_request + 1`. `deliver_reply` answers one, given the follower's
own `commit_slot`. `fail_overdue` fails the reads that were requested by `before_s`, and `fail` fails all. Only one
round or request is open at a time, unless `round_trip_s` is long.

An empty `Effects()` means that no read is released and nothing is sent. In `ack`, `ballot` is that of the heartbeat,
and `promised` is the peer's promise. The leader's ballot is round 3 of node 1. `take` removes all unanswered reads.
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


def leader_reads(nodes: int = 3) -> LeaderReads:
    return LeaderReads(node=1, ballot=OUR_BALLOT, quorums=Quorums.of(range(1, nodes + 1)), barrier_slot=NOOP_SLOT)


def ack(round_number: int, ballot: Ballot = OUR_BALLOT, promised: Ballot = OUR_BALLOT) -> HeartbeatAck:
    return HeartbeatAck(ballot=ballot, round=round_number, promised=promised)


def release_confirmed(reads: LeaderReads, commit_slot: int = 9, open_to: int = 99) -> Effects:
    """Finish the rounds that a quorum has confirmed, and release the reads that `commit_slot` allows."""
    out = Effects()
    reads.finish_rounds(commit_slot, open_to, out)
    reads.release(commit_slot, out)
    return out


def test_a_read_waits_for_a_quorum_of_a_round_begun_after_it() -> None:
    reads = leader_reads()
    reads.add(token=1)
    assert reads.wants_round(round_trip_s=0.0, now=10.0)

    # A round of heartbeats begins, and the read waits for an answer.
    reads.on_round(number=7, commit_slot=9, now=10.0)
    assert release_confirmed(reads) == Effects()

    # Node 2 and the leader are a quorum.
    reads.on_ack(sender=2, msg=ack(round_number=7))
    assert release_confirmed(reads) == Effects(reads_ready=[1])


def test_reads_that_arrive_during_a_round_wait_for_the_next_one() -> None:
    """P23: a round of heartbeats proves nothing about the time after it was sent."""
    reads = leader_reads()

    # Read 2 arrives during round 7, which therefore confirms only read 1.
    reads.add(token=1)
    reads.on_round(number=7, commit_slot=9, now=10.0)
    reads.add(token=2)
    assert not reads.wants_round(round_trip_s=0.0, now=10.0)
    reads.on_ack(sender=2, msg=ack(round_number=7))
    assert release_confirmed(reads).reads_ready == [1]

    # Read 2 gets round 8. A repeated answer to round 7 does not confirm it, but an answer to round 8 does.
    assert reads.wants_round(round_trip_s=0.0, now=10.0)
    reads.on_round(number=8, commit_slot=9, now=10.0)
    reads.on_ack(sender=2, msg=ack(round_number=7))
    assert release_confirmed(reads) == Effects()
    reads.on_ack(sender=3, msg=ack(round_number=8))
    assert release_confirmed(reads).reads_ready == [2]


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
    assert release_confirmed(reads) == Effects()


def test_an_ack_of_a_later_round_confirms_as_well() -> None:
    """The read's own heartbeats may be lost. Any later round also began after the read."""
    reads = leader_reads()
    reads.add(token=1)
    reads.on_round(number=7, commit_slot=9, now=10.0)
    reads.on_ack(sender=2, msg=ack(round_number=8))
    assert release_confirmed(reads).reads_ready == [1]


def test_two_acks_of_one_peer_do_not_confirm_a_read_among_five_nodes() -> None:
    """A quorum of three needs the leader and two different peers."""
    reads = leader_reads(nodes=5)
    reads.add(token=1)
    reads.on_round(number=7, commit_slot=9, now=10.0)
    reads.on_ack(sender=2, msg=ack(round_number=7))
    reads.on_ack(sender=2, msg=ack(round_number=7))
    assert release_confirmed(reads) == Effects()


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
    """P23: the read must see every slot that was committed at that time."""
    reads = leader_reads()
    reads.add(token=1)

    # The round begins at commit slot 8, and node 2 completes its quorum.
    reads.on_round(number=1, commit_slot=8, now=10.0)
    reads.on_ack(sender=2, msg=ack(round_number=1))

    # A real commit slot never falls. Slot 7 is passed only to show that the read has noted slot 8.
    assert release_confirmed(reads, commit_slot=7) == Effects()
    assert release_confirmed(reads, commit_slot=8).reads_ready == [1]


def test_a_new_leader_tells_a_follower_to_wait_for_its_opening_noop() -> None:
    """Until that slot is chosen, the leader's commit slot may lag behind writes that were acknowledged earlier."""
    reads = leader_reads()

    # Follower 3 sends its ReadIndex number 77, and node 2 confirms the round of heartbeats for it.
    reads.add_request(sender=3, request=77)
    assert reads.wants_round(round_trip_s=0.0, now=10.0)
    reads.on_round(number=7, commit_slot=2, now=10.0)
    reads.on_ack(sender=2, msg=ack(round_number=7))

    # The reply leaves at once. It makes the follower wait for slot 5, although the leader is only at slot 3.
    assert release_confirmed(reads, commit_slot=3) == Effects(
        send_now=[
            Envelope(to=3, message=ReadIndexReply(request=77, ballot=OUR_BALLOT, read_slot=NOOP_SLOT, commit_slot=3))
        ]
    )


def test_a_lost_leadership_fails_every_read_whatever_it_waits_for() -> None:
    """P23: `take` removes all unanswered reads, so that a deposed leader can fail them."""
    reads = leader_reads()

    # Read 1 is confirmed. It needs slot 9, so a lower commit slot keeps it waiting.
    reads.add(token=1)
    reads.on_round(number=7, commit_slot=9, now=10.0)
    reads.on_ack(sender=2, msg=ack(round_number=7))
    release_confirmed(reads, commit_slot=1)

    # Read 2 waits for the answers to its round, and read 3 for a round to begin.
    reads.add(token=2)
    reads.on_round(number=8, commit_slot=9, now=10.0)
    reads.add(token=3)
    assert sorted(reads.take().tokens) == [1, 2, 3]
    assert not reads.take()


def test_a_follower_sends_one_request_for_all_waiting_reads() -> None:
    reads, out = FollowerReads(first_request=40), Effects()
    reads.add(token=1)
    reads.add(token=2)
    reads.ask(leader=3, round_trip_s=0.0, now=10.0, out=out)

    # A later read sends nothing while that request is open.
    reads.add(token=4)
    reads.ask(leader=3, round_trip_s=0.0, now=10.1, out=out)
    assert out == Effects(send_now=[Envelope(to=3, message=ReadIndex(request=41))])


def deliver_reply(reads: FollowerReads, request: int, read_slot: int, commit_slot: int) -> Effects:
    """Deliver the leader's reply to `request`, and release the reads that the follower's `commit_slot` allows."""
    out = Effects()
    reads.on_answer(ReadIndexReply(request=request, ballot=OUR_BALLOT, read_slot=read_slot, commit_slot=read_slot))
    reads.release(commit_slot, out)
    return out


def test_a_follower_waits_until_it_has_the_slot() -> None:
    reads = FollowerReads(first_request=40)
    reads.add(token=1)
    reads.ask(leader=3, round_trip_s=0.0, now=10.0, out=Effects())

    # The leader names slot 6, but the follower has committed only slot 5.
    assert deliver_reply(reads, request=41, read_slot=6, commit_slot=5) == Effects()

    # The read is released when slot 6 is committed.
    out = Effects()
    reads.release(commit_slot=6, out=out)
    assert out == Effects(reads_ready=[1])


@pytest.mark.parametrize("number", [40, 42, 0])
def test_a_reply_to_another_request_releases_no_read(number: int) -> None:
    """P31: the open request has the number 41. Any other reply is late, or from before a restart."""
    reads = FollowerReads(first_request=40)
    reads.add(token=1)
    reads.ask(leader=3, round_trip_s=0.0, now=10.0, out=Effects())
    assert deliver_reply(reads, number, read_slot=1, commit_slot=9) == Effects()


def test_a_late_reply_does_not_release_reads_that_began_after_its_request() -> None:
    reads = FollowerReads(first_request=40)

    # Request 41 times out, and read 1 fails.
    reads.add(token=1)
    reads.ask(leader=3, round_trip_s=0.0, now=10.0, out=Effects())
    failed = Effects()
    reads.fail_overdue(before_s=10.0, out=failed)
    assert failed == Effects(reads_failed=[1])

    # Its late reply does not release read 2, either before or after request 42 is sent.
    reads.add(token=2)
    assert deliver_reply(reads, request=41, read_slot=1, commit_slot=9) == Effects()
    reads.ask(leader=3, round_trip_s=0.0, now=10.5, out=Effects())
    assert deliver_reply(reads, request=41, read_slot=1, commit_slot=9) == Effects()

    # The reply to request 42 does.
    assert deliver_reply(reads, request=42, read_slot=1, commit_slot=9).reads_ready == [2]


def test_an_overdue_request_fails_its_own_reads_and_the_next_request_follows() -> None:
    reads, out = FollowerReads(first_request=40), Effects()

    # Read 1 is requested at time 10.0, and read 2 waits behind it. A cutoff of 9.9 fails neither.
    reads.add(token=1)
    reads.ask(leader=3, round_trip_s=0.0, now=10.0, out=out)
    reads.add(token=2)
    reads.fail_overdue(before_s=9.9, out=out)
    assert out.reads_failed == []

    # The request times out. Only read 1 fails, and read 2 gets a request of its own.
    reads.fail_overdue(before_s=10.0, out=out)
    reads.ask(leader=3, round_trip_s=0.0, now=10.5, out=out)
    assert out == Effects(
        send_now=[Envelope(to=3, message=ReadIndex(request=41)), Envelope(to=3, message=ReadIndex(request=42))],
        reads_failed=[1],
    )


def test_overlapping_requests_time_out_separately_and_fail_together() -> None:
    reads, out = FollowerReads(first_request=40), Effects()

    # On a slow link, three requests are open at once, from the times 11, 12 and 13.
    for token in (1, 2, 3):
        reads.add(token)
        reads.ask(leader=3, round_trip_s=0.15, now=10.0 + token, out=out)

    # The first two time out.
    reads.fail_overdue(before_s=12.0, out=out)
    assert out.reads_failed == [1, 2]

    # A change of leader fails the rest.
    reads.fail(out)
    assert out.reads_failed == [1, 2, 3]


def test_a_read_is_given_up_by_a_node_that_does_not_catch_up() -> None:
    """P33: catching up may take any time, and the client can try another node."""
    reads, out = FollowerReads(first_request=40), Effects()
    reads.add(token=1)
    reads.ask(leader=3, round_trip_s=0.0, now=10.0, out=Effects())

    # The leader names slot 6, which the follower lacks. The read is from time 10.0, so a cutoff of 9.9 spares it.
    assert deliver_reply(reads, request=41, read_slot=6, commit_slot=5) == Effects()
    reads.fail_overdue(before_s=9.9, out=out)
    assert out.reads_failed == []

    # The read times out, and is not released when the slot arrives later.
    reads.fail_overdue(before_s=10.0, out=out)
    reads.release(commit_slot=6, out=out)
    assert out == Effects(reads_failed=[1])


def test_a_change_of_leader_fails_everything_unanswered() -> None:
    reads, out = FollowerReads(first_request=40), Effects()

    # Read 1 has its reply, and waits for slot 9.
    reads.add(token=1)
    reads.ask(leader=3, round_trip_s=0.0, now=10.0, out=Effects())
    deliver_reply(reads, request=41, read_slot=9, commit_slot=1)

    # Read 2 waits for the leader's reply, and read 3 has no request yet.
    reads.add(token=2)
    reads.ask(leader=3, round_trip_s=0.0, now=10.0, out=Effects())
    reads.add(token=3)

    # The node calls `fail` when its leader changes. All three fail, and the late reply for read 2 releases nothing.
    reads.fail(out)
    assert sorted(out.reads_failed) == [1, 2, 3]
    assert deliver_reply(reads, request=42, read_slot=1, commit_slot=9) == Effects()


LONG_TRIP_S = 0.15


def test_rounds_overlap_on_a_long_link_and_each_confirms_only_the_reads_before_it():
    """On a slow link, a read does not wait for the previous round. Four rounds may begin at the same time."""
    reads = leader_reads()

    # Reads 1 to 4 get the rounds 1 to 4.
    for number in (1, 2, 3, 4):
        reads.add(token=number)
        assert reads.wants_round(LONG_TRIP_S, now=10.0)
        reads.on_round(number, commit_slot=9, now=10.0)

    # The limit of four rises with time, so 2 ms later a fifth round may begin.
    reads.add(token=5)
    assert not reads.wants_round(LONG_TRIP_S, now=10.0)
    assert reads.wants_round(LONG_TRIP_S, now=10.002)

    # The answer to round 2 confirms reads 1 and 2, and no later one.
    reads.on_ack(sender=2, msg=ack(round_number=2))
    assert release_confirmed(reads).reads_ready == [1, 2]
    assert sorted(reads.take().tokens) == [3, 4, 5]


def test_a_long_link_gets_more_rounds_the_longer_the_first_one_takes():
    """The limit on open rounds is four, plus one for every 2 ms that the oldest has waited."""
    reads = leader_reads()

    # Nine rounds are open since time 10.0.
    for number in range(1, 10):
        reads.on_round(number, commit_slot=9, now=10.0)

    # A new read gets its round only when the limit exceeds nine, which takes (9 - 4) * 2 ms = 10 ms.
    reads.add(token=1)
    assert not reads.wants_round(LONG_TRIP_S, now=10.009)
    assert reads.wants_round(LONG_TRIP_S, now=10.011)


def test_requests_overlap_on_a_long_link_and_a_reply_serves_no_later_request():
    """`on_answer` returns whether a reply matches an open request."""
    reads, out = FollowerReads(first_request=100), Effects()
    for token in (1, 2, 3):
        reads.add(token)
        reads.ask(leader=3, round_trip_s=LONG_TRIP_S, now=10.0, out=out)
    assert [envelope.message.request for envelope in out.send_now] == [101, 102, 103]

    # Request 104 was never sent. The reply to 102 also serves read 1, which began before that request. So 101 is no
    # longer open when its own reply arrives.
    assert not reads.on_answer(ReadIndexReply(request=104, ballot=OUR_BALLOT, read_slot=9, commit_slot=9))
    assert reads.on_answer(ReadIndexReply(request=102, ballot=OUR_BALLOT, read_slot=9, commit_slot=9))
    assert not reads.on_answer(ReadIndexReply(request=101, ballot=OUR_BALLOT, read_slot=9, commit_slot=9))

    # Reads 1 and 2 are released. Read 3 is still open, and fails with a change of leader.
    reads.release(commit_slot=9, out=out)
    reads.fail(out)
    assert (out.reads_ready, out.reads_failed) == ([1, 2], [3])


def test_a_quorum_confirms_a_read_up_to_the_last_slot_that_it_decides() -> None:
    """P17: the members change after slot `open_to`. The next members may already have elected another leader."""
    reads = leader_reads()
    reads.add(token=1)
    reads.on_round(number=7, commit_slot=9, now=10.0)
    reads.on_ack(sender=2, msg=ack(round_number=7))

    # The read needs slot 9. The answer of node 2 confirms it only if the current members decide that slot.
    assert release_confirmed(reads, open_to=8) == Effects()
    assert release_confirmed(reads, open_to=9) == Effects(reads_ready=[1])
