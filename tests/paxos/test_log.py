"""The log of one node in memory: its open votes, its chosen slots, and the limits on both.

`record` stores a vote, and `choose` commits the next slot. `settle` says how far the journal on disk has recorded slots
as chosen. `faulty` slots have damaged records, and `known_slot` says how far slots are chosen even if unreadable.

`chosen_log(n)` has committed "v1" to "vn". Only the newest chosen slots, the "tail", stay in `votes`. `chosen_from`
returns them for a lagging peer, or None if they have left memory. `has_room` says whether the node may vote in a slot.
Slots up to `compacted_slot` are trimmed from the journal, because a snapshot covers them.

A slot is "open" until it is known to be chosen. A `Log` that is created with arguments is that of a restarted node. Its
`commit_slot` stops before the first damaged record, so it can be below `known_slot`.
"""

from __future__ import annotations

import pytest

from paxoskv.paxos import log as log_module
from paxoskv.paxos.ballot import Ballot, Vote
from paxoskv.paxos.log import SLOT_AHEAD_MAX, Log

pytestmark = pytest.mark.core

BALLOT = Ballot(round=1, node=1)


def vote(text: str, ballot: Ballot = BALLOT) -> Vote:
    return Vote(ballot, text.encode())


def chosen_log(count: int) -> Log:
    """Return a log in which slots 1 to `count` are chosen, with the values "v1", "v2" and so on."""
    log = Log()
    log.settle(count)
    for slot in range(1, count + 1):
        log.record(slot, vote(f"v{slot}"))
        log.choose()
    return log


def test_choose_commits_the_next_slot_and_returns_its_value() -> None:
    log = Log()
    log.record(1, vote("a"))
    log.record(2, vote("b"))
    assert log.choose() == (1, b"a")
    assert log.choose() == (2, b"b")
    assert log.commit_slot == 2


def test_choose_without_a_vote_is_a_bug() -> None:
    with pytest.raises(KeyError):
        Log().choose()


def test_a_chosen_slot_never_changes() -> None:
    with pytest.raises(AssertionError, match="slot 1, chosen"):
        chosen_log(1).record(1, vote("other", Ballot(round=9, node=1)))


def test_open_votes_lie_above_the_commit_slot_and_from_the_slot_asked_for() -> None:
    log = chosen_log(1)
    for slot in (5, 2, 3):
        log.record(slot, vote(f"v{slot}"))
    assert [slot for slot, _ in log.open_votes(from_slot=1)] == [2, 3, 5]
    assert [slot for slot, _ in log.open_votes(from_slot=3)] == [3, 5]


def test_a_recovered_log_knows_its_open_votes_and_its_damage() -> None:
    """The damaged slot 7 counts as the highest, because it may have held a vote."""
    log = Log(commit_slot=4, open_votes={6: vote("f")}, faulty=[7, 5], compacted_slot=2)
    assert log.highest_slot == 7
    assert log.faulty == [5, 7]
    assert log.chosen_from(from_slot=3, to_slot=4, bytes_max=100) is None, (
        "chosen slots are not in memory after a start"
    )


@pytest.mark.parametrize(("commit_slot", "slot", "compacted"), [(4, 4, 0), (4, 3, 0), (4, 5, 5)])
def test_recovery_refuses_votes_below_the_commit_slot_and_compaction_above_it(
    commit_slot: int, slot: int, compacted: int
) -> None:
    """An open vote in `slot` must be above the commit slot. In the last case, an unchosen slot is compacted."""
    with pytest.raises(AssertionError):
        Log(commit_slot, {slot: vote("x")}, faulty=(), compacted_slot=compacted)


def test_a_vote_heals_a_damaged_slot() -> None:
    log = Log(faulty=[1, 2])
    log.record(1, vote("a"))
    assert log.faulty == [2]


