"""A machine made of a snapshot goes on like the one that it was taken of (P16, P25, P26)."""

from contextlib import suppress
from random import Random

import msgpack
import pytest

from paxoskv.kv import commands
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.snapshots import snapshot
from paxoskv.kv.snapshots.snapshot import END, HEAD, RECORDS, BadSnapshot, Verification
from paxoskv.kv.state_machine import Machine
from tests.kv.driver import Driver, record_at
from tests.kv.logs import LIMITS, governed_log, random_log
from tests.kv.restored_machines import history, look, normal, restored
from tests.support import seeds


@pytest.fixture(autouse=True)
def small_pieces(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshot, "PIECE_ITEMS", 2)


@pytest.mark.parametrize("seed", seeds(24))
def test_a_machine_that_was_restored_answers_like_the_original(seed: int) -> None:
    """Taken in the middle of any life, while that goes on, and used for the rest of it."""
    log, random = random_log(seed), Random(seed)
    cut = random.randrange(len(log))
    original = Machine(LIMITS)
    for slot, value in enumerate(log[:cut], 1):
        original.apply(slot, value)
    seen, kept, pieces, replies = look(original), history(original), [], []
    taken = iter(original.snapshot())
    for slot, value in enumerate(log[cut:], cut + 1):
        pieces += [piece for piece in [next(taken, None) for _ in range(random.randrange(3))] if piece]
        replies.append(normal(original.apply(slot, value)))
    other = restored([*pieces, *taken])
    assert (look(other), history(other)) == (seen, kept)
    for (slot, value), reply in zip(enumerate(log[cut:], cut + 1), replies, strict=True):
        assert normal(other.apply(slot, value)) == reply, f"slot {slot}"
    assert look(other) == look(original)


@pytest.mark.parametrize("seed", seeds(10))
def test_a_machine_knows_how_large_its_records_are(seed: int) -> None:
    """Whatever was written, deleted or loaded: the node looks at it before it writes a snapshot (P9)."""
    machine = Machine(LIMITS)
    for slot, value in enumerate(random_log(seed), 1):
        machine.apply(slot, value)
    for one in (machine, restored(list(machine.snapshot()))):
        records = one._store._packed
        assert one._store.size_bytes == sum(len(key) + len(packed) for key, packed in records.items())
        assert one.snapshot_bytes >= one._store.size_bytes


def test_a_snapshot_keeps_the_newest_events() -> None:
    """P29: a watch that is told of revision 3 when its node ends finds the rest at any other one."""
    d = Driver()
    for number in range(6):
        d.put(b"k%d" % (number % 2), b"%d" % number)
    d.delete(b"k0")
    other = restored(list(d.machine.snapshot()), KvLimits())
    assert list(other.events(4, 7)) == list(d.machine.events(4, 7))
    assert other.compacted_revision == d.machine.compacted_revision == 0
    assert [record_at(other, b"k0", revision) for revision in (0, 3, 7)] == [
        record_at(d.machine, b"k0", revision) for revision in (0, 3, 7)
    ]


def test_of_a_long_history_only_the_newest_changes_are_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshot, "EVENTS_MAX", 3)
    d = Driver()
    for number in range(9):
        d.put(b"k", b"%d" % number)
    other = restored(list(d.machine.snapshot()), KvLimits())
    assert other.compacted_revision == 6
    assert list(other.events(7, 9)) == list(d.machine.events(7, 9))


def test_a_walk_that_is_given_up_costs_nothing_more() -> None:
    d = Driver()
    d.put(b"a", b"1")
    taken = iter(d.machine.snapshot())
    next(taken)
    taken.close()
    assert d.machine._store._walk is None
    assert restored(list(d.machine.snapshot()), KvLimits()).digest() == d.machine.digest()


def test_an_iteration_that_ends_late_leaves_the_next_snapshot_alone() -> None:
    """A checkpoint that finds no room leaves its generator behind, and the next one begins before that is closed."""
    d = Driver()
    d.put(b"a", b"1")
    first = d.machine.snapshot()
    given_up = iter(first)
    next(given_up)
    first.close()
    following = iter(d.machine.snapshot())
    begun = next(following)
    given_up.close()
    assert restored([begun, *following], KvLimits()).digest() == d.machine.digest()


