"""What the acceptor stores and sends for one Prepare or Accept.

It does no I/O, but fills an `Effects`: `persist` holds the records to store, `send_now` the messages that leave at
once, and `send_synced` those that wait until the records are synced. A log's `faulty` slots have damaged records. Its
`known_slot` says how far slots are known to be chosen, even if they cannot be read.

The ballots LOW < MID < HIGH belong to nodes 2, 1 and 3. `send_prepare` and `send_accept` come from the ballot's owner,
and return (not rejected, effects). The default value is "x". A long Promise is split into `parts` that share one
`answer` number, which counts up from `first_answer + 1`. Slots up to `commit_slot` are chosen, and those up to
`compacted_slot` remain only in a snapshot.

An AcceptAgain is an Accept without the value: it refers to the value of the earlier ballot `of`. An acceptor that does
not have that value answers ValueNeeded. `send_accept_again` proposes the value of LOW under MID.

A slot is "open" until it is known to be chosen. A `Log` that is created with a `commit_slot` is that of a restarted
node: its chosen votes are only on disk. The acceptor asks for them with a Load, and gets them in `on_read_back`.
"""

from __future__ import annotations

import pytest

from paxoskv.paxos import acceptor as acceptor_module, log as log_module
from paxoskv.paxos.acceptor import UNREAD_MAX, Acceptor
from paxoskv.paxos.ballot import NO_BALLOT, NOOP, Ballot, Vote
from paxoskv.paxos.effects import Effects, Load, SavePromise, SaveVote
from paxoskv.paxos.log import SLOT_AHEAD_MAX, Log
from paxoskv.paxos.message_validation import Implausible
from paxoskv.paxos.messages import (
    Accept,
    AcceptAgain,
    Accepted,
    Envelope,
    FetchVote,
    FetchVoteReply,
    Prepare,
    Promise,
    Rejected,
    ValueNeeded,
)

pytestmark = pytest.mark.core

LOW, MID, HIGH = Ballot(round=1, node=2), Ballot(round=2, node=1), Ballot(round=2, node=3)


def send_accept(acceptor: Acceptor, ballot: Ballot, slot: int, value: bytes = b"x") -> tuple[bool, Effects]:
    """Send an Accept from the ballot's owner. Return False if it was rejected, and the acceptor's effects."""
    out = Effects()
    return acceptor.on_accept(ballot.node, Accept(ballot=ballot, slot=slot, value=value, commit_slot=0), out), out


def send_prepare(acceptor: Acceptor, ballot: Ballot, from_slot: int = 1) -> tuple[bool, Effects]:
    """Send a Prepare from the ballot's owner. Return False if it was rejected, and the acceptor's effects."""
    out = Effects()
    return acceptor.on_prepare(ballot.node, Prepare(ballot=ballot, from_slot=from_slot), out), out


def test_a_promise_is_persisted_before_it_is_sent() -> None:
    """P64: the Promise is in `send_synced`, so it leaves only after its record is synced."""
    acceptor = Acceptor(node=1, log=Log(), promised=NO_BALLOT, first_answer=7)
    is_valid, out = send_prepare(acceptor, MID)
    promise = Promise(
        ballot=MID, part=0, parts=1, commit_slot=0, compacted_slot=0, votes=(), faulty=(), answer=8, known_slot=0
    )
    assert is_valid
    assert out == Effects(persist=[SavePromise(MID)], send_synced=[Envelope(to=1, message=promise)])
    assert acceptor.promised == MID


def test_a_lower_prepare_is_rejected_at_once() -> None:
    """A rejection stores nothing, so it waits for no sync. `notes` are for operators, and `==` ignores them."""
    acceptor = Acceptor(node=1, log=Log(), promised=HIGH, first_answer=0)
    is_valid, out = send_prepare(acceptor, MID)
    assert not is_valid
    assert out == Effects(send_now=[Envelope(to=1, message=Rejected(ballot=MID, promised=HIGH))])
    assert [note.reason for note in out.notes] == ["Prepare refused"]
    assert acceptor.promised == HIGH


