"""Callers that never repeat a request, as etcd's clients: their node does it for them (P25).

They call the node's interface directly. If its process ends, their requests get no outcome.
"""

from __future__ import annotations

import asyncio
from functools import partial
from random import Random

from paxoskv.kv import operations
from paxoskv.kv.history.recent_changes import Compacted, FutureRevision
from paxoskv.kv.replies import APPLIED
from paxoskv.kv.state.range_queries import Query, Selection
from paxoskv.net import protocol
from paxoskv.node.api import NodeApi, WriteResult
from paxoskv.node.keys.failover_retries import Write
from paxoskv.node.reads.executor import Reading
from paxoskv.node.reads.view import NoRoom
from paxoskv.node.request_types import Caller, Refusal, ShortCall, Waiter
from paxoskv.verification.simulator.checks.client_replies import PendingOperation
from paxoskv.verification.simulator.fault_context import FaultTargets
from paxoskv.verification.simulator.reference.model_history import Interval, Question
from paxoskv.verification.simulator.workloads.calls.context import ANY
from paxoskv.verification.simulator.workloads.restricted_users import FICKLE_KEY, PROGRAM

SHARE = 0.25
"""The share of the runs that have such callers, besides all runs with users."""
PAUSE_S = 0.08
LIST_PAUSE_S = 0.5
"""The mean time between the pages of a list."""


def are_wanted(seed: int) -> bool:
    """Whether the run of a seed has such callers."""
    return Random(f"{seed}/sessionless").random() < SHARE


def put_expiring(scene: FaultTargets, ttl_ms: int) -> list[WriteResult | Refusal]:
    """Ask the leader to put a key with a TTL. Return a list that receives the outcome, if there is one.

    Programs mostly overwrite their keys before these expire, but they never put this one.
    """
    outcomes: list[WriteResult | Refusal] = []
    leader = scene.leader()
    if leader is not None and leader.process is not None and leader.server is not None:
        caller = Caller("a caller with a TTL", PROGRAM if scene.network.users else None)
        put = operations.put_with(b"expiring", b"expiring.%d" % scene.world.events, ttl_ms, operations.EXPIRES)
        leader.process.report(leader.server.api.write, caller, put, None, outcomes.append)
    return outcomes


