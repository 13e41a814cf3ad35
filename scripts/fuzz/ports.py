"""Targets that are ports: whole nodes in this process, their connections fed with frames of noise."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator, Sequence

from paxoskv.kv.commands import BadBatch
from paxoskv.node.runtime.exits import NodeFailure
from paxoskv.paxos.ballot import Ballot
from paxoskv.paxos.replica import Replica
from paxoskv.verification.simulator.machines.cluster import CLIENT_PORT, PEER_PORT
from scripts.fuzz import samples
from scripts.fuzz.nodes import Connection, Nodes, running
from scripts.fuzz.noise import Noise, Tree
from scripts.fuzz.target import REFUSED, STOPPED, TAKEN, Finding, Tally, Target, shown

FRAMES_PER_CONNECTION = 100
SAMPLES_KEPT = 20
"""Frames made from the same samples before new ones are drawn."""


def client_port(noise: Noise, inputs: int, tally: Tally) -> None:
    """Send noise to the client port of a single node. The node must not stop."""
    done = tally.inputs + inputs
    with running(1, noise.rng.getrandbits(32)) as nodes:
        while tally.inputs < done and nodes.failure is None:
            connection, valid = Connection(nodes, nodes.started[0], CLIENT_PORT), [samples.HELLO]
            if noise.rng.random() < 0.9:
                connection.greet(samples.HELLO)
                valid = samples.requests(noise.rng)
            _send_noise(nodes, connection, noise, itertools.repeat(valid, done - tally.inputs), tally)
            connection.pipe.payloads()
    if nodes.failure is not None:
        raise Finding(f"a client stopped the node: {nodes.failure!r}") from nodes.failure


def peer_port(noise: Noise, inputs: int, tally: Tally) -> None:
    """Send noise to nodes 1 and 3 as node 2. They continue, or stop on purpose because a message was forged."""
    done = tally.inputs + inputs
    while tally.inputs < done:
        with running(3, noise.rng.getrandbits(32)) as nodes:
            while tally.inputs < done and nodes.failure is None:
                _play_node_2(nodes, noise, done - tally.inputs, tally)
        _check_failure(nodes, "an earlier frame")


def _play_node_2(nodes: Nodes, noise: Noise, frames_max: int, tally: Tally) -> None:
    """Act as node 2 for one connection."""
    node = noise.rng.choice(nodes.started)
    assert node.server is not None
    assert node.replica is not None
    seq = max(samples.SEQ, node.server.mesh.handshake.memory.seen(samples.PEER))
    connection, hellos = Connection(nodes, node, PEER_PORT), samples.hellos(node.node, seq, node.config.cluster_id)
    valid: Iterable[Sequence[Tree]] = itertools.repeat(hellos)
    if noise.rng.random() < 0.9:
        connection.greet(hellos[0])
        valid = _words_of_node_2(node.replica, noise)
    _send_noise(nodes, connection, noise, itertools.islice(valid, frames_max), tally)


def _words_of_node_2(replica: Replica, noise: Noise) -> Iterator[Sequence[Tree]]:
    """Yield plausible messages of node 2: about the next slots, in its last ballot or one just above all promises."""
    while True:
        round_ = replica.promised.round + (replica.promised.node != samples.PEER)
        slot = replica.log.commit_slot + noise.rng.randrange(1, 3)
        yield from itertools.repeat(samples.peer_payloads(noise.rng, Ballot(round_, samples.PEER), slot), SAMPLES_KEPT)


def _send_noise(
    nodes: Nodes, connection: Connection, noise: Noise, valid: Iterable[Sequence[Tree]], tally: Tally
) -> None:
    """Send one mutated frame for each list of valid payloads, until the node closes the connection or stops."""
    for payloads in itertools.islice(valid, FRAMES_PER_CONNECTION):
        framed = noise.frame(noise.payload(noise.rng.choice(payloads)))
        connection.send(*noise.pieces(framed))
        _check_failure(nodes, framed)
        outcome = STOPPED if nodes.failure else REFUSED if connection.pipe.is_closed else TAKEN
        tally.count(outcome)
        if outcome != TAKEN:
            break
    connection.close()


def _check_failure(nodes: Nodes, cause: object) -> None:
    """Raises: Finding, if a node has stopped, and not on purpose."""
    error = nodes.failure
    if error is not None and not isinstance(error, AssertionError | BadBatch | NodeFailure):
        raise Finding(f"{type(error).__name__}: {error}, out of {shown(cause)}") from error


PORTS = (Target("client-port", 500, client_port), Target("peer-port", 500, peer_port))
