"""Faults aimed at elections: candidates that receive old messages, and quorums with damaged records."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from random import Random

from paxoskv.kv import commands
from paxoskv.kv.validation import admit_own
from paxoskv.net.peers import paxos_codec
from paxoskv.node.request_types import Callback, Caller, Waiter
from paxoskv.paxos.messages import Accept, Accepted, Learn, Prepare, PreVote, Promise, TimeoutNow
from paxoskv.paxos.replica import Role
from paxoskv.verification.simulator.fault_context import FaultTargets
from paxoskv.verification.simulator.faults.catalogue import fault
from paxoskv.verification.simulator.faults.disks import flipped
from paxoskv.verification.simulator.machines.links import Link
from paxoskv.verification.simulator.machines.node import SimulatedNode

_PAUSES = 4
_STRANDED_WRITES = 12
_NO_SESSION = 1 << 40
_ACCEPT = paxos_codec.TAGS[Accept]
_ACCEPTED = paxos_codec.TAGS[Accepted]
_PRE_VOTE = paxos_codec.TAGS[PreVote]
_PREPARE = paxos_codec.TAGS[Prepare]
_PROMISE = paxos_codec.TAGS[Promise]
_LEARN = paxos_codec.TAGS[Learn]


@fault(
    "late promises",
    "S3",
    "a leader's links flap, and a rival that it cannot reach receives promises late",
    per_minute=30,
)
def late_promises(scene: FaultTargets, rng: Random) -> None:
    """A promise may be outdated when the rival campaigns again under another ballot (P11, P31).

    Each pause of the leader lets the rival campaign. Each return lets the leader choose values that the rival does not
    know.
    """
    leader = scene.leader()
    if leader is None or any(link.cut for link in scene.network.links(scene.ids)):
        return  # links are cut already, so no node would become leader in between
    rival = rng.choice([node for node in scene.ids if node != leader.node])
    timeout_s = leader.config.election_timeout_s
    period_s = timeout_s * rng.uniform(2.5, 4.0)
    seconds = period_s * _PAUSES + timeout_s
    between = [scene.network.link(leader.node, rival), scene.network.link(rival, leader.node)]
    scene.cut(between, "drop")
    scene.later(seconds, lambda: scene.restore(between))
    towards = [scene.network.link(node, rival) for node in scene.ids if node not in (rival, leader.node)]
    scene.while_it_lasts(towards, seconds, lambda link: _hold_news(link, 1.8 * period_s))
    other = scene.cluster.nodes[rival]  # its machine may be gone for good by then
    for turn in range(_PAUSES):
        scene.later(period_s * turn, lambda: _trade_places(leader, other, timeout_s))


def _hold_news(link: Link, held_s: float) -> None:
    """Promises arrive late, several times.

    Learn is late too, or the rival would know everything. So is PreVote, or another node would become leader.
    """
    late = replace(link.mood, held_tags=(_PRE_VOTE, _PROMISE, _LEARN), held_s=held_s)
    link.mood = replace(late, copied_tags=(_PROMISE,), copied_s=held_s, copies=4)


def _trade_places(leader: SimulatedNode, rival: SimulatedNode, timeout_s: float) -> None:
    """The leader pauses, and the rival is the first to time out."""
    if leader.process is not None:
        leader.process.pause(timeout_s * 1.5)
    if rival.process is not None:
        rival.process.set_clock(ahead_s=timeout_s)


@fault("hasty restart", "P24", "nodes that acknowledged a leader crash and forget that they did", per_minute=15)
def hasty_restart(scene: FaultTargets, rng: Random) -> None:
    """The other nodes do not hear the leader, and ask for consent. A restarted node might grant it at once."""
    leader = scene.leader()
    if leader is None:
        return
    others = [node for node in scene.cluster.nodes.values() if node is not leader]
    rng.shuffle(others)
    witnesses = others[: leader.config.quorums.phase2 - 1]
    ids = {leader.node, *(node.node for node in witnesses)}
    around = [link for link in scene.network.links(scene.ids) if leader.node in (link.frm, link.to)]
    scene.cut([link for link in around if not {link.frm, link.to} <= ids], "drop")
    timeout_s = leader.config.election_timeout_s
    strike_s = timeout_s * rng.uniform(1.5, 2.5)
    scene.later(strike_s, lambda: scene.cut(around, "drop"))
    for node in witnesses:
        scene.later(strike_s, node.kill)
        scene.later(strike_s + 0.001, partial(scene.cluster.start_again, node))
    scene.later(strike_s + timeout_s * rng.uniform(1.0, 4.0), lambda: scene.restore(around))


@fault("overtaken leader", "S5", "a leader is cut off, and returns just as its successor is cut off", per_minute=30)
def overtaken_leader(scene: FaultTargets, rng: Random) -> None:
    """The third leader finds what the first one proposed alone, in slots after those of the second (P26).

    The first leader keeps getting writes, and the second one gets a renewal of all leases.
    """
    first, links = scene.leader(), scene.network.links(scene.ids)
    if first is None or any(link.cut for link in links):
        return
    around_first = [link for link in links if first.node in (link.frm, link.to)]
    scene.cut(around_first, "drop")
    timeout_s, model = first.config.election_timeout_s, scene.judge.model
    for turn in range(_STRANDED_WRITES):
        write = commands.delete(_NO_SESSION, turn + 1, 0, b"k")
        scene.later(turn * timeout_s / _STRANDED_WRITES, partial(_submit, first, write))

    def await_successor(polls_left: int) -> None:
        others = (node for node in scene.cluster.nodes.values() if node is not first)
        second = next((node for node in others if node.replica and node.replica.role is Role.LEADER), None)
        if second is not None:
            _submit(second, commands.keep_alive(list(model.leases.alive)[:9] or [1]))
            scene.later(rng.choice((0.02, 0.05)), partial(swap, second))
        elif polls_left:
            scene.later(timeout_s / 40, partial(await_successor, polls_left - 1))
        else:
            scene.restore(around_first)

    def swap(second: SimulatedNode) -> None:
        around_second = [link for link in links if second.node in (link.frm, link.to)]
        scene.restore(around_first)
        scene.cut(around_second, "drop")
        scene.later(3 * timeout_s, partial(scene.restore, around_second))

    await_successor(160)


def _submit(at: SimulatedNode, command: bytes) -> None:
    """Hand a command to a node if it leads, as a client that ignores the answer."""
    if at.process is not None and at.server is not None:
        replica, proposals = at.replica, at.server.service.proposals

        def submit() -> None:
            if replica is not None and replica.role is Role.LEADER:
                proposals.submit(admit_own(command), Waiter(Callback(_ignore)))

        at.process.report(submit)


@fault("transfers", "P37", "several leadership transfers are requested in a row", per_minute=30)
def transfers(scene: FaultTargets, rng: Random) -> None:
    """Whatever the outcome, writes continue and no read is stale (P24).

    Sometimes votes reach the leader late, so that it transfers leadership while slots are open. Sometimes its
    announcement arrives only after it has given up the transfer, and relies on a new lease. Sometimes the
    successor still lacks the last write.
    """
    leader = scene.leader()
    if leader is not None and rng.random() < 0.4:
        towards = [scene.network.link(node, leader.node) for node in scene.ids if node != leader.node]
        scene.while_it_lasts(towards, 1.0, lambda link: _hold(link, _ACCEPTED, 2 * leader.config.heartbeat_s))
    for _ in range(rng.randrange(1, 5)):
        at, successor = scene.cluster.nodes[rng.choice(scene.ids)], rng.choice(scene.ids)
        scene.later(rng.choice((0.0, 0.01, 0.1, 0.5)), partial(_want, at, successor))
    if leader is not None and leader.config.lease_reads and rng.random() < 0.5:
        away = [scene.network.link(leader.node, node) for node in scene.ids if node != leader.node]
        scene.while_it_lasts(away, 1.0, lambda link: _hold(link, paxos_codec.TAGS[TimeoutNow], leader.config.lease_s))
    if leader is not None and successor != leader.node and rng.random() < 0.2:
        behind = scene.network.link(leader.node, successor)
        scene.while_it_lasts([behind], 1.0, lambda link: _hold(link, _ACCEPT, 2 * leader.config.heartbeat_s))
        _submit(leader, commands.delete(_NO_SESSION, 1, 0, b"k"))
        _want(leader, successor)


def _hold(link: Link, tag: int, held_s: float) -> None:
    link.mood = replace(link.mood, held_tags=(tag,), held_s=held_s)


def _want(at: SimulatedNode, successor: int) -> None:
    if at.process is not None and at.server is not None:
        at.process.report(at.server.service.transfers.request, successor, _ignore)


@fault("finish upgrade", "P35", "an operator finishes the upgrade", per_minute=10)
def finish_upgrade(scene: FaultTargets, rng: Random) -> None:
    """All nodes change their behavior at the same slot, whatever happens to the leader meanwhile."""
    leader = scene.leader()
    if leader is not None and leader.process is not None and leader.server is not None:
        leader.process.report(leader.server.api.admin.finish_upgrade, Caller("an operator", "root"), False, _ignore)


def _ignore(*answer: object) -> None:
    """Drop the answer to a request."""


@fault("rotten votes", "S12", "all nodes die, votes in open slots rot, and a sound node comes back late", per_minute=8)
def rotten_votes(scene: FaultTargets, rng: Random) -> None:
    """A quorum restarts. It is reliable for every slot but one, until the late node is back (P5, P13).

    The candidate waits for that node, and meanwhile receives all messages of phase 1 twice (P12).
    """
    nodes = list(scene.cluster.nodes.values())
    rng.shuffle(nodes)
    for node in nodes:
        node.kill()
    sound = [node for node in nodes if not _rot_open_vote(scene, node, rng)]
    for node in nodes:
        late_s = rng.choice((0.5, 2.0, 4.0)) if node in sound[:1] else 0.01
        scene.later(late_s, partial(scene.cluster.start_again, node))
    scene.while_it_lasts(scene.network.links(scene.ids), 4.0, _repeat_phase_1)


def _rot_open_vote(scene: FaultTargets, node: SimulatedNode, rng: Random) -> bool:
    """Damage the vote of a node in its newest slot, unless that is known to be chosen; return whether it was done."""
    if not scene.may_ruin(node, rng):
        return False
    database = node.disk.database
    row = database.execute("SELECT slot, value FROM votes ORDER BY slot DESC LIMIT 1").fetchone()
    if row is None or row[0] <= scene.durable_commit(node):
        return False
    database.execute("UPDATE votes SET value = ? WHERE slot = ?", (flipped(row[1], rng), row[0]))
    node.disk.ruined = f"a bit of the vote in slot {row[0]} has flipped"
    return True


def _repeat_phase_1(link: Link) -> None:
    link.mood = replace(link.mood, copied_tags=(_PREPARE, _PROMISE), copied_s=0.05)
