"""A cluster of real Paxos replicas with a fake network, fake disks and a fake clock.

Nothing happens by itself. A message stays on the `wire` until the test delivers it. A disk syncs at once, unless the
test has called `pause_syncs`. These are the usual steps of a scenario:

- `elect(n)` makes node n the leader. Each new leader proposes a no-op, so the first value of a test goes into slot 2.
- `start_phase1(n)` only makes node n a candidate, and leaves its Prepares on the wire.
- `propose` leaves the Accepts of a value on the wire. `write` also delivers everything, so that the value is chosen.
- `deliver` and `drop` pick messages by type, sender (`frm`) and receiver (`to`).
- `intercept` holds messages back. `inject` returns them to the wire, and `deliver_packet` delivers one directly.
- `deliver_all` delivers messages until none is left. `run_for` does the same while time passes and timers run.

The `Oracle` sees all nodes, and fails the test at any step that breaks a safety rule of Paxos. A node's commit slot is
the slot up to which it knows all chosen values. Codes such as P64 name rules in `docs/rules.md`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from random import Random

from paxoskv.paxos.ballot import NO_BALLOT, Ballot, NodeId, Slot, Value, Vote
from paxoskv.paxos.configurations import Configuration, Configurations
from paxoskv.paxos.effects import Effects, Load, SaveVote, Write
from paxoskv.paxos.lease import NO_LEASES, LeaseTerms
from paxoskv.paxos.log import Log
from paxoskv.paxos.messages import Accept, Envelope, Heartbeat, HeartbeatAck, Learn, Message, PreVote, PreVoteReply
from paxoskv.paxos.quorum import Quorums
from paxoskv.paxos.replica import Replica, Role, Settings
from paxoskv.paxos.timing import Timing
from paxoskv.verification.simulator.checks.safety_invariants import Agreement
from tests.paxos.journal import FakeJournal
from tests.paxos.members import after

TICK_S = 0.01
TIMEOUT_S = Timing().election_timeout_s
LOAD_SLOTS = 3


@dataclass(frozen=True)
class Packet:
    """A message on the wire."""

    frm: NodeId
    to: NodeId
    message: Message


class Node:
    """One replica with its disk. `cache` holds the records that are not synced yet, which a crash loses.

    state: the slot and the promise of the last snapshot that the node has installed.
    """

    def __init__(self, node: NodeId) -> None:
        self.id = node
        self.journal = FakeJournal()
        self.state: tuple[Slot, Ballot] = (0, NO_BALLOT)
        self.cache: deque[tuple[int, list[Write]]] = deque()
        self.waiting: deque[tuple[int, list[Envelope]]] = deque()
        self.disk_held = False
        self.up = True
        self.paused = False
        self.read_floors: dict[int, Slot] = {}
        self.configurations: Configurations
        self.replica: Replica


def fail(rule: str, message: str) -> None:
    raise AssertionError(f"{rule}: {message}")


class Oracle(Agreement):
    """The simulator's rules, with the members of `tests.paxos.members`. prefix_slot: all slots up to it are chosen."""

    def __init__(self, founding: Configurations) -> None:
        super().__init__(lambda slot: self.configurations.of_slot(slot).quorums, fail)
        self.configurations = founding
        self.prefix_slot = self.acknowledged_slot = 0

    @property
    def ballots_used(self) -> int:
        """How many ballots were prepared."""
        return len(self._candidates)

    @property
    def known_to(self) -> Slot:
        return self.prefix_slot + self.configurations.alpha

    def on_sent(self, node: Node, message: Message) -> None:
        """A message counts as soon as it is on the wire, even if the test drops it."""
        node.journal.check_durable(message, self.chosen)
        if isinstance(message, Accept):
            self.on_proposal(message.ballot, message.slot, message.value, self.known_to)
        self.on_said(node.id, message)
        self.on_heard(node.id, message)
        while self.prefix_slot + 1 in self.chosen:
            self.prefix_slot += 1
            self.configurations = after(self.configurations, self.prefix_slot, self.chosen[self.prefix_slot])