def test_a_repeated_prepare_is_answered_again_without_a_new_record_under_a_new_answer_number() -> None:
    """P12: parts of the two answers must not be mixed, so each has a number of its own."""
    acceptor = Acceptor(node=1, log=Log(), promised=MID, first_answer=7)

    # MID is already promised, so both Prepares are repetitions. Their answers get the numbers 8 and 9.
    _, first = send_prepare(acceptor, MID)
    _, second = send_prepare(acceptor, MID)
    assert not first.persist
    assert not second.persist
    answers = [envelope.message for out in (first, second) for envelope in out.send_synced]
    assert answers == [
        Promise(
            ballot=MID, part=0, parts=1, commit_slot=0, compacted_slot=0, votes=(), faulty=(), answer=8, known_slot=0
        ),
        Promise(
            ballot=MID, part=0, parts=1, commit_slot=0, compacted_slot=0, votes=(), faulty=(), answer=9, known_slot=0
        ),
    ]


def test_a_promise_reports_open_votes_commit_compacted_and_faulty_slots() -> None:
    log = Log(commit_slot=4, open_votes={5: Vote(LOW, b"e"), 9: Vote(LOW, b"i")}, faulty=[7], compacted_slot=2)
    _, out = send_prepare(Acceptor(node=1, log=log, promised=LOW, first_answer=0), MID)
    assert [envelope.message for envelope in out.send_synced] == [
        Promise(
            ballot=MID,
            part=0,
            parts=1,
            commit_slot=4,
            compacted_slot=2,
            votes=((5, Vote(LOW, b"e")), (9, Vote(LOW, b"i"))),
            faulty=(7,),
            answer=1,
            known_slot=4,
        )
    ]


def test_a_promise_leaves_out_votes_below_the_slot_asked_for() -> None:
    log = Log(commit_slot=0, open_votes={1: Vote(LOW, b"a"), 2: Vote(LOW, b"b")})
    _, out = send_prepare(Acceptor(node=1, log=log, promised=LOW, first_answer=0), MID, from_slot=2)
    [envelope] = out.send_synced
    assert isinstance(envelope.message, Promise)
    assert envelope.message.votes == ((2, Vote(LOW, b"b")),)


def test_a_large_promise_travels_in_parts_of_one_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    """P32: a part is limited in bytes and in votes, but holds at least one vote.

    The limits here are five bytes and three votes. Slots 1 and 2 fill the five bytes. Slot 4 is too large to share a
    part, which leaves slot 3 alone too. Slots 5 to 7 reach the three votes.
    """
    monkeypatch.setattr(acceptor_module, "PART_BYTES_MAX", 5)
    monkeypatch.setattr(acceptor_module, "PART_VOTES_MAX", 3)
    sizes = {1: 3, 2: 2, 3: 1, 4: 9, 5: 0, 6: 0, 7: 0, 8: 0}  # The bytes of the value in each slot.
    log = Log(commit_slot=0, open_votes={slot: Vote(LOW, b"x" * size) for slot, size in sizes.items()})
    _, out = send_prepare(Acceptor(node=1, log=log, promised=LOW, first_answer=0), MID)
    parts = [envelope.message for envelope in out.send_synced if isinstance(envelope.message, Promise)]
    assert [[slot for slot, _ in part.votes] for part in parts] == [[1, 2], [3], [4], [5, 6, 7], [8]]

    # Each part has its index, the number of parts, and the same answer number.
    assert [(part.part, part.parts, part.answer) for part in parts] == [(number, 5, 1) for number in range(5)]


def test_a_vote_is_persisted_before_accepted_is_sent() -> None:
    """P64: the Accepted is in `send_synced`, so it leaves only after the vote is synced."""
    acceptor = Acceptor(node=1, log=Log(), promised=MID, first_answer=0)
    is_valid, out = send_accept(acceptor, MID, slot=1)
    assert is_valid
    assert out == Effects(
        persist=[SaveVote(slot=1, vote=Vote(MID, b"x"), commit_slot=0)],
        send_synced=[Envelope(to=1, message=Accepted(ballot=MID, slot=1))],
    )


def test_an_accept_of_a_higher_ballot_raises_the_promise_in_a_record_of_its_own() -> None:
    """P5: if the vote's record is damaged later, the promise it stood for is not lost with it."""
    acceptor = Acceptor(node=1, log=Log(), promised=LOW, first_answer=0)
    _, out = send_accept(acceptor, HIGH, slot=1)
    assert out.persist == [SavePromise(HIGH), SaveVote(slot=1, vote=Vote(HIGH, b"x"), commit_slot=0)]
    assert acceptor.promised == HIGH


