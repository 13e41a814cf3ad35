"""What a client may ask: checked, then sent the way it has to go (H2 to H4, H14)."""

from __future__ import annotations

from typing import Any

import pytest

from paxoskv.kv import commands
from paxoskv.kv.operations import KEYS_ONLY
from paxoskv.net import protocol
from paxoskv.net.protocol import ProtocolError
from paxoskv.node.client_port.reads import PAGE_KEYS_MAX
from paxoskv.node.peers.messages import FORWARD
from paxoskv.paxos.lease import LeaseTerms
from tests.node.client_port.harness import G, R, RequestsHarness, S, W
from tests.node.lab import OPEN, do

pytestmark = pytest.mark.core

LIN, LEASE, STALE = protocol.LINEARIZABLE, protocol.LEASE_READ, protocol.STALE


# The ways


def test_the_leader_proposes() -> None:
    harness = RequestsHarness()
    status, ballot, reply = harness.ask(W, OPEN)
    assert (status, ballot.node, reply[0]) == (protocol.OK, 1, 0)


def test_a_follower_passes_on_what_it_has_checked() -> None:
    harness = RequestsHarness(nodes=3, leader=2)
    assert harness.ask(W, OPEN) == ()
    assert harness.forwarded == [(2, OPEN)]
    assert harness.ask(W, b"garbage")[0] == protocol.BAD_REQUEST
    assert len(harness.forwarded) == 1


def test_without_a_leader_a_write_is_surely_not_applied() -> None:
    harness = RequestsHarness(nodes=3, leader=None)
    status, message, retry_after_ms = harness.ask(W, OPEN)
    assert status == protocol.UNAVAILABLE
    assert "no leader is known here" in message
    assert retry_after_ms > 0


@pytest.mark.parametrize("leader", [2, None])
def test_a_forwarded_write_is_not_forwarded_again(leader: int | None) -> None:
    """Two nodes that each take the other for the leader must not play ball."""
    harness = RequestsHarness(nodes=3, leader=leader)
    do(harness.service.router.write_forwarded(OPEN, harness.answers.waiter(1)))
    assert harness.answers.statuses == {1: protocol.UNAVAILABLE}
    assert harness.forwarded == []


def test_a_late_copy_of_a_refused_write_is_not_carried_out() -> None:
    """P31: its client has heard that it was surely not applied."""
    harness = RequestsHarness(nodes=3, leader=None)
    for _ in range(2):
        do(harness.service.router.write_forwarded(OPEN, harness.answers.waiter(1)))
        assert harness.answers.statuses == {1: protocol.UNAVAILABLE}
        harness.lab.elect()
    harness.lab.settle()
    assert harness.lab.engine.machine.sessions == 0


def test_the_leader_proposes_what_was_passed_on_and_checks_it_again() -> None:
    harness = RequestsHarness()
    do(harness.service.router.write_forwarded(OPEN, harness.answers.waiter(1)))
    do(harness.service.router.write_forwarded(b"garbage", harness.answers.waiter(2)))
    harness.lab.settle()
    assert harness.answers.statuses == {1: protocol.OK, 2: protocol.BAD_REQUEST}


def test_forwarded_puts_are_proposed_together_only_by_a_leader_and_only_once():
    harness = RequestsHarness()
    session = harness.ask(W, OPEN)[2][3]
    writes = [(FORWARD, 10 + seq, commands.put(session, seq, 0, b"k", b"v")) for seq in (1, 2, 3)]
    assert RequestsHarness(nodes=3, leader=2).service.router.write_all_forwarded(writes, harness.answers) is None
    do(harness.service.router.write_all_forwarded(writes[:2], harness.answers))
    harness.lab.settle()
    assert [harness.answers.got[number][2][:2] for number in (11, 12)] == [(0, 1), (0, 2)]
    assert harness.service.router.write_all_forwarded(writes[1:], harness.answers) is None
    assert harness.service.router.write_all_forwarded([writes[2]] * 2, harness.answers) is None


def test_a_stale_read_asks_nobody() -> None:
    harness = RequestsHarness(nodes=3, leader=None)
    assert harness.ask(G, STALE, b"k")[0] == protocol.OK
    assert harness.ask(R, STALE, b"", b"", 0, 0)[0] == protocol.OK
    assert harness.ask(G, LIN, b"k")[0] == protocol.UNAVAILABLE


def test_a_read_under_a_lease_is_refused_with_the_remedy_where_none_is_granted() -> None:
    """P24: only as an option that somebody has chosen, since it trusts clocks."""
    harness = RequestsHarness()
    for answer in (harness.ask(G, LEASE, b"k"), harness.ask(R, LEASE, b"", b"", 0, 0)):
        assert answer[0] == protocol.BAD_REQUEST
        assert "--lease-reads" in answer[1]
        assert "clock_drift_max" in answer[1]


def test_reads_under_a_lease_are_answered_like_others() -> None:
    harness = RequestsHarness(nodes=3, lease=LeaseTerms(0.3, 0.01))
    harness.lab.settle()
    assert harness.ask(G, LEASE, b"k") == harness.ask(G, LIN, b"k")
    assert harness.ask(R, LEASE, b"", b"", 0, 0) == harness.ask(R, LIN, b"", b"", 0, 0)
    assert harness.ask(G, LEASE, b"")[0] == protocol.BAD_REQUEST