class Cluster:
    """Nodes 1 to `nodes`. `chosen` maps each slot to the value that a quorum has voted for, even if no node knows that.

    behind: maps a node that needs a snapshot to the peer that has it.
    """

    def __init__(
        self,
        nodes: int = 3,
        *,
        phase2: int | None = None,
        window: int = 16,
        seed: int = 1,
        forgetful: bool = False,
        lease: LeaseTerms = NO_LEASES,
        rates: Mapping[NodeId, float] | None = None,
        members: Collection[NodeId] | None = None,
        alpha: int = 64,
    ) -> None:
        """Start all nodes, without a leader.

        phase2: the size of a phase-2 quorum, by default a majority. window: the most slots in flight.
        forgetful: a restart erases the disk. This breaks Paxos, and shows that the oracle notices.
        rates: the speed of each node's clock. members: the first voters; the other nodes only listen.
        alpha: a change of members takes effect this many slots after its own.
        """
        everybody = range(1, nodes + 1)
        self.quorums = Quorums.of(members or everybody, phase2)
        listeners = tuple(node for node in everybody if node not in self.quorums.members)
        self._founding = Configurations(
            (Configuration(first_slot=1, quorums=self.quorums, listeners=listeners),), alpha
        )
        self.oracle = Oracle(self._founding)
        self.now = 1000.0
        self.wire: list[Packet] = []
        self.nodes = {node: Node(node) for node in everybody}
        self.read_results: dict[int, str] = {}
        self.needs_snapshot_from: dict[NodeId, NodeId] = {}
        self._cut: set[tuple[NodeId, NodeId]] = set()
        self._window = window
        self._lease = lease
        self._rates = rates or {}
        self._rng = Random(seed)
        self._forgetful = forgetful
        self._next_token = 0
        for node in self.nodes.values():
            self._boot(node)

    # Queries

    @property
    def chosen(self) -> dict[Slot, Value]:
        return self.oracle.chosen

    def replica(self, node: NodeId) -> Replica:
        return self.nodes[node].replica

    def leaders(self) -> list[NodeId]:
        """The nodes that are up and lead, each under a ballot of its own."""
        return [n.id for n in self.nodes.values() if n.up and n.replica.role is Role.LEADER]

    def commit_slots(self) -> dict[NodeId, Slot]:
        return {node: self.replica(node).log.commit_slot for node in self.nodes}

    def on_wire(self, *kinds: type[Message], to: NodeId | None = None, frm: NodeId | None = None) -> list[Packet]:
        """The packets that match: of one of `kinds` (of any, if none is named), from `frm`, to `to`."""
        return [
            packet
            for packet in self.wire
            if (not kinds or isinstance(packet.message, kinds))
            and to in (None, packet.to)
            and frm in (None, packet.frm)
        ]

    def local_s(self, node: NodeId) -> float:
        """What the clock of a node shows."""
        return self.now * self._rates.get(node, 1.0)

    def has_lease(self, node: NodeId) -> bool:
        """Whether a node would answer reads without asking."""
        return self.nodes[node].up and self.replica(node).has_lease(self.local_s(node))

    # The wire

    def intercept(self, *kinds: type[Message], to: NodeId | None = None, frm: NodeId | None = None) -> list[Packet]:
        """Remove matching packets from the wire, to `inject` them later. At least one has to be there."""
        taken = self.on_wire(*kinds, to=to, frm=frm)
        assert taken, f"no {[kind.__name__ for kind in kinds]} from {frm} to {to} on the wire: {self.wire}"
        for packet in taken:
            self.wire.remove(packet)
        return taken

    drop = intercept

    def drop_all(self) -> None:
        self.wire.clear()

    def inject(self, packets: list[Packet]) -> None:
        """Return packets to the wire, so that they arrive late or twice."""
        self.wire += packets

    def duplicate(self, *kinds: type[Message], to: NodeId | None = None, frm: NodeId | None = None) -> None:
        self.inject(self.on_wire(*kinds, to=to, frm=frm))

    def deliver(self, *kinds: type[Message], to: NodeId | None = None, frm: NodeId | None = None) -> None:
        """Deliver what matches now; the answers stay on the wire."""
        for packet in self.intercept(*kinds, to=to, frm=frm):
            self.deliver_packet(packet)

    def deliver_packet(self, packet: Packet) -> None:
        """Give a packet to its addressee, unless that is down or paused."""
        node = self.nodes[packet.to]
        if node.up and not node.paused:
            self.carry_out(node, node.replica.on_message(packet.frm, packet.message, self.local_s(node.id)))

    def deliver_all(self) -> None:
        """Deliver everything until the wire is empty; no time passes."""
        while self.wire:
            self.deliver_packet(self.wire.pop(0))

    def cut(self, a: NodeId, b: NodeId) -> None:
        """Let nothing more pass between two nodes; what is on the wire already may still arrive."""
        self._cut |= {(a, b), (b, a)}

    def cut_one_way(self, frm: NodeId, to: NodeId) -> None:
        self._cut.add((frm, to))

    def isolate(self, node: NodeId) -> None:
        for other in self.nodes:
            self.cut(node, other)

    def cut_all_links_except(self, *links: tuple[NodeId, NodeId]) -> None:
        """Cut every link but these."""
        both_ways = {*links, *((b, a) for a, b in links)}
        self._cut = {(a, b) for a in self.nodes for b in self.nodes if a != b and (a, b) not in both_ways}

    def heal(self) -> None:
        self._cut.clear()

    # Time

    def run_for(self, seconds: float) -> None:
        """Let time pass in small steps: timers run, everything is delivered."""
        for _ in range(round(seconds / TICK_S)):
            self.now += TICK_S
            self.run_timers()
            self.deliver_all()

    def run_timers(self, late: Collection[NodeId] = ()) -> None:
        """Run the timers of all nodes except those in `late`."""
        for node in self.nodes.values():
            if node.up and not node.paused and node.id not in late:
                self.carry_out(node, node.replica.on_timer(self.local_s(node.id)))

    def expect_leader(self, *, among: Collection[NodeId], within_s: float = 4 * TIMEOUT_S) -> None:
        """Let time pass until one of these nodes leads and can propose. Fail the test after `within_s`."""
        deadline_s = self.now + within_s
        while not any(leader in among and self.replica(leader).can_propose() for leader in self.leaders()):
            assert self.now < deadline_s, f"none of {among} leads after {within_s} s; leaders {self.leaders()}"
            self.run_for(seconds=TICK_S)

    # Leadership

    def elect(self, node: NodeId) -> None:
        """Make `node` the leader of all nodes that it can reach, by dropping the PreVotes of the others."""
        for leader in self.leaders():
            if leader != node:
                self.step_down(leader)
        deadline_s = self.now + 4 * TIMEOUT_S
        while self.leaders() != [node] or not self.replica(node).can_propose():
            assert self.now < deadline_s, f"node {node} was not elected; leaders {self.leaders()}"
            self.now += TICK_S
            self.run_timers()
            while self.wire:
                packet = self.wire.pop(0)
                if packet.frm == node or not isinstance(packet.message, PreVote):
                    self.deliver_packet(packet)
        self.run_for(seconds=0.1)

    def start_phase1(self, node: NodeId) -> None:
        """Let `node` win a pre-vote, and leave its Prepares on the wire.

        A current leader still believes that it leads: its heartbeats get answers, but never reach the followers.
        """
        others = [packet for packet in self.wire if not isinstance(packet.message, Heartbeat | HeartbeatAck)]
        self.wire.clear()
        if self.replica(node).role is not Role.FOLLOWER:
            self.step_down(node)
        deadline_s = self.now + 4 * TIMEOUT_S
        while self.replica(node).role is not Role.CANDIDATE:
            assert self.now < deadline_s, f"node {node} did not become a candidate"
            self.now += TICK_S
            self.run_timers()
            others += self._campaign_traffic(node)
        self.wire = others + self.wire

    def _campaign_traffic(self, node: NodeId) -> list[Packet]:
        """Carry heartbeats, and what belongs to the campaign of `node`; return what is left."""
        left: list[Packet] = []
        while self.wire and self.replica(node).role is not Role.CANDIDATE:
            packet = self.wire.pop(0)
            message, to = packet.message, self.nodes[packet.to]
            if isinstance(message, Heartbeat) and packet.frm in self.leaders():
                ack = HeartbeatAck(ballot=message.ballot, round=message.round, promised=to.replica.promised)
                if to.up:
                    self.deliver_packet(Packet(packet.to, packet.frm, ack))
            elif isinstance(message, Heartbeat | HeartbeatAck | PreVoteReply) or (
                isinstance(message, PreVote) and packet.frm == node
            ):
                self.deliver_packet(packet)
            elif not isinstance(message, PreVote):
                left.append(packet)
        return left

    def step_down(self, node: NodeId) -> None:
        """Let a leader or a candidate give up, as it does before a clean stop."""
        self.carry_out(self.nodes[node], self.replica(node).step_down(self.local_s(node)))

    def hand_over(self, node: NodeId, successor: NodeId) -> None:
        """Let the leader `node` begin a transfer of its leadership. Its messages stay on the wire."""
        self.carry_out(self.nodes[node], self.replica(node).hand_over(successor, self.local_s(node)))

    def bar_from_leading(self, node: NodeId) -> None:
        """Forbid `node` to lead, as when its state differs from that of the majority. It still votes."""
        self.carry_out(self.nodes[node], self.replica(node).bar(True, self.local_s(node)))

    def propose(self, node: NodeId, value: Value) -> Slot:
        """Propose at a leader; its messages lie on the wire. Returns the slot."""
        slot, out = self.replica(node).propose(value, self.local_s(node))
        self.carry_out(self.nodes[node], out)
        return slot

    def write(self, node: NodeId, *values: Value) -> None:
        """Propose at a leader, and run until all nodes that can be reached know."""
        for value in values:
            self.propose(node, value)
            self.deliver_all()
        self.run_for(seconds=0.1)

    def read(self, node: NodeId) -> int:
        """Begin a linearizable read, and return its token. `read_results` later maps that to "ready" or "failed"."""
        self._next_token += 1
        token = self._next_token
        self.nodes[node].read_floors[token] = self.oracle.acknowledged_slot
        self.carry_out(self.nodes[node], self.replica(node).read(token, self.local_s(node)))
        return token

    # Disks and processes

    def fill_disk(self, node: NodeId, is_full: bool = True) -> None:
        """From now on the disk of this node takes no votes, or takes them again."""
        self.carry_out(self.nodes[node], self.replica(node).on_disk_full(is_full, self.local_s(node)))

    def notice_damage(self, node: NodeId, slots: Collection[Slot]) -> None:
        """Tell the running `node` that its records of `slots` are damaged."""
        self.carry_out(self.nodes[node], self.replica(node).on_damaged(slots, self.local_s(node)))

    def notice_dead_peer(self, node: NodeId, peer: NodeId) -> None:
        """Tell `node` that the port of `peer` refuses connections, so that it need not wait for a timeout."""
        self.carry_out(self.nodes[node], self.replica(node).on_peer_down(peer, self.local_s(node)))

    def pause_syncs(self, node: NodeId) -> None:
        """From now on nothing of this node becomes durable, until `resume_syncs` or `sync`."""
        self.nodes[node].disk_held = True

    def resume_syncs(self, node: NodeId) -> None:
        self.nodes[node].disk_held = False
        self.sync(node)

    def sync(self, node: NodeId, transactions: int | None = None) -> None:
        """Make the oldest `transactions` durable, all if None, and send what waited for them."""
        one, own = self.nodes[node], list[Message]()
        remaining = len(one.cache) if transactions is None else transactions
        while one.cache and remaining:
            remaining -= 1
            ticket, records = one.cache.popleft()
            for record in records:
                one.journal.write(record)
            one.replica.on_written(ticket, self.local_s(node))
            while one.waiting and one.waiting[0][0] <= ticket:
                own += self._send(one, one.waiting.popleft()[1])
        for message in own:
            self.carry_out(one, one.replica.on_message(one.id, message, self.local_s(node)))

    def crash(self, node: NodeId) -> None:
        """The process ends at once; what is not durable is lost."""
        one = self.nodes[node]
        one.up = False
        one.cache.clear()
        one.waiting.clear()
        one.read_floors.clear()

    def start(self, node: NodeId) -> None:
        one = self.nodes[node]
        assert not one.up, f"node {node} is already up"
        one.up, one.disk_held, one.paused = True, False, False
        self.oracle.lives[node] += 1
        if self._forgetful:
            one.journal, one.state = FakeJournal(), (0, NO_BALLOT)
            self.oracle.promised.pop(node, None)  # The oracle should report the damage, not its cause.
        self._boot(one)

    def restart(self, node: NodeId) -> None:
        self.crash(node)
        self.start(node)

    def pause(self, node: NodeId) -> None:
        """The process stands still: no timers, no messages; what is sent to it in the meantime is lost."""
        self.nodes[node].paused = True

    def resume(self, node: NodeId) -> None:
        self.nodes[node].paused = False

    def compact(self, node: NodeId, slot: Slot) -> None:
        """The node's checkpoint holds the slots up to `slot`; its journal forgets them."""
        self.sync(node)
        self.nodes[node].journal.compact(slot)
        self.replica(node).log.compacted_slot = slot

    def install_snapshot(self, node: NodeId, peer: NodeId, slot: Slot = 0) -> Slot:
        """Install the newest snapshot of `peer`, or that at `slot`, on the lagging `node`. Return its slot."""
        one, log = self.nodes[node], self.replica(peer).log
        assert self.needs_snapshot_from.pop(node) == peer, f"node {node} does not need the state of node {peer}"
        slot, promised = slot or log.commit_slot, max(self.replica(peer).promised, log.chosen_ballot)
        one.state = slot, promised  # durable before the core hears of it
        self.carry_out(one, one.replica.on_state(slot, promised, self.local_s(node)))
        self._tell_members(one)
        return slot

    def _boot(self, node: Node) -> None:
        journal = node.journal
        journal.continue_from(*node.state)
        for slot in range(journal.compacted_slot + 1, journal.commit_slot + 1):
            if slot not in journal.damaged:
                self.oracle.check_chosen(slot, journal.votes[slot].value, f"node {node.id} recovered")
        readable_slot, known_slot = min(journal.readable_slot, journal.commit_slot), journal.commit_slot
        log = Log(readable_slot, journal.open_votes(), journal.damaged, journal.compacted_slot, known_slot)
        settings = Settings(node.id, self.quorums, Timing(), self._window, self._lease, self._founding.alpha)
        rng = Random(self._rng.getrandbits(64))
        node.replica = Replica(settings, log, journal.recovered_promise(), rng, self.local_s(node.id))
        self._tell_members(node)

    def _tell_members(self, node: Node) -> None:
        """Tell a node that has loaded a snapshot who the members are."""
        slot, node.configurations = node.replica.log.commit_slot, self._founding
        for one in range(1, slot + 1):
            node.configurations = after(node.configurations, one, self.chosen[one])
        self._applied(node, slot, node.configurations)

    def _applied(self, node: Node, slot: Slot, changed: Configurations | None) -> None:
        out = node.replica.on_applied(slot, self.local_s(node.id), changed)
        if out is not None:
            self.carry_out(node, out)

    # Effects, in the order of their fields

    def carry_out(self, node: Node, out: Effects) -> None:
        """Do what a step asks for, then step again for messages of the node to itself."""
        before = node.replica.log.commit_slot - len(out.chosen)
        own = self._send(node, out.send_now)
        if out.persist:
            assert out.ticket, f"node {node.id}: records without a ticket: {out.persist}"
            node.cache.append((out.ticket, out.persist))
            for record in out.persist:
                if isinstance(record, SaveVote):
                    self.oracle.on_proposal(record.vote.ballot, record.slot, record.vote.value, self.oracle.known_to)
        if out.send_synced and node.cache:
            node.waiting.append((node.cache[-1][0], out.send_synced))
        else:
            own += self._send(node, out.send_synced)
        for load in out.load:
            self._answer_load(node, load)
        if out.behind is not None:
            self.needs_snapshot_from.setdefault(node.id, out.behind)  # a node copies one state at a time
        for offset, (slot, value) in enumerate(out.chosen, 1):
            assert slot == before + offset, f"node {node.id}: slot {slot} handed out after {before + offset - 1}"
            self.oracle.check_chosen(slot, value, f"node {node.id} applied")
            self.oracle.acknowledged_slot = max(self.oracle.acknowledged_slot, slot)
        self._finish_reads(node, out)
        self._apply(node, out)
        if node.replica.role is Role.LEADER:
            self.oracle.on_leader(node.id, node.replica.ballot)
            self._check_leases(node)
        for message in own:
            self.carry_out(node, node.replica.on_message(node.id, message, self.local_s(node.id)))
        if node.cache and not node.disk_held:
            self.sync(node.id)

    def _apply(self, node: Node, out: Effects) -> None:
        """What the state machine does: it tells the core how far it is, and who the members are."""
        known = node.configurations
        for slot, value in out.chosen:
            node.configurations = after(node.configurations, slot, value)
        if out.chosen:
            self._applied(node, out.chosen[-1][0], node.configurations if node.configurations is not known else None)

    def _check_leases(self, leader: Node) -> None:
        """Check that a lease holder knows all acknowledged slots, and that nobody leads under a higher ballot (P24).

        A leader of former members is exempt, because it chooses nothing new.
        """
        for other in self.nodes:
            if not self.has_lease(other):
                continue
            one, slot = self.replica(other), self.oracle.acknowledged_slot
            assert one.log.commit_slot >= slot, f"node {other} has a lease and does not know slot {slot}"
            is_former = leader.replica.first_slot < one.first_slot
            if one.ballot < leader.replica.ballot and not is_former:
                raise AssertionError(f"node {leader.id} leads while node {other} has a lease")

    def _send(self, node: Node, envelopes: list[Envelope]) -> list[Message]:
        """Lay messages on the wire; return those to the node itself."""
        own: list[Message] = []
        for envelope in envelopes:
            self.oracle.on_sent(node, envelope.message)
            if envelope.to == node.id:
                own.append(envelope.message)
            elif (node.id, envelope.to) not in self._cut:
                self.wire.append(Packet(node.id, envelope.to, envelope.message))
        return own

    def _answer_load(self, node: Node, load: Load) -> None:
        votes = tuple(self._readable(node.journal, load))
        if not votes and load.from_slot in node.journal.damaged:
            self.carry_out(node, node.replica.on_damaged([load.from_slot], self.local_s(node.id)))
        log = node.replica.log
        learn = Learn(commit_slot=log.commit_slot, compacted_slot=log.compacted_slot, votes=votes)
        if load.to == node.id:
            self.carry_out(node, node.replica.on_message(node.id, learn, self.local_s(node.id)))
        else:
            self._send(node, [Envelope(load.to, learn)])

    def _readable(self, journal: FakeJournal, load: Load) -> Iterator[tuple[Slot, Vote]]:
        """What fits in one piece of an answer."""
        for slot in range(load.from_slot, min(load.to_slot, load.from_slot + LOAD_SLOTS) + 1):
            if slot not in journal.votes or slot in journal.damaged:
                return
            yield slot, journal.votes[slot]

    def _finish_reads(self, node: Node, out: Effects) -> None:
        for token in out.reads_ready:
            floor, commit_slot = node.read_floors.pop(token), node.replica.log.commit_slot
            assert commit_slot >= floor, f"stale read at node {node.id}: slot {floor} was acknowledged, {commit_slot}"
            self.read_results[token] = "ready"
        for token in out.reads_failed:
            node.read_floors.pop(token)
            self.read_results[token] = "failed"
