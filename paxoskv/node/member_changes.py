"""Members on this node: it tells who they are, changes them where it leads, and ends when it was removed (P17).

A change rules from some slots after its own on, and has *settled* when a phase-2 quorum of the new members durably
knows everything before that: from then on nobody needs the former ones. Until then there is no other change, and who
was removed goes on. Whoever does not know yet whether the last change has settled asks the others. The leader meanwhile
proposes batches with nothing in them: what was chosen becomes durable with the votes after it.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection
from functools import partial
from typing import Any, Protocol

from paxoskv.kv import replies
from paxoskv.kv.commands import BadCommand, change_members
from paxoskv.kv.gate import admit_own
from paxoskv.kv.members import FORMER, LEARNER, VOTER, Change, Member
from paxoskv.net import protocol
from paxoskv.net.addresses import why_no_address
from paxoskv.net.checks import items, number, text
from paxoskv.net.protocol import ProtocolError
from paxoskv.net.stream import Act
from paxoskv.node import tolerance
from paxoskv.node.answers import Sink, Waiter
from paxoskv.node.engine import Engine
from paxoskv.node.exits import NodeFailure, Removed
from paxoskv.node.handshake import Handshake
from paxoskv.node.membership import (
    ADD,
    FEATURE,
    MOVE,
    PROMOTE,
    Known,
    Planned,
    Refused,
    Wish,
    plan,
    tidying,
    why_not_able,
)
from paxoskv.node.proposals import Proposals
from paxoskv.node.reads import Reads
from paxoskv.node.tolerance import Views
from paxoskv.paxos.ballot import NodeId, Slot

log = logging.getLogger(__name__)

LOOK_S = 0.1

BEHIND_MAX = 256
"""Who lacks no more slots than this is level in a moment, also under load."""


class Links(tolerance.Links, Protocol):
    """The way to the peers."""

    @property
    def connected(self) -> Collection[NodeId]:
        """Those to which words leave."""

    def tell_settled(self, slot: Slot, peer: NodeId | None = None) -> None:
        """Tell a peer up to where this node durably knows what was chosen; without one all of them, who answer."""


class MemberChanges:
    """founding: the members as long as there was no change. fail: ends the node.

    durable_slot: everything that was chosen up to there is durable here. is_well: whether this node can take part.
    views: what the members see of one another.
    """

    def __init__(
        self,
        engine: Engine,
        proposals: Proposals,
        reads: Reads,
        handshake: Handshake,
        links: Links,
        founding: Known,
        durable_slot: Callable[[], Slot],
        fail: Callable[[NodeFailure], None],
        is_well: Callable[[], bool] = lambda: True,
    ) -> None:
        self._engine = engine
        self._proposals = proposals
        self._reads = reads
        self._handshake = handshake
        self._links = links
        self._founding = founding
        self._durable_slot = durable_slot
        self._fail = fail
        self._durable: dict[NodeId, Slot] = {}
        self.views = Views(engine.replica.node, lambda: engine.replica.quorums, self._is_able, is_well, links)
        self._own_wish = _OwnRequest()

    @property
    def handlers(self) -> dict[int, Callable[[tuple[Any, ...], Waiter, Any], Act | None]]:
        """What answers requests about members."""
        return {protocol.MEMBERS: self._understand_question, protocol.CHANGE: self._understand_wish}

    # How far a change is

    def look(self) -> None:
        """Advance the latest change. To be called every LOOK_S."""
        if changes := self._engine.machine.members:
            self._look(changes[-1])

    def _look(self, last: Change) -> None:
        if not self._has_settled(last):
            self._links.tell_settled(self._durable_slot())
            self._proposals.advance()
        elif any(member.node == self._engine.replica.node and member.part == FORMER for member in last.members):
            self._fail(Removed(f"node {self._engine.replica.node} was removed from the cluster"))
        elif self._engine.leads and not self._own_wish.is_open:
            able = {member.node for member in last.members if self._is_able(member.node)}
            if wish := tidying(last.members, able):
                former = self._own_wish.why_not
                self._wish(wish)
                if (why_not := self._own_wish.why_not) not in ("", former):
                    log.warning("two members still share an address", extra={"reason": why_not})

    def renew(self, node: NodeId) -> tuple[str, NodeId]:
        """Somebody at the address of `node` has lost its directory: give its place to a new member.

        Return why there is none yet, and who leads, 0 if that is not known. Whoever asks again gets nearer to it,
        whatever was interrupted.
        """
        leader = self._engine.replica.leader or 0
        member = next((one for one in self._known().members if one.node == node), None)
        if member is None or self._own_wish.is_open:
            return "another change of members is under way", leader
        self._wish(Wish(ADD, 0, member.address, node))
        return self._own_wish.why_not or f"a new member takes the place of node {node}, whose directory is lost", leader

    def _wish(self, wish: Wish) -> None:
        """Wish for something as a client would."""
        self._own_wish = _OwnRequest(is_open=True)
        self._carry_out(wish, False, Waiter(self._own_wish, 0))

    def _has_settled(self, last: Change) -> bool:
        replica = self._engine.replica
        known = {**self._durable, replica.node: self._durable_slot()}
        quorums = Planned(last.phase2, last.members, 0).quorums
        return quorums.is_phase2([node for node in quorums.members if known.get(node, 0) >= last.first_slot - 1])

    def on_settled(self, peer: NodeId, slot: Slot, asks: bool) -> None:
        """A peer durably knows what was chosen up to `slot`, and perhaps wants to hear the same of us."""
        self._durable[peer] = slot
        if asks:
            self._links.tell_settled(self._durable_slot(), peer)

    # Who they are

    def _understand_question(self, request: tuple[Any, ...], waiter: Waiter, _: object) -> Act:
        _, _, mode = items(request, 3)
        if mode not in (protocol.LINEARIZABLE, protocol.STALE):
            raise ProtocolError("the members are read in mode LINEARIZABLE or STALE")
        return partial(self._reads.read, mode, 0, self._tell, waiter)

    def _known(self) -> Known:
        changes = self._engine.machine.members
        if not changes:
            return self._founding
        return Known(changes[-1].phase2, changes[-1].highest, changes[-1].members)

    def _tell(self, waiter: Waiter) -> None:
        known, changes = self._known(), self._engine.machine.members
        has_settled = not changes or self._has_settled(changes[-1])
        self._answer(waiter, Planned(known.phase2, known.members, 0), has_settled)

    def _answer(self, waiter: Waiter, planned: Planned, has_settled: bool) -> None:
        rows = [(*member[:3], *self._seen(member)) for member in planned.members]
        fields = planned.node, planned.quorums.phase2, int(has_settled), rows
        waiter.sink.answer(waiter.number, *self._reads.header(), *fields)

    def gauges(self) -> dict[str, Callable[[], Any]]:
        """Return the fields of a status that speak of the members.

        members: all of them, as far as this node knows; `behind` is None for one that it does not hear. members_slot:
        where the last change was chosen that it knows.
        """
        changes = self._engine.machine
        return {
            "members": lambda: [self._described(member) for member in self._known().members if member.part != FORMER],
            "members_slot": lambda: changes.members[-1].slot if changes.members else 0,
            **self.views.gauges(),
        }

    def _described(self, member: Member) -> dict[str, Any]:
        endpoint, behind = self._seen(member)
        part = "voter" if member.part == VOTER else "learner"
        return {"node": member.node, "part": part, "address": member.address, "endpoint": endpoint, "behind": behind}

    def _seen(self, member: Member) -> tuple[str, int | None]:
        """Return where the clients of a member connect, "" if it was not heard of, and how many slots it lacks."""
        replica, now = self._engine.replica, self._engine.clock()
        endpoint = self._handshake.client_endpoints.get(member.node, "")
        if member.node == replica.node:
            return endpoint, 0
        return endpoint, replica.behind(member.node) if replica.hears(member.node, now) else None

    # What is to change

    def _understand_wish(self, request: tuple[Any, ...], waiter: Waiter, _: object) -> Act | None:
        _, _, kind, node, address, other, is_rehearsal = items(request, 7)
        wish = Wish(number(kind), number(node), text(address).strip(), number(other))
        if wish.kind in (ADD, MOVE) and (why_not := why_no_address(wish.address)):
            waiter.fail(protocol.BAD_REQUEST, why_not, 0)
            return None
        carry_out = partial(self._carry_out, wish, bool(number(is_rehearsal)))
        if not self._engine.leads:
            return partial(carry_out, waiter)
        # A deposed leader would refuse the change, or report it as done, based on outdated members.
        return partial(self._reads.read, protocol.LINEARIZABLE, 0, carry_out, waiter)

    def _carry_out(self, wish: Wish, is_rehearsal: bool, waiter: Waiter) -> None:
        engine, changes = self._engine, self._engine.machine.members
        if not engine.leads:
            leader = engine.replica.leader
            who = "no leader is known here" if leader is None else f"node {leader} leads"
            waiter.unavailable(f"{who}, and only the leader changes members")
            return
        if changes and not self._has_settled(changes[-1]):
            waiter.unavailable("the last change of members is still under way")
            return
        known = self._known()
        try:
            planned = plan(known, wish)
        except Refused as refused:
            waiter.fail(protocol.BAD_REQUEST, str(refused), 0)
            return
        if (planned.phase2, planned.members) == (known.phase2, known.members):
            self._answer(waiter, planned, has_settled=True)
        elif why_not := self._why_not_yet(known, wish):
            waiter.unavailable(why_not)
        elif why_not := self._why_not(known, wish, planned):
            waiter.fail(protocol.NOT_CHANGED, why_not, 0)
        elif is_rehearsal:
            self._answer(waiter, planned, has_settled=False)
        else:
            planned = planned._replace(members=tuple(map(self._with_incarnation, planned.members)))
            self._propose(planned, waiter)

    def _propose(self, planned: Planned, waiter: Waiter) -> None:
        changes = self._engine.machine.members
        command = change_members(changes[-1].slot if changes else 0, planned.phase2, planned.members)
        try:
            entry = admit_own(command)
        except BadCommand as error:  # the wish was checked, so it is what the nodes have said of themselves
            waiter.fail(protocol.BAD_REQUEST, str(error), 0)
            return
        outcome = _Outcome(waiter, partial(self._answer, waiter, planned, False))
        self._proposals.submit(entry, Waiter(outcome, waiter.number))

    def _why_not_yet(self, known: Known, wish: Wish) -> str | None:
        """Return what is missing that may come in a moment: who has just joined, or died, is not known to have yet."""
        at_its_place = any(one.node == wish.other and one.address == wish.address for one in known.members)
        if wish.kind == ADD and at_its_place and self._is_heard(wish.other):
            return f"node {wish.other} is itself running at {wish.address}: stop it first, or use another address"
        parts = {member.node: member.part for member in known.members}
        if wish.kind != PROMOTE or parts[wish.node] != LEARNER or self._is_able(wish.node):
            return None
        behind = self._engine.replica.behind(wish.node)
        how = "has not joined yet, or cannot be reached" if behind is None else f"is {behind} slots behind"
        return f"node {wish.node} {how}: it can become a voter once it has caught up"

    def _why_not(self, known: Known, wish: Wish, planned: Planned) -> str | None:
        """Return what would come of a change that makes sense, if that is a cluster which stands still."""
        if (node := self._who_may_not_follow(known, wish)) is not None:
            return (
                f"node {node} has not yet announced support for membership changes: start it with this version, or"
                " replace it"
            )
        able = {member.node for member in planned.members if self._is_able(member.node)}
        return why_not_able(planned, able)

    def _who_may_not_follow(self, known: Known, wish: Wish) -> NodeId | None:
        """Return a member that may not understand changes of members, None if the first one may be made (P35).

        Several may be gone for good, and none could be replaced first if the others had to speak. So whoever is silent
        holds up nothing that makes an end of another silent one; if it comes back as an older version, it stops.
        """
        if self._engine.machine.members:  # the log tells that all understand
            return None
        handshake, about = self._handshake, (wish.node, wish.other)
        nodes = [member.node for member in known.members]
        is_repair = any(node in about and not handshake.has_spoken(node) for node in nodes)
        for node in nodes:
            may_wait = is_repair and not handshake.has_spoken(node)
            if node not in about and not may_wait and not handshake.understands(node, FEATURE):
                return node
        return None

    def _is_able(self, node: NodeId) -> bool:
        """Whether a member could take part in a quorum at once."""
        replica = self._engine.replica
        behind = 0 if node == replica.node else replica.behind(node)
        return behind is not None and behind <= BEHIND_MAX and self._is_heard(node)

    def _is_heard(self, node: NodeId) -> bool:
        replica = self._engine.replica
        return node == replica.node or replica.hears(node, self._engine.clock())

    def _with_incarnation(self, member: Member) -> Member:
        """Name the directory that a member has: with another one it is not the same."""
        own = self._handshake.incarnation(member.node)
        return member if own is None else member._replace(incarnation=own)


class _OwnRequest(Sink):
    """A wish of this node itself. is_open: nobody has answered it yet. why_not: why nothing comes of it."""

    is_writable = True

    def __init__(self, is_open: bool = False) -> None:
        self.is_open = is_open
        self.why_not = ""

    def hold(self, work: Callable[[], object]) -> None:
        work()

    def answer(self, number: int, *fields: Any) -> None:
        self.is_open = False
        if fields[0] != protocol.OK:
            self.why_not = str(fields[1])

    def flush(self) -> None:
        pass


class _Outcome(Sink):
    """Waits for the reply to the command, for who wants to know what has become of a wish."""

    is_writable = True

    def __init__(self, waiter: Waiter, on_applied: Callable[[], None]) -> None:
        self._waiter = waiter
        self._on_applied = on_applied

    def hold(self, work: Callable[[], object]) -> None:
        self._waiter.sink.hold(work)

    def answer(self, number: int, *fields: Any) -> None:
        if fields[0] != protocol.OK:
            self._waiter.sink.answer(number, *fields)
        elif fields[2][0] == replies.APPLIED:
            log.info("members changed")
            self._on_applied()
        else:
            self._waiter.unavailable("another change of members came first")

    def flush(self) -> None:
        self._waiter.sink.flush()
