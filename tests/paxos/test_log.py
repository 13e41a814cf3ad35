"""The log of one node in memory: its votes, its chosen slots, and the limits on both.

`record` stores a vote, and `choose` commits the next slot. Only the newest chosen slots, the "tail", stay in memory.
Older ones are in the journal on disk. A slot that is not known to be chosen is "open". A slot whose record in the
journal is damaged is "faulty".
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


def chosen_log(slots: int) -> Log:
    """Return a log in which slots 1 to `slots` are chosen, with the values "v1", "v2" and so on."""
    log = Log()
    log.settle(slots)
    for slot in range(1, slots + 1):
        log.record(slot, vote(f"v{slot}"))
        log.choose()
    return log


def restarted_log(chosen_up_to: int, damaged: list[int], open_votes: dict[int, Vote] | None = None) -> Log:
    """Return the log after a restart, which has committed only the slots before the first damaged record."""
    return Log(commit_slot=damaged[0] - 1, open_votes=open_votes, faulty=damaged, known_slot=chosen_up_to)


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
        chosen_log(slots=1).record(1, vote("other", Ballot(round=9, node=1)))


def test_open_votes_lie_above_the_commit_slot_and_from_the_slot_asked_for() -> None:
    log = chosen_log(slots=1)
    for slot in (5, 2, 3):
        log.record(slot, vote(f"v{slot}"))
    assert [slot for slot, _ in log.open_votes(from_slot=1)] == [2, 3, 5]
    assert [slot for slot, _ in log.open_votes(from_slot=3)] == [3, 5]


def test_a_damaged_record_counts_as_a_used_slot_after_a_restart() -> None:
    """A leader puts new writes after `highest_slot`. A damaged slot is not free, because it may have held a vote."""
    damaged_slots = [7, 5]
    log = Log(commit_slot=4, open_votes={6: vote("f")}, faulty=damaged_slots)
    assert log.highest_slot == 7
    assert log.faulty == [5, 7], "the slots are sorted, so that their repair begins with the lowest"


def test_chosen_slots_are_not_in_memory_after_a_restart() -> None:
    """Slots 1 and 2 are in a snapshot, and 3 and 4 in the journal. None tells the caller to read them from the disk."""
    log = Log(commit_slot=4, compacted_slot=2)
    assert log.chosen_from(from_slot=3, to_slot=4, bytes_max=100) is None


@pytest.mark.parametrize("chosen_slot", [4, 3], ids=["at the commit slot", "below it"])
def test_a_log_cannot_start_with_an_open_vote_in_a_committed_slot(chosen_slot: int) -> None:
    """A slot cannot be both open and chosen, so this would be a bug in the code that reads the journal."""
    with pytest.raises(AssertionError, match="known to be chosen"):
        Log(commit_slot=4, open_votes={chosen_slot: vote("x")})


def test_a_log_cannot_start_compacted_beyond_its_commit_slot() -> None:
    """Compaction replaces votes with a snapshot, which can hold only chosen slots."""
    with pytest.raises(AssertionError, match="compacted 5 above commit 4"):
        Log(commit_slot=4, open_votes={5: vote("x")}, compacted_slot=5)


def test_a_vote_heals_a_damaged_slot() -> None:
    log = Log(faulty=[1, 2])
    log.record(1, vote("a"))
    assert log.faulty == [2]


def test_chosen_slots_are_served_from_memory_in_pieces() -> None:
    """P32: an answer holds as many values as fit into `bytes_max`, and at least one. Each value has two bytes."""
    log = chosen_log(slots=4)
    assert log.chosen_from(from_slot=2, to_slot=9, bytes_max=1000) == (
        (2, vote("v2")),
        (3, vote("v3")),
        (4, vote("v4")),
    )
    assert log.chosen_from(from_slot=2, to_slot=4, bytes_max=4) == ((2, vote("v2")), (3, vote("v3")))
    assert log.chosen_from(from_slot=2, to_slot=4, bytes_max=0) == ((2, vote("v2")),)


def test_only_a_tail_of_chosen_slots_stays_in_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_module, "TAIL_SLOTS", 3)
    log = chosen_log(slots=10)
    assert sorted(log.votes) == [8, 9, 10]
    assert log.chosen_from(from_slot=7, to_slot=10, bytes_max=1000) is None
    assert log.chosen_from(from_slot=8, to_slot=8, bytes_max=1000) == ((8, vote("v8")),)


def test_the_tail_is_bounded_in_bytes_but_keeps_the_last_slot(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_module, "TAIL_BYTES_MAX", 5)

    # Two values of two bytes fit into the limit.
    log = chosen_log(slots=6)
    assert sorted(log.votes) == [5, 6]

    # The newest value stays, even if it exceeds the limit by itself.
    log.record(7, vote("x" * 50))
    log.settle(slot=7)  # The journal can supply the slots up to 7, so they may leave memory.
    log.choose()
    assert sorted(log.votes) == [7]


def test_chosen_slots_stay_in_memory_until_the_journal_records_them_as_chosen(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise a lagging peer could get them from nowhere: the journal supplies only slots that it knows are chosen.

    `settle` reports how far the journal knows that (P15).
    """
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
    log = chosen_log(slots=3)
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


