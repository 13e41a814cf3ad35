"""An orchestrator that deploys embedded replicas again and again, with their readiness as its only gate (P61).

It restarts them with kept and with fresh disks, grows and shrinks the cluster, moves replicas to new addresses, and
kills some that are not ready yet. After each deploy, the voters must be the listed replicas. Between the deploys,
a replica with another token tries to join, and an ordinary node reboots.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from random import Random

from paxoskv.kv.members import VOTER
from paxoskv.net.wire_error_strings import REMOVED
from paxoskv.node.members import auto_resize_rules
from paxoskv.node.process.joining import JoinRequest, _wait_for_answer
from paxoskv.node.replication.reconfiguration_planner import ADD, PROMOTE, REMOVE, ChangeRequest
from paxoskv.verification.simulator.fault_context import FaultTargets
from paxoskv.verification.simulator.machines.node import SimulatedNode
from paxoskv.verification.simulator.machines.process import Process
from paxoskv.verification.simulator.workloads.restricted_users import OPERATOR
from paxoskv.verification.simulator.world import Violation

SPARE_PORTS = range(6001, 6006)
ORDINARY_PORT = 6010
STRANGER_PORT = 6011
SKIPPED_TO = 1000
"""A node's number is also that of its host, and clients have hosts up to 200. So new nodes come after this one."""
LOOK_S = 0.02
PATIENCE_S = 90.0
NOTICE_S = 2.0
"""A replica without a quorum stops being ready within this time."""
KILLS_SHARE = 0.15
_STOPPED = "the orchestrator has stopped it"


class Machine:
    """The place of one replica. node: its directory, or None if that is empty. listed: its list while it runs.

    peers: the addresses of the members when its node last ran. token: the `cluster_token` that it names.
    is_replica: False for an ordinary node, which uses its list only to join.
    """

    def __init__(
        self, scene: FaultTargets, address: str, node: SimulatedNode | None, token: str = "", is_replica: bool = True
    ) -> None:
        self.address = address
        self.node = node
        self.listed: tuple[str, ...] = ()
        self.peers: set[str] = set()
        self._scene = scene
        self._token = token
        self._is_replica = is_replica
        self._waiter: Process | None = None
        self._told: object = None
        self._directories = 0

    def __repr__(self) -> str:
        server = None if self.node is None else self.node.server
        return f"{self.address}: {server.resizer.why_not_ready() if server else 'no node serves'}"

    @property
    def is_ready(self) -> bool:
        """Whether `ready()` would be true."""
        server = None if self.node is None else self.node.server
        return server is not None and server is self._told and server.resizer.why_not_ready() is None

    @property
    def is_obsolete(self) -> bool:
        """Whether its node has learned that it was removed."""
        return self.node is not None and REMOVED in self.node.retired

    @property
    def is_surplus(self) -> bool:
        """Whether its own list omits it."""
        return self._is_replica and self.address not in self.listed

    def start(self, listed: Collection[str]) -> None:
        """Start the application with a list."""
        self.listed = tuple(listed)
        if self.node is not None and self.node.retired == _STOPPED:
            self.node.retired = ""
            self._scene.cluster.start_again(self.node)

    def kill(self) -> None:
        """End the application and its node at once."""
        self.listed = ()
        self._end_waiter()
        if self.node is not None:
            if self.node.server is not None:
                self.peers = {member.address for member in self.node.server.mesh.handshake.roster.members}
            self.node.kill()
            self.node.retired = self.node.retired or _STOPPED

    def wipe(self) -> None:
        """Delete the directory."""
        self._directories += 1
        if self.node is not None:
            self._scene.cluster.vanish(self.node)
            self.node = None

    def tend(self) -> None:
        """Do what the process of an embedded node does around the server."""
        node = self.node
        if not self.listed or self._waiter is not None:
            return
        if node is None or self.is_obsolete:
            self._waiter = Process(self._scene.world, self._scene.network, OPERATOR, f"newcomer at {self.address}")
            self._waiter.on_exit = self._end_waiter
            self._waiter.start(self._join())
        elif (server := node.server) is not None and node.process is not None and server is not self._told:
            self._told = server
            if self._is_replica:
                listed = {*self.listed, self.address}
                node.process.report(server.resizer.follow, self.address, listed, self.is_surplus, self._token)

    async def _join(self) -> None:
        through = tuple(address for address in self.listed if address != self.address)
        request = JoinRequest(self.address, through, has_lost=True, is_obsolete=self.is_obsolete)
        request = request._replace(is_replica=self._is_replica, token=self._token, is_surplus=self.is_surplus)
        incarnation = f"incarnation-{self.address}-{self._directories}"
        joined = await _wait_for_answer(request._replace(incarnation=incarnation), self._scene.world.tell)
        self.wipe()
        self.node = self._scene.cluster.let_in(self.address, joined)

    def _end_waiter(self, error: BaseException | None = None) -> None:
        if self._waiter is not None:
            self._waiter.die()
            self._waiter = None
        if error is not None:
            self._scene.world.fail("bug", f"the newcomer at {self.address} ended: {error!r}")


