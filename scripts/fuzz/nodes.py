"""The simulator's nodes, with connections whose bytes the fuzzer chooses."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

from paxoskv.kv import commands
from paxoskv.net import protocol
from paxoskv.net.frames import frame
from paxoskv.node.config import NodeConfig
from paxoskv.paxos.settings import Role
from paxoskv.verification.simulator.machines.cluster import CLIENT_PORT, PEER_PORT, Cluster
from paxoskv.verification.simulator.machines.links import LinkFaults
from paxoskv.verification.simulator.machines.network import Network
from paxoskv.verification.simulator.machines.node import DIRECTORY, SimulatedNode, Watcher
from paxoskv.verification.simulator.plans import knobs
from paxoskv.verification.simulator.tracing import trace
from paxoskv.verification.simulator.tracing.rare_events import Marks
from paxoskv.verification.simulator.world import World
from scripts.fuzz import samples
from scripts.fuzz.noise import Tree, packed
from scripts.fuzz.pipe import Pipe
from scripts.fuzz.target import Finding

PATIENCE_S = 10.0
"""A client has to be served within this simulated time, which is enough for many elections."""
ANSWER_TURNS = 400

# Small limits are reached often. A small SLOT_AHEAD_MAX also keeps the gap below a forged vote quick to fill.
_KNOBS = {"paxoskv.paxos.log.SLOT_AHEAD_MAX": 32, "paxoskv.paxos.message_validation.SLOT_AHEAD_MAX": 32}
_SETTINGS: dict[str, Any] = {
    "watches_max": 64,
    "watches_per_connection_max": 16,
    "bytes_in_flight_max": 4 << 20,
    "connections_max": 64,
    "requests_in_flight_max": 64,
}


@contextmanager
def running(size: int, seed: int) -> Iterator[Nodes]:
    """Run a cluster without node 2, whose part the fuzzer may play.

    Raises: Finding, unless a client is served before and after the block, or a node has stopped.
    """
    world, marks = World(seed), Marks()
    members = {node: f"127.0.0.1:{PEER_PORT + node}" for node in range(1, size + 1)}
    configs = [NodeConfig(node=node, directory=DIRECTORY, cluster=members, **_SETTINGS) for node in members]
    cluster = Cluster(world, Network(world, LinkFaults(), 1 << 20, marks), configs, Watcher(), marks, turn_s=0.0)
    with ExitStack() as stack:
        stack.enter_context(knobs.turned(_KNOBS, {}, world))
        stack.enter_context(trace.kept(world, marks))  # raises the errors that a real node would only log
        stack.callback(cluster.close)
        nodes = Nodes(cluster)
        nodes.serve_a_client(b"before")
        yield nodes
        nodes.serve_a_client(b"after")


class Nodes:
    """started: the nodes that run. failure: the error that has ended one of them, if any."""

    def __init__(self, cluster: Cluster) -> None:
        self.started = [node for node in cluster.nodes.values() if node.node != samples.PEER]
        self.failure: BaseException | None = None
        self._world = cluster.world
        for node in self.started:
            node.start()
            assert node.process is not None
            node.process.on_exit = self._on_exit

    def turn(self, seconds: float = 0.001) -> None:
        """Let simulated time pass."""
        self._world.run_until(self._world.now + seconds)
        for node in self.started:
            if node.replica is not None and node.replica.log_conflict:  # it has stopped on purpose, but does not exit
                self._on_exit(AssertionError(node.replica.log_conflict))

    def serve_a_client(self, value: bytes) -> None:
        """Write a value at the leader and read it back, unless a node stops meanwhile. Raises: Finding."""
        deadline_s = self._world.now + PATIENCE_S
        while self.failure is None and not any(self._serves(node, value) for node in self.started):
            if self._world.now > deadline_s:
                states = [node.replica and f"{node.replica.role.value} {node.replica.ballot}" for node in self.started]
                raise Finding(f"no client was served within {PATIENCE_S} s; nodes: {states}")
            self.turn(0.01)

    def _serves(self, node: SimulatedNode, value: bytes) -> bool:
        if node.replica is None or node.replica.role is not Role.LEADER:
            return False
        connection = Connection(self, node, CLIENT_PORT)
        try:
            connection.greet(samples.HELLO)
            session = connection.ask((protocol.WRITE, 1, commands.open_session()))[3][3]
            connection.ask((protocol.WRITE, 2, commands.put(session, 1, 0, b"sound", value)))
            got = connection.ask((protocol.GET, 3, protocol.LINEARIZABLE, b"sound"))
        except _Unserved:
            return False
        finally:
            connection.close()
        if got[5][0] != value:
            raise Finding(f"a client wrote {value!r} and read {got}")
        return True

    def _on_exit(self, error: BaseException | None) -> None:
        self.failure = self.failure or (error and error.__cause__) or error


class _Unserved(Exception):
    """The node did not answer, or refused."""


class Connection:
    """A connection to a node. port: CLIENT_PORT or PEER_PORT."""

    def __init__(self, nodes: Nodes, node: SimulatedNode, port: int) -> None:
        assert node.process is not None
        self.pipe = Pipe()
        self._nodes = nodes
        self._process = node.process
        server = node.process.network.servers[port + node.node]
        self._process.report(lambda: self.pipe.connect(server.factory()))

    def send(self, *pieces: bytes) -> None:
        """Deliver bytes, and let the node handle them."""
        for piece in pieces:
            self._process.report(self.pipe.feed, piece)
        self._nodes.turn()

    def greet(self, hello: Tree) -> None:
        """Send a hello, and wait until the node has answered it or closed the connection."""
        self.send(frame(packed(hello)))
        while not (self.pipe.written or self.pipe.is_closed or self._nodes.failure):
            self._nodes.turn()

    def ask(self, request: Tree) -> tuple[Any, ...]:
        """Send a request and return its answer. Raises: _Unserved."""
        self.send(frame(packed(request)))
        for _ in range(ANSWER_TURNS):
            for answer in self.pipe.payloads():
                if answer[:2] == (request[1], protocol.OK):
                    return answer
            self._nodes.turn()
        raise _Unserved

    def close(self) -> None:
        """End the connection."""
        self._process.report(self.pipe.abort)
        self._nodes.turn()
