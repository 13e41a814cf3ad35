"""Connects the parts that serve clients, and dispatches the engine's events and the peers' messages to them."""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Any, NamedTuple

from paxoskv.kv.limits import KvLimits
from paxoskv.kv.replies import Reply
from paxoskv.kv.rights import Rights
from paxoskv.net import protocol
from paxoskv.node.access import audit
from paxoskv.node.client_port.requests import Requests
from paxoskv.node.keys.browsing import Browsing
from paxoskv.node.keys.forwards import Forwards
from paxoskv.node.keys.proposals import HasRoom, Proposals
from paxoskv.node.keys.read_gates import ReadGate, RevisionWaits, Scans
from paxoskv.node.keys.reads import Reads
from paxoskv.node.keys.revision_times import Timekeeper
from paxoskv.node.keys.watches import Watches
from paxoskv.node.members.leader_transfer import Links, Transfers
from paxoskv.node.members.member_changes import MemberChanges
from paxoskv.node.peers.peer_events import PeerEvents
from paxoskv.node.replication.commit_notices import Commits
from paxoskv.node.replication.engine import Engine
from paxoskv.node.replication.freshness import Freshness
from paxoskv.node.replication.log_time import LogTime
from paxoskv.node.runtime.turns import Turns
from paxoskv.node.state.checkpointer import Checkpointer
from paxoskv.node.state.divergence import Divergence
from paxoskv.node.state.state_transfer import StateTransfer
from paxoskv.node.status.counts import Counts
from paxoskv.paxos.ballot import NodeId, Slot
from paxoskv.paxos.messages import Heartbeat, HeartbeatAck, Message

LOOK_S = 0.05
"""The interval between checks of timeouts that last tenths of a second or more."""

log = logging.getLogger(__name__)


class Bounds(NamedTuple):
    """bytes_in_flight_max: of pending writes. watches_max, own_watches_max: per node, and per connection."""

    bytes_in_flight_max: int
    watches_max: int
    own_watches_max: int