def test_an_accept_below_the_promise_is_rejected_at_once_and_changes_nothing() -> None:
    log = Log()
    is_valid, out = send_accept(Acceptor(node=1, log=log, promised=HIGH, first_answer=0), MID, slot=1)
    assert not is_valid
    assert out == Effects(send_now=[Envelope(to=1, message=Rejected(ballot=MID, promised=HIGH))])
    assert log.votes == {}


def test_a_repeated_accept_is_answered_without_a_second_record() -> None:
    acceptor = Acceptor(node=1, log=Log(), promised=MID, first_answer=0)
    send_accept(acceptor, MID, slot=1)
    _, out = send_accept(acceptor, MID, slot=1)
    assert out == Effects(send_synced=[Envelope(to=1, message=Accepted(ballot=MID, slot=1))])


def test_a_vote_of_a_higher_ballot_replaces_the_older_one() -> None:
    log = Log(commit_slot=0, open_votes={1: Vote(LOW, b"old")})
    _, out = send_accept(Acceptor(node=1, log=log, promised=MID, first_answer=0), MID, slot=1, value=b"new")
    assert log.votes == {1: Vote(MID, b"new")}
    assert out.persist == [SaveVote(slot=1, vote=Vote(MID, b"new"), commit_slot=0)]


def test_a_stored_vote_also_records_the_commit_slot() -> None:
    """A restart then knows which slots are chosen, without a separate disk write for each commit."""
    log = Log()
    acceptor = Acceptor(node=1, log=log, promised=MID, first_answer=0)
    send_accept(acceptor, MID, slot=1)

    # Slot 1 is chosen, and the record of the next vote says so.
    log.choose()
    _, out = send_accept(acceptor, MID, slot=2)
    assert out.persist == [SaveVote(slot=2, vote=Vote(MID, b"x"), commit_slot=1)]


@pytest.mark.parametrize("is_chosen", [False, True])
def test_two_values_of_one_ballot_in_one_slot_are_refused(is_chosen: bool) -> None:
    """P65: only a proposer that has lost its disk does this. The acceptor keeps its vote, and carries on.

    `Implausible` refuses only this message, whereas a `log_conflict` would stop the node. MID prints as "2.1".
    """
    log = Log()
    acceptor = Acceptor(node=1, log=log, promised=MID, first_answer=0)
    send_accept(acceptor, MID, slot=1, value=b"a")
    if is_chosen:
        log.choose()
    with pytest.raises(Implausible, match=r"two values in slot 1 under ballot 2\.1"):
        send_accept(acceptor, MID, slot=1, value=b"b")
    assert log.votes == {1: Vote(MID, b"a")}
    assert acceptor.log_conflict is None


def test_a_higher_ballot_that_contradicts_a_chosen_value_is_a_log_conflict() -> None:
    """P2b: phase 1 would have found the chosen value, so that leader's quorum must have a different log."""
    log = Log()
    acceptor = Acceptor(node=1, log=log, promised=MID, first_answer=0)
    send_accept(acceptor, MID, slot=1, value=b"a")
    log.choose()

    # "a" is chosen in slot 1. The acceptor does not answer a proposal of "b", and records the conflict.
    is_valid, out = send_accept(acceptor, HIGH, slot=1, value=b"b")
    assert not is_valid
    assert out == Effects()
    assert acceptor.log_conflict is not None
    assert "slot 1" in acceptor.log_conflict
    assert log.votes == {1: Vote(MID, b"a")}


def test_a_chosen_value_proposed_again_is_accepted_without_a_new_promise() -> None:
    """A new leader may not know that the slot is chosen, and needs the answer to get past it (P17)."""
    log = Log()
    acceptor = Acceptor(node=1, log=log, promised=MID, first_answer=0)
    send_accept(acceptor, MID, slot=1, value=b"a")
    log.choose()

    # "a" is chosen in slot 1. The acceptor answers the higher ballot, and stores nothing.
    is_valid, out = send_accept(acceptor, HIGH, slot=1, value=b"a")
    assert is_valid
    assert out == Effects(send_synced=[Envelope(HIGH.node, Accepted(ballot=HIGH, slot=1))])
    assert acceptor.promised == MID
    assert log.votes == {1: Vote(MID, b"a")}


