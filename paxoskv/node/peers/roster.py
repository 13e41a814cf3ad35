"""The members of the cluster and their addresses, as far as this node knows (P17).

The log defines the members. A node that is behind or has just joined also receives the list from its peers. That list
affects no decision, and only lets nodes find each other. Without it, a node that was down while all others were
replaced would refuse them all.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from paxoskv.kv.members import FORMER, VOTER, Member, MembersChange
from paxoskv.net.field_validation import number
from paxoskv.net.peers.handshake import RosterSnapshot, decode_roster
from paxoskv.node.settings import ConfigError
from paxoskv.storage.data_directory import replace_file

JOINED_NAME = "joined.json"


class Joined(NamedTuple):
    """The answer to a new member: its number, the cluster-wide settings by key, and the members at that time."""

    node: int
    cluster_settings: dict[str, Any]
    roster: RosterSnapshot


def save_joined(directory: Path, joined: Joined) -> None:
    """Save the answer durably, before the node talks to any peer. Released versions read these keys."""
    content = {"node": joined.node, "birth": joined.cluster_settings, "roll": joined.roster}
    replace_file(directory / JOINED_NAME, json.dumps(content, indent=1).encode())


def read_joined(directory: Path) -> Joined | None:
    """Return the saved answer to a node's join request, or None if the node did not join. Raises: ConfigError."""
    file = directory / JOINED_NAME
    try:
        content = json.loads(file.read_bytes())
        slot, highest, members = content["roll"]
        roster = decode_roster((slot, highest, tuple(map(tuple, members))))
        return Joined(number(content["node"]), dict(content["birth"]), roster)
    except FileNotFoundError:
        return None
    except (PermissionError, NotADirectoryError) as error:
        raise ConfigError(f"{file} cannot be read: {error.strerror}. Check the path and its permissions") from None
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise ConfigError(f"{file} cannot be read: {error}. Put the original back, or replace this node") from None


class Roster:
    """The member list.

    founders: node -> address. joined: the list that this node received when it joined. on_changed: called when a member
    was added, removed or moved.
    """

    def __init__(self, founders: Mapping[int, str], joined: RosterSnapshot | None = None) -> None:
        members = tuple((node, VOTER, address, "") for node, address in sorted(founders.items()))
        self.founders = RosterSnapshot(0, max(founders), members)
        self._received = joined or self.founders
        self._changes: tuple[MembersChange, ...] = ()
        self.on_changed: list[Callable[[], None]] = []
        self._update()

    @property
    def logged(self) -> RosterSnapshot:
        """The members after the last change that this node has applied."""
        if not self._changes:
            return self.founders
        last = self._changes[-1]
        return RosterSnapshot(last.slot, last.highest, last.members)

    @property
    def latest(self) -> RosterSnapshot:
        """The members after the last change that this node has applied or heard of."""
        return max(self.logged, self._received, key=lambda roster: roster.slot)

    @property
    def members(self) -> tuple[Member, ...]:
        """The current members, without removed ones."""
        return self._members

    @property
    def addresses(self) -> dict[int, str]:
        """The addresses of all nodes that may need messages, including those that were just removed.

        A former member whose address another member has taken over is left out, because its directory was lost.
        """
        known = [member for change in self._changes for member in change.members] + [*self.latest.members]
        today = {member.node: member.address for member in self.members}
        taken = today.values()
        return {node: address for node, _, address, _ in known if node in today or address not in taken}

    def __contains__(self, node: int) -> bool:
        return node in self.addresses

    def find(self, node: int, address: str) -> Member | None:
        """Return the member with that number, or if it is 0, the newest member at that address."""
        found = [one for one in self.members if node in (0, one.node) and (node or one.address == address)]
        return found[-1] if found else None

    def incarnation(self, node: int) -> str | None:
        """Return the incarnation of a member, or None if the log does not record it."""
        return next((one.incarnation for one in self.members if one.node == node), None) or None

    def was_removed(self, node: int) -> bool:
        """Return whether a node's number was removed or skipped, so that it can never be a member."""
        return node not in self and 0 < node <= self.latest.highest

    def follow(self, changes: Sequence[MembersChange]) -> None:
        """Adopt the changes that this node has applied."""
        self._changes = tuple(changes)
        self._update()

    def hear(self, roster: RosterSnapshot) -> None:
        """Adopt a peer's member list if it is newer."""
        if roster.slot > self.latest.slot:
            self._received = roster
            self._update()

    def _update(self) -> None:
        self._members = tuple(member for member in map(Member._make, self.latest.members) if member.part != FORMER)
        for listener in self.on_changed:
            listener()


def named(nodes: Collection[int]) -> str:
    """Return a phrase such as "nodes 1, 2"."""
    return f"node{'s' * (len(nodes) > 1)} {', '.join(map(str, sorted(nodes)))}"
