"""At the leader, a renewal passes the queued writes, but no change of its own lease, and starves nobody (P73)."""

import pytest

from paxoskv.kv import commands, operations
from paxoskv.kv.limits import LARGE_BYTES
from paxoskv.net import protocol
from paxoskv.node.keys.proposals import WAIT_S_MAX
from tests.node.keys.proposing import LEASE, LEASE_CHANGES, ProposalsHarness, lease_of, proposed

pytestmark = pytest.mark.core

RENEWAL, OTHER_RENEWAL = commands.keep_alive([LEASE]), commands.keep_alive([LEASE + 1])


def put(seq, size_bytes=1):
    return commands.put(1, seq, 0, b"key", bytes(size_bytes))


def with_full_links(**limits):
    harness = ProposalsHarness(3, **limits)
    harness.proposals._is_supported = lambda *_: True
    harness.session()
    proposed(harness)
    harness.is_full = True
    return harness


def order(harness):
    """Make room, and return the commands in the order of the log."""
    harness.is_full = False
    harness.pass_time(0.1)
    return [command for batch in proposed(harness) for command in batch.commands]


@pytest.mark.parametrize("size_bytes", [1, LARGE_BYTES])
def test_renewals_pass_the_writes_and_stay_in_order(size_bytes):
    harness, writes = with_full_links(), [put(1, size_bytes), put(2, size_bytes)]
    harness.submit(*writes)
    harness.pass_time(0.1)
    harness.submit(RENEWAL, OTHER_RENEWAL)
    assert order(harness) == [RENEWAL, OTHER_RENEWAL, *writes]


@pytest.mark.parametrize("change", LEASE_CHANGES.values(), ids=LEASE_CHANGES)
def test_a_renewal_passes_the_changes_of_other_leases_but_none_of_its_own(change):
    harness, both = with_full_links(), commands.keep_alive([LEASE + 1, LEASE])
    harness.submit(change, OTHER_RENEWAL, both, put(2), OTHER_RENEWAL)
    assert order(harness) == [OTHER_RENEWAL, OTHER_RENEWAL, change, both, put(2)]


def test_a_renewal_that_follows_the_revocation_finds_no_lease():
    harness = ProposalsHarness()
    session = harness.session()
    lease = lease_of(harness, session)
    renewal = commands.keep_alive([lease])
    before, _, after = harness.submit(renewal, commands.revoke(session, 2, 0, lease), renewal)
    harness.end_delay()
    assert [[*harness.answers.got[number][2][3]] for number in (before, after)] == [[5_000], [0]]


@pytest.mark.parametrize("end", ["proposed", "proposed in a full batch", "refused"])
def test_a_change_that_has_left_the_queue_holds_up_no_renewal(end):
    harness = with_full_links(batch_commands_max=2)
    harness.submit(LEASE_CHANGES["revoke"], *[put(2), put(3)] * ("full" in end))
    harness.pass_time(2 * WAIT_S_MAX if end == "refused" else 0)
    order(harness)
    harness.submit(put(4), RENEWAL)
    assert order(harness) == [RENEWAL, put(4)]


def test_a_renewal_has_to_come_back_after_a_large_change_of_its_lease():
    harness, then = with_full_links(), (operations.put(b"key", bytes(LARGE_BYTES)),)
    release = commands.write(1, 1, 0, (operations.RELEASE, (), then, (), LEASE))
    _, renewal, _ = harness.submit(release, RENEWAL, OTHER_RENEWAL)
    assert harness.answers.statuses[renewal] == protocol.OVERLOADED
    assert order(harness) == [OTHER_RENEWAL, release]


def test_a_write_behind_a_renewal_is_refused_in_time_and_later_renewals_stay_in_order():
    harness = with_full_links()
    write, _ = harness.submit(put(1), RENEWAL)
    harness.pass_time(1.5 * WAIT_S_MAX)
    assert harness.answers.statuses[write] == protocol.OVERLOADED
    harness.submit(put(2), OTHER_RENEWAL)
    assert order(harness) == [RENEWAL, OTHER_RENEWAL, put(2)]


@pytest.mark.parametrize("size_bytes", [1, LARGE_BYTES])
def test_renewals_that_fill_every_batch_do_not_starve_a_write(size_bytes):
    harness = with_full_links(batch_commands_max=2)
    engine, (write,) = harness.lab.engine, harness.submit(put(1, size_bytes))
    propose = engine.propose

    def fill_the_links(*batch):
        harness.is_full = True
        propose(*batch)

    engine.propose = fill_the_links
    for _ in range(4):
        harness.submit(RENEWAL, RENEWAL, RENEWAL)
        order(harness)
    assert harness.answers.statuses.get(write) == protocol.OK
