"""The requests of one node of a lab."""

from __future__ import annotations

from itertools import count
from typing import Any

from paxoskv.kv import commands
from paxoskv.kv.limits import KvLimits
from paxoskv.net import protocol
from paxoskv.paxos.lease import NO_LEASES, LeaseTerms
from tests.node.lab import OPEN, Answers, Lab, do, serve

LIMITS = KvLimits(key_bytes_max=32, value_bytes_max=1 << 20)
W, G, R, S = protocol.WRITE, protocol.GET, protocol.RANGE, protocol.STATUS


class RequestsHarness:
    """The requests of node 1 of a lab. forwarded: (leader, command) of all that was passed on."""

    def __init__(self, nodes: int = 1, leader: int | None = 1, lease: LeaseTerms = NO_LEASES) -> None:
        self.lab = Lab(nodes, LIMITS, lease=lease)
        self.forwarded: list[tuple[int, bytes]] = []
        self.answers = Answers()
        self._numbers = count(1)
        self.service = serve(self.lab, LIMITS, self._forward)
        self.requests = self.service.requests
        if leader is not None:
            self.lab.elect(leader)

    def _forward(self, leader: int, number: int, command: bytes) -> bool:
        self.forwarded.append((leader, command))
        return True

    def ask(self, kind: Any, *fields: Any) -> tuple[Any, ...]:
        """Handle a request and let the lab settle; return its answer, () if there is none yet."""
        number = next(self._numbers)
        do(self.requests.parse((kind, number, *fields), self.answers))
        self.lab.settle()
        return self.answers.got.get(number, ())

    def fill(self, keys: int, value: bytes = b"v") -> None:
        """Put keys in order."""
        session = self.ask(W, OPEN)[2][3]
        for seq in range(1, keys + 1):
            self.ask(W, commands.put(session, seq, seq - 1, b"k%05d" % seq, value))
