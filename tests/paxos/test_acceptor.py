"""The acceptor: given a state, one Prepare or Accept, the exact Effects."""

from __future__ import annotations

import pytest

from paxoskv.paxos import acceptor as acceptor_module, log as log_module
from paxoskv.paxos.acceptor import UNREAD_MAX, Acceptor
from paxoskv.paxos.ballot import NO_BALLOT, NOOP, Ballot, Vote
from paxoskv.paxos.effects import Effects, Load, SavePromise, SaveVote
from paxoskv.paxos.log import SLOT_AHEAD_MAX, Log
from paxoskv.paxos.messages import (
    Accept,
    AcceptAgain,
    Accepted,
    Envelope,
    Lacks,
    Prepare,
    Promise,
    Recall,
    Recalled,
    Rejected,
)
from paxoskv.paxos.plausibility import Implausible

pytestmark = pytest.mark.core

LOW, MID, HIGH = Ballot(1, 2), Ballot(2, 1), Ballot(2, 3)


def accept(acceptor: Acceptor, ballot: Ballot, slot: int, value: bytes = b"x") -> tuple[bool, Effects]:
    out = Effects()
    return acceptor.on_accept(ballot.node, Accept(ballot, slot, value, 0), out), out


def prepare(acceptor: Acceptor, ballot: Ballot, from_slot: int = 1) -> tuple[bool, Effects]:
    out = Effects()
    return acceptor.on_prepare(ballot.node, Prepare(ballot, from_slot), out), out


def test_a_first_prepare_is_promised_after_the_disk() -> None:
    """P64: the promise is spoken of in `send_synced`, behind its record."""
    acceptor = Acceptor(1, Log(), NO_BALLOT, first_answer=7)
    held, out = prepare(acceptor, MID)
    promise = Promise(MID, 0, 1, 0, 0, (), (), 8, 0)
    assert held
    assert out == Effects(persist=[SavePromise(MID)], send_synced=[Envelope(1, promise)])
    assert acceptor.promised == MID


def test_a_lower_prepare_is_rejected_at_once() -> None:
    acceptor = Acceptor(1, Log(), HIGH, 0)
    held, out = prepare(acceptor, MID)
    assert not held
    assert out == Effects(send_now=[Envelope(1, Rejected(MID, HIGH))])
    assert [note.reason for note in out.notes] == ["Prepare refused"]
    assert acceptor.promised == HIGH


def test_a_repeated_prepare_is_answered_again_without_a_new_record_under_a_new_answer_number() -> None:
    """P12: parts of the two answers must not be mixed, so each has a number of its own."""
    acceptor = Acceptor(1, Log(), MID, first_answer=7)
    first, second = prepare(acceptor, MID)[1], prepare(acceptor, MID)[1]
    assert not first.persist
    assert not second.persist
    answers = [envelope.message for out in (first, second) for envelope in out.send_synced]
    assert answers == [Promise(MID, 0, 1, 0, 0, (), (), 8, 0), Promise(MID, 0, 1, 0, 0, (), (), 9, 0)]


def test_a_promise_reports_open_votes_commit_compacted_and_faulty_slots() -> None:
    log = Log(4, {5: Vote(LOW, b"e"), 9: Vote(LOW, b"i")}, [7], 2)
    _, out = prepare(Acceptor(1, log, LOW, 0), MID)
    assert [envelope.message for envelope in out.send_synced] == [
        Promise(MID, 0, 1, 4, 2, ((5, Vote(LOW, b"e")), (9, Vote(LOW, b"i"))), (7,), 1, 4)
    ]


def test_a_promise_leaves_out_votes_below_the_slot_asked_for() -> None:
    log = Log(0, {1: Vote(LOW, b"a"), 2: Vote(LOW, b"b")})
    _, out = prepare(Acceptor(1, log, LOW, 0), MID, from_slot=2)
    [envelope] = out.send_synced
    assert isinstance(envelope.message, Promise)
    assert envelope.message.votes == ((2, Vote(LOW, b"b")),)


