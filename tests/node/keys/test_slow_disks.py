"""A leader with slow disks still renews leases, and its memory stays bounded (P26, P33)."""

import pytest

from paxoskv.kv import commands
from paxoskv.kv.members import VOTER, Member
from paxoskv.net import protocol
from paxoskv.node.keys.proposals import RENEWAL_WAIT_S_MAX, WAIT_S_MAX
from paxoskv.node.replication.engine import BACKLOG_BYTES_MAX
from tests.node.keys.proposing import ProposalsHarness, lease_of
from tests.node.lab import OPEN

pytestmark = pytest.mark.core


def sync_slowly(harness):
    """Let every disk take 50 ms for the records that it has now. Later ones wait for the next sync."""
    begun = {seat.disk: len(seat.disk.waiting) for seat in harness.lab.seats.values()}
    for disk in begun:
        disk.is_quick = False
    harness.pass_time(0.05)
    for disk, units in begun.items():
        disk.sync(units)


def test_leases_are_renewed_while_no_ops_lead_up_to_new_members():
    harness = ProposalsHarness(nodes=3)
    lease, engine = lease_of(harness, harness.session()), harness.lab.engine
    members = [Member(node, VOTER, f"host{node}:1", "") for node in (1, 2)]
    engine.propose(commands.encode_batch(0, [commands.change_members(0, 0, members)]))
    harness.settle()
    harness.submit(OPEN)
    harness.lab.end_turn()
    harness.lab.deliver()
    for _ in range(6):
        (number,) = harness.submit(commands.keep_alive([lease]))
        for _ in range(5):
            sync_slowly(harness)
        assert number in harness.answers.got
    assert engine.replica.members == (1, 2)


def test_a_leader_proposes_nothing_while_too_much_waits_for_its_own_disk():
    harness = ProposalsHarness(nodes=3)
    harness.lab.disk.backlog_bytes = BACKLOG_BYTES_MAX + 1
    harness.submit(OPEN)
    harness.settle()
    assert harness.batches() == []
    harness.lab.disk.backlog_bytes = 0
    harness.on_timer()
    assert harness.batches() == [1]


def test_commands_outlast_the_first_slow_sync_and_renewals_wait_longest():
    harness = ProposalsHarness(nodes=3)
    for seat in harness.lab.seats.values():
        seat.disk.is_quick = False
    harness.submit(OPEN)
    harness.settle()
    renewal, write = harness.submit(commands.keep_alive([1]), OPEN)
    harness.pass_time(WAIT_S_MAX + 0.1)
    harness.lab.disk.sync()
    harness.pass_time(0.1)
    assert harness.answers.statuses == {}
    harness.pass_time(WAIT_S_MAX)
    assert harness.answers.statuses == {write: protocol.OVERLOADED}
    harness.pass_time(RENEWAL_WAIT_S_MAX - 2 * WAIT_S_MAX)
    assert harness.answers.statuses[renewal] == protocol.OVERLOADED


def test_a_write_and_a_renewal_share_the_slot_after_an_advance_of_time():
    harness = ProposalsHarness(nodes=3)
    harness.proposals.advance()
    for command in (OPEN, commands.keep_alive([1])):
        harness.submit(command)
        harness.lab.end_turn()
    harness.settle()
    assert harness.batches() == [2]
