"""One node of the simulated cluster: the production server on a simulated process and disk, across restarts."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING, Any, cast

from paxoskv.internal.time_budget import LoopScheduler
from paxoskv.kv.commands import BadBatch
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.replies import Reply
from paxoskv.kv.snapshots.snapshot import SnapshotLoader
from paxoskv.kv.state_machine import Machine
from paxoskv.kv.validation import Decoded
from paxoskv.net.dialling import Dialler
from paxoskv.net.peers.handshake import RosterSnapshot
from paxoskv.node.config import NodeConfig
from paxoskv.node.peers.split_brain_detection import Outranked
from paxoskv.node.process.joining import JoinRequest, _wait_for_answer
from paxoskv.node.runtime.exits import BUG, OK, USAGE, NodeFailure, as_failure
from paxoskv.node.runtime.supervisor import Supervisor
from paxoskv.node.server import Node, Recovered, Runtime, recover, replica_arguments
from paxoskv.paxos.ballot import Ballot, NodeId, Slot, Value
from paxoskv.paxos.effects import Effects
from paxoskv.paxos.log import Log
from paxoskv.paxos.messages import Message
from paxoskv.paxos.replica import Replica, Settings
from paxoskv.storage.checkpoints import Checkpoints
from paxoskv.storage.errors import StorageError
from paxoskv.storage.journal import Journal
from paxoskv.storage.sqlite_connection import Connection
from paxoskv.verification.simulator.machines.disk import Disk, SimulatedBallast, SimulatedFolder
from paxoskv.verification.simulator.machines.network import Network
from paxoskv.verification.simulator.machines.process import Process
from paxoskv.verification.simulator.world import World

if TYPE_CHECKING:
    import socket

    import aiosqlite

DIRECTORY = Path("/simulated")
KILLED = -9


class SimulatedDialler(Dialler):
    """Connects over the simulated network, which has neither names nor TLS."""

    async def connect(self, make: Callable[[], asyncio.Protocol], answer_s: float = 0.0) -> None:
        """Connect, or time out."""
        await self.step(
            "it does not answer", asyncio.get_running_loop().create_connection(make, self.host, self.port), answer_s
        )


class SimulatedNode:
    """A node number, its disk, and the process that runs it now, if one does.

    life: how many processes it has had. exit_code: of the last one that ended, KILLED if it did not end by itself.
    joined: the member list that a node received when it joined; None for a founding member.
    listed: the addresses at which it looks for rivals from its next start on, as an embedded replica does.
    retired: why it is never started again, "" if it may be.
    replica, machine, server: of the current process, None while it starts.
    """

    def __init__(
        self, world: World, network: Network, config: NodeConfig, disk: Disk, watcher: Watcher, turn_s: float
    ) -> None:
        self.config = config
        self.node = config.node
        self.disk = disk
        self.life = 0
        self.exit_code = OK
        self.exit_reason = ""
        self.retired = ""
        self.joined: RosterSnapshot | None = None
        self.listed: tuple[str, ...] = ()
        self.process: Process | None = None
        self.replica: WatchedReplica | None = None
        self.machine: WatchedMachine | None = None
        self.server: Node | None = None
        self.on_exit: Callable[[SimulatedNode], None] | None = None
        self.on_recovered: Callable[[SimulatedNode, Journal], None] | None = None
        self.on_life: Callable[[int, str, bool], None] | None = None
        self.clock_rate = 1.0
        self._world = world
        self._network = network
        self._watcher = watcher
        self._turn_s = turn_s
        self._stop: asyncio.Event | None = None

    @property
    def is_up(self) -> bool:
        """Whether a process runs, serving or still starting."""
        return self.process is not None

    def start(self) -> None:
        """Start a new process."""
        assert self.process is None, f"node {self.node} runs already"
        self.life += 1
        self._network.off.discard(self.node)
        name = f"node {self.node} life {self.life}"
        self._tell_life(f"{name} begins", is_up=True)
        self.process = process = Process(self._world, self._network, self.node, name, turn_s=self._turn_s)
        process.clock.set(rate=self.clock_rate)
        process.on_exit = self._on_exit
        process.start(self._main(process))

    def kill(self, reset: bool = True) -> None:
        """End the process at once (SIGKILL). Without `reset` the machine loses power, and sends no resets."""
        process = self.process
        if process is None:
            return
        self._tell_life(f"{process.name} is killed{'' if reset else ' with its machine'}", is_up=False)
        self.exit_code, self.exit_reason = KILLED, "killed"
        if not reset:
            self._network.off.add(self.node)
        self._forget(process, reset)

    @property
    def waits_to_join(self) -> bool:
        """Whether the node was added, and no member has answered its request to join yet."""
        return self.config.has_joined and self.joined is None

    def terminate(self) -> None:
        """Ask the process to shut down (SIGTERM)."""
        if self.process is not None and self._stop is not None:
            self.process.report(self._stop.set)

    def _tell_life(self, line: str, is_up: bool) -> None:
        """Report that a process of this node starts or ends."""
        self._world.tell(line)
        if self.on_life is not None:
            self.on_life(self.node, line, is_up)

    def _forget(self, process: Process, reset: bool) -> None:
        process.die(reset)
        self.process = self.replica = self.machine = self.server = self._stop = None
        self.disk.lose_power()

    async def _main(self, process: Process) -> None:
        """Do what `paxoskv.node.server.serve` does, with simulated parts. Raises: NodeFailure, StorageError."""
        loop = asyncio.get_running_loop()
        supervisor = Supervisor()
        loop.set_exception_handler(supervisor.on_loop_error)
        config = self.config
        if self.waits_to_join:
            through = tuple(config.join.split(","))
            request = JoinRequest(config.listen_peer, through, self.node, incarnation=self.disk.identity.incarnation)
            joined = await _wait_for_answer(request, self._world.tell)
            assert joined is not None, "it had no directory that could come back"
            self.joined = joined.roster
        connection = Connection(DIRECTORY, cast("aiosqlite.Connection", self.disk.connect(process)))
        journal = await Journal.attach(DIRECTORY, connection, config.cluster_id, config.node, may_skim=True)
        if self.on_recovered is not None:
            self.on_recovered(self, journal)
        journal.ballast = SimulatedBallast(self.disk)
        await journal._begin()
        checkpoints = Checkpoints(SimulatedFolder(self.disk, process))
        new = partial(WatchedMachine, config.kv_limits, config.node, self._watcher)
        machine = cast(WatchedMachine, await recover(config, journal, checkpoints, new))
        rng = Random(f"{self._world.seed}/node {self.node}/{self.life}")
        replica = WatchedReplica(*replica_arguments(config, journal), rng, loop.time(), self._watcher)
        stop = asyncio.Event()
        runtime = Runtime(supervisor, LoopScheduler(loop, loop.time), loop.time, process.name, dialler=SimulatedDialler)
        server = Node(config, Recovered(journal, checkpoints, machine, replica, self.joined), runtime)
        server.status.gauges["journal_bytes"] = lambda: 0  # there is no file
        if self.listed:
            server.lookout.follow(config.listen_peer, self.listed)
        await server.start(_socket(config.listen_client), _socket(config.listen_peer))
        self.replica, self.machine, self.server, self._stop = replica, machine, server, stop
        await supervisor.wait(stop)
        await server.retire()
        await server.close()
        await journal.close()

    def _on_exit(self, error: BaseException | None) -> None:
        """The process has ended by itself."""
        process = self.process
        assert process is not None, f"node {self.node} ended without a process"
        self.exit_code, self.exit_reason = exit_code(error), str(error or "")
        self._tell_life(f"{process.name} ends with code {self.exit_code} {self.exit_reason}", is_up=False)
        # All run the same version, so that each can read what the others wrote.
        if self.exit_code in (BUG, USAGE) and not isinstance(error, Outranked):
            self._world.fail("bug", f"{process.name} ended: {describe(error)}")
        self._forget(process, reset=True)
        if self.on_exit is not None:
            self.on_exit(self)


def exit_code(error: BaseException | None) -> int:
    """Return the exit code that a node's process ends with."""
    if isinstance(error, StorageError | BadBatch):
        error = as_failure(error)
    if isinstance(error, NodeFailure):
        return error.code
    return OK if error is None else BUG


