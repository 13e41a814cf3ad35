"""Leases of users outlast the day on which permissions begin to count, and end with the right to them (P56)."""

from __future__ import annotations

from typing import Any

import pytest

from paxoskv.kv import commands, rights
from paxoskv.kv.gate import admit
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.rights import ADMIN, READ, WRITE, Action
from paxoskv.net import protocol
from paxoskv.node.answers import Caller
from tests.node.client_port.harness import RequestsHarness
from tests.node.lab import Answers

TTL_MS = 5000


class Somebody(Answers):
    """A connection whose certificate names its user."""

    def __init__(self, user: str | None) -> None:
        super().__init__()
        self.caller = Caller("", user)


class RightsHarness:
    """A node without users, then with `root`, who is an administrator, and `ana`, who may write `jobs/`."""

    def __init__(self) -> None:
        self.harness = RequestsHarness()
        self.people = {name: Somebody(name) for name in ("root", "ana", None)}
        self.sessions = {name: self.ask(name, commands.open_session())[3] for name in self.people}
        self.seq = dict.fromkeys(self.people, 0)

    def ask(self, user: str | None, command: bytes) -> tuple[Any, ...]:
        self.harness.answers = self.people[user]
        status, *_, reply = self.harness.ask(protocol.WRITE, command)
        assert status == protocol.OK
        return tuple(reply)

    def write(self, user: str | None, make: Any, *arguments: Any) -> tuple[Any, ...]:
        self.seq[user] += 1
        return self.ask(user, make(self.sessions[user], self.seq[user], self.seq[user] - 1, *arguments))

    def govern(self, *actions: Action) -> None:
        for action in actions:
            assert self.write("root", commands.govern, action)[0] == 0, action

    def lock(self, user: str | None, key: bytes = b"jobs/lock") -> int:
        lease: int = self.write(user, commands.grant, TTL_MS)[3]
        assert self.write(user, commands.put, key, b"x", lease)[0] == 0
        return lease

    def enforce(self) -> None:
        self.govern(
            (rights.SET_USER, "root", b"", b"s"),
            (rights.GIVE, "root", ADMIN),
            (rights.SET_USER, "ana", b"", b""),
            (rights.ALLOW, "team", b"jobs/", b"jobs0", READ | WRITE),
            (rights.ALLOW, "readers", b"", b"", READ),
            (rights.GIVE, "ana", "team"),
            (rights.GIVE, "ana", "readers"),
            (rights.ENFORCE, 1),
        )

    def renewed(self, user: str | None, *leases: int) -> list[bool]:
        """Return which of some leases go on."""
        return [ttl_ms == TTL_MS for ttl_ms in self.ask(user, commands.keep_alive(leases))[3]]


def test_a_certificate_user_keeps_its_leases_when_permissions_are_enabled() -> None:
    harness = RightsHarness()
    own, nobodys = harness.lock("ana"), harness.lock(None, b"jobs/other")
    harness.enforce()
    assert harness.renewed("ana", own, nobodys) == [True, False]
    assert harness.write("ana", commands.put, b"jobs/1", b"x")[0] == 0, "the session goes on as well"


@pytest.mark.parametrize(
    "taken",
    [
        [(rights.DROP_USER, "ana")],
        [(rights.TAKE, "ana", "team"), (rights.TAKE, "ana", "readers")],
        [(rights.TAKE, "ana", "team")],
        [(rights.DROP_ROLE, "team")],
        [(rights.ALLOW, "team", b"jobs/", b"jobs0", READ)],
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
    harness.govern((rights.ALLOW, "more", b"more/", b"more0", WRITE), (rights.GIVE, "ana", "more"))
    lock, more, empty = (
        harness.lock("ana"),
        harness.lock("ana", b"more/1"),
        harness.write("ana", commands.grant, TTL_MS)[3],
    )
    harness.govern((rights.TAKE, "ana", "team"))
    assert harness.renewed("ana", more, lock, empty) == [True, False, True]


def test_without_users_a_grant_records_its_user_and_a_put_does_not() -> None:
    """A put stays as its client has sent it: it costs nothing more."""
    limits, put, grant = KvLimits(), commands.put(1, 1, 0, b"k", b"v"), commands.grant(1, 1, 0, TTL_MS)
    assert admit(put, limits, "ana", has_users=False)[0] is put
    assert admit(grant, limits, "ana", has_users=False)[1].user == "ana"
    assert admit(put, limits, "ana")[1].user == "ana"