def test_chosen_slots_are_served_from_memory_in_pieces() -> None:
    """P32: an answer holds as many values as fit into `bytes_max`, and at least one. Each value has two bytes."""
    log = chosen_log(4)
    assert log.chosen_from(from_slot=2, to_slot=9, bytes_max=1000) == (
        (2, vote("v2")),
        (3, vote("v3")),
        (4, vote("v4")),
    )
    assert log.chosen_from(from_slot=2, to_slot=4, bytes_max=4) == ((2, vote("v2")), (3, vote("v3")))
    assert log.chosen_from(from_slot=2, to_slot=4, bytes_max=0) == ((2, vote("v2")),)


def test_only_a_tail_of_chosen_slots_stays_in_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_module, "TAIL_SLOTS", 3)
    log = chosen_log(10)
    assert sorted(log.votes) == [8, 9, 10]
    assert log.chosen_from(from_slot=7, to_slot=10, bytes_max=1000) is None
    assert log.chosen_from(from_slot=8, to_slot=8, bytes_max=1000) == ((8, vote("v8")),)


def test_the_tail_is_bounded_in_bytes_but_keeps_the_last_slot(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_module, "TAIL_BYTES_MAX", 5)

    # Two values of two bytes fit into the limit.
    log = chosen_log(6)
    assert sorted(log.votes) == [5, 6]

    # The newest value stays, even if it exceeds the limit by itself.
    log.record(7, vote("x" * 50))
    log.settle(slot=7)
    log.choose()
    assert sorted(log.votes) == [7]


def test_chosen_slots_stay_in_memory_until_the_journal_records_them_as_chosen(monkeypatch: pytest.MonkeyPatch) -> None:
    """P15: the journal supplies only slots that it knows to be chosen, so a lagging peer needs the rest from memory."""
    monkeypatch.setattr(log_module, "TAIL_SLOTS", 2)
    log = Log()

    # Six slots are chosen, but the journal knows that only of two. Four stay in memory, despite the limit.
    for slot in range(1, 7):
        log.record(slot, vote(f"v{slot}"))
    log.settle(slot=2)
    for _ in range(6):
        log.choose()
    assert log.chosen_from(from_slot=3, to_slot=6, bytes_max=1000) == tuple(
        (slot, vote(f"v{slot}")) for slot in range(3, 7)
    )
    assert log.chosen_from(from_slot=2, to_slot=6, bytes_max=1000) is None

    # The journal catches up, and the next commit shrinks the tail to its limit.
    log.settle(slot=6)
    log.settle(slot=0)  # A record without a commit slot takes nothing back.
    log.record(7, vote("v7"))
    log.choose()
    assert sorted(log.votes) == [6, 7]


def test_no_room_far_above_the_commit_slot() -> None:
    """H14: no forged slot number makes a later leader fill an endless gap."""
    log = chosen_log(3)
    assert log.has_room(slot=3 + SLOT_AHEAD_MAX)
    assert not log.has_room(slot=4 + SLOT_AHEAD_MAX)
    assert not log.has_room(slot=1 << 63)


def test_open_votes_are_bounded_in_bytes_but_the_next_slot_always_has_room(monkeypatch: pytest.MonkeyPatch) -> None:
    """P33: the slot after the commit slot is what frees the others, so it is never refused."""
    monkeypatch.setattr(log_module, "OPEN_BYTES_MAX", 4)
    log = Log()

    # The vote in slot 2 grows to the limit. After that, only slot 1 has room.
    log.record(2, vote("123"))
    assert log.has_room(slot=3)
    log.record(2, vote("1234", Ballot(round=2, node=1)))
    assert not log.has_room(slot=3)
    assert log.has_room(slot=1)

    # Committing both slots frees the memory.
    log.record(1, vote("1"))
    log.choose()
    log.choose()
    assert log.has_room(slot=4)


