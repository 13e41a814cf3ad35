"""Members in any states. Their statuses are made of the functions that real nodes use."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from typing import Any

import pytest

from paxoskv.diagnosis import survey
from paxoskv.diagnosis.problems import Problem, problems
from paxoskv.diagnosis.survey import REFUSED, Survey, answered, silent
from paxoskv.node.members.fault_tolerance import failure_tolerance, gaps
from paxoskv.paxos.quorum import Quorums

WELL, DEAD, CUT_OFF, FULL = "well", "dead", "cut off", "full disk"


def endpoint(node: int) -> str:
    """Where clients reach a node."""
    return f"10.0.0.{node}:7300"


@dataclass
class World:
    """Voters 1 to 3, or others, each with its state. former: removed, with the same. known: endpoints that are told."""

    voters: dict[int, str]
    learners: dict[int, str] = field(default_factory=dict)
    former: dict[int, str] = field(default_factory=dict)
    apart: Collection[tuple[int, int]] = ()
    forgotten: Collection[int] = ()
    changed: dict[int, dict[str, Any]] = field(default_factory=dict)  # fields that replace those of a node's status

    @property
    def members(self) -> dict[int, str]:
        """Everybody who belongs to the cluster."""
        return self.voters | self.learners

    def sees(self, one: int, other: int) -> bool:
        """Whether round trips between two nodes work."""
        pair = {self.members.get(one), self.members.get(other)}
        return one == other or (pair <= {WELL, FULL} and not {(one, other), (other, one)} & set(self.apart))

    @property
    def quorums(self) -> Quorums:
        """Who decides."""
        return Quorums.of(self.voters)

    @property
    def leader(self) -> int:
        """The first one that could lead, 0 if nobody can."""
        for node, state in self.voters.items():
            if state == WELL and sum(self.sees(node, other) for other in self.voters) >= self.quorums.phase2:
                return node
        return 0

    def status(self, node: int) -> dict[str, Any]:
        """Return what a node tells."""
        sight = {
            one: {other for other in self.voters if other != one and self.sees(one, other)} if state == WELL else set()
            for one, state in self.voters.items()
        }
        leads = node == self.leader
        follows = self.leader if self.leader and self.sees(node, self.leader) else 0
        seats = [self._seat(node, other) for other in self.members]
        return {
            "node": node,
            "cluster": "c1",
            "role": "leader" if leads else "follower",
            "leader": follows,
            "ballot": (4, 1),
            "commit_slot": 9,
            "applied_slot": 9,
            "digest": "d",
            "phase2_quorum": 2,
            "members": seats,
            "members_slot": 5,
            "gaps": gaps(self.voters, sight),
            "healthy": self.members[node] != FULL,
            "error": "disk full" if self.members[node] == FULL else None,
            "failure_tolerance": failure_tolerance(self.quorums, sight),
            "failure_tolerance_max": len(self.voters) - self.quorums.phase2,
        }

    def _seat(self, node: int, other: int) -> dict[str, Any]:
        return {
            "node": other,
            "part": "voter" if other in self.voters else "learner",
            "address": f"10.0.0.{other}:7400",
            "endpoint": "" if other in self.forgotten else endpoint(other),
            "behind": 0 if self.sees(node, other) else None,
        }

    def answer(self, where: str) -> dict[str, Any]:
        """Return the row of the node at an endpoint."""
        node = next((node for node in self.members | self.former if endpoint(node) == where), 0)
        if (self.members | self.former).get(node, DEAD) == DEAD:
            return silent(where, "connection refused", REFUSED)
        if node in self.former:  # cut off when it was removed: it still believes in the members of before
            before = World({1: DEAD, 2: DEAD, 3: DEAD, node: WELL})
            return answered(where, {**before.status(node), "members_slot": 0})
        return answered(where, self.status(node) | self.changed.get(node, {}))


def ask(world: World, endpoints: Iterable[str], monkeypatch: pytest.MonkeyPatch) -> tuple[Survey, list[Problem]]:
    """Look at a world as `doctor` does."""

    async def ask_one(where: str, *_: object) -> dict[str, Any]:
        return world.answer(where)

    monkeypatch.setattr(survey, "ask_one", ask_one)
    picture = asyncio.run(survey.ask_all(list(endpoints), 1.0))
    return picture, problems(picture)