class Orchestrator:
    """Deploys while the world runs. Each method returns when its deploy is complete. Raises: Violation."""

    def __init__(self, scene: FaultTargets, rng: Random) -> None:
        self._scene = scene
        self._world = scene.world
        self._rng = rng
        self._running = [Machine(scene, node.config.listen_peer, node) for node in scene.cluster.nodes.values()]
        token = next(iter(scene.cluster.nodes.values())).config.cluster_token
        self._spare = [Machine(scene, f"127.0.0.1:{port}", None, token) for port in SPARE_PORTS]
        self._ordinary = Machine(scene, f"127.0.0.1:{ORDINARY_PORT}", None, is_replica=False)
        self._stranger = Machine(scene, f"127.0.0.1:{STRANGER_PORT}", None, token=f"not {token}")
        self._machines = [*self._running, *self._spare, self._ordinary, self._stranger]
        scene.network.hosts.update(dict.fromkeys((*SPARE_PORTS, ORDINARY_PORT, STRANGER_PORT), OPERATOR))

    def run(self, replacements: int) -> None:
        """Deploy until so many new numbers were given out."""
        cluster, rng = self._scene.cluster, self._rng
        for machine in self._running:
            machine.start(self._addresses)
        self._skip_numbers()
        self._check()
        goal, deploys = len(cluster.disks) + replacements, list[Callable[[bool], None]]()
        kinds = [self._restart, self._resize, self._resize, self._move, self._bar, self._intrude, self._reboot]
        while len(cluster.disks) < goal:
            deploys = deploys or rng.sample(kinds, len(kinds))
            deploy, is_fresh = deploys.pop(), rng.random() < 0.7
            self._world.tell(f"DEPLOY {deploy.__name__[1:]} with {'fresh' if is_fresh else 'kept'} disks")
            deploy(is_fresh)
            self._check()
        for machine in self._spare:
            machine.wipe()

    def _skip_numbers(self) -> None:
        address = f"127.0.0.1:{SPARE_PORTS.stop}"
        self._scene.network.hosts[SPARE_PORTS.stop] = OPERATOR
        self._operate(ChangeRequest(ADD, SKIPPED_TO, address), lambda: address in self._members())
        self._operate(ChangeRequest(REMOVE, SKIPPED_TO), lambda: address not in self._members())

    @property
    def _addresses(self) -> list[str]:
        return [machine.address for machine in self._running]

    # The deploys

    def _restart(self, is_fresh: bool) -> None:
        terms = self._scene.judge.model.electorate.terms
        before = len(terms)
        self._roll(self._running, is_fresh)
        if not is_fresh and len(terms) != before:
            self._world.fail("P61", "a deploy with kept disks and the same list has changed the members")

    def _resize(self, is_fresh: bool) -> None:
        (self._grow if len(self._running) < 5 else self._rng.choice((self._shrink, self._scale_down)))(is_fresh)

    def _grow(self, is_fresh: bool) -> None:
        old, new = list(self._running), [self._take_spare(is_fresh), self._take_spare(is_fresh)]
        if are_new_first := self._rng.random() < 0.5:
            self._launch(*new)
        self._roll(old, is_fresh)
        if not are_new_first:
            self._launch(*new)

    def _shrink(self, is_fresh: bool) -> None:
        """With fresh disks the list has to come first, or three of five directories would be gone."""
        surplus = self._rng.sample(self._running, 2)
        self._running = [machine for machine in self._running if machine not in surplus]
        if is_list_first := is_fresh or self._rng.random() < 0.5:
            self._roll(self._running, is_fresh)
            self._check(*surplus)
        for machine in surplus:
            self._stop(machine)
        if not is_list_first:
            self._roll(self._running, is_fresh=False)
        elif self._rng.random() < 0.7:  # the next deploy follows at once
            self._roll(self._running, is_fresh)
        self._spare += surplus

    def _scale_down(self, is_fresh: bool) -> None:
        """Shrink as a StatefulSet does: all get the shorter list, the highest first, and then the surplus ones stop."""
        everyone = self._running[::-1]
        surplus = everyone[:2]
        del self._running[-2:]
        for machine in everyone:
            self._roll([machine], is_fresh)
        self._check(*surplus)
        for machine in surplus:
            self._stop(machine)
        self._spare += surplus

    def _intrude(self, _: bool) -> None:
        """A replica with another token has one address of this cluster in its list."""
        stranger = self._stranger
        stranger.start([stranger.address, self._rng.choice(self._addresses)])
        if self._wait(lambda: stranger.address in self._members(), auto_resize_rules.GONE_S):
            self._world.fail("P61", "a replica with another token was added")
        stranger.kill()

    def _reboot(self, _: bool) -> None:
        """An operator adds an ordinary node that no list names. It stays a member while it is down."""
        machine = self._ordinary
        machine.start(self._addresses)
        number = self._add(machine)
        machine.kill()
        if self._wait(lambda: machine.address not in self._members(), 2 * auto_resize_rules.GONE_S):
            self._world.fail("P61", "a member that no list has ever named was removed")
        self._operate(ChangeRequest(REMOVE, number), lambda: machine.address not in self._members())
        machine.wipe()

    def _move(self, is_fresh: bool) -> None:
        """Start a replica at a new address before the old one stops."""
        old = self._running.pop(self._rng.randrange(len(self._running)))
        others = list(self._running)
        self._launch(self._take_spare(is_fresh))
        self._stop(old)
        self._roll(others, is_fresh)
        self._spare.append(old)

    def _bar(self, is_fresh: bool) -> None:
        """An operator removes a listed replica. It stays out through a deploy of all, until the operator adds it."""
        barred, *others = self._rng.sample(self._running, len(self._running))
        if len(others) < 3 or barred.node is None:
            return
        self._operate(ChangeRequest(REMOVE, barred.node.node), lambda: barred.is_obsolete)
        barred.kill()
        if is_fresh:
            barred.wipe()
        barred.start(self._addresses)
        self._roll(others, is_fresh)
        if barred.address in self._members():
            self._world.fail("P61", f"the replica at {barred.address} was added again without an operator")
        self._add(barred)

    # Their steps

    def _add(self, machine: Machine) -> int:
        """Make a waiting node a voter, as an operator does. Return its number."""
        self._operate(ChangeRequest(ADD, 0, machine.address), lambda: not machine.is_obsolete and bool(machine.node))
        assert machine.node is not None, "it has joined"
        self._operate(ChangeRequest(PROMOTE, machine.node.node), lambda: machine.is_ready)
        return machine.node.node

    def _take_spare(self, is_fresh: bool) -> Machine:
        machine = self._spare.pop(self._rng.randrange(len(self._spare)))
        if is_fresh or machine.peers.isdisjoint(self._addresses):  # only a former peer tells a node of its removal
            machine.wipe()
        self._running.append(machine)
        return machine

    def _roll(self, machines: list[Machine], is_fresh: bool) -> None:
        for machine in self._rng.sample(machines, len(machines)):
            self._stop(machine)
            if is_emptied := is_fresh and self._can_spare_disk(machine):
                machine.wipe()
            self._launch(machine, is_fresh=is_emptied)

    def _can_spare_disk(self, stopped: Machine) -> bool:
        """Return whether the cluster survives without the disk of a replica that has just stopped.

        A StatefulSet stops a pod even while others are not ready, but it never empties a volume. Whoever does that has
        to see first that the others stay ready, because a stop waits only for a limited time, and not at all during an
        outage. Here the check is made only while a second member is gone, so that the other replacements follow their
        stop at once.
        """
        members = self._members()
        others = [one for one in self._machines if one.address in members and one is not stopped]
        if all(one.listed for one in others):
            return True
        self._wait(lambda: False, NOTICE_S)
        return all(one.is_ready for one in others if one.listed)

    def _launch(self, *machines: Machine, is_fresh: bool = False) -> None:
        """Start replicas, and wait until they are ready. One may be killed on its way."""
        for machine in machines:
            machine.start(self._addresses)
        if self._rng.random() < KILLS_SHARE:
            victim = self._rng.choice(machines)
            self._wait(lambda: victim.is_ready, self._rng.uniform(0.0, 0.5))
            victim.kill()
            if is_fresh and len(self._running) > 2:
                victim.wipe()
            victim.start(self._addresses)
        for machine in machines:
            self._demand(lambda machine=machine: machine.is_ready, "a replica is not ready")  # type: ignore[misc]

    def _stop(self, machine: Machine) -> None:
        node, left = machine.node, list[asyncio.Event]()
        if node is not None and (server := node.server) is not None and node.process is not None:
            node.process.report(lambda: left.append(server.resizer.leave()))
            self._demand(lambda: node.server is not server or any(one.is_set() for one in left), "a stop never ends")
        machine.kill()

    def _operate(self, request: ChangeRequest, is_done: Callable[[], bool]) -> None:
        def ask() -> bool:
            leader = self._scene.leader()
            if leader is not None and leader.server is not None and leader.process is not None:
                leader.process.report(leader.server.changes.request, request, False, lambda outcome: None)
            return self._wait(is_done, 0.5)

        self._demand(ask, f"the operator's {request} fails")

    def _members(self) -> dict[str, int]:
        """Return the part of each address, as the member that is furthest ahead knows it."""
        servers = [machine.node.server for machine in self._machines if machine.node and machine.node.server]
        rosters = [server.mesh.handshake.roster for server in servers]
        newest = max(rosters, key=lambda roster: roster.latest.slot, default=None)
        return {} if newest is None else {member.address: member.part for member in newest.members}

    def _check(self, *unlisted: Machine) -> None:
        """Demand that the members are the replicas that run. One that is unlisted must also stay for a while."""
        machines = [*self._running, *unlisted]
        wanted = {machine.address: VOTER for machine in machines}
        self._demand(lambda: self._members() == wanted and all(one.is_ready for one in machines), f"not {wanted}")
        silenced: set[str] = set()

        def has_changed() -> bool:
            silenced.update(machine.address for machine in unlisted if self._is_silenced(machine))
            return any(address not in silenced for address, _ in self._members().items() ^ wanted.items())

        if unlisted and self._wait(has_changed, 1.5 * auto_resize_rules.GONE_S):
            self._world.fail("P61", f"a member that runs was removed: {self._members()} are left of {wanted}")

    def _is_silenced(self, machine: Machine) -> bool:
        """Return whether a fault keeps the leader from hearing a replica, which may then count as gone."""
        node, leader = machine.node, self._scene.leader()
        if node is None or node.retired:
            return False
        if not node.is_up:
            return True
        return leader is not None and leader is not node and bool(self._scene.network.link(node.node, leader.node).cut)

    def _demand(self, is_so: Callable[[], bool], complaint: str) -> None:
        if not self._wait(is_so, PATIENCE_S):
            started = [machine for machine in self._machines if machine.listed]
            raise Violation("P61", f"after {PATIENCE_S} s: {complaint}; members {self._members()}; {started}")

    def _wait(self, is_so: Callable[[], bool], seconds: float) -> bool:
        end_s = self._world.now + seconds
        while not is_so():
            if self._world.now >= end_s:
                return False
            for machine in self._machines:
                machine.tend()
            self._world.run_until(self._world.now + LOOK_S)
        return True