def test_a_late_accept_with_another_value_than_the_chosen_one_is_rejected() -> None:
    """P14, P31: this node has promised only LOW, but has learned a value that the others chose under HIGH.

    So the leader of LOW is deposed, and the rejection names HIGH to tell it that.
    """
    log = Log()
    log.record(1, Vote(HIGH, b"chosen"))
    log.choose()
    is_valid, out = send_accept(Acceptor(node=1, log=log, promised=LOW, first_answer=0), LOW, slot=1, value=b"late")
    assert not is_valid
    assert out == Effects(send_now=[Envelope(to=2, message=Rejected(ballot=LOW, promised=HIGH))])
    assert log.votes == {1: Vote(HIGH, b"chosen")}


def restarted_acceptor_after(*proposals: Accept | AcceptAgain) -> tuple[Acceptor, Effects]:
    """Send `proposals` from node 3 to an acceptor whose chosen slots 3 and 4 are on disk, but not in memory."""
    acceptor = Acceptor(node=1, log=Log(commit_slot=4, compacted_slot=2), promised=MID, first_answer=0)
    out = Effects()
    for msg in proposals:
        assert (acceptor.on_accept if isinstance(msg, Accept) else acceptor.on_accept_again)(3, msg, out)
    return acceptor, out


VOTES_ON_DISK = ((3, Vote(LOW, b"c")), (4, Vote(LOW, b"d")))


def test_an_evicted_vote_is_read_back_and_compared_before_accepting() -> None:
    """A restarted acceptor has "c" and "d", chosen under LOW, in VOTES_ON_DISK. Node 3 proposes both again.

    Each proposal causes a Load, which reads the node's own journal from that slot to the commit slot.
    """
    # The chosen slots 3 and 4 are only on disk, so the acceptor loads them instead of answering.
    acceptor, out = restarted_acceptor_after(
        Accept(ballot=HIGH, slot=3, value=b"c", commit_slot=0), AcceptAgain(ballot=HIGH, slot=4, of=LOW, commit_slot=0)
    )
    assert out == Effects(load=[Load(to=1, from_slot=3, to_slot=4), Load(to=1, from_slot=4, to_slot=4)])

    # They match the proposals, so it accepts both.
    out = Effects()
    acceptor.on_read_back(VOTES_ON_DISK, out)
    assert out == Effects(
        send_synced=[
            Envelope(to=3, message=Accepted(ballot=HIGH, slot=3)),
            Envelope(to=3, message=Accepted(ballot=HIGH, slot=4)),
        ]
    )


def test_accept_again_that_does_not_match_the_vote_on_disk_asks_for_the_value() -> None:
    """A restarted acceptor has "c" in slot 3, chosen under LOW, only on disk. `on_read_back` delivers that vote."""
    # The proposal names a ballot other than LOW, so the acceptor cannot tell whether it means "c".
    acceptor, _ = restarted_acceptor_after(AcceptAgain(ballot=HIGH, slot=3, of=NO_BALLOT, commit_slot=0))
    out = Effects()
    acceptor.on_read_back(VOTES_ON_DISK, out)
    assert out == Effects(send_now=[Envelope(to=3, message=ValueNeeded(ballot=HIGH, slot=3))])

    # The leader sends the value itself, which equals the chosen one.
    out = Effects()
    assert acceptor.on_accept(sender=3, msg=Accept(ballot=HIGH, slot=3, value=b"c", commit_slot=0), out=out)
    assert out == Effects(send_synced=[Envelope(to=3, message=Accepted(ballot=HIGH, slot=3))])


def test_a_second_value_of_a_ballot_whose_vote_is_on_disk_is_refused_when_repeated() -> None:
    """One ballot must not propose two values in a slot, but the acceptor finds that out only after a disk read.

    `Implausible` closes the connection of the message that is being handled, so it has to wait for the next Accept.
    """
    acceptor = Acceptor(node=1, log=Log(commit_slot=4, compacted_slot=2), promised=LOW, first_answer=0)
    out = Effects()

    # On disk, slot 3 holds "c" under the same ballot. The acceptor has to load that first.
    msg = Accept(ballot=LOW, slot=3, value=b"other", commit_slot=0)
    assert acceptor.on_accept(sender=2, msg=msg, out=out)

    # It finds the mismatch, and sends nothing.
    out = Effects()
    acceptor.on_read_back(VOTES_ON_DISK, out)
    assert out == Effects()

    # The repeated Accept is refused.
    with pytest.raises(Implausible, match="two values in slot 3"):
        acceptor.on_accept(sender=2, msg=msg, out=out)


