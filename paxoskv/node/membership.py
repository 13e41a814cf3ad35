"""Who decides, and what becomes of a wish to change that: pure (P17)."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final, NamedTuple

from paxoskv.kv import members
from paxoskv.kv.members import FORMER, LEARNER, MEMBERS_MAX, NODE_MAX, VOTER, Change, Member
from paxoskv.paxos.configurations import Configuration, Configurations
from paxoskv.paxos.quorum import QuorumError, Quorums

FEATURE = "changing members"
"""What all members have to understand before a change of members stands in the log (P35): they follow it."""

ADD: Final = 1
"""A node at `address` learns everything from now on. node: its number; 0: the next one. other: whose place it is to
take. If that is the member at the same address, its directory is lost, and both are members until the new one is level.
"""
PROMOTE: Final = 2
"""The learner `node` decides from now on, and `other` no more, if that is not 0."""
REMOVE: Final = 3
"""`node` is no member any more."""
MOVE: Final = 4
"""`node` is reached at `address`."""
QUORUM: Final = 5
"""So many votes choose a value: `node`; 0: a majority."""


class Wish(NamedTuple):
    """What somebody wants to be changed: one of the above, with what it says of the other fields."""

    kind: int
    node: int = 0
    address: str = ""
    other: int = 0


class Known(NamedTuple):
    """The members that a change begins with; see `Change`."""

    phase2: int
    highest: int
    members: tuple[Member, ...]


class Planned(NamedTuple):
    """What the members are to be. node: the one that it is about."""

    phase2: int
    members: tuple[Member, ...]
    node: int

    @property
    def quorums(self) -> Quorums:
        """Who decides then."""
        return _quorums(self.phase2, self.members)


class Refused(Exception):
    """The change makes no sense, or would harm; the message says why, and what to do instead."""


def configurations(founding: Configuration, changes: Iterable[Change]) -> Configurations:
    """Return what the core has to know. founding: who decides as long as there was no change."""
    return Configurations((founding, *map(_configuration, changes)), members.ALPHA)


def _configuration(change: Change) -> Configuration:
    listeners = tuple(member.node for member in change.members if member.part != VOTER)
    return Configuration(change.first_slot, _quorums(change.phase2, change.members), listeners)


def _quorums(phase2: int, named: Iterable[Member]) -> Quorums:
    return Quorums.of([member.node for member in named if member.part == VOTER], phase2 or None)


def plan(known: Known, wish: Wish) -> Planned:
    """Return what a wish makes of the members; the same ones, if it is fulfilled already. Raises: Refused.

    Who was removed before is not named any more; who is removed now is, so that it hears of that. Whoever got no answer
    asks again, perhaps another leader: that is no new change.
    """
    now = {member.node: member for member in known.members if member.part != FORMER}
    phase2, node = known.phase2, wish.node
    if wish.kind == ADD:
        node = _add(now, known.highest, wish)
    elif wish.kind == QUORUM:
        phase2, node = wish.node, 0
    elif node not in now:
        if wish.kind == REMOVE and node <= known.highest:
            return Planned(phase2, known.members, node)
        _check_there(now, node)
    elif wish.kind == PROMOTE:
        _promote(now, known.highest, wish)
    elif wish.kind == REMOVE:
        now[node] = now[node]._replace(part=FORMER)
    elif wish.kind == MOVE:
        _check_free(now, wish.address)
        now[node] = now[node]._replace(address=wish.address)
    else:
        raise Refused(f"unknown kind of membership change {wish.kind}: upgrade all nodes")
    planned = Planned(phase2, tuple(now[number] for number in sorted(now)), node)
    if (phase2, planned.members) == (known.phase2, tuple(one for one in known.members if one.part != FORMER)):
        return planned._replace(members=known.members)
    _check_quorums(planned)
    return planned


def _add(now: dict[int, Member], highest: int, wish: Wish) -> int:
    """Add a learner, if it is not there yet; return its number."""
    here = [member.node for member in now.values() if member.address == wish.address]
    there = max(here, default=None)
    if there is None or there != wish.other:
        if there is not None and wish.node in (0, there):
            return there
        if wish.other:  # whom nobody can replace in the end does not bring in a newcomer either
            _check_there(now, wish.other)
        _check_free(now, wish.address)
    node = wish.node or highest + 1
    if node <= highest:
        raise Refused(
            f"node {node} is or was a member, and numbers are never reused: use {highest + 1}, or omit the number"
        )
    if len(now) >= MEMBERS_MAX or node > NODE_MAX:
        raise Refused(f"a cluster has {MEMBERS_MAX} members at most, with numbers up to {NODE_MAX}")
    if len(here) > 1 and now[here[-1]].part == LEARNER:  # who loses its directory at each start fills no cluster
        now[here[-1]] = now[here[-1]]._replace(part=FORMER)
    now[node] = Member(node, LEARNER, wish.address, "")
    return node


def _promote(now: dict[int, Member], highest: int, wish: Wish) -> None:
    """Let a learner decide, in the place of another node if there is one; both may have happened already."""
    node, other = wish.node, wish.other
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


def _check_quorums(planned: Planned) -> None:
    if not any(member.part == VOTER for member in planned.members):
        raise Refused("no voter would be left: add and promote another node first")
    try:
        _quorums(planned.phase2, planned.members)
    except QuorumError as error:
        raise Refused(f"a phase-2 quorum of {planned.phase2} does not suit these members: {error}") from None


def tidying(named: Iterable[Member], able: Collection[int]) -> Wish | None:
    """Return the next step towards one member at each address, None if there is nothing to do.

    Where a directory was lost there are two for a while: whoever is alive there and level stays, with the vote. That
    may be the former one, if its disk was only late. able: who could take part in a quorum at once.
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
            return Wish(PROMOTE, stays.node, "", voter.node)
        return Wish(REMOVE, next(member.node for member in here if member is not stays))
    return None


def why_not_able(planned: Planned, able: Collection[int]) -> str | None:
    """Return why the cluster would stop if only those in `able` took part, None if it would go on.

    After the change it takes a quorum of the new members to elect a leader, and one to choose a value.
    """
    quorums = planned.quorums
    missing = [node for node in quorums.members if node not in able]
    needed = max(quorums.phase1, quorums.phase2)
    if len(quorums.members) - len(missing) >= needed:
        return None
    return (
        f"the cluster would stop: it would have {len(quorums.members)} voters and need {needed}, but"
        f" {_listed(missing)} cannot be reached or are far behind. Start them first, or remove or replace one of them"
    )


def _listed(nodes: Iterable[int]) -> str:
    return ", ".join(f"node {node}" for node in sorted(nodes)) or "nobody"
