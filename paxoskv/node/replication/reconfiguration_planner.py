"""Computes the members that result from a requested change, without I/O (P17)."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple

from paxoskv.kv import members
from paxoskv.kv.members import FORMER, LEARNER, MEMBERS_MAX, NODE_MAX, VOTER, Member, MembersChange
from paxoskv.paxos.configurations import Configuration, Configurations
from paxoskv.paxos.messages import DiskState
from paxoskv.paxos.quorum import QuorumError, Quorums

ADD: Final = 1
"""Add a learner at `address`. node: its number, or 0 for the next one. other: the member that it will replace. If that
member has the same address, it has lost its directory, and both are members until the new one has caught up."""
PROMOTE: Final = 2
"""Make the learner `node` a voter, and remove `other` unless that is 0."""
REMOVE: Final = 3
"""Remove `node`."""
MOVE: Final = 4
"""Change the address of `node` to `address`."""
QUORUM: Final = 5
"""Set the phase-2 quorum to `node`, or to a majority if that is 0."""
CLAIM: Final = 6
"""Give the number of the learner `node` to the directory with `incarnation`, unless another one has it (P62)."""


class ChangeRequest(NamedTuple):
    """A requested change. kind: one of the constants above, which describe the other fields.

    incarnation: for ADD, that of the new member's directory, if it is known already.
    """

    kind: int
    node: int = 0
    address: str = ""
    other: int = 0
    incarnation: str = ""


class Membership(NamedTuple):
    """The members before a change; see `MembersChange`."""

    phase2: int
    highest: int
    members: tuple[Member, ...]


class PlannedChange(NamedTuple):
    """The members after a change. node: the member that the change concerns."""

    phase2: int
    members: tuple[Member, ...]
    node: int

    @property
    def quorums(self) -> Quorums:
        """The quorums after the change."""
        return _quorums(self.phase2, self.members)


class Refused(Exception):
    """The change is invalid or harmful. The message says why, and what to do instead."""


def configurations(founding: Configuration, changes: Iterable[MembersChange]) -> Configurations:
    """Return the configurations for the core. founding: the configuration before the first change."""
    return Configurations((founding, *map(_configuration, changes)), members.ALPHA)


def _configuration(change: MembersChange) -> Configuration:
    listeners = tuple(member.node for member in change.members if member.part != VOTER)
    return Configuration(change.first_slot, _quorums(change.phase2, change.members), listeners)


def _quorums(phase2: int, named: Iterable[Member]) -> Quorums:
    return Quorums.of([member.node for member in named if member.part == VOTER], phase2 or None)


def plan(known: Membership, request: ChangeRequest) -> PlannedChange:
    """Return the members after a change, which are unchanged if it has been made already. Raises: Refused.

    Members that were removed earlier are dropped from the list. A member that is removed now stays in it, so that it
    learns of its removal. A client that got no answer repeats its request, perhaps at another leader, and that must not
    cause a second change.
    """
    now = {member.node: member for member in known.members if member.part != FORMER}
    phase2, node = known.phase2, request.node
    if request.kind == ADD:
        node = _add(now, known.highest, request)
    elif request.kind == QUORUM:
        phase2, node = request.node, 0
    elif node not in now:
        if request.kind == REMOVE and node <= known.highest:
            return PlannedChange(phase2, known.members, node)
        _check_there(now, node)
    elif request.kind == PROMOTE:
        _promote(now, known.highest, request)
    elif request.kind == REMOVE:
        now[node] = now[node]._replace(part=FORMER)
    elif request.kind == MOVE:
        if now[node].address != request.address:
            _check_free(now, request.address)
        now[node] = now[node]._replace(address=request.address)
    elif request.kind == CLAIM and request.incarnation:
        if now[node].part == LEARNER and not now[node].incarnation:
            now[node] = now[node]._replace(incarnation=request.incarnation)
    else:
        raise Refused(f"unknown kind of membership change {request.kind}: upgrade all nodes")
    planned = PlannedChange(phase2, tuple(now[number] for number in sorted(now)), node)
    if (phase2, planned.members) == (known.phase2, tuple(one for one in known.members if one.part != FORMER)):
        return planned._replace(members=known.members)
    _check_quorums(planned)
    return planned


def _add(now: dict[int, Member], highest: int, request: ChangeRequest) -> int:
    """Add a learner unless it exists, and return its number."""
    here = [member.node for member in now.values() if member.address == request.address]
    there = max(here, default=None)
    if there is None or there != request.other:
        if there is not None and request.node in (0, there):
            return there
        if request.other:  # add no member for a replacement that cannot be completed
            _check_there(now, request.other)
        _check_free(now, request.address)
    node = request.node or highest + 1
    if node <= highest:
        raise Refused(
            f"node {node} is or was a member, and numbers are never reused: use {highest + 1}, or omit the number"
        )
    if len(now) >= MEMBERS_MAX or node > NODE_MAX:
        raise Refused(f"a cluster has {MEMBERS_MAX} members at most, with numbers up to {NODE_MAX}")
    if len(here) > 1 and now[here[-1]].part == LEARNER:  # repeated losses must not fill up the cluster
        now[here[-1]] = now[here[-1]]._replace(part=FORMER)
    now[node] = Member(node, LEARNER, request.address, request.incarnation)
    return node


def _promote(now: dict[int, Member], highest: int, request: ChangeRequest) -> None:
    """Make a learner a voter, replacing another node if one is named. Both may have happened already."""
    node, other = request.node, request.other
    if other == node:
        raise Refused(f"node {node} cannot replace itself: add a new node first")
    if other in now:
        now[other] = now[other]._replace(part=FORMER)
    elif other and (other > highest or now[node].part != VOTER):
        raise Refused(
            f"node {other}, which is to be replaced, is not a member of this cluster, which has {_listed(now)}"
        )
    now[node] = now[node]._replace(part=VOTER)


def _check_there(now: Collection[int], node: int) -> None:
    if node not in now:
        raise Refused(f"node {node} is not a member of this cluster, which has {_listed(now)}")


def _check_free(now: dict[int, Member], address: str) -> None:
    for member in now.values():
        if member.address == address:
            raise Refused(f"{address} is the address of node {member.node}: each node needs its own")


def _check_quorums(planned: PlannedChange) -> None:
    if not any(member.part == VOTER for member in planned.members):
        raise Refused("no voter would be left: add and promote another node first")
    try:
        _quorums(planned.phase2, planned.members)
    except QuorumError as error:
        raise Refused(f"a phase-2 quorum of {planned.phase2} does not suit these members: {error}") from None


def tidying(named: Iterable[Member], able: Collection[int]) -> ChangeRequest | None:
    """Return the next step towards having one member per address, or None if there is nothing to do.

    After a directory was lost, two members share an address for a while. The one that is alive and has caught up stays
    and gets the vote. That can be the old member, if its disk was only mounted late.
    able: the members that are heard and have caught up.
    """
    places: dict[str, list[Member]] = {}
    for member in named:
        if member.part != FORMER:
            places.setdefault(member.address, []).append(member)
    for here in places.values():
        stays = next((member for member in reversed(here) if member.node in able), None)
        if len(here) == 1 or stays is None:
            continue
        voter = next((member for member in here if member.part == VOTER), stays)
        if voter is not stays:
            return ChangeRequest(PROMOTE, stays.node, "", voter.node)
        return ChangeRequest(REMOVE, next(member.node for member in here if member is not stays))
    return None


def why_not_able(planned: PlannedChange, disks: Mapping[int, DiskState]) -> str | None:
    """Return why the cluster would stop after a change, or None if it would keep working.

    The new members must provide one quorum to elect a leader and one to choose a value. A full disk counts only for the
    first, because it takes promises but no votes (P9). A disk that hangs counts for neither.
    disks: those of the members that are heard and have caught up. The other members do not count.
    """
    quorums = planned.quorums
    present = {node: disks[node] for node in quorums.members if node in disks}
    can_elect = quorums.is_phase1([node for node, disk in present.items() if not disk.is_hung])
    if can_elect and quorums.is_phase2([node for node, disk in present.items() if not disk.is_bad]):
        return None
    faults = [describe_bad_disk(node, disk) for node, disk in present.items() if disk.is_bad]
    remedy = "Repair those nodes" if faults else "Start them"
    if missing := [node for node in quorums.members if node not in present]:
        faults.append(f"{_listed(missing)} cannot be reached or {'is' if len(missing) == 1 else 'are'} far behind")
    return (
        f"the cluster would stop: it would have {len(quorums.members)} voters and need {quorums.larger}, but"
        f" {', and '.join(faults)}. {remedy} first, or remove or replace one of them"
    )


def describe_bad_disk(node: int, disk: DiskState) -> str:
    """Say why a disk takes no votes."""
    return f"the disk of node {node} {'is full' if disk.is_full else 'hangs'}"


def _listed(nodes: Iterable[int]) -> str:
    return ", ".join(f"node {node}" for node in sorted(nodes)) or "nobody"
