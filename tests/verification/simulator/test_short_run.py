"""The short simulation of `make test`: five seeds with every kind of fault."""

from __future__ import annotations

import pytest

from paxoskv.client.transport import session_numbers
from paxoskv.client.transport.session_numbers import STEP_BYTES, Session
from paxoskv.node.peers.mirror import Mirror
from paxoskv.storage import checkpoints, journal
from paxoskv.storage.checkpoint_framing import Checksum
from paxoskv.verification.simulator import CATALOGUE, MARKS, draw, run_plan, run_seeds

pytestmark = pytest.mark.core


def test_nothing_is_broken_by_any_fault_and_faults_happen() -> None:
    """A simulator whose clients never succeeded, or whose nodes never failed, would prove nothing."""
    totals = run_seeds(range(15, 20), None, tuple(CATALOGUE), jobs=1)
    assert not totals.failed, totals.failed
    assert totals.operations > 200
    assert len(totals.faults) > 20
    assert len([mark for mark in MARKS if totals.marks[mark]]) > 30


def test_clients_move_to_new_sessions_among_faults(monkeypatch) -> None:
    """P25. A session has numbers for about four writes here, so that the checks of a run cover that path."""
    retired, left_retired = set(), Session.left_retired

    def noted(session):
        retired.add(session)
        return left_retired(session)

    monkeypatch.setattr(session_numbers, "EXHAUSTED_ABOVE", 2 * 256**STEP_BYTES)
    monkeypatch.setattr(Session, "left_retired", noted)
    for seed in range(3, 6):
        assert run_plan(draw(seed, 3, ("reset", "kill"))).passed
    assert len(retired) > 10


def test_simulated_nodes_write_votes_and_checkpoints_with_xxh64(monkeypatch) -> None:
    """P82. The checks of a run then cover that format."""
    seen, encode, framer = set(), journal.encode_vote, checkpoints.Framer

    def encoded(seal, record, uses_xxh64):
        row = encode(seal, record, uses_xxh64)
        seen.add("old vote" if row == encode(seal, record) else "new vote")
        return row

    monkeypatch.setattr(journal, "encode_vote", encoded)
    monkeypatch.setattr(checkpoints, "Framer", lambda kind: seen.add(kind) or framer(kind))
    for seed in range(3, 20):
        assert run_plan(draw(seed, 3, ("kill",))).passed
        if seen >= {"old vote", "new vote", Checksum.XXH64}:
            return
    raise AssertionError(f"the nodes have written only {seen}")


def test_copies_of_mirrored_messages_overtake_their_originals(monkeypatch) -> None:
    """P83. The checks of a run then cover that path."""
    seen, on_copy = set(), Mirror._on_copy

    def noting(mirror, peer, number, message, seq):
        before = mirror._early.get(peer)
        on_copy(mirror, peer, number, message, seq)
        seen.add(type(message).__name__ if mirror._early.get(peer) is not before else "ignored")

    monkeypatch.setattr(Mirror, "_on_copy", noting)
    for seed in range(3, 20):
        result = run_plan(draw(seed, 3, ("delay", "reset", "kill")))
        assert result.passed
        if seen == {"Accept", "Accepted", "ignored"} and result.marks["message mirrored"]:
            return
    raise AssertionError(f"the only copies were {seen}")
