"""Ordinary runs reach the code for long links and for users with limited rights, and see a bug there."""

from itertools import count, islice

import pytest

from paxoskv.kv import permissions
from paxoskv.kv.apply import permission_checks
from paxoskv.kv.command_schema import KeepAlive
from paxoskv.node.keys.pipelined_lease_time import EarlyRenewals
from paxoskv.node.keys.read_barriers import RevisionWaits
from paxoskv.node.keys.write_routing import Router
from paxoskv.node.request_types import Refusal
from paxoskv.node.watches.scheduling import Watches
from paxoskv.paxos.reads import LeaderReads
from paxoskv.verification.simulator import draw, run_plan

RUNS = 10


def is_distant(plan):
    return plan.mood["base_s"] > 0.001 and plan.settings.get("window") != 1


def has_users(plan):
    return plan.users


def confirm_later_rounds(monkeypatch):
    def on_ack(reads, sender, ack):
        if ack.ballot == reads._ballot >= ack.promised and reads._rounds and reads._rounds[0].number <= ack.round:
            for one in reads._rounds:
                one.acks.add(sender)

    monkeypatch.setattr(LeaderReads, "on_ack", on_ack)


def renew_no_lock_again(monkeypatch):
    add = EarlyRenewals.add

    def add_only_renewals(renewals, commands):
        add(renewals, [one for one in commands if isinstance(one.fields, KeepAlive)])

    monkeypatch.setattr(EarlyRenewals, "add", add_only_renewals)


def let_readers_put_in_bulk(monkeypatch):
    allows_keys = permissions.Permissions.allows_keys
    monkeypatch.setattr(
        permissions.Permissions,
        "allows_keys",
        lambda self, user, _, keys: allows_keys(self, user, permissions.READ, keys),
    )


def renew_without_rights(monkeypatch):
    monkeypatch.setattr(permissions.Permissions, "may_keep", lambda *_: True)


def open_shared_leases_to_all(monkeypatch):
    may_use_lease = permission_checks.may_use_lease

    def may_use_any_shared(rules, leases, user, lease):
        return leases.is_shared(lease) or may_use_lease(rules, leases, user, lease)

    monkeypatch.setattr(permission_checks, "may_use_lease", may_use_any_shared)


def deny_by_a_stale_state(monkeypatch):
    def deny(router, caller, entry, lack, waiter):
        waiter.refuse(Refusal.denied(entry[1].user, lack.need, lack.lease))

    monkeypatch.setattr(Router, "deny", deny)


def keep_denied_watches(monkeypatch):
    monkeypatch.setattr(Watches, "end_denied", lambda _: None)


def wait_for_the_previous_revision(monkeypatch):
    submit = RevisionWaits.submit
    monkeypatch.setattr(RevisionWaits, "submit", lambda waits, least, *rest: submit(waits, least - 1, *rest))


@pytest.mark.long
@pytest.mark.parametrize(
    ("break_it", "is_suitable", "rules"),
    [
        (confirm_later_rounds, is_distant, {"P23"}),
        (renew_no_lock_again, is_distant, {"I8"}),
        (let_readers_put_in_bulk, has_users, {"rights", "I6"}),
        (renew_without_rights, has_users, {"rights"}),
        (open_shared_leases_to_all, has_users, {"I5", "I6"}),
        (deny_by_a_stale_state, has_users, {"I4"}),
        (keep_denied_watches, has_users, {"rights"}),
        (wait_for_the_previous_revision, has_users, {"I4"}),
    ],
)
def test_an_ordinary_run_sees_the_bug(monkeypatch, break_it, is_suitable, rules):
    break_it(monkeypatch)
    results = map(run_plan, islice(filter(is_suitable, map(draw, count(1))), RUNS))
    failed = next((result for result in results if not result.passed), None)
    assert failed is not None, f"not seen in {RUNS} runs"
    assert failed.rule in rules, failed.violation


@pytest.mark.parametrize("is_suitable", [is_distant, has_users])
def test_a_fair_share_of_the_seeds_is_suitable(is_suitable):
    assert sum(is_suitable(draw(seed)) for seed in range(1, 101)) >= 10