def test_intact_chosen_slots_after_a_damaged_one_wait_in_the_journal() -> None:
    """Slots are committed in order, so these wait for the repair. They need not be fetched from a peer (P5)."""
    log = restarted_log(chosen_up_to=9, damaged=[4, 5, 8, 11], open_votes={10: vote("j"), 12: vote("l")})
    assert [slot for slot in range(4, 13) if log.is_in_journal(slot)] == [6, 7, 9]


def test_a_log_finds_the_end_of_each_run_of_damaged_or_intact_chosen_slots() -> None:
    """A repair requests a whole run at once: a damaged one from a peer, and an intact one from the journal (P5)."""
    log = restarted_log(chosen_up_to=9, damaged=[4, 5, 8, 11])
    for damaged_run in ([4, 5], [8]):
        for slot in damaged_run:
            assert log.lost_to(slot) == damaged_run[-1]
    for intact_run in ([6, 7], [9]):
        for slot in intact_run:
            assert log.sound_to(slot) == intact_run[-1]


def test_damage_does_not_make_a_chosen_slot_open_again() -> None:
    """A Promise lists the votes and the damage in open slots, which here are those after slot 9."""
    log = restarted_log(chosen_up_to=9, damaged=[4, 5, 8, 11], open_votes={10: vote("j"), 12: vote("l")})
    assert [slot for slot, _ in log.open_votes(from_slot=1)] == [10, 12]
    assert log.open_faulty() == [11]
    assert log.highest_slot == 12


def test_a_log_is_under_repair_only_if_it_cannot_read_all_its_chosen_slots() -> None:
    assert restarted_log(chosen_up_to=9, damaged=[4, 5, 8, 11]).is_repairing
    assert not Log(commit_slot=3).is_repairing


def test_a_new_vote_in_a_slot_known_to_be_chosen_is_not_reported_as_open() -> None:
    """A new leader may propose chosen slots again while we repair them. They stay chosen (P5)."""
    log = restarted_log(chosen_up_to=7, damaged=[4, 5, 6])
    assert log.lost_to(slot=4) == 6, "the run of damaged slots ends there"
    assert log.highest_slot == 7

    damaged_slot, intact_slot = 5, 7
    for slot in (damaged_slot, intact_slot):
        log.record(slot, vote(f"v{slot}"))
        assert not log.is_in_journal(slot), "the new vote is in memory, so nothing has to be loaded"
    assert log.open_votes(from_slot=1) == ()


def test_one_damaged_record_does_not_keep_all_that_follow_it_in_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    """P33: the journal already knows slots 2 to 50 as chosen, so they may leave memory during the repair.

    The loop is that repair: it commits the damaged slot and all after it. Only the usual tail of three slots remains.
    """
    monkeypatch.setattr(log_module, "TAIL_SLOTS", 3)
    log = restarted_log(chosen_up_to=50, damaged=[2])
    for slot in range(2, 51):
        log.record(slot, vote(f"v{slot}"))
        log.choose()
    assert sorted(log.votes) == [48, 49, 50]


def test_the_limit_on_slots_ahead_counts_from_the_last_slot_known_to_be_chosen() -> None:
    """A node votes at most SLOT_AHEAD_MAX slots ahead. Damage that holds its commit slot back must not stop it."""
    known_slot = 2 * SLOT_AHEAD_MAX
    log = restarted_log(chosen_up_to=known_slot, damaged=[4])
    assert log.has_room(slot=4)
    assert log.has_room(slot=known_slot + SLOT_AHEAD_MAX)
    assert not log.has_room(slot=known_slot + SLOT_AHEAD_MAX + 1)


def test_choosing_moves_the_known_slot_when_it_is_passed() -> None:
    """`known_slot` is the last slot that is known to be chosen, readable or not. It must not lag behind a commit."""
    log = restarted_log(chosen_up_to=2, damaged=[2])
    repaired_slot, new_slot = 2, 3
    for slot in (repaired_slot, new_slot):
        log.record(slot, vote(f"v{slot}"))
        log.choose()
        assert log.commit_slot == slot
        assert log.known_slot == slot
    assert log.repaired == 1, "one damaged record was replaced"


def test_lose_marks_only_chosen_slots_that_still_have_to_be_loaded_as_damaged() -> None:
    """`lose` reports an unreadable record on disk. That holds up the log only if it still has to load that value."""
    committed, already_damaged, still_to_load, in_memory, empty = 3, 4, 5, 6, 7
    log = restarted_log(chosen_up_to=still_to_load, damaged=[already_damaged], open_votes={in_memory: vote("f")})
    for slot in (committed, already_damaged, still_to_load, in_memory, empty):
        log.lose(slot)
    assert log.faulty == [already_damaged, still_to_load]


