"""The numbers by which the nodes tell a client's new write from a retry (rule P25 in docs/rules.md).

A platform can start several copies of a process from one snapshot. They share a session, and none of them can know it.
If they counted their writes, the nodes would answer the write of one copy with the reply to another's, and never run
it. So each number is a random step above the last one. The copy whose numbers grow fastest soon acknowledges the next
numbers of the others. The nodes refuse writes with those numbers, and the other copies then open their own sessions.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from os import urandom
from typing import NamedTuple

from paxoskv.client.transport.cluster_identity import UNKNOWN, ClusterIdentity
from paxoskv.kv import commands, operations

STEP_BYTES = 5
"""Two copies draw the same number once in 2**40 times, and a session has numbers for about 16 million writes."""

EXHAUSTED_ABOVE = commands.NUMBER_MAX - 2 * 256**STEP_BYTES
"""The write that passes this number is the last of its session. That leaves a step for the command that closes it."""

NOTHING = operations.txn((), ())
"""The operation of an empty write, which is sent only for its numbers."""


class Leftover(NamedTuple):
    """A session whose writes may still be applied, although its client has left it or belongs to a parent process.

    slot: one that its cluster had applied. command: makes the outcome of those writes final, and is safe to repeat.
    disturbs_parent: the command closes a session that the parent may still use, so only `Writer.settle_all` sends it.
    """

    cluster: ClusterIdentity
    id: int
    slot: int
    command: bytes
    disturbs_parent: bool = False

    def precedes(self, session: Session) -> bool:
        """Whether a session that was opened later is one of the same cluster, as far as a client can tell.

        Nodes that all start from old copies of their directories keep their identity, but give out numbers again. A
        cluster that is merely not recognized counts as the same, because a forgotten session could still write there.
        """
        return not self.cluster.contradicts(session.cluster) and self.id < session.id and self.slot < session.slot


class Session:
    """The sequence numbers of one session.

    acked: the number of the latest write such that neither it nor an earlier one will ever be sent again: its reply is
    here, or its caller has given up. The state machine may forget their replies, and refuses copies that come late.
    begun: the number of the latest write. is_exhausted: whether that is the last one for which there is a number.
    in_doubt: the highest number of a write that has ended without a known outcome.
    cluster: the cluster that opened it. slot: that of its latest reply.
    """

    __slots__ = ("_finished", "_unacked", "acked", "begun", "cluster", "id", "in_doubt", "is_exhausted", "slot")

    def __init__(self, id: int, cluster: ClusterIdentity = UNKNOWN, slot: int = 0) -> None:
        self.id = id
        self.cluster = cluster
        self.slot = slot
        self.acked = self.in_doubt = 0
        self.begun = 0
        self.is_exhausted = False
        self._unacked: deque[int] = deque()  # the numbers of the writes above `acked`, ascending
        self._finished: set[int] = set()

    @property
    def is_idle(self) -> bool:
        """Whether every write has finished."""
        return not self._unacked

    def draft(self, encode: Callable[..., bytes], args: tuple[object, ...]) -> tuple[int, bytes]:
        """Return a number for the next write, and its command: `encode(session id, seq, acked, *args)`.

        Call `begin` without waiting in between, or else drop both. The step comes straight from the system each time,
        because the copies of a process share all that is in its memory, such as a buffer or the state of a generator.
        """
        seq = self.begun + 1 + int.from_bytes(urandom(STEP_BYTES))
        return seq, encode(*(self.id, seq, self.acked) + args)  # noqa: RUF005 - faster than `(..., *args)`

    def begin(self, seq: int) -> None:
        """Record that the write of the latest draft will be sent."""
        self.begun = seq
        self.is_exhausted = seq > EXHAUSTED_ABOVE
        self._unacked.append(seq)

    def command_for_room(self, seq: int, encode: Callable[..., bytes], args: tuple[object, ...]) -> bytes:
        """Encode an unfinished write again, after the nodes had no room for its reply.

        A full session admits only the number that follows the acknowledged one, so this acknowledges the whole gap
        below the oldest unfinished write. A draft does not, because a copy of this process may be using that gap.
        """
        return encode(self.id, seq, self._unacked[0] - 1, *args)

    def finish(self, seq: int) -> None:
        """Record that write number `seq` will never be sent again. Call this once for each write.

        Writes may finish in any order, so a number that finishes early waits in `_finished`. `acked` moves past it once
        all lower numbers have finished too.
        """
        assert self.acked < seq <= self.begun, f"finished {seq}, outside {self.acked + 1}..{self.begun}"
        unacked = self._unacked
        if seq != unacked[0]:
            self._finished.add(seq)
            return
        self.acked = unacked.popleft()
        while self._finished and unacked[0] in self._finished:
            self.acked = unacked.popleft()
            self._finished.remove(self.acked)

    def left_closed(self) -> list[Leftover]:
        """Return what remains to be done if the client ends now. Unfinished writes are then in doubt too."""
        return [] if self.is_idle and not self.in_doubt else [self._closing()]

    def left_to_others(self) -> list[Leftover]:
        """Return what must be done about the writes in doubt, while a parent or a copy goes on using the session.

        An empty write acknowledges them. It takes none of their numbers, because a copy may still await that write, and
        would get the empty write's reply. While an older write is unfinished, they cannot be acknowledged. The session
        then has to be closed, which its other user handles like an expiry.
        """
        if not self.in_doubt:
            return []
        if self.acked < self.in_doubt:
            return [self._closing()._replace(disturbs_parent=True)]
        command = commands.write(self.id, self.in_doubt + 1, self.in_doubt, NOTHING)
        return [Leftover(self.cluster, self.id, self.slot, command)]

    def left_retired(self) -> list[Leftover]:
        """Return what remains to be done once the writes of a session that takes no new ones have finished.

        One without numbers is closed, which frees its last replies. Any other was taken over by a copy, which needs it.
        """
        return [self._closing()] if self.is_exhausted else self.left_to_others()

    def _closing(self) -> Leftover:
        # No write of a parent or a copy has the highest number, so the command counts as neither a retry nor too late.
        command = commands.close_session(self.id, commands.NUMBER_MAX, commands.NUMBER_MAX - 1)
        return Leftover(self.cluster, self.id, self.slot, command)
