"""Callers that never repeat a request, as etcd's clients: their node does it for them (P25).

They call the node's interface directly. If its process ends, their requests get no outcome.
"""

from __future__ import annotations

from functools import partial
from random import Random

from paxoskv.kv import operations
from paxoskv.kv.replies import APPLIED
from paxoskv.net import protocol
from paxoskv.node.answers import Caller, Refusal, ShortCall
from paxoskv.node.api import NodeApi, WriteResult
from paxoskv.node.keys.retries import Write
from paxoskv.proof.simulator.calls.desk import ANY
from paxoskv.proof.simulator.judge import Open
from paxoskv.proof.simulator.scene import Scene

SHARE = 0.25
"""The share of the runs that have such callers."""
PAUSE_S = 0.08


def are_wanted(seed: int) -> bool:
    """Whether the run of a seed has such callers."""
    return Random(f"{seed}/sessionless").random() < SHARE


class Sessionless:
    """Puts and gets at random nodes, during the faults. The judge sees them like those of any program."""

    def __init__(self, scene: Scene, user: str | None) -> None:
        self._scene = scene
        self._judge = scene.judge
        self._caller = Caller("a caller without a session", user)
        self._rng = scene.world.rng("sessionless")
        self._puts = 0

    def next(self) -> None:
        """Make a request, and schedule the next one."""
        node = self._rng.choice(list(self._scene.cluster.nodes.values()))
        if node.process is not None and node.server is not None:
            request = self._put if self._rng.random() < 0.7 else self._get
            node.process.report(request, node.server.api, self._rng.choice(ANY))
        self._scene.later(self._rng.expovariate(1 / PAUSE_S), self.next)

    def _put(self, api: NodeApi, key: bytes) -> None:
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

        write = Write(api._retries, self._caller, op.deed, None, done, api.scheduler.clock())
        api._retries.submit(write)

    def _get(self, api: NodeApi, key: bytes) -> None:
        api.when_fresh(ShortCall(), False, partial(self._on_fresh, api, self._judge.ask("get", key)))

    def _on_fresh(self, api: NodeApi, op: Open, refusal: Refusal | None) -> None:
        if refusal is None:
            self._judge.read(op, api.state.revision, api.state.applied_slot, api.state.get(op.key))
        else:
            self._judge.fail(op, refusal.message)