def test_a_replaced_vote_does_not_count_twice_against_the_memory_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each vote has five bytes. One stays below the limit of six, and two would exceed it."""
    monkeypatch.setattr(log_module, "OPEN_BYTES_MAX", 6)
    log = Log()
    log.record(2, vote("12345"))
    log.record(2, vote("54321", Ballot(round=2, node=2)))
    assert log.has_room(slot=3)


def test_a_log_with_damaged_chosen_slots_knows_which_are_still_readable() -> None:
    """P5: slots up to 9 are chosen; 4, 5 and 8 are damaged, and 11 is a damaged open one.

    `is_in_journal` says whether a chosen slot is intact on disk, and still has to be loaded.
    """
    log = Log(
        commit_slot=3, open_votes={10: vote("j"), 12: vote("l")}, faulty=[4, 5, 8, 11], compacted_slot=0, known_slot=9
    )
    assert [slot for slot in range(1, 13) if slot > log.commit_slot and log.is_in_journal(slot)] == [6, 7, 9]

    # `lost_to` finds the end of a run of damaged slots, and `sound_to` that of intact ones.
    assert (log.lost_to(4), log.lost_to(5), log.lost_to(8)) == (5, 5, 8)
    assert (log.sound_to(6), log.sound_to(7), log.sound_to(9)) == (7, 7, 9)

    # Only the slots after 9 are open.
    assert [slot for slot, _ in log.open_votes(from_slot=1)] == [10, 12]
    assert log.open_faulty() == [11]
    assert log.highest_slot == 12

    # A log is under repair only while it cannot read all its chosen slots.
    assert log.is_repairing
    assert not Log(commit_slot=3).is_repairing


def test_a_new_vote_in_a_slot_known_to_be_chosen_is_not_reported_as_open() -> None:
    """P5: the slots up to 7 are chosen, but the log is readable only up to slot 3.

    `lost_to` finds the end of a run of damaged slots. `is_in_journal` says whether a slot waits to be loaded from disk.
    """
    log = Log(commit_slot=3, open_votes={}, faulty=[4, 5, 6], compacted_slot=0, known_slot=7)
    assert log.lost_to(4) == 6
    assert log.highest_slot == 7

    # The node votes again in a damaged slot and an intact one. Both votes are now in memory, but neither is open.
    for slot in (5, 7):
        log.record(slot, vote(f"v{slot}"))
        assert not log.is_in_journal(slot)
    assert log.open_votes(from_slot=1) == ()


def test_one_damaged_record_does_not_keep_all_that_follow_it_in_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    """P33: the journal already knows slots 2 to 50 as chosen, so they may leave memory during the repair.

    The loop is that repair: it commits the damaged slot and all after it. Only the usual tail of three slots remains.
    """
    monkeypatch.setattr(log_module, "TAIL_SLOTS", 3)
    log = Log(commit_slot=1, open_votes={}, faulty=[2], compacted_slot=0, known_slot=50)
    for slot in range(2, 51):
        log.record(slot, vote(f"v{slot}"))
        log.choose()
    assert sorted(log.votes) == [48, 49, 50]


def test_the_limit_on_slots_ahead_counts_from_the_last_slot_known_to_be_chosen() -> None:
    """A node votes at most SLOT_AHEAD_MAX slots ahead. Damage that holds its commit slot back must not stop it."""
    known_slot = 2 * SLOT_AHEAD_MAX
    log = Log(commit_slot=3, open_votes={}, faulty=[4], compacted_slot=0, known_slot=known_slot)
    assert log.has_room(slot=4)
    assert log.has_room(slot=known_slot + SLOT_AHEAD_MAX)
    assert not log.has_room(slot=known_slot + SLOT_AHEAD_MAX + 1)


def test_choosing_moves_the_known_slot_when_it_is_passed() -> None:
    # Slot 2 is known to be chosen, but damaged. It is repaired, and then slot 3 is chosen.
    log = Log(commit_slot=1, open_votes={}, faulty=[2], compacted_slot=0, known_slot=2)
    for slot in (2, 3):
        log.record(slot, vote(f"v{slot}"))
        log.choose()
        assert (log.commit_slot, log.known_slot) == (slot, slot)
    assert log.repaired == 1, "one damaged record was replaced"


def test_lose_marks_only_chosen_slots_that_still_have_to_be_loaded_as_damaged() -> None:
    """`lose` reports a record that could not be read. The slots up to 5 are chosen, and those up to 3 are loaded."""
    log = Log(commit_slot=3, open_votes={6: vote("f")}, faulty=[4], compacted_slot=0, known_slot=5)

    # Slot 3 is committed, slot 4 is marked already, and slots 6 and 7 are open. That leaves slot 5.
    for slot in (3, 4, 5, 6, 7):
        log.lose(slot)
    assert log.faulty == [4, 5]


def test_a_log_cannot_start_with_an_open_vote_in_a_slot_known_to_be_chosen() -> None:
    with pytest.raises(AssertionError, match="known to be chosen"):
        Log(commit_slot=3, open_votes={5: vote("e")}, faulty=[4], compacted_slot=0, known_slot=5)


def test_a_full_disk_leaves_no_room_for_any_vote() -> None:
    """P9: that includes slot 3, the next to be chosen, which is exempt from the limit on memory."""
    log = chosen_log(2)
    log.is_full = True
    assert not any(log.has_room(slot) for slot in (1, 3, 4))
    log.is_full = False
    assert log.has_room(slot=3)


# Snapshots (P15)


def test_trimmed_slots_are_still_served_from_memory() -> None:
    log = chosen_log(5)

    # Trimming concerns only the journal, and never moves backwards.
    log.trim(slot=3)
    log.trim(slot=2)
    assert log.compacted_slot == 3
    assert log.chosen_from(from_slot=2, to_slot=5, bytes_max=1000) == tuple(
        (slot, vote(f"v{slot}")) for slot in (2, 3, 4, 5)
    )

    # A slot that is not chosen cannot be trimmed.
    with pytest.raises(AssertionError, match="slot 6 cannot be trimmed"):
        log.trim(slot=6)


def test_a_snapshot_replaces_all_votes_and_damage_up_to_its_slot(monkeypatch: pytest.MonkeyPatch) -> None:
    """`jump` continues the log after a snapshot from a peer.

    `durable_slot` says how far the disk knows slots to be chosen. `chosen_ballot` is the highest ballot of any choice.
    """
    monkeypatch.setattr(log_module, "OPEN_BYTES_MAX", 5)
    log = Log(commit_slot=3, open_votes={12: vote("12345")}, faulty=[4, 9, 14], compacted_slot=0, known_slot=10)
    log.record(5, vote("12345"))

    # A snapshot of slot 8 covers the damaged slot 4 and the vote in slot 5. Later slots are untouched.
    log.jump(slot=8, ballot=Ballot(round=7, node=3))
    assert (log.commit_slot, log.known_slot, log.compacted_slot, log.faulty) == (8, 10, 8, [9, 14])
    assert not log.has_room(slot=12), "the vote in slot 12 still takes all five bytes of OPEN_BYTES_MAX"

    # A snapshot of slot 12 covers the last vote, and frees its memory. Its lower ballot leaves `chosen_ballot` alone.
    log.jump(slot=12, ballot=Ballot(round=6, node=1))
    assert (log.commit_slot, log.known_slot, log.durable_slot, log.compacted_slot) == (12, 12, 12, 12)
    assert (log.votes, log.faulty, log.chosen_ballot) == ({}, [14], Ballot(round=7, node=3))
    assert log.has_room(slot=14)
    assert log.chosen_from(from_slot=12, to_slot=12, bytes_max=100) is None, "a snapshot brings no votes"

    # The log continues normally from there.
    log.record(13, vote("m"))
    log.choose()
    assert log.chosen_from(from_slot=13, to_slot=13, bytes_max=100) == ((13, vote("m")),)

    # A snapshot must be ahead of the commit slot.
    with pytest.raises(AssertionError, match="jump to slot 13"):
        log.jump(slot=13, ballot=BALLOT)


def test_chosen_ballot_is_the_highest_ballot_of_any_chosen_vote() -> None:
    """P65: between ballots of one round, the node's number decides."""
    log = Log()
    for slot, ballot in enumerate((Ballot(round=2, node=1), Ballot(round=2, node=3), Ballot(round=2, node=2)), 1):
        log.record(slot, vote("x", ballot))
        log.choose()
    assert log.chosen_ballot == Ballot(round=2, node=3)
