"""Decides what a replica with an empty directory does: found the cluster, or join the one that exists (P59).

Each empty replica keeps asking all other members whether they run a cluster. The first member of the sorted list is the
*founder*. It founds in two steps, and each needs an answer from every member:

1. It asks for tickets. Only an empty replica gives one. A ticket is random, and a newer one makes it void.
2. It draws a nonce, from which the cluster's id follows, and asks for pledges. A replica whose ticket is still valid
   saves the nonce in its directory. With all pledges, the founder creates its journal. It never asks for that nonce
   again.

A replica that finds the cluster of its pledge running creates its journal too, as a founding member. One that finds any
other cluster joins it under a new number. An answer is ignored if the replica has given a ticket since it asked.

*No second cluster.* A ticket that is valid in step 2 shows that its replica has stayed empty since step 1. So all
directories were empty at one moment, between the steps. An older pledge is not taken up after that moment: the first
replica to do so would need a newer answer from a member that runs the older cluster, and there is none. So a cluster is
founded only while no member has one. A member that is down, paused or cut off gives no ticket, and founding waits.

*No vote with a lost memory.* A founding member's number is taken up only by a directory with the pledge. A ticket is
good for one pledge, so only one directory ever has it, and has it before anyone votes. A wipe removes the pledge.

*A cluster that is known to exist.* The list may omit the members that have it. So a replica that is told of it neither
founds nor gives a ticket.

*Progress.* A crash before the founder's journal exists leads to a new attempt, and a crash after it finds the pledges
on disk. A replica that is wiped after its pledge is replaced like any other, if a majority is left.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Awaitable, Callable, Collection, Mapping
from enum import Enum

from paxoskv.net.peers.founding_messages import Answer, Question

FOUNDER = 1


class Outcome(Enum):
    """What an empty replica does."""

    FOUND = "create the journal of a founding member, in the cluster of the saved pledge"
    JOIN = "ask the running cluster for a new number"


class Founding:
    """One process of an empty replica.

    node, others: numbers in the sorted member list. cluster_id: returns the id of the cluster with a nonce. pledge: the
    saved nonce, or "". save: saves a nonce durably. ask: sends a question, and reports a failure as `Answer.problem`.
    problems: why each member has held up the last attempt. may_found: False if the cluster is known to exist.
    """

    def __init__(
        self,
        node: int,
        others: Collection[int],
        cluster_id: Callable[[str], str],
        pledge: str,
        save: Callable[[str], None],
        ask: Callable[[Question], Awaitable[Answer]],
    ) -> None:
        self.outcome: Outcome | None = None
        self.problems: dict[int, str] = {}
        self.may_found = True
        self._node = node
        self._others = others
        self._cluster_id = cluster_id
        self._terms = cluster_id("")
        self._pledge = "" if node == FOUNDER else pledge  # a founder without a journal has founded nothing
        self._save = save
        self._ask = ask
        self._ticket = _draw()

    def answer(self, question: Question) -> Answer:
        """Answer another empty replica."""
        if self.outcome is not None:
            return Answer(problem="it is starting")
        if not self.may_found:
            return Answer(problem='it is empty too, and has initial_cluster_state="existing"')
        if question.terms != self._terms:
            return Answer(problem="its members or cluster-wide settings differ: give every replica the same")
        if question.to_node != self._node:
            return Answer(problem="another member answers at this address: check me and members")
        if question.node != FOUNDER:
            return Answer()
        if question.nonce:
            if question.ticket != self._ticket:
                return Answer(problem="it has restarted")
            self._save(question.nonce)
            self._pledge = question.nonce
        self._ticket = _draw()
        return Answer(ticket=self._ticket)

    def on_dialled(self) -> None:
        """Note that a running cluster has this address as a member. Its nodes need not be in the member list."""
        if self.outcome is None and not self._pledge:
            self.outcome = Outcome.JOIN

    async def attempt(self) -> None:
        """Ask all members, and set `outcome` if the answers decide it."""
        tickets = await self._ask_all({node: Question(self._terms, self._node, node) for node in self._others})
        if self._node != FOUNDER or not self.may_found or not self._is_unanimous(tickets):
            return
        nonce = _draw()
        questions = {node: Question(self._terms, self._node, node, tickets[node], nonce) for node in self._others}
        if self._is_unanimous(await self._ask_all(questions)):
            self._save(nonce)
            self.outcome = Outcome.FOUND

    def _is_unanimous(self, tickets: Collection[int]) -> bool:
        return self.outcome is None and len(tickets) == len(self._others)

    async def _ask_all(self, questions: Mapping[int, Question]) -> dict[int, str]:
        """Return the tickets by member. Stop early at an outcome, so that a silent member does not delay it."""
        tickets: dict[int, str] = {}
        self.problems = {}

        async def ask(question: Question) -> None:
            ticket = self._ticket
            answer = await self._ask(question)
            if answer.problem:
                self.problems[question.to_node] = answer.problem
            elif not answer.cluster:
                if answer.ticket:
                    tickets[question.to_node] = answer.ticket
            elif self.outcome is None and ticket == self._ticket:
                is_pledged = self._pledge and answer.cluster == self._cluster_id(self._pledge)
                self.outcome = Outcome.FOUND if is_pledged else Outcome.JOIN
                for task in asking:
                    task.cancel()

        async with asyncio.TaskGroup() as group:
            asking = [group.create_task(ask(question)) for question in questions.values()]
        return tickets


def _draw() -> str:
    return secrets.token_hex(16)
