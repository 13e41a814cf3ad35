"""Two leaders at a time, of the current members and of former ones. See `plans.changing_members` for the plans."""

from __future__ import annotations

from dataclasses import replace
from random import Random

from paxoskv.net.peers import paxos_codec
from paxoskv.paxos.ballot import NodeId
from paxoskv.paxos.messages import Accept, Prepare
from paxoskv.verification.simulator.fault_context import FaultTargets
from paxoskv.verification.simulator.faults.catalogue import fault
from paxoskv.verification.simulator.faults.members import propose
from paxoskv.verification.simulator.machines.links import Link
from paxoskv.verification.simulator.machines.node import SimulatedNode
from paxoskv.verification.simulator.plans.changing_members import RIVAL_NODES, RIVALS

_LOOK_S = 0.005
_ACCEPT = paxos_codec.TAGS[Accept]
_PREPARE = paxos_codec.TAGS[Prepare]


@fault(RIVALS, "S37 P17 P24", "after a membership change, former members that missed it elect a second leader")
def rivals(scene: FaultTargets, rng: Random) -> None:
    """Two nodes lead different members, and some of the new members hear both.

    Three members change to a new three: their leader, one of the other two, and a third node. The two former followers
    do not learn that the last slot of the former members is chosen, so they may elect one of themselves.
    """
    leader, is_whole = scene.leader(), not any(link.cut for link in scene.network.links(scene.ids))
    if leader is None or leader.replica is None or not is_whole or len(scene.ids) < RIVAL_NODES:
        return
    former = [node for node in leader.replica.members if node != leader.node]
    others = [node for node in scene.ids if node not in leader.replica.members]
    if len(former) != 2 or not others:
        rest = [node for node in scene.ids if node != leader.node]
        propose(scene, leader, [leader.node, *rng.sample(rest, 2)], 0)
        return
    rival, third = rng.choice(former), rng.choice(others)
    if propose(scene, leader, [leader.node, rival, third], 0):
        scene.judge.model.electorate.on_over = _Parting(scene, rng, leader, former, rival, third).begin


class _Parting:
    """From the last slot of the former members on, the two former followers hear only each other.

    leader: of the current members, which also include `rival` and `third`. former: `rival` and one more node.
    """

    def __init__(
        self,
        scene: FaultTargets,
        rng: Random,
        leader: SimulatedNode,
        former: list[NodeId],
        rival: NodeId,
        third: NodeId,
    ) -> None:
        self._scene = scene
        self._rng = rng
        self._leader = leader
        self._former = former
        self._rival = rival
        self._third = third
        self._timeout_s = leader.config.election_timeout_s
        self._vanish = rng.random() < 0.3

    def begin(self) -> None:
        """Cut them off, and wait until they have a leader. The others hear its heartbeats before anything else."""
        scene, network = self._scene, self._scene.network
        if not scene.anything_goes or not {self._leader.node, self._third, *self._former} <= {*scene.ids}:
            return
        links = [link for link in network.links(scene.ids) if (link.frm in self._former) != (link.to in self._former)]
        unheard = [link for link in links if link.to in self._former or link.to == self._leader.node]
        scene.cut(unheard, "drop")
        scene.later(4 * self._timeout_s, lambda: scene.restore(unheard))
        scene.while_it_lasts([link for link in links if link not in unheard], 4 * self._timeout_s, self._hold_up)
        self._look()

    def _hold_up(self, link: Link) -> None:
        """Delay proposals. Prepare is either delayed too, or repeated many times."""
        late = replace(link.mood, held_tags=(_ACCEPT,), held_s=2 * self._timeout_s)
        if self._vanish:
            link.mood = replace(late, held_tags=(_ACCEPT, _PREPARE))
        else:
            link.mood = replace(late, copied_tags=(_PREPARE,), copied_s=0.65 * self._timeout_s, copies=8)

    def _look(self) -> None:
        rival = self._scene.cluster.nodes.get(self._rival)
        if rival is None or not self._scene.network.link(self._leader.node, self._rival).cut:
            return  # the fault has ended
        if rival.replica is not None and (rival.replica._leader or rival.replica.is_renewing):
            go_on = self._let_vanish if self._vanish else self._trade_places
            self._scene.later(self._rng.uniform(0.1, 0.6) * self._timeout_s, go_on)
        else:
            self._scene.later(_LOOK_S, self._look)

    def _trade_places(self) -> None:
        """From now on the third node hears the rival instead of its leader."""
        network = self._scene.network
        parted = [network.link(self._leader.node, self._third), network.link(self._third, self._leader.node)]
        self._scene.cut(parted, "drop")
        self._scene.restore([network.link(self._third, self._rival)])
        self._scene.later(self._rng.choice((0.5, 1.0, 4.0)) * self._timeout_s, lambda: self._scene.restore(parted))

    def _let_vanish(self) -> None:
        """Remove the machines of the former followers for good, if the other members know all earlier slots."""
        nodes, electorate = self._scene.cluster.nodes, self._scene.judge.model.electorate
        left = [nodes[node] for node in (self._leader.node, self._third) if node in nodes]
        known = [node for node in left if self._scene.durable_commit(node) >= electorate.newest_slot - 1]
        if len(known) == 2 and not electorate.may_change:
            for node in self._former:
                self._scene.cluster.vanish(nodes[node])