def test_a_large_promise_travels_in_parts_of_one_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    """P32: by bytes and by count; every part names the whole."""
    monkeypatch.setattr(acceptor_module, "PART_BYTES_MAX", 5)
    monkeypatch.setattr(acceptor_module, "PART_VOTES_MAX", 3)
    sizes = {1: 3, 2: 2, 3: 1, 4: 9, 5: 0, 6: 0, 7: 0, 8: 0}
    log = Log(0, {slot: Vote(LOW, b"x" * size) for slot, size in sizes.items()})
    _, out = prepare(Acceptor(1, log, LOW, 0), MID)
    parts = [envelope.message for envelope in out.send_synced if isinstance(envelope.message, Promise)]
    assert [[slot for slot, _ in part.votes] for part in parts] == [[1, 2], [3], [4], [5, 6, 7], [8]]
    assert [(part.part, part.parts, part.answer) for part in parts] == [(number, 5, 1) for number in range(5)]


def test_a_vote_is_persisted_before_accepted_is_sent() -> None:
    """P64: Accepted only in `send_synced`, behind the vote."""
    acceptor = Acceptor(1, Log(), MID, 0)
    held, out = accept(acceptor, MID, 1)
    assert held
    assert out == Effects(persist=[SaveVote(1, Vote(MID, b"x"), 0)], send_synced=[Envelope(1, Accepted(MID, 1))])


def test_an_accept_of_a_higher_ballot_raises_the_promise_in_a_record_of_its_own() -> None:
    """P5: if the vote's record is damaged later, the promise it stood for is not lost with it."""
    acceptor = Acceptor(1, Log(), LOW, 0)
    _, out = accept(acceptor, HIGH, 1)
    assert out.persist == [SavePromise(HIGH), SaveVote(1, Vote(HIGH, b"x"), 0)]
    assert acceptor.promised == HIGH


def test_an_accept_below_the_promise_is_rejected_at_once_and_changes_nothing() -> None:
    log = Log()
    held, out = accept(Acceptor(1, log, HIGH, 0), MID, 1)
    assert not held
    assert out == Effects(send_now=[Envelope(1, Rejected(MID, HIGH))])
    assert log.votes == {}


def test_a_repeated_accept_is_answered_without_a_second_record() -> None:
    acceptor = Acceptor(1, Log(), MID, 0)
    accept(acceptor, MID, 1)
    _, out = accept(acceptor, MID, 1)
    assert out == Effects(send_synced=[Envelope(1, Accepted(MID, 1))])


def test_a_vote_of_a_higher_ballot_replaces_the_older_one() -> None:
    log = Log(0, {1: Vote(LOW, b"old")})
    _, out = accept(Acceptor(1, log, MID, 0), MID, 1, b"new")
    assert log.votes == {1: Vote(MID, b"new")}
    assert out.persist == [SaveVote(1, Vote(MID, b"new"), 0)]


def test_the_record_of_a_vote_says_what_was_chosen_before() -> None:
    log = Log()
    acceptor = Acceptor(1, log, MID, 0)
    accept(acceptor, MID, 1)
    log.choose()
    assert accept(acceptor, MID, 2)[1].persist == [SaveVote(2, Vote(MID, b"x"), 1)]


@pytest.mark.parametrize("is_chosen", [False, True])
def test_two_values_of_one_ballot_in_one_slot_are_refused(is_chosen: bool) -> None:
    """P65: the other side has lost its memory, and we are none the worse for it."""
    log = Log()
    acceptor = Acceptor(1, log, MID, 0)
    accept(acceptor, MID, 1, b"a")
    if is_chosen:
        log.choose()
    with pytest.raises(Implausible, match=r"two values in slot 1 under ballot 2\.1"):
        accept(acceptor, MID, 1, b"b")
    assert log.votes == {1: Vote(MID, b"a")}
    assert acceptor.log_conflict is None


def test_another_value_above_a_chosen_one_is_proof_of_another_log() -> None:
    """P2b: a quorum that shared our log would have reported the choice."""
    log = Log()
    acceptor = Acceptor(1, log, MID, 0)
    accept(acceptor, MID, 1, b"a")
    log.choose()
    held, out = accept(acceptor, HIGH, 1, b"b")
    assert not held
    assert out == Effects()
    assert acceptor.log_conflict is not None
    assert "slot 1" in acceptor.log_conflict
    assert log.votes == {1: Vote(MID, b"a")}


def test_a_chosen_value_proposed_again_is_accepted_without_a_new_promise() -> None:
    """A leader that knows less than we do would not get past the slot; its ballot need not be for us (P17)."""
    log = Log()
    acceptor = Acceptor(1, log, MID, 0)
    accept(acceptor, MID, 1, b"a")
    log.choose()
    held, out = accept(acceptor, HIGH, 1, b"a")
    assert held
    assert out == Effects(send_synced=[Envelope(HIGH.node, Accepted(HIGH, 1))])
    assert acceptor.promised == MID
    assert log.votes == {1: Vote(MID, b"a")}