def pieces_of_two_keys() -> list[bytes]:
    d = Driver()
    d.put(b"a", b"1")
    d.put(b"b", b"2")
    return list(d.machine.snapshot())


@pytest.mark.parametrize(
    ("spoil", "complaint"),
    [
        (lambda pieces: pieces[:-1], "truncated after 2 records"),
        (lambda pieces: pieces[1:], "does not begin with a head"),
        (lambda pieces: [*pieces, pieces[-1]], "follows its end"),
        (
            lambda pieces: [piece for piece in pieces if msgpack.unpackb(piece)[0] != RECORDS],
            "truncated after 0 records",
        ),
        (lambda pieces: [pieces[0], msgpack.packb((99,)), *pieces[1:]], "piece of kind 99"),
        (lambda pieces: [msgpack.packb((HEAD, 2, {})), *pieces[1:]], "head of format 1"),
        (lambda pieces: [pieces[0], msgpack.packb((END, 0))], "its digest is"),
        (lambda pieces: [], "truncated after 0 records"),
    ],
)
def test_an_incomplete_or_damaged_snapshot_is_refused(spoil: object, complaint: str) -> None:
    with pytest.raises(BadSnapshot, match=complaint):
        restored(spoil(pieces_of_two_keys()), KvLimits())


@pytest.mark.parametrize("seed", seeds(40))
def test_damaged_pieces_raise_nothing_else(seed: int) -> None:
    """H1: whoever loads them falls back to an older state, or asks another peer. Checksums belong to the files."""
    random, pieces = Random(seed), pieces_of_two_keys()
    at = random.randrange(len(pieces))
    piece = bytearray(pieces[at])
    for _ in range(random.randint(1, 4)):
        piece[random.randrange(len(piece))] = random.randrange(256)
    with suppress(BadSnapshot):
        restored([*pieces[:at], bytes(piece), *pieces[at + 1 :]], KvLimits())


def proven(pieces: list[bytes]) -> None:
    verification = Verification()
    for piece in pieces:
        verification.take(piece)
    verification.end()


@pytest.mark.parametrize("seed", range(10, 20))
def test_verifying_a_snapshot_detects_a_changed_or_missing_piece(seed: int) -> None:
    """P15: also if it has all its pieces: the journal would forget what is missing."""
    machine = Machine(LIMITS)
    for slot, value in enumerate(random_log(seed) if seed % 2 else governed_log(seed), 1):
        machine.apply(slot, value)
    whole = list(machine.snapshot())
    proven(whole)
    records = [at for at, piece in enumerate(whole) if msgpack.unpackb(piece)[0] == RECORDS]
    kind, key, packed, *rest = msgpack.unpackb(whole[records[0]])
    other = msgpack.packb((kind, key, bytes([packed[0] ^ 1]) + packed[1:], *rest))
    for spoilt in ([*whole[: records[0]], other, *whole[records[0] + 1 :]], whole[:-1], whole[1:]):
        with pytest.raises(BadSnapshot):
            proven(spoilt)


def test_replicas_with_other_limits_are_not_the_same() -> None:
    """P26: the digest covers the rules."""
    d = Driver()
    with pytest.raises(BadSnapshot, match="other limits"):
        restored(list(d.machine.snapshot()), KvLimits(session_replies_max=7))


def test_a_batch_of_commands_between_two_pieces_changes_nothing_of_them() -> None:
    d = Driver()
    for number in range(20):
        d.put(b"k%02d" % number, b"before")
    digest = d.machine.digest()
    taken = iter(d.machine.snapshot())
    pieces = [next(taken) for _ in range(4)]
    d.delete(b"k19")
    d.put(b"k19", b"again")
    d.put(b"k00", b"after")
    d.put(b"k185", b"new")
    d.delete(b"k18")
    d.slot(commands.open_session())
    assert restored([*pieces, *taken], KvLimits()).digest() == digest


def test_a_reply_that_refers_to_a_missing_part_fails_the_verification():
    head, *_ = Driver().machine.snapshot()
    verification = Verification()
    verification.take(head)
    with pytest.raises(BadSnapshot, match="a part that is not there"):
        verification.take(msgpack.packb([snapshot.REPLIES, b"part", [1, 1, b"", 1]]))
