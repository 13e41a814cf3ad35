"""A leader in a lab, to which tests submit commands."""

from __future__ import annotations

from itertools import count

from paxoskv.internal.time_budget import LoopScheduler
from paxoskv.kv import commands, operations
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.members import VOTER, Member
from paxoskv.kv.validation import admit_own
from paxoskv.node.keys.commit_delay import DELAY_S_MAX
from paxoskv.node.keys.proposal_queues import LARGE_SHARE
from paxoskv.node.keys.proposals import (
    Proposals,
)
from paxoskv.node.replication.upgrade import Upgrade
from paxoskv.paxos.messages import Accept, Promise
from tests.node.lab import OPEN, TICK_S, Answers, Lab, configured

IDLE_MS = 1_000

LEASE = 77
LEASE_CHANGES = {
    "grant": commands.grant(1, 1, 0, 5_000, LEASE),
    "revoke": commands.revoke(1, 1, 0, LEASE),
    "acquire": commands.write(1, 1, 0, (operations.ACQUIRE, (), (), (), LEASE, 5_000, (b"host", 1, 1), b"")),
    "release": commands.write(1, 1, 0, (operations.RELEASE, (), (), (), LEASE)),
}


class ProposalsHarness:
    """Proposals of node 1 of a lab, which leads, and the answers that its clients got.

    is_full: the links take nothing. only_small: they have room, but not for large commands.
    suspended_s: how far the clock of the log is behind that of the core, which counts suspended time (P24).
    """

    def __init__(self, nodes: int = 1, bytes_max: int = 1 << 20, suspended_s: float = 0.0, **limits: int) -> None:
        self.is_full = self.only_small = False
        kv_limits = KvLimits(session_idle_ms=IDLE_MS, **limits)
        self.lab = Lab(nodes, kv_limits)
        self.mesh = mesh = self.lab.mesh
        mesh.has_room = self._has_room
        config = configured(kv_limits=kv_limits, bytes_in_flight_max=bytes_max)
        scheduler = LoopScheduler(self.lab, lambda: self.lab.now_s - suspended_s)
        self.proposals = Proposals(config, self.lab.engine, mesh, scheduler, Upgrade(self.lab.engine, mesh.handshake))
        self.lab.seat.listeners.append(self.proposals)
        self.answers = Answers()
        self._numbers = count(1)
        self.lab.elect()
        self.lab.seat.take()

    def _has_room(self, quorums: object, share: float) -> bool:
        return not self.is_full and (share > LARGE_SHARE or not self.only_small)

    @property
    def announced(self) -> list[tuple[int, int]]:
        """What the peers were sent about the log's time: (slot, elapsed_ms)."""
        return [(idle.slot, idle.elapsed_ms) for _, idle in self.mesh.sent]

    def submit(self, *submitted: bytes) -> list[int]:
        """Submit commands in this turn; return their request numbers."""
        numbers = [next(self._numbers) for _ in submitted]
        for number, command in zip(numbers, submitted, strict=True):
            self.proposals.submit(admit_own(command), self.answers.waiter(number))
        return numbers

    def settle(self) -> None:
        self.lab.settle()

    def end_delay(self) -> None:
        """Let the commit delay time out."""
        self.lab.let_pass(DELAY_S_MAX)
        self.settle()

    def on_timer(self) -> None:
        """A look at the time, and all that follows from it."""
        self.proposals.on_timer()
        self.settle()

    def pass_time(self, seconds: float) -> None:
        """Let time pass for all nodes."""
        for _ in range(round(seconds / TICK_S)):
            self.lab.now_s += TICK_S
            for seat in self.lab.seats.values():
                seat.engine.on_timer()
            self.on_timer()

    def fill(self, *nodes: int, full: str | None = "there is no space") -> None:
        """The disks of `nodes` are full, or with None have room again."""
        for node in nodes:
            self.lab.seats[node].engine.on_disk_full(full)

    def lead_again(self) -> None:
        """The leadership ends, and another one of the same node begins."""
        self.lab.engine.step_down()
        self.settle()
        self.lab.elect()

    def change_members(self) -> None:
        """Let nodes 1 and 2 alone decide from now on, and stop where the leader still lacks the promise of node 2."""
        lab, members = self.lab, [Member(node, VOTER, f"host{node}:1", "") for node in (1, 2)]
        lab.engine.propose(commands.encode_batch(0, [commands.change_members(0, 0, members)]))
        for _ in range(1000):
            lab.engine.on_timer()
            lab.wire = [packet for packet in lab.wire if not isinstance(packet[2], Promise)]
            lab.deliver()
            for seat in lab.seats.values():
                seat.disk.sync()
            if not lab.engine.leads:
                return
        raise AssertionError("the members do not change")

    def session(self) -> int:
        """Open a session; return its id."""
        (number,) = self.submit(OPEN)
        self.settle()
        session: int = self.answers.got[number][2][3]
        return session

    def batches(self) -> list[int]:
        """Return how many commands each slot that was applied since the last call held, empty ones left out."""
        return [len(event[2]) for event in self.lab.seat.take() if event[0] == "applied" and event[2]]

    @property
    def log_ms(self) -> int:
        """Log time of the state machine."""
        return self.lab.engine.machine.now_ms


def proposed(harness: ProposalsHarness) -> list[commands.Batch]:
    """Return the batches that were sent to node 2 since the last call."""
    sent = [event[2] for event in harness.lab.seat.take() if event[:2] == ("send", 2)]
    return [commands.decode_batch(message.value) for message in sent if isinstance(message, Accept)]


def submit_after(harness: ProposalsHarness, seconds: float, command: bytes) -> None:
    """Submit a command and end the turn. No message arrives."""
    harness.lab.now_s += seconds
    harness.submit(command)
    harness.lab.end_turn()


def lease_of(harness: ProposalsHarness, session: int, ttl_ms: int = 5_000) -> int:
    """Grant a lease; return its id."""
    (number,) = harness.submit(commands.grant(session, 1, 0, ttl_ms))
    harness.settle()
    lease: int = harness.answers.got[number][2][3]
    return lease