def describe(error: BaseException | None) -> str:
    """Return an error with its origin, and where in the code it was raised."""
    while error is not None and error.__cause__ is not None:
        error = error.__cause__
    traceback, places = error.__traceback__ if error else None, []
    while traceback is not None:
        code = traceback.tb_frame.f_code
        places.append(f"{Path(code.co_filename).name}:{traceback.tb_lineno} {code.co_name}")
        traceback = traceback.tb_next
    return f"{type(error).__name__}: {error} [{' < '.join(reversed(places[-6:]))}]"


def _socket(address: str) -> socket.socket:
    """Stand in for a bound socket. The simulated loop needs only the port."""
    return cast("socket.socket", int(address.rpartition(":")[2]))


# The production core and state machine, with hooks for the checks


class Watcher:
    """Sees everything that enters and leaves a core, and must change nothing. This base class ignores it all."""

    def on_message(self, replica: Replica, sender: NodeId, message: Message) -> None:
        """A message is about to be handled."""

    def on_read(self, replica: Replica, token: int) -> None:
        """A linearizable read begins."""

    def on_step(self, replica: Replica, out: Effects, now: float) -> None:
        """A step is over; this is what it asks for. now: of the replica's clock."""

    def on_tick(self, replica: Replica, now: float) -> None:
        """The step of the timer is over."""

    def on_applied(self, node: NodeId, slot: Slot, value: Value, replies: list[Reply], machine: Machine) -> None:
        """A machine has applied a slot, for the first time or after a restart."""

    def on_state(self, node: NodeId, machine: Machine) -> None:
        """A machine has begun with the whole state at a slot."""

    def on_trimmed(self, node: NodeId, machine: Machine) -> None:
        """A machine may have dropped some history between two slots."""

    def on_lease_asked(self, replica: Replica, holds: bool) -> None:
        """A node has asked whether it may answer a read under a lease."""