def test_a_late_accept_with_another_value_than_the_chosen_one_is_rejected() -> None:
    """P14, P31: of a deposed leader, whose ballot is below that of the record."""
    log = Log()
    log.record(1, Vote(HIGH, b"chosen"))
    log.choose()
    held, out = accept(Acceptor(1, log, LOW, 0), LOW, 1, b"late")
    assert not held
    assert out == Effects(send_now=[Envelope(2, Rejected(LOW, HIGH))])
    assert log.votes == {1: Vote(HIGH, b"chosen")}


def restarted(*proposals: Accept | AcceptAgain) -> tuple[Acceptor, Effects]:
    """An acceptor that has slots 3 and 4 in its journal alone, and has heard `proposals` of node 3."""
    acceptor, out = Acceptor(1, Log(commit_slot=4, compacted_slot=2), MID, 0), Effects()
    for msg in proposals:
        assert (acceptor.on_accept if isinstance(msg, Accept) else acceptor.on_accept_again)(3, msg, out)
    return acceptor, out


RECORDS = ((3, Vote(LOW, b"c")), (4, Vote(LOW, b"d")))


def test_an_evicted_vote_is_read_back_and_compared_before_accepting() -> None:
    """We say no yes to a value that we have not compared."""
    acceptor, out = restarted(Accept(HIGH, 3, b"c", 0), AcceptAgain(HIGH, 4, LOW, 0))
    assert out == Effects(load=[Load(1, 3, 4), Load(1, 4, 4)])
    out = Effects()
    acceptor.on_read_back(RECORDS, out)
    assert out == Effects(send_synced=[Envelope(3, Accepted(HIGH, 3)), Envelope(3, Accepted(HIGH, 4))])


def test_a_named_value_that_the_journal_has_under_another_ballot_is_asked_for_and_compared() -> None:
    acceptor, _ = restarted(AcceptAgain(HIGH, 3, NO_BALLOT, 0))
    out = Effects()
    acceptor.on_read_back(RECORDS, out)
    assert out == Effects(send_now=[Envelope(3, Lacks(HIGH, 3))])
    out = Effects()
    assert acceptor.on_accept(3, Accept(HIGH, 3, b"c", 0), out)
    assert out == Effects(send_synced=[Envelope(3, Accepted(HIGH, 3))])


def test_a_ballot_with_two_values_is_found_out_when_the_second_comes_again() -> None:
    """The journal's answer came on no connection that could be ended for it."""
    acceptor, out = Acceptor(1, Log(commit_slot=4, compacted_slot=2), LOW, 0), Effects()
    msg = Accept(LOW, 3, b"other", 0)
    assert acceptor.on_accept(2, msg, out)
    out = Effects()
    acceptor.on_read_back(RECORDS, out)
    assert out == Effects()
    with pytest.raises(Implausible, match="two values in slot 3"):
        acceptor.on_accept(2, msg, out)


def test_few_proposals_wait_for_the_journal() -> None:
    """P33: whoever sends them, and however slow the disk is."""
    acceptor, out = Acceptor(1, Log(commit_slot=100), LOW, 0), Effects()
    for slot in range(1, 101):
        acceptor.on_accept(2, Accept(MID, slot, b"x", 0), out)
    out = Effects()
    acceptor.on_read_back([(slot, Vote(LOW, b"x")) for slot in range(1, 101)], out)
    assert len(out.send_synced) == UNREAD_MAX


@pytest.mark.parametrize("is_named", [False, True])
def test_an_accept_for_a_trimmed_slot_is_acknowledged(is_named: bool) -> None:
    """P2b, P50: others have confirmed the state that holds it, and who began with another one is no peer."""
    log = Log(commit_slot=4, compacted_slot=2)
    out = again(log, 2) if is_named else accept(Acceptor(1, log, MID, 0), MID, 2)[1]
    assert out == Effects(send_synced=[Envelope(MID.node, Accepted(MID, 2))])


@pytest.mark.parametrize("slot", [2 + SLOT_AHEAD_MAX, 1 << 63])
def test_an_absurd_slot_gets_no_vote_and_no_answer(slot: int) -> None:
    """H14; the ballot itself is fine, so the sender is still followed."""
    log = Log()
    held, out = accept(Acceptor(1, log, MID, 0), MID, slot)
    assert held
    assert out == Effects()
    assert log.votes == {}