class Sessionless:
    """Puts, gets and lists at random nodes, during the faults. The judge sees them like those of any program."""

    def __init__(self, scene: FaultTargets, user: str | None) -> None:
        self._scene = scene
        self._judge = scene.judge
        self._caller = Caller("a caller without a session", user)
        self._rng = scene.world.rng("sessionless")
        self._list_rng = scene.world.rng("lists")
        self._puts = 0
        self._list: Question | None = None  # the next page of a list

    def next(self) -> None:
        """Make a request, and schedule the next one."""
        node = self._rng.choice(list(self._scene.cluster.nodes.values()))
        if node.process is not None and node.server is not None:
            request = self._put if self._rng.random() < 0.7 else self._get
            node.process.report(request, node.server.api, self._rng.choice(ANY))
            if self._caller.user:  # a follower may not know yet that the guest has lost or gained this permission
                node.process.report(self._put, node.server.api, FICKLE_KEY, Caller("a guest", "guest"))
            if self._list_rng.random() < PAUSE_S / LIST_PAUSE_S:
                node.process.report(self._begin_page, node.server.api)
        self._scene.later(self._rng.expovariate(1 / PAUSE_S), self.next)

    def _put(self, api: NodeApi, key: bytes, guest: Caller | None = None) -> None:
        self._puts += 1
        value = b"sessionless.%d" % self._puts
        op = self._judge.attempt("write", key, value, operations.put(key, value))

        def done(outcome: WriteResult | Refusal) -> None:
            if isinstance(outcome, WriteResult) and outcome.code == APPLIED:
                self._judge.wrote(op, (outcome.code, outcome.revision, outcome.slot))
                if write.may_have_run:
                    self._judge.marks.hit("write repeated by its node")
            elif isinstance(outcome, Refusal) and outcome.status == protocol.OUTCOME_UNKNOWN:
                self._judge.lose(op, outcome.message)
            else:
                self._judge.fail(op, str(outcome))
                model, is_denied = self._judge.model, "guest may write" in str(outcome)
                if is_denied and model.governed_slot <= op.floor and model.permissions.may("guest", op.deed):
                    self._judge.complain(f"a guest was denied {key!r}, which slot {model.governed_slot} had allowed")

        write = Write(api._retries, guest or self._caller, op.deed, None, done, api.scheduler.clock())
        api._retries.submit(write)

    def _get(self, api: NodeApi, key: bytes) -> None:
        api.when_fresh(ShortCall(), False, partial(self._on_fresh, api, self._judge.ask("get", key)))
        least = self._judge.model.revision + 2  # programs seldom ask a node that has to wait for their revision
        api.read(protocol.AT_LEAST, least, partial(self._on_reached, api, least), Waiter.of_read(lambda _: None))

    def _on_reached(self, api: NodeApi, least: int, _: Waiter) -> None:
        if api.state.revision < least:
            self._judge.complain(f"a read of at least revision {least} was served at {api.state.revision}")

    def _on_fresh(self, api: NodeApi, op: PendingOperation, refusal: Refusal | None) -> None:
        if refusal is not None:
            self._judge.fail(op, refusal.message)
            return
        try:
            record = api.reader.get(self._caller, op.key)
        except Refusal as denial:
            self._judge.fail(op, denial.message)
        except NoRoom as lack:
            api.reader.when_room(lack, ShortCall(), partial(self._on_fresh, api, op, None))
        else:
            self._judge.read(op, api.state.revision, api.state.applied_slot, record)

    # Lists, as Kubernetes reads them: each page at any node, and all at the revision of the first

    def _begin_page(self, api: NodeApi) -> None:
        interval = self._list_rng.choice((Interval(b"", b""), Interval(b"c", b"t2"), Interval(b"x", b"y")))
        question, self._list = self._list or Question(interval, limit=self._list_rng.choice((1, 3, 50))), None
        task = asyncio.create_task(self._read_page(api, question, self._judge.ask("range")))
        task.add_done_callback(asyncio.Task.result)  # an error becomes one of the process

    async def _read_page(self, api: NodeApi, question: Question, op: PendingOperation) -> None:
        try:
            with Reading(api.reader, self._caller, ShortCall()) as reading:
                await reading.fresh(intervals=[(question.interval.start, question.interval.end)])
                await reading.begin(keys=1)
                slot, revision = api.state.applied_slot, question.revision or reading.revision
                if not revision:  # a query could not name it
                    self._judge.fail(op, "the store is still empty")
                    return
                # Small steps let the state change during the read.
                query = Query(
                    *question.interval, question.limit, revision=revision, scan_max=1, is_running=not question.revision
                )
                found = await reading.select(query, keys=1)
        except Refusal as refusal:
            self._judge.fail(op, refusal.message)
        except Compacted as error:
            self._judge.cannot_read(op, revision, error.compacted_revision)
        except FutureRevision:
            self._judge.cannot_read(op, revision, None)
        else:
            self._judge_page(op, question, revision, slot, found)

    def _judge_page(self, op: PendingOperation, question: Question, revision: int, slot: int, found: Selection) -> None:
        judge = self._judge
        judge.paged(op, question, revision, slot, found.records, found.more)
        total = len(judge.model.past.range_in(revision, question.interval))
        if (found.total, found.more) != (total, total > question.limit):
            judge.complain(f"{question} at revision {revision} has {total} keys, not {found.total}, more: {found.more}")
        if question.revision is not None:
            judge.marks.hit("later page of a list")
        if found.more:
            rest = Interval(found.matches.keys[-1] + b"\0", question.interval.end)
            self._list = question._replace(interval=rest, revision=revision)