class WatchedReplica(Replica):
    """A replica whose every step is shown to a watcher."""

    def __init__(
        self, settings: Settings, log: Log, promised: Ballot, rng: Random, now: float, watcher: Watcher
    ) -> None:
        self._watcher = watcher
        super().__init__(settings, log, promised, rng, now)

    def on_message(self, sender: NodeId, message: Message, now: float) -> Effects:
        self._watcher.on_message(self, sender, message)
        return super().on_message(sender, message, now)

    def on_timer(self, now: float) -> Effects:
        out = super().on_timer(now)
        self._watcher.on_tick(self, now)
        return out

    def read(self, token: int, now: float) -> Effects:
        self._watcher.on_read(self, token)
        return super().read(token, now)

    def has_lease(self, now: float) -> bool:
        holds = super().has_lease(now)
        self._watcher.on_lease_asked(self, holds)
        return holds

    def _finish(self, now: float, out: Effects) -> Effects:
        """Every step ends here."""
        out = super()._finish(now, out)
        self._watcher.on_step(self, out, now)
        return out


class WatchedMachine(Machine):
    """A state machine whose every slot is shown to a watcher.

    work: lets a slot with commands take time. It is given the function that long work has to call.
    """

    __slots__ = ("_node", "_watcher", "work")

    def __init__(self, limits: KvLimits, node: NodeId, watcher: Watcher) -> None:
        super().__init__(limits)
        self.work: Callable[[Callable[[], None]], None] | None = None
        self._node = node
        self._watcher = watcher

    def loaded(self, loading: SnapshotLoader) -> None:
        super().loaded(loading)
        self._watcher.on_state(self._node, self)

    def free_memory(self, needed: int) -> None:
        super().free_memory(needed)
        self._watcher.on_trimmed(self._node, self)

    def adopt(self, other: Machine) -> None:
        super().adopt(other)
        self._watcher.on_state(self._node, self)

    def apply(
        self, slot: int, value: bytes, decoded: Decoded | None = None, pulse: Callable[[], None] | None = None
    ) -> list[Any]:
        replies = super().apply(slot, value, decoded, pulse)
        self._watcher.on_applied(self._node, slot, value, replies, self)
        if self.work is not None and pulse is not None and replies:
            self.work(pulse)
        return replies