def test_a_promise_raised_by_an_accept_without_room_is_durable_too(monkeypatch: pytest.MonkeyPatch) -> None:
    """P64: a late Prepare of that ballot is answered from memory; the record has to be there by then."""
    monkeypatch.setattr(log_module, "OPEN_BYTES_MAX", 1)
    log = Log(0, {5: Vote(LOW, b"full")})
    acceptor = Acceptor(1, log, LOW, 0)
    _, out = accept(acceptor, MID, 2)
    assert out == Effects(persist=[SavePromise(MID)])
    _, out = accept(acceptor, MID, 1, NOOP)
    assert out.persist == [SaveVote(1, Vote(MID, NOOP), 0)]


def test_a_promise_stays_small_however_much_is_lost() -> None:
    """P5, P32: chosen slots that cannot be read are told by one number, not one by one."""
    log = Log(0, {100_002: Vote(LOW, b"x")}, [*range(1, 100_000), 100_001], 0, known_slot=99_999)
    acceptor, out = Acceptor(1, log, LOW, 0), Effects()
    acceptor.on_prepare(2, Prepare(MID, 1), out)
    [envelope] = out.send_synced
    assert envelope.message == Promise(MID, 0, 1, 0, 0, ((100_002, Vote(LOW, b"x")),), (100_001,), 1, 99_999)


# Values that are named, not sent (P46)


def again(log: Log, slot: int, of: Ballot = LOW) -> Effects:
    """What an acceptor that promised MID does about a value of `of`, offered again by name."""
    out = Effects()
    assert Acceptor(1, log, MID, 0).on_accept_again(MID.node, AcceptAgain(MID, slot, of, 0), out)
    return out


def test_a_named_value_that_we_have_is_voted_for_in_the_new_ballot() -> None:
    log = Log(0, {1: Vote(LOW, b"x")})
    assert again(log, 1) == Effects(
        persist=[SaveVote(1, Vote(MID, b"x"), 0)], send_synced=[Envelope(MID.node, Accepted(MID, 1))]
    )


def test_a_chosen_value_that_is_named_by_another_ballot_than_ours_is_asked_for() -> None:
    """To compare it: no name tells that two values are the same."""
    log = Log()
    log.record(1, Vote(Ballot(1, 3), b"x"))
    log.choose()
    assert again(log, 1) == Effects(send_now=[Envelope(MID.node, Lacks(MID, 1))])


@pytest.mark.parametrize("slot", [2, 3, 4, 5])
def test_a_named_value_that_we_cannot_read_is_asked_for(slot: int) -> None:
    """P5: slots 2 to 4 are known to be chosen, and 2 is damaged. An empty vote there would pass for the choice."""
    log = Log(1, {}, [2], 0, known_slot=4)
    assert again(log, slot) == Effects(send_now=[Envelope(MID.node, Lacks(MID, slot))])
    assert log.votes == {}


def test_a_slot_that_is_known_to_be_chosen_and_cannot_be_read_is_voted_in() -> None:
    """P5, P2b: what is proposed there above the choice is the chosen value, so the vote mends the record."""
    log = Log(1, {}, [2], 0, known_slot=4)
    _, out = accept(Acceptor(1, log, MID, 0), MID, 2)
    assert out.persist == [SaveVote(2, Vote(MID, b"x"), 1)]
    assert log.faulty == []


def test_recall_answers_only_for_open_and_undamaged_slots() -> None:
    """P5: who knows is a teacher, or repairs its journal; who lost the record may have voted for the choice."""
    log = Log(1, {5: Vote(LOW, b"e")}, [2, 6], 0, known_slot=4)
    out = Effects()
    for slot in range(1, 8):
        Acceptor(1, log, MID, 0).on_recall(3, Recall(slot), out)
    told = [Recalled(5, ((5, Vote(LOW, b"e")),)), Recalled(7, ())]
    assert out == Effects(send_synced=[Envelope(3, message) for message in told])


def test_a_full_disk_promises_the_ballot_of_a_named_value_and_does_not_vote():
    log, out = Log(), Effects()
    log.on_disk(is_full=True)
    acceptor = Acceptor(1, log, MID, 0)
    assert acceptor.on_accept_again(HIGH.node, AcceptAgain(HIGH, 1, LOW, 0), out)
    assert (acceptor.promised, out.persist, out.send_now, out.send_synced) == (HIGH, [SavePromise(HIGH)], [], [])
