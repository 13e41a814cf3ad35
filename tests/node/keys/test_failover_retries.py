"""A write of an etcd client is applied at most once, whatever becomes of its attempts (P25)."""

from collections import deque
from types import SimpleNamespace

import pytest

from paxoskv.kv.commands import PUT, encode_batch
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.replies import APPLIED, DENIED
from paxoskv.kv.state_machine import Machine
from paxoskv.net import protocol
from paxoskv.node.keys import failover_retries
from paxoskv.node.keys.failover_retries import Retries, Write, WriteResult
from paxoskv.node.request_types import Caller, Refusal
from tests.node.lab import Lab
from tests.node.live import LiveNode

pytestmark = pytest.mark.core

EXPIRY_MS = KvLimits().session_idle_ms + 1


class Cluster:
    """A state machine. The test decides what becomes of each attempt."""

    def __init__(self):
        self.lab = Lab()
        self.machine = Machine(KvLimits())
        self.attempts = deque()
        engine = SimpleNamespace(machine=self.machine, leads=True)
        self.retries = Retries(
            engine, None, self.lab.scheduler, lambda _, *attempt: self.attempts.append(attempt), lambda: None
        )
        self.outcomes = []

    def put(self, call=None, lease=0):
        command = PUT, b"k", b"v", lease
        self.retries.submit(Write(self.retries, Caller(""), command, call, self.outcomes.append, self.lab.clock()))

    def apply(self, after_ms=0, is_answered=True):
        [reply] = self.machine.apply(self.machine.applied_slot + 1, encode_batch(after_ms, [self.attempts[0][0]]))
        self.answer(*((protocol.OK, (1, 1), reply) if is_answered else (protocol.OUTCOME_UNKNOWN, "lost", 0)))

    def refuse(self, status):
        self.answer(status, "refused", 0)

    def answer(self, *fields):
        _, waiter = self.attempts.popleft()
        waiter.sink.answer(waiter.number, *fields)
        self.lab.let_pass(failover_retries.PAUSE_S_MAX)
        self.lab.end_turn()

    @property
    def statuses(self):
        return [refusal.status for refusal in self.outcomes]


@pytest.fixture
def cluster():
    """Its session is open, and one put is on its way."""
    cluster = Cluster()
    cluster.put()
    cluster.apply()
    return cluster


def test_a_write_whose_answer_was_lost_gets_its_first_reply(cluster):
    cluster.apply(is_answered=False)
    cluster.refuse(protocol.UNAVAILABLE)
    cluster.apply()
    assert (cluster.outcomes, cluster.machine.revision) == ([WriteResult(APPLIED, 1, 2, [])], 1)


def test_an_expired_session_is_replaced(cluster):
    for after_ms in EXPIRY_MS, 0, 0:
        cluster.apply(after_ms)
    assert (cluster.outcomes, cluster.retries.is_idle) == ([WriteResult(APPLIED, 1, 4, [])], True)


def test_a_write_that_may_have_run_never_moves_to_another_session(cluster):
    cluster.apply(is_answered=False)
    cluster.apply(EXPIRY_MS)
    assert (cluster.statuses, len(cluster.attempts)) == ([protocol.OUTCOME_UNKNOWN], 0)


@pytest.mark.parametrize("answer", [(protocol.DISK_FULL, "full", 0), (protocol.OK, (1, 1), (DENIED, 1, 3))])
def test_a_write_that_may_have_run_is_never_reported_as_refused(cluster, answer):
    cluster.apply(is_answered=False)
    cluster.answer(*answer)
    assert cluster.statuses == [protocol.OUTCOME_UNKNOWN]


def test_a_write_gives_up_in_time(cluster):
    cluster.lab.let_pass(failover_retries.TIMEOUT_S)
    cluster.refuse(protocol.UNAVAILABLE)
    assert (cluster.statuses, cluster.retries.is_idle) == ([protocol.UNAVAILABLE], True)


async def test_a_node_that_has_stopped_makes_no_attempt_at_a_write():
    node = LiveNode()
    revision = await node.put(b"k")
    await node.api.close()
    with pytest.raises(Refusal, match="this node has stopped"):
        await node.put(b"k")
    assert node.machine.revision == revision


def test_a_write_that_never_got_a_session_was_certainly_not_applied():
    cluster = Cluster()
    cluster.put()
    cluster.lab.let_pass(failover_retries.TIMEOUT_S)
    cluster.apply(is_answered=False)
    assert cluster.statuses == [protocol.UNAVAILABLE]


def test_writes_are_refused_at_once_if_their_session_is_refused_for_good():
    cluster = Cluster()
    cluster.put()
    cluster.put()
    cluster.refuse(protocol.DENIED)
    assert (cluster.statuses, len(cluster.attempts)) == ([protocol.DENIED] * 2, 0)


def test_a_write_that_cannot_be_encoded_fails_alone():
    """It is encoded when its session has opened, and an error there would stop the node."""
    cluster = Cluster()
    cluster.put(lease=1 << 64)
    cluster.apply()
    assert (cluster.statuses, cluster.retries.is_idle) == ([protocol.BAD_REQUEST], True)


def test_writes_beyond_the_window_wait_and_cancelled_ones_are_dropped(cluster, monkeypatch):
    monkeypatch.setattr(failover_retries, "WINDOW", 2)
    for is_open in True, False, True:
        cluster.put(SimpleNamespace(is_open=is_open))
    assert len(cluster.attempts) == 2
    for _ in range(3):
        cluster.apply()
    assert (len(cluster.outcomes), cluster.machine.revision, cluster.retries.is_idle) == (4, 3, True)


def test_writes_that_wait_in_an_expired_session_move_to_the_next(cluster, monkeypatch):
    monkeypatch.setattr(failover_retries, "WINDOW", 1)
    cluster.put()
    for after_ms in EXPIRY_MS, 0, 0, 0:
        cluster.apply(after_ms)
    assert (len(cluster.outcomes), cluster.machine.revision, cluster.retries.is_idle) == (2, 2, True)


def test_a_write_is_not_repeated_after_its_client_has_left(cluster):
    cluster.apply()
    cluster.put(call := SimpleNamespace(is_open=True))
    call.is_open = False
    cluster.refuse(protocol.UNAVAILABLE)
    assert (cluster.outcomes[-1].status, len(cluster.attempts)) == (protocol.UNAVAILABLE, 0)