def test_status_is_answered_whoever_leads() -> None:
    assert RequestsHarness(nodes=3, leader=None).ask(S) == (protocol.OK, {"node": 1})


# Reads


def test_a_get_tells_the_record_and_where_it_stands() -> None:
    harness = RequestsHarness()
    harness.fill(1)
    status, ballot, revision, slot, record = harness.ask(G, LIN, b"k00001")
    machine = harness.lab.engine.machine
    assert (status, ballot, revision, slot) == (protocol.OK, harness.lab.engine.ballot, 1, machine.applied_slot)
    assert record == (b"v", 1, 1, 1, 0)
    assert harness.ask(G, LIN, b"absent")[4] is None


@pytest.mark.parametrize("mode", [LIN, STALE])
def test_a_range_comes_in_pages(mode: int) -> None:
    harness = RequestsHarness()
    harness.fill(10)
    first, count, resume = harness.ask(R, mode, b"k", b"", 4, 0)[4:7]
    assert ([key for key, _ in first], count, resume) == ([b"k%05d" % number for number in (1, 2, 3, 4)], 4, b"k00005")
    rest, count, resume = harness.ask(R, mode, resume, b"k00009", 0, KEYS_ONLY)[4:7]
    assert ([key for key, _ in rest], count, resume) == ([b"k%05d" % number for number in (5, 6, 7, 8)], 4, None)
    assert {record[0] for _, record in rest} == {b""}


def test_a_page_has_a_bounded_size_whatever_is_asked_for() -> None:
    """H4: a few large values, or a great many small ones."""
    harness = RequestsHarness()
    harness.fill(8, b"x" * 300_000)
    *_, entries, count, resume = harness.ask(R, LIN, b"", b"", (1 << 63) - 1, 0)
    assert (len(entries), count, resume) == (3, 3, b"k00004")
    harness = RequestsHarness()
    harness.fill(PAGE_KEYS_MAX + 1)
    *_, entries, count, resume = harness.ask(R, LIN, b"", b"", 0, KEYS_ONLY)
    assert (len(entries), count, resume) == (PAGE_KEYS_MAX, PAGE_KEYS_MAX, b"k%05d" % (PAGE_KEYS_MAX + 1))


# What is wrong


@pytest.mark.parametrize(
    ("request_fields", "status"),
    [
        ((W, commands.put(1, 1, 0, b"k" * 33, b"v")), protocol.TOO_LARGE),
        ((W, commands.put(1, 1, 0, b"k", b"v" * ((3 << 19) + 1))), protocol.TOO_LARGE),
        ((W, commands.put(1, 1, 0, b"", b"v")), protocol.BAD_REQUEST),
        ((W, b""), protocol.BAD_REQUEST),
        ((G, LIN, b""), protocol.BAD_REQUEST),
        ((G, LIN, b"k" * 33), protocol.TOO_LARGE),
        ((G, 1, b"k"), protocol.BAD_REQUEST),
        ((R, LIN, b"k" * 34, b"", 1, 0), protocol.TOO_LARGE),
        ((R, LIN, b"", b"k" * 34, 1, 0), protocol.TOO_LARGE),
        ((R, 1, b"", b"", 1, 0), protocol.BAD_REQUEST),
        ((0,), protocol.BAD_REQUEST),
        ((77,), protocol.BAD_REQUEST),
        (("GET",), protocol.BAD_REQUEST),
        ((None,), protocol.BAD_REQUEST),
    ],
    ids=lambda value: f"{value!r:.40}",
)
def test_an_invalid_request_gets_a_final_error(request_fields: tuple[Any, ...], status: int) -> None:
    told, message, retry_after_ms = RequestsHarness().ask(*request_fields)
    assert (told, retry_after_ms) == (status, 0)
    assert message


@pytest.mark.parametrize(
    "request_fields",
    [
        (W,),
        (W, b"", b""),
        (W, "text"),
        (G, LIN),
        (G, LIN, "text"),
        (G, LIN, b"k", b"k"),
        (G, LIN, b"k", 0, 0, 0),
        (R, LIN, b"", b"", 1, False),
        (R, LIN, b"", b"", 1),
        (R, LIN, None, b"", 1, 0),
        (R, LIN, b"", b"", "1", 0),
        (R, LIN, b"", b"", -1, 0),
        (R, LIN, b"", b"", 1 << 63, 0),
    ],
    ids=str,
)
def test_a_request_of_another_shape_is_a_fault_of_the_connection(request_fields: tuple[Any, ...]) -> None:
    with pytest.raises(ProtocolError):
        RequestsHarness().ask(*request_fields)


def test_bounds_of_a_range_may_be_just_after_the_longest_key() -> None:
    harness = RequestsHarness()
    assert harness.ask(R, LIN, b"k" * 32 + b"\0", b"", 1, 0)[0] == protocol.OK
    assert harness.ask(R, LIN, b"z", b"a", 1, 0)[4:] == ([], 0, None)


@pytest.mark.parametrize("fields", [(), ("2",), (2, 3)])
def test_a_transfer_of_another_shape_is_a_fault_of_the_client(fields) -> None:
    with pytest.raises(ProtocolError):
        RequestsHarness().ask(protocol.TRANSFER, *fields)
