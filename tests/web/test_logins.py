"""Logins on the page: good on every node, for the page alone, and ended everywhere at once."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

import pytest
from aiohttp import web

from paxoskv.kv import commands, permissions
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.state_machine import Machine
from paxoskv.kv.validation import admit
from paxoskv.net.passwords import TOKEN_PREFIX
from paxoskv.node.access.logins import Logins as ClientLogins
from paxoskv.web.logins import LOGIN_S, Logins
from tests.kv.driver import Driver


class LoginsHarness:
    """Two replicas of one cluster. The second catches up with the first only on request."""

    def __init__(self) -> None:
        self.first, self.second = Driver(), Driver()
        self.now_s = 1e9
        for action in ((permissions.SET_USER, "ana", b"v", b"s" * 32), (permissions.SET_USER, "bob", b"v", b"")):
            self.both(commands.govern(1, *self.next(), action))

    def next(self) -> tuple[int, int]:
        """Return number and acknowledgement of the next write."""
        return self.first._next(1)

    def both(self, command: bytes) -> Any:
        """Have both replicas apply a command."""
        self.second.one(command)
        return self.first.one(command)

    def as_ana(self, command: bytes) -> bytes:
        """Return a command of hers."""
        return admit(command, KvLimits(), "ana")[0]

    @property
    def epoch(self) -> int:
        """That of ana's password."""
        return self.first.machine.rights.epoch_of("ana")

    def logins(self, machine: Machine, cluster: str = "harness") -> Logins:
        """Return what checks cookies on a node."""
        reader = SimpleNamespace(has_lease=lambda lease: machine.lease(lease) is not None)
        return Logins(SimpleNamespace(state=machine, reader=reader, cluster=cluster), lambda: self.now_s)


@pytest.fixture
def harness() -> LoginsHarness:
    """A cluster with the users ana and bob."""
    return LoginsHarness()


def test_a_login_counts_on_every_node_until_its_lease_ends(harness: LoginsHarness) -> None:
    here, there = harness.logins(harness.first.machine), harness.logins(harness.second.machine)
    grant = harness.as_ana(commands.grant(1, *harness.next(), LOGIN_S * 1000))
    _, _, slot, lease, _ = harness.first.one(grant)
    cookie = here.begin("ana", harness.epoch, lease, slot)
    told = there.check(cookie)
    assert told is not None, "a node that is behind does not know the lease yet"
    assert told.user == "ana"
    harness.second.one(grant)
    assert there.check(cookie)
    harness.both(harness.as_ana(commands.revoke(1, *harness.next(), lease)))
    assert (here.check(cookie), there.check(cookie)) == (None, None)


def test_a_login_stays_ended_when_another_user_takes_the_number_of_its_lease(harness: LoginsHarness) -> None:
    logins = harness.logins(harness.first.machine)
    _, _, slot, lease, _ = harness.both(harness.as_ana(commands.grant(1, *harness.next(), LOGIN_S * 1000)))
    cookie = logins.begin("ana", harness.epoch, lease, slot)
    harness.both(harness.as_ana(commands.revoke(1, *harness.next(), lease)))
    harness.both(admit(commands.grant(1, *harness.next(), 1000, lease), KvLimits(), "bob")[0])
    assert (harness.first.machine.lease(lease) is not None, logins.check(cookie)) == (True, None)


def test_a_login_ends_with_its_password_its_user_and_its_time(harness: LoginsHarness) -> None:
    here = harness.logins(harness.first.machine)
    _, _, slot, lease, _ = harness.both(harness.as_ana(commands.grant(1, *harness.next(), LOGIN_S * 1000)))
    cookie = here.begin("ana", harness.epoch, lease, slot)
    harness.now_s += LOGIN_S
    assert here.check(cookie) is None
    harness.now_s -= LOGIN_S
    assert here.check(cookie)
    checked = harness.epoch
    harness.both(commands.govern(1, *harness.next(), (permissions.SET_USER, "ana", b"w", b"")))
    assert here.check(cookie) is None
    assert here.check(here.begin("ana", checked, lease, slot)) is None, "it was changed while the old one was checked"
    again = here.begin("ana", harness.epoch, lease, slot)
    harness.both(commands.govern(1, *harness.next(), (permissions.DROP_USER, "ana")))
    assert here.check(again) is None


def test_a_node_that_does_not_know_a_password_yet_ends_no_login(harness: LoginsHarness) -> None:
    """Else the browser would forget a cookie that is good on all others."""
    here, there = harness.logins(harness.first.machine), harness.logins(harness.second.machine)
    missed = [commands.govern(1, *harness.next(), (permissions.SET_USER, "ana", b"w", b""))]
    harness.first.one(missed[0])
    missed.append(harness.as_ana(commands.grant(1, *harness.next(), LOGIN_S * 1000)))
    _, _, slot, lease, _ = harness.first.one(missed[1])
    cookie = here.begin("ana", harness.epoch, lease, slot)
    with pytest.raises(web.HTTPServiceUnavailable):
        there.check(cookie)
    for command in missed:
        harness.second.one(command)
    assert there.check(cookie)


def test_without_a_leader_a_login_counts_on_one_node(harness: LoginsHarness) -> None:
    here, there = harness.logins(harness.first.machine), harness.logins(harness.second.machine)
    cookie = here.begin("ana", harness.epoch, 0, 0)
    login = here.check(cookie)
    assert login is not None
    assert there.check(cookie) is None
    here.forget(login)
    assert here.check(cookie) is None


def test_the_oldest_logins_without_a_lease_give_way_to_new_ones(harness: LoginsHarness, monkeypatch) -> None:
    """P33."""
    monkeypatch.setattr("paxoskv.web.logins.OWN_MAX", 2)
    here = harness.logins(harness.first.machine)
    cookies = [here.begin("ana", harness.epoch, 0, 0) for _ in range(4)]
    assert [here.check(cookie) is not None for cookie in cookies] == [False, False, True, True]


def test_a_cookie_is_worth_nothing_elsewhere_and_cannot_be_made(harness: LoginsHarness) -> None:
    here = harness.logins(harness.first.machine)
    cookie = here.begin("ana", harness.epoch, 0, 0)
    clients = ClientLogins(harness.first.machine, None, None, None, lambda: harness.now_s)
    assert clients.of_token("", TOKEN_PREFIX + cookie).user is None
    assert here.check(clients._signed("ana", harness.epoch, 1 << 40).removeprefix(TOKEN_PREFIX)) is None
    forged = [cookie[:at] + ("B" if cookie[at] == "A" else "A") + cookie[at + 1 :] for at in range(len(cookie) - 2)]
    for wrong in (*forged, "", "x", "é", cookie[:-4], "A" * 200):
        assert here.check(wrong) is None, wrong
    request = cast(web.Request, SimpleNamespace(cookies={here.cookie: cookie}))
    assert here.read(request)
    assert harness.logins(harness.first.machine, "another").cookie != here.cookie, "two clusters share no cookie"
