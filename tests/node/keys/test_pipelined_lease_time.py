"""On long links, locks and renewals do not wait for the open slots, and still no lease ends early (I8, P26)."""

import pytest

from paxoskv.kv import commands, operations, permissions
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.validation import admit
from paxoskv.node.keys import pipelined_lease_time
from paxoskv.node.keys.proposal_queues import Submitted
from paxoskv.node.replication.log_time import LogClock
from paxoskv.paxos.replica import Replica
from tests.node.keys.proposing import IDLE_MS, ProposalsHarness, lease_of, proposed, submit_after

pytestmark = pytest.mark.core

LEASE, TTL_MS, PAUSE_S = 1, 5_000, 1 / 32
RENEWAL = commands.keep_alive([LEASE])
PUT = commands.put(1, 2, 0, b"k", b"v")


def acquire(lease, more=()):
    return commands.ACQUIRE, (), (operations.put(b"lock", b"", lease), *more), (), lease, TTL_MS, (b"host", 1, 1), b""


@pytest.fixture
def busy(monkeypatch):
    """A distant leader with a lease and an open slot."""
    monkeypatch.setattr(Replica, "is_distant", True)
    monkeypatch.setattr(Replica, "round_trip_s", 0.15)
    harness = ProposalsHarness(nodes=3)
    assert lease_of(harness, harness.session(), TTL_MS) == LEASE
    harness.lab.engine.machine.features |= {operations.LEASED_TXNS}
    harness.proposals.who_lacks = lambda feature: None
    submit_after(harness, 0, PUT)
    proposed(harness)
    return harness


@pytest.mark.parametrize(("command", "lease"), [(RENEWAL, LEASE), (commands.write(1, 3, 0, acquire(9)), 9)])
def test_the_batch_that_brings_the_missing_time_renews_the_lease_again(busy, command, lease):
    submit_after(busy, PAUSE_S, command)
    assert [(batch.elapsed_ms, batch.commands) for batch in proposed(busy)] == [(0, (command,))]
    busy.settle()
    busy.on_timer()
    assert [(batch.elapsed_ms, batch.commands) for batch in proposed(busy)] == [(31, (commands.keep_alive([lease]),))]
    assert busy.lab.engine.machine.lease(lease).remaining_ms == TTL_MS
    assert busy.announced == [], "the next leader would add that time without the renewal"


def test_every_lease_of_every_early_batch_is_renewed_again(busy):
    busy.settle()
    (granted,) = busy.submit(commands.grant(1, 3, 0, TTL_MS))
    busy.settle()
    second = busy.answers.got[granted][2][3]
    submit_after(busy, 0, commands.put(1, 4, 0, b"k", b"v"))
    proposed(busy)
    early = [commands.keep_alive([LEASE, second]), *(commands.write(1, n, 0, acquire(n)) for n in (8, 9))]
    for command in early:
        submit_after(busy, PAUSE_S, command)
    assert [(batch.elapsed_ms, batch.commands) for batch in proposed(busy)] == [(0, (one,)) for one in early]
    busy.settle()
    busy.on_timer()
    assert [batch.elapsed_ms for batch in proposed(busy)] == [93]
    assert [busy.lab.engine.machine.lease(lease).remaining_ms for lease in (LEASE, second, 8, 9)] == [TTL_MS] * 4


def test_the_second_renewal_waits_for_the_time_and_takes_no_reply_of_a_client(busy):
    submit_after(busy, PAUSE_S, RENEWAL)
    submit_after(busy, PAUSE_S, PUT)
    busy.settle()
    assert [batch.commands for batch in proposed(busy)] == [(RENEWAL,), (PUT,)]
    assert busy.session() == 2
    assert busy.lab.engine.machine.lease(LEASE).remaining_ms == TTL_MS


@pytest.mark.parametrize(
    "command",
    [
        commands.grant(1, 3, 0, TTL_MS),
        commands.write(1, 3, 0, acquire(9, more=[(operations.PUT_WITH, b"k", b"", 500, operations.EXPIRES)])),
        commands.govern(1, 3, 0, (permissions.ENFORCE, 1)),
        commands.keep_alive(range(1, 100)),
    ],
    ids=["unknown number", "key with a TTL", "permissions", "too large"],
)
def test_a_command_waits_if_a_second_renewal_could_fail(busy, command, monkeypatch):
    monkeypatch.setattr(pipelined_lease_time, "OWED_BYTES_MAX", 100)
    submit_after(busy, PAUSE_S, command)
    assert proposed(busy) == []
    busy.settle()
    assert [batch.elapsed_ms for batch in proposed(busy)] == [31]


