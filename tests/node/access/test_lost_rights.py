"""Leases of users outlast the day on which permissions begin to count, and end with the right to them (P56)."""

from __future__ import annotations

import pytest

from paxoskv.kv import commands, permissions
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.permissions import READ, WRITE, Action
from paxoskv.kv.validation import admit
from paxoskv.net import protocol
from tests.node.access.harness import TTL_MS, RightsHarness

pytestmark = pytest.mark.core


def test_a_certificate_user_keeps_its_leases_when_permissions_are_enabled() -> None:
    harness = RightsHarness()
    own, nobodys = harness.lock("ana"), harness.lock(None, b"jobs/other")
    harness.enforce()
    assert harness.renewed("ana", own, nobodys) == [True, False]
    assert harness.write("ana", commands.put, b"jobs/1", b"x")[0] == 0, "the session goes on as well"


@pytest.mark.parametrize(
    "taken",
    [
        [(permissions.DROP_USER, "ana")],
        [(permissions.TAKE, "ana", "team"), (permissions.TAKE, "ana", "readers")],
        [(permissions.TAKE, "ana", "team")],
        [(permissions.DROP_ROLE, "team")],
        [(permissions.ALLOW, "team", b"jobs/", b"jobs0", READ)],
    ],
    ids=["user", "last role", "role", "whole role", "right to write"],
)
def test_a_lock_ends_when_its_user_may_not_have_it_any_more(taken: list[Action]) -> None:
    harness = RightsHarness()
    harness.enforce()
    lock, other = harness.lock("ana"), harness.lock("root", b"jobs/other")
    assert harness.renewed("ana", lock) == [True]
    harness.govern(*taken)
    assert harness.renewed("ana", lock) == [False]
    assert harness.renewed("root", lock, other) == [True, True], "administrators go on with any"
    harness.harness.answers = harness.people["ana"]
    assert harness.harness.ask(protocol.LEASE, protocol.LINEARIZABLE, lock, b"", 10)[0] == protocol.DENIED


def test_one_lost_lease_among_others_ends_alone() -> None:
    harness = RightsHarness()
    harness.enforce()
    harness.govern((permissions.ALLOW, "more", b"more/", b"more0", WRITE), (permissions.GIVE, "ana", "more"))
    lock, more, empty = (
        harness.lock("ana"),
        harness.lock("ana", b"more/1"),
        harness.write("ana", commands.grant, TTL_MS)[3],
    )
    harness.govern((permissions.TAKE, "ana", "team"))
    assert harness.renewed("ana", more, lock, empty) == [True, False, True]


def test_a_renewal_is_audited_with_the_leases_that_its_user_may_not_keep(caplog) -> None:
    harness = RightsHarness()
    harness.enforce()
    lock, foreign, ended = harness.lock("ana"), harness.lock("root", b"jobs/other"), 999

    def audited(*leases):
        caplog.clear()
        harness.renewed("ana", *leases)
        return [(one.user, one.remote, one.on, one.outcome) for one in caplog.records if one.message == "audit"]

    assert audited(lock, ended) == []
    assert audited(lock, foreign) == [("ana", "127.0.0.1:9", [str(foreign)], "denied")]
    harness.govern((permissions.TAKE, "ana", "team"))
    assert audited(lock, ended) == [("ana", "127.0.0.1:9", [str(lock)], "denied")]


def test_without_users_a_grant_records_its_user_and_a_put_does_not() -> None:
    """A put stays as its client has sent it: it costs nothing more."""
    limits, put, grant = KvLimits(), commands.put(1, 1, 0, b"k", b"v"), commands.grant(1, 1, 0, TTL_MS)
    assert admit(put, limits, "ana", has_users=False)[0] is put
    assert admit(grant, limits, "ana", has_users=False)[1].user == "ana"
    assert admit(put, limits, "ana")[1].user == "ana"