def test_a_log_cannot_start_with_an_open_vote_in_a_slot_known_to_be_chosen() -> None:
    with pytest.raises(AssertionError, match="known to be chosen"):
        restarted_log(chosen_up_to=5, damaged=[4], open_votes={5: vote("e")})


def test_a_full_disk_leaves_no_room_for_any_vote() -> None:
    """P9: that includes slot 3, the next to be chosen, which is exempt from the limit on memory."""
    log = chosen_log(slots=2)
    log.is_full = True
    assert not any(log.has_room(slot) for slot in (1, 3, 4))
    log.is_full = False
    assert log.has_room(slot=3)


# Snapshots (P15)


def test_trimmed_slots_are_still_served_from_memory() -> None:
    """`trim` gives up the journal's records that a snapshot covers. Memory can still save a peer that snapshot."""
    log = chosen_log(slots=5)

    # Trimming concerns only the journal, and never moves backwards.
    log.trim(slot=3)
    log.trim(slot=2)
    assert log.compacted_slot == 3
    assert log.chosen_from(from_slot=2, to_slot=5, bytes_max=1000) == tuple(
        (slot, vote(f"v{slot}")) for slot in (2, 3, 4, 5)
    )


def test_a_slot_that_is_not_chosen_cannot_be_trimmed() -> None:
    """No snapshot covers it, so deleting its record could lose a vote."""
    log = chosen_log(slots=5)
    with pytest.raises(AssertionError, match="slot 6 cannot be trimmed"):
        log.trim(slot=6)


def test_a_snapshot_replaces_the_damage_up_to_its_slot() -> None:
    """After a `jump` to a peer's snapshot, the slots that it covers need no repair. Later ones still do."""
    log = restarted_log(chosen_up_to=10, damaged=[4, 9, 14])
    log.jump(slot=8, ballot=BALLOT)
    assert log.faulty == [9, 14]
    assert log.commit_slot == 8
    assert log.compacted_slot == 8
    assert log.known_slot == 10, "slots 9 and 10 are still known to be chosen"

    log.jump(slot=12, ballot=BALLOT)
    assert log.faulty == [14]
    assert log.commit_slot == 12
    assert log.compacted_slot == 12
    assert log.known_slot == 12
    assert log.durable_slot == 12, "the disk knows too that these slots are chosen"


def test_a_snapshot_frees_the_memory_of_the_votes_that_it_covers(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise votes that a `jump` to a peer's snapshot has dropped would count against the limit for ever."""
    monkeypatch.setattr(log_module, "OPEN_BYTES_MAX", 5)
    fills_the_limit = vote("12345")
    log = restarted_log(chosen_up_to=10, damaged=[4, 9, 14], open_votes={12: fills_the_limit})
    log.record(5, fills_the_limit)

    log.jump(slot=8, ballot=BALLOT)
    assert not log.has_room(slot=12), "the vote in slot 12 remains"

    log.jump(slot=12, ballot=BALLOT)
    assert log.votes == {}
    assert log.has_room(slot=14)


def test_a_snapshot_never_lowers_the_highest_ballot_of_any_choice() -> None:
    high, low = Ballot(round=7, node=3), Ballot(round=6, node=1)
    log = Log()
    log.jump(slot=8, ballot=high)
    log.jump(slot=12, ballot=low)
    assert log.chosen_ballot == high


def test_only_the_slots_after_a_snapshot_are_served_from_memory() -> None:
    """A `jump` to a peer's snapshot brings no votes, and our own vote in slot 12 may be for a value that lost."""
    log = Log(open_votes={12: vote("stale")})
    log.jump(slot=12, ballot=BALLOT)
    assert log.chosen_from(from_slot=12, to_slot=12, bytes_max=100) is None

    log.record(13, vote("m"))
    log.choose()
    assert log.chosen_from(from_slot=13, to_slot=13, bytes_max=100) == ((13, vote("m")),)


def test_a_log_jumps_only_to_a_snapshot_beyond_its_commit_slot() -> None:
    log = chosen_log(slots=13)
    with pytest.raises(AssertionError, match="jump to slot 13"):
        log.jump(slot=13, ballot=BALLOT)


def test_chosen_ballot_is_the_highest_ballot_of_any_chosen_vote() -> None:
    """P65: between ballots of one round, the node's number decides."""
    log = Log()
    for slot, ballot in enumerate((Ballot(round=2, node=1), Ballot(round=2, node=3), Ballot(round=2, node=2)), 1):
        log.record(slot, vote("x", ballot))
        log.choose()
    assert log.chosen_ballot == Ballot(round=2, node=3)
