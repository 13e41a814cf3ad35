"""The requests of users at one node of a lab."""

from __future__ import annotations

from typing import Any

from paxoskv.kv import commands, permissions, validation
from paxoskv.kv.permissions import ADMIN, READ, WRITE, Action
from paxoskv.net import protocol
from paxoskv.node.request_types import Caller
from tests.node.client_port.harness import RequestsHarness
from tests.node.lab import Answers, do

TTL_MS = 5000
REVOCATION = permissions.TAKE, "ana", "team"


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
            (permissions.SET_USER, "root", b"", b"s"),
            (permissions.GIVE, "root", ADMIN),
            (permissions.SET_USER, "ana", b"", b""),
            (permissions.ALLOW, "team", b"jobs/", b"jobs0", READ | WRITE),
            (permissions.ALLOW, "readers", b"", b"", READ),
            (permissions.GIVE, "ana", "team"),
            (permissions.GIVE, "ana", "readers"),
            (permissions.ENFORCE, 1),
        )

    def renewed(self, user: str | None, *leases: int) -> list[bool]:
        """Return which of some leases go on."""
        return [ttl_ms == TTL_MS for ttl_ms in self.ask(user, commands.keep_alive(leases))[3]]


class Race(RightsHarness):
    """An upgraded node that takes several writes before it proposes the first."""

    def __init__(self):
        super().__init__()
        self.lab, self.service = self.harness.lab, self.harness.service
        self.lab.mesh.handshake.supported.update(validation.FEATURES)
        self.enforce()

    def command(self, user, make, *arguments):
        self.seq[user] += 1
        return make(self.sessions[user], self.seq[user], 0, *arguments)

    def send(self, user, command):
        """Return the answers of a new connection that has sent a command."""
        do(self.service.requests.parse((protocol.WRITE, 1, command), sender := Somebody(user)))
        return sender.got

    def revoke(self):
        self.send("root", self.command("root", commands.govern, REVOCATION))


def denials(caplog):
    return [
        (one.user, one.remote, one.action, one.on) for one in caplog.records if vars(one).get("outcome") == "denied"
    ]