def test_only_a_limited_number_of_proposals_wait_for_votes_from_disk() -> None:
    """P33: a slow disk must not let waiting proposals fill the memory."""
    acceptor = Acceptor(node=1, log=Log(commit_slot=100), promised=LOW, first_answer=0)
    out = Effects()

    # A hundred proposals arrive for chosen slots that are only on disk.
    for slot in range(1, 101):
        acceptor.on_accept(sender=2, msg=Accept(ballot=MID, slot=slot, value=b"x", commit_slot=0), out=out)

    # The acceptor has kept UNREAD_MAX of them, and answers those when the votes are loaded. A leader repeats the rest.
    out = Effects()
    acceptor.on_read_back([(slot, Vote(LOW, b"x")) for slot in range(1, 101)], out)
    assert len(out.send_synced) == UNREAD_MAX


@pytest.mark.parametrize("by_reference", [False, True])
def test_an_accept_for_a_trimmed_slot_is_acknowledged(by_reference: bool) -> None:
    """P2b, P50: no vote is left to compare with, but Paxos guarantees that the proposal has the chosen value."""
    log = Log(commit_slot=4, compacted_slot=2)

    # Slot 2 is chosen, and remains only in a snapshot.
    if by_reference:
        out = send_accept_again(log, slot=2)
    else:
        _, out = send_accept(Acceptor(node=1, log=log, promised=MID, first_answer=0), MID, slot=2)
    assert out == Effects(send_synced=[Envelope(MID.node, Accepted(ballot=MID, slot=2))])


@pytest.mark.parametrize("slot", [2 + SLOT_AHEAD_MAX, 1 << 63])
def test_an_absurd_slot_gets_no_vote_and_no_answer(slot: int) -> None:
    """H14: a later leader would have to fill every slot up to it. The ballot itself is valid.

    An acceptor votes at most SLOT_AHEAD_MAX slots beyond the last chosen one.
    """
    log = Log()
    is_valid, out = send_accept(Acceptor(node=1, log=log, promised=MID, first_answer=0), MID, slot)
    assert is_valid
    assert out == Effects()
    assert log.votes == {}


def test_a_promise_raised_by_an_accept_without_room_is_durable_too(monkeypatch: pytest.MonkeyPatch) -> None:
    """P64: a later Prepare of that ballot stores nothing, so the promise has to be stored now."""
    monkeypatch.setattr(log_module, "OPEN_BYTES_MAX", 1)
    log = Log(commit_slot=0, open_votes={5: Vote(LOW, b"full")})
    acceptor = Acceptor(node=1, log=log, promised=LOW, first_answer=0)

    # The vote in slot 5 exceeds the one byte that open votes may use. Slot 2 gets no vote, but MID is stored.
    _, out = send_accept(acceptor, MID, slot=2)
    assert out == Effects(persist=[SavePromise(MID)])

    # The first open slot always has room, and its vote needs no second promise.
    _, out = send_accept(acceptor, MID, slot=1, value=NOOP)
    assert out.persist == [SaveVote(slot=1, vote=Vote(MID, NOOP), commit_slot=0)]


def test_a_promise_stays_small_however_many_chosen_records_are_damaged() -> None:
    """P5, P32: `known_slot` covers all 99,999 damaged chosen slots. Only the damaged open slot is listed."""
    log = Log(
        commit_slot=0,
        open_votes={100_002: Vote(LOW, b"x")},
        faulty=[*range(1, 100_000), 100_001],
        compacted_slot=0,
        known_slot=99_999,
    )
    acceptor, out = Acceptor(node=1, log=log, promised=LOW, first_answer=0), Effects()
    acceptor.on_prepare(sender=2, msg=Prepare(ballot=MID, from_slot=1), out=out)
    [envelope] = out.send_synced
    assert envelope.message == Promise(
        ballot=MID,
        part=0,
        parts=1,
        commit_slot=0,
        compacted_slot=0,
        votes=((100_002, Vote(LOW, b"x")),),
        faulty=(100_001,),
        answer=1,
        known_slot=99_999,
    )


