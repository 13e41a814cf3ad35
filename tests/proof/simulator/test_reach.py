"""Ordinary runs reach the code for long links and for bundles of users, and see a bug there."""

from itertools import count, islice

import pytest

from paxoskv.kv import rights
from paxoskv.kv.schema import KeepAlive
from paxoskv.node.keys.early_renewals import EarlyRenewals
from paxoskv.paxos.reads import LeaderReads
from paxoskv.proof.simulator import draw, run_plan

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
    allows_keys = rights.Rights.allows_keys
    monkeypatch.setattr(
        rights.Rights, "allows_keys", lambda self, user, _, keys: allows_keys(self, user, rights.READ, keys)
    )


@pytest.mark.long
@pytest.mark.parametrize(
    ("break_it", "is_suitable", "rules"),
    [
        (confirm_later_rounds, is_distant, {"P23"}),
        (renew_no_lock_again, is_distant, {"I8"}),
        (let_readers_put_in_bulk, has_users, {"rights", "I6"}),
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