class Service:
    """The parts that serve clients. It implements `EngineEvents` by dispatching to them.

    links: to the peers. has_room: see Proposals. status: returns the answer to STATUS. clock: monotonic seconds, for
    log time. Ages use the core's clock instead, which also times round trips. on_leader: called when the known leader
    changes or is lost. counts: elections and round trips. on_rights: called when users or roles have changed.
    """

    def __init__(
        self,
        engine: Engine,
        limits: KvLimits,
        bounds: Bounds,
        links: Links,
        has_room: HasRoom,
        status: Callable[[], dict[str, Any]],
        clock: Callable[[], float],
        turns: Turns,
        log_time: LogTime,
        on_leader: Callable[[], None],
    ) -> None:
        bytes_max, *watches_max = bounds
        call_soon = turns.call_soon
        self._engine = engine
        self._log_time = log_time
        self._on_leader = on_leader
        self._leader: NodeId | None = None
        self._look_s = 0.0
        self.counts = Counts(engine.clock())
        self.on_rights: Callable[[], None] = lambda: None
        self.proposals = Proposals(engine, limits, bytes_max, has_room, clock, call_soon, turns.call_later, log_time)
        self.forwards = Forwards(links.forward, bytes_max, clock)
        self._commits = Commits(engine, lambda: self.proposals.is_idle, turns.call_later)
        self.gate = ReadGate(engine, call_soon)
        self.waits = RevisionWaits(engine, clock)
        self.freshness = Freshness(engine, engine.clock)
        self._trail = audit.RightsAudit(engine.machine, self.freshness.age_ms)
        self.transfers = Transfers(engine, links, clock)
        self.watches = Watches(engine.machine, self.freshness, turns, clock, *watches_max)
        scans = Scans(call_soon)
        self.reads = reads = Reads(engine, self.gate, self.waits, scans, self.freshness, limits)
        ways = self.proposals, self.forwards, reads, self.watches
        self.requests = Requests(engine, *ways, limits, status)
        self.timekeeper = Timekeeper(engine, self.freshness)
        self.requests.add_reads(Browsing(engine, reads, scans, self.timekeeper, limits).handlers)
        self.requests.add({protocol.TRANSFER: self.transfers.understand})

    @property
    def rights(self) -> Rights:
        """The current users and roles."""
        return self._engine.machine.rights

    @property
    def bytes_in_flight(self) -> int:
        """The bytes of writes that are accepted but not yet answered."""
        return self.proposals.bytes_in_flight + self.forwards.bytes_in_flight

    # Events from the engine

    def on_role(self) -> None:
        """The role or the known leader changed; called before anything newly chosen is applied."""
        replica = self._engine.replica
        self.proposals.on_role()
        self.transfers.on_role()
        self.forwards.fail_others(None if self._engine.leads else replica.leader)
        log.info(
            "role changed",
            extra={"role": replica.role.value, "leader": replica.leader, "ballot": str(replica.ballot)},
        )
        self.counts.on_role(replica.role, self._leader, replica.leader, self._engine.clock())
        if replica.leader != self._leader and not replica.is_renewing:
            self._leader = replica.leader
            self._on_leader()

    def on_chosen(self, slots: list[Slot]) -> None:
        """Slots were chosen; they will be applied."""
        self.proposals.on_chosen(slots)

    def on_applied(self, slot: Slot, replies: list[Reply]) -> None:
        """A slot was applied."""
        self.freshness.on_applied()
        self.proposals.on_applied(slot, replies)
        if self._engine.machine.rights.trail:  # before a watch receives what its user may no longer read
            self._trail.on_applied()
            self.watches.end_denied()
            self.on_rights()
        self.waits.on_applied()
        self.watches.on_applied()
        self._commits.on_applied()

    def on_reads(self, ready: list[int], failed: list[int]) -> None:
        """Reads may be answered from the state as it is now, or will never be confirmed."""
        self.gate.on_reads(ready, failed)

    def on_timer(self) -> None:
        """Some milliseconds have passed."""
        self.transfers.on_timer()
        self.proposals.on_timer()
        now = self._engine.clock()
        if now < self._look_s:
            return
        self._look_s = now + LOOK_S
        self.freshness.look()
        self._trail.tell()
        self.forwards.on_timer()
        self.waits.on_timer()
        self.watches.on_timer()

    def idle_s(self) -> float:
        """Return how long `on_timer` can wait. Only writes and expiry need it within milliseconds."""
        return self.proposals.idle_s()

    # Messages from peers

    def peer_events(
        self, checkpointer: Checkpointer, transfer: StateTransfer, divergence: Divergence, changes: MemberChanges
    ) -> PeerEvents:
        """Return the callbacks for messages from peers."""
        return PeerEvents(
            on_message=self._on_message,
            on_forward=self.requests.write_forwarded,
            on_forward_all=self.requests.write_all_forwarded,
            on_forwarded=self._on_forwarded,
            on_arriving=self._engine.on_arriving,
            on_room=self.proposals.on_room,
            on_idle=self._log_time.hear,
            on_state_asked=checkpointer.on_asked,
            on_state_part=transfer.on_part,
            on_transfer_asked=self.transfers.on_asked,
            on_transfer_answered=self.transfers.on_answered,
            on_digests=divergence.hear,
            on_settled=changes.on_settled,
            on_view=changes.views.hear,
            on_lost=changes.renew,
            on_broken=self._on_broken,
            on_gone=self._engine.on_peer_gone,
        )

    def _on_forwarded(self, peer: NodeId, number: int, fields: tuple[Any, ...]) -> None:
        self._commits.on_forwarded(peer, fields)
        self.forwards.on_answer(peer, number, fields)

    def _on_broken(self, peer: NodeId) -> None:
        """A connection with `peer` ended."""
        self.forwards.fail_peer(peer)
        self.transfers.on_broken(peer)

    def _on_message(self, peer: NodeId, message: Message) -> None:
        """A core message arrived. Raises: Implausible."""
        self._engine.on_message(peer, message)
        if type(message) is Heartbeat:
            self.freshness.on_heartbeat(message)
        elif type(message) is HeartbeatAck:
            self.counts.on_ack(peer, self._engine.replica.round_began_s(message.round), self._engine.clock())