# AcceptAgain carries no value, but refers to the one that was proposed under the ballot `of` (P46)


def send_accept_again(log: Log, slot: int, of: Ballot = LOW) -> Effects:
    """Propose under MID the value that ballot `of` had in `slot`, to an acceptor with this log. Return its effects."""
    out = Effects()
    assert Acceptor(node=1, log=log, promised=MID, first_answer=0).on_accept_again(
        MID.node, AcceptAgain(ballot=MID, slot=slot, of=of, commit_slot=0), out
    )
    return out


def test_accept_again_renews_the_vote_for_a_value_that_the_acceptor_has() -> None:
    """The proposal carries no value, but refers to the one of ballot LOW."""
    log = Log(commit_slot=0, open_votes={1: Vote(LOW, b"x")})
    assert send_accept_again(log, slot=1) == Effects(
        persist=[SaveVote(slot=1, vote=Vote(MID, b"x"), commit_slot=0)],
        send_synced=[Envelope(MID.node, Accepted(ballot=MID, slot=1))],
    )


def test_accept_again_for_a_slot_chosen_under_another_ballot_asks_for_the_value() -> None:
    """The proposal refers to the value of LOW, but "x" was chosen under another ballot.

    The acceptor cannot tell whether the two values are equal until it sees the proposed one.
    """
    log = Log()
    log.record(1, Vote(Ballot(round=1, node=3), b"x"))
    log.choose()
    assert send_accept_again(log, slot=1) == Effects(send_now=[Envelope(MID.node, ValueNeeded(ballot=MID, slot=1))])


@pytest.mark.parametrize("slot", [2, 3, 4, 5])
def test_accept_again_asks_for_the_value_if_the_acceptor_cannot_read_a_vote(slot: int) -> None:
    """P5: slot 2 is damaged, the chosen slots 3 and 4 are not loaded yet, and slot 5 has no vote."""
    log = Log(commit_slot=1, open_votes={}, faulty=[2], compacted_slot=0, known_slot=4)
    assert send_accept_again(log, slot) == Effects(send_now=[Envelope(MID.node, ValueNeeded(ballot=MID, slot=slot))])
    assert log.votes == {}


def test_a_new_vote_repairs_the_damaged_record_of_a_chosen_slot() -> None:
    """P5, P2b: any later proposal for a chosen slot carries the chosen value."""
    log = Log(commit_slot=1, open_votes={}, faulty=[2], compacted_slot=0, known_slot=4)
    _, out = send_accept(Acceptor(node=1, log=log, promised=MID, first_answer=0), MID, slot=2)
    assert out.persist == [SaveVote(slot=2, vote=Vote(MID, b"x"), commit_slot=1)]
    assert log.faulty == []


def test_recall_answers_only_for_open_and_undamaged_slots() -> None:
    """P5: a peer that repairs its journal sends FetchVote to ask for our vote in a slot.

    An empty answer means that we have never voted there, which a damaged record cannot show. Slots that we know to be
    chosen are fetched with another message.
    """
    # Slots up to 4 are chosen. Slot 5 has a vote, slot 6 is damaged, and slot 7 is empty.
    log = Log(commit_slot=1, open_votes={5: Vote(LOW, b"e")}, faulty=[2, 6], compacted_slot=0, known_slot=4)
    out = Effects()
    for slot in range(1, 8):
        Acceptor(node=1, log=log, promised=MID, first_answer=0).on_recall(sender=3, msg=FetchVote(slot=slot), out=out)
    answers = [FetchVoteReply(slot=5, votes=((5, Vote(LOW, b"e")),)), FetchVoteReply(slot=7, votes=())]
    assert out == Effects(send_synced=[Envelope(to=3, message=message) for message in answers])


def test_accept_again_on_a_full_disk_raises_the_promise_but_gets_no_vote():
    """A full disk keeps a reserve for promises. The acceptor does not ask for a value that it could not store."""
    log, out = Log(), Effects()
    log.on_disk(is_full=True)
    acceptor = Acceptor(node=1, log=log, promised=MID, first_answer=0)
    assert acceptor.on_accept_again(HIGH.node, AcceptAgain(ballot=HIGH, slot=1, of=LOW, commit_slot=0), out)
    assert acceptor.promised == HIGH
    assert out == Effects(persist=[SavePromise(HIGH)])