def test_a_renewal_waits_while_permissions_are_changing(busy):
    busy.settle()
    submit_after(busy, 0, commands.govern(1, 3, 0, (permissions.SET_USER, "ana", b"", b"")))
    assert len(proposed(busy)) == 1
    submit_after(busy, PAUSE_S, RENEWAL)
    assert proposed(busy) == []


@pytest.mark.parametrize(("owner", "waits"), [("ana", False), (None, True)])
def test_a_user_renews_early_only_a_lease_that_is_not_shared(busy, owner, waits):
    machine = busy.lab.engine.machine
    machine.rights.is_enforced = True
    machine.rights.own(owner, machine.rights.LEASE, LEASE)
    renewals = pipelined_lease_time.EarlyRenewals(machine, KvLimits())
    queued = [Submitted(*admit(RENEWAL, KvLimits(), "ana"), None, 0.0)]
    assert renewals.must_wait(queued, is_distant=True) == waits
    renewals.add(queued)
    assert [fields.user for _, fields in renewals.take()] == ["ana"]


@pytest.mark.parametrize("is_enforced", [True, False])
def test_an_owner_waits_while_an_open_slot_may_give_the_number_to_a_shared_lease(busy, is_enforced):
    """The user could renew that lease while it has no keys, but not again after another user has attached one."""
    engine = busy.lab.engine
    engine.machine.rights.is_enforced = is_enforced
    engine.machine.rights.own("ana", engine.machine.rights.LEASE, LEASE)
    clock = LogClock(engine, busy.lab.clock, IDLE_MS, 1.0)
    clock.is_running = True
    renewals = pipelined_lease_time.EarlyRenewals(engine.machine, KvLimits())
    grant = commands.write(1, 3, 0, (commands.GRANT_WITH, TTL_MS, LEASE, commands.SHARED))
    open_slot = engine.machine.applied_slot + 1
    pipelined_lease_time.BatchTime(clock, renewals).stamp(open_slot, [Submitted(*admit(grant, KvLimits()), None, 0.0)])
    queued = [Submitted(*admit(RENEWAL, KvLimits(), "ana"), None, 0.0)]
    assert renewals.must_wait(queued, is_distant=True) == is_enforced
    engine.machine.applied_slot = open_slot
    assert not renewals.must_wait(queued, is_distant=True)


def test_a_grant_waits_even_behind_a_put(busy):
    queued = [Submitted(*admit(one, KvLimits()), None, 0.0) for one in (PUT, commands.grant(1, 3, 0, TTL_MS))]
    assert pipelined_lease_time.EarlyRenewals(busy.lab.engine.machine, KvLimits()).must_wait(queued, is_distant=True)


def test_the_renewals_that_are_owed_share_one_limit(busy, monkeypatch):
    renewals = pipelined_lease_time.EarlyRenewals(busy.lab.engine.machine, KvLimits())
    queued = [Submitted(*admit(RENEWAL, KvLimits()), None, 0.0)]
    monkeypatch.setattr(pipelined_lease_time, "OWED_BYTES_MAX", 3 * len(queued[0].command))
    assert renewals.must_wait(queued, is_distant=False)
    for _ in range(3):
        assert not renewals.must_wait(queued, is_distant=True)
        renewals.add(queued)
    assert renewals.must_wait(queued, is_distant=True)
    renewals.take()
    assert not renewals.must_wait(queued * 3, is_distant=True)


def test_a_new_leadership_owes_neither_the_renewal_nor_the_time_before_it(busy):
    submit_after(busy, PAUSE_S, RENEWAL)
    busy.settle()
    proposed(busy)
    busy.lead_again()
    busy.pass_time(0.1)
    batches = proposed(busy)
    assert not any(RENEWAL in batch.commands for batch in batches)
    assert [batch.elapsed_ms for batch in batches if batch.commands] == [0]


@pytest.mark.parametrize("is_first", [True, False])
def test_a_renewal_waits_until_the_first_batch_of_a_leader_is_applied(busy, is_first):
    """The recovered slots before that batch may change permissions."""
    engine = busy.lab.engine
    clock = LogClock(engine, busy.lab.clock, IDLE_MS, 1.0)
    clock.is_running = not is_first
    renewals = pipelined_lease_time.EarlyRenewals(engine.machine, KvLimits())
    pipelined_lease_time.BatchTime(clock, renewals).stamp(engine.replica.next_slot, [])
    assert renewals.must_wait([Submitted(*admit(RENEWAL, KvLimits()), None, 0.0)], is_distant=True) == is_first
