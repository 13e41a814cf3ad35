"""The node denies a write before the log does, and only if the log would (P25, P56)."""

import pytest

from paxoskv.kv import commands, permissions
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.replies import APPLIED, DENIED
from paxoskv.net import protocol
from paxoskv.node.request_types import Caller
from tests.node.lab import OPEN, Answers, Lab, do, serve

pytestmark = pytest.mark.core

GIVE, TAKE = (permissions.GIVE, "ana", "team"), (permissions.TAKE, "ana", "team")


class Leader:
    """The leader of three, with enforced permissions. ana may write a/."""

    def __init__(self):
        self.lab, self.answers, self.count = Lab(3), Answers(), 0
        self.api = serve(self.lab, KvLimits(), lambda *_: False).api
        self.lab.elect()
        self.sessions = {user: self.reply(self.send(user, OPEN))[-1] for user in ("root", "ana")}
        self.govern((permissions.SET_USER, "root", b"", b"secret"))
        self.govern((permissions.GIVE, "root", permissions.ADMIN))
        self.govern((permissions.SET_USER, "ana", b"", b""))
        self.govern((permissions.ALLOW, "team", b"a/", b"a0", permissions.WRITE))
        self.govern(GIVE)
        self.govern((permissions.ENFORCE, 1))

    def send(self, user, command):
        self.count += 1
        do(self.api.prepare_write(Caller("", user), command, self.answers.waiter(self.count)))
        return self.count

    def change(self, action):
        return self.send("root", commands.govern(self.sessions["root"], self.count, self.count - 1, action))

    def govern(self, action):
        assert self.reply(self.change(action))[0] == APPLIED

    def put(self):
        return self.send("ana", commands.put(self.sessions["ana"], 1, 0, b"a/1", b"v"))

    def status(self, number):
        self.lab.settle()
        return self.answers.statuses[number]

    def reply(self, number):
        assert self.status(number) == protocol.OK
        return self.answers.got[number][-1]


@pytest.fixture
def leader():
    return Leader()


def test_a_retry_gets_its_first_reply_after_the_permission_is_gone(leader):
    first = leader.reply(leader.put())
    leader.govern(TAKE)
    assert first[0] == APPLIED
    assert leader.reply(leader.put()) == first


def test_a_write_behind_a_queued_revocation_is_denied_by_the_log(leader):
    leader.change(TAKE)
    assert leader.reply(leader.put())[0] == DENIED


def test_a_write_is_not_denied_by_a_state_that_turns_out_to_be_behind(leader):
    leader.govern(TAKE)
    leader.change(GIVE)
    leader.lab.end_turn()  # it is proposed
    assert leader.status(leader.put()) == protocol.UNAVAILABLE
    assert leader.reply(leader.put())[0] == APPLIED
