"""The handshake between nodes: which of them to believe, and what is remembered of each (P3, P4, P34)."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping, Set

from paxoskv.kv import gate
from paxoskv.kv.founding import Founding
from paxoskv.kv.members import VOTER
from paxoskv.net.peering import Began, Hello, Life, Refused
from paxoskv.net.protocol import BUNDLES
from paxoskv.node import checkpointer, digests, disk_room, log_time, logins, membership, tolerance, transfers
from paxoskv.node.exits import NodeFailure, Quarantined
from paxoskv.node.founders import Founders
from paxoskv.node.roster import Roster
from paxoskv.storage.errors import DiskFull
from paxoskv.storage.identity import Identity
from paxoskv.storage.records import PeerRecord
from paxoskv.untrusted import prose

FEATURES: frozenset[str] = gate.FEATURES | {
    log_time.FEATURE,
    logins.FEATURE,
    membership.FEATURE,
    transfers.FEATURE,
    digests.FEATURE,
    checkpointer.FEATURE,
    disk_room.FEATURE,
    tolerance.FEATURE,
    BUNDLES,
}
"""What this version understands beyond the protocol of peers, by name; a name is never used again (P35)."""

REPLACE_REMEDY = (
    "its directory was emptied, swapped or restored, so its promises are lost. It must not rejoin under this number:"
    " put the original directory back, or replace the node"
)

REMOVED_REMEDY = (
    "it was removed from the cluster permanently, and its directory is obsolete. To add a new member, run `paxoskv"
    " member add` and start it with an empty directory"
)

UPGRADE_REMEDY = "upgrade it, because the log contains commands that need this"

log = logging.getLogger(__name__)

SAVE_S = 5.0
"""How often new sequence numbers become durable: a few seconds are lost if all nodes die at once."""

Save = Callable[[Mapping[int, PeerRecord]], Awaitable[None]]


class Handshake:
    """Compares hellos with what is known of the members, and remembers every incarnation that was met.

    roster: who they are. memory: what is known of the others. seq: tells the durable sequence number of our journal.
    fail: ends the node. features: what this node understands. founding: the state that its log continues, None as long
    as it has none. needed: what commands in the log take, so that whoever does not understand it could not apply them.
    """

    def __init__(
        self,
        identity: Identity,
        roster: Roster,
        client_endpoint: str,
        memory: PeerMemory,
        seq: Callable[[], int],
        fail: Callable[[NodeFailure], None],
        features: Set[str] = FEATURES,
        founding: Callable[[], Founding | None] = lambda: None,
        needed: Callable[[], Set[str]] = frozenset,
    ) -> None:
        self._identity = identity
        self.node = identity.node
        self.roster = roster
        self._client_endpoint = client_endpoint
        self._fail = fail
        self.founders = Founders(
            identity.node, founding, lambda: [member.node for member in roster.members if member.part == VOTER]
        )
        self.needed = needed
        self.memory = memory
        self.seq = seq
        self.client_endpoints: dict[int, str] = {identity.node: client_endpoint}
        self.etcd_urls: dict[int, str] = {identity.node: ""}
        self._vouchers: set[tuple[int, str | None]] = set()  # lives of others that have found nothing missing here
        self._refused_by: set[int] = set()
        self._features: dict[int, frozenset[str]] = {identity.node: frozenset(features)}

    def hello(self, to_node: int) -> Hello:
        """Return how this node introduces itself."""
        me = self._identity
        known = self.memory.lives().items()
        met = {node: life for node, life in known if node in self.roster and life.incarnation == self.incarnation(node)}
        lives = {**met, me.node: Life(me.incarnation, self.seq())}
        founding = self.founders.own()
        return Hello(
            me.cluster,
            me.node,
            me.incarnation,
            self._client_endpoint,
            to_node,
            lives,
            self.seq(),
            self._features[me.node],
            self.roster.latest,
            None if founding is None else Began(*founding),
            self.etcd_urls[me.node],
        )

    def all_understand(self, feature: str) -> bool:
        """Whether every member has announced `feature` to this process, the latest word of each counts (P35).

        Only then may it be put into the log: a member that is away may come back as the version that it was.
        """
        return all(self.understands(member.node, feature) for member in self.roster.members)

    def who_lacks(self, feature: str) -> tuple[int, bool] | None:
        """Return a member that has not announced `feature`, and whether it has announced anything; None if all have.

        Once it stands in the log, nobody need be asked: a member that is away has understood it, and whoever comes
        without is refused.
        """
        if feature in self.needed():
            return None
        lacking = [member.node for member in self.roster.members if not self.understands(member.node, feature)]
        return min(((node, self.has_spoken(node)) for node in lacking), key=lambda one: not one[1], default=None)

    def has_spoken(self, node: int) -> bool:
        """Whether a member has announced anything to this process."""
        return node in self._features

    def understands(self, node: int, feature: str) -> bool:
        """Whether a member has announced `feature` to this process."""
        return feature in self._features.get(node, ())

    def incarnation(self, node: int) -> str | None:
        """Return which life of a node takes part, None if nobody has met one.

        The log's word comes before our own memory: another directory may have introduced itself to us alone, before we
        knew which one was given a vote (P3, P17).
        """
        if node == self._identity.node:
            return self._identity.incarnation
        return self.roster.incarnation(node) or self.memory.incarnation(node)

    async def admit(self, hello: Hello, expected: int | None = None) -> None:
        """Believe `hello`, and remember the lives it tells of before anything else happens.

        expected: the node that we dialled, whose hello is its welcome; None for the hello of one that dialled us.
        Raises: Refused, with the reason for the other side.

        Nothing counts that somebody says who began with another state: neither who the members are, nor which lives it
        has met (P50).
        """
        if hello.cluster == self._identity.cluster and hello.node != self._identity.node:
            self.founders.check(hello.node, None if hello.founding is None else Founding(*hello.founding))
            # A node that has just joined has no state to compare. It can still tell a member from a stranger.
            is_stranger = self.incarnation(hello.node) not in (None, hello.incarnation)
            if hello.roll is not None and not (is_stranger and self.founders.own() is None):
                self.roster.hear(hello.roll)
        self._check(hello, expected)
        for node, life in ((hello.node, hello.life), *hello.known.items()):
            if node in self.roster and node != self._identity.node and not self.memory.has_met(node):
                await self._remember(node, life.incarnation)
        self._check(hello, expected)
        self._learn(hello, expected)
        self.client_endpoints[hello.node] = hello.client_endpoint
        self.etcd_urls[hello.node] = hello.etcd_url
        self._features[hello.node] = hello.features

    async def _remember(self, node: int, incarnation: str) -> None:
        """Keep a life durably.

        Raises: Refused on a full disk: without a memory of its lives a node cannot be told from its successor.
        """
        try:
            await self.memory.meet(node, incarnation)
        except DiskFull as error:
            raise Refused(
                f"node {self._identity.node} cannot save its record of node {node} right now: {error}"
            ) from error

    def _learn(self, hello: Hello, expected: int | None) -> None:
        """Take over the numbers in a hello that is believed."""
        if expected is None:
            self.memory.note(hello.node, hello.seq)
        for node, life in ((hello.node, hello.life), *hello.known.items()):
            if node in self.roster and node != self._identity.node:
                self.memory.hear(node, life)

    def on_refused(self, peer: int, reason: str) -> None:
        """A peer has refused our hello, because it remembers more of this node, or because that is no member any more.

        Where it had found nothing missing before, it takes half of the members to say so: one may be a copy of the peer
        that has come to its address.
        """
        self._refused_by.add(peer)
        is_copy = (peer, self.incarnation(peer)) in self._vouchers
        if not is_copy or 2 * len(self._refused_by) >= len(self.roster.members):
            self.on_forgotten(peer, reason)

    def on_forgotten(self, peer: int, reason: str) -> None:
        """A peer remembers more of this node than this node itself: it must not vote, and says so (P3, P4)."""
        me = self._identity
        self._fail(Quarantined(f"node {peer} refuses node {me.node} of cluster {me.cluster}: {reason}"))

    def _check(self, hello: Hello, expected: int | None) -> None:
        me = self._identity
        if hello.cluster != me.cluster:
            raise Refused(
                f"this is cluster {me.cluster}, not {prose(hello.cluster)}: check --cluster and its token, and the"
                " other cluster-wide settings: phase-2 quorum, session idle time, leases"
            )
        if hello.node == me.node:
            raise Refused(f"both ends call themselves node {me.node}: check the node numbers and addresses")
        if self.roster.was_removed(hello.node):
            raise Refused(REMOVED_REMEDY, hello.life)
        if hello.node not in self.roster:
            raise Refused(f"node {hello.node} is not a member of this cluster: {sorted(self.roster.addresses)}")
        if hello.to_node != me.node or (expected is not None and hello.node != expected):
            raise Refused(
                f"node {hello.node} meant to reach node {hello.to_node}, this is node {me.node}: check the addresses"
            )
        if lacking := ", ".join(sorted(self.needed() - hello.features)):
            raise Refused(f"node {hello.node} runs a version that does not understand {lacking}: {UPGRADE_REMEDY}")
        self._check_memory_of(hello, expected)
        self._check_own_memory(hello)

    def _check_memory_of(self, hello: Hello, expected: int | None) -> None:
        """Does the other node remember as much of itself as we do?

        Its number is compared only in a hello: a welcome may be overtaken by later words on the node's own connection.
        """
        known = self.incarnation(hello.node)
        if known is not None and known != hello.incarnation:
            remedy = self._remedy_for(hello.node)
            raise Refused(f"node {hello.node} is known here in another incarnation: {remedy}", hello.life)
        seen = self.memory.seen(hello.node) if self.memory.incarnation(hello.node) == hello.incarnation else 0
        if expected is None and hello.seq < seen:
            raise Refused(rolled_back(hello.node, hello.seq, seen), hello.life)

    def _check_own_memory(self, hello: Hello) -> None:
        """Do we remember as much of ourselves as the other node does? Whatever it was told of us is older than now.

        What we have lost we had lost before this process began. So a member that has found nothing missing since then
        cannot know better later: that is somebody who runs on a copy of its directory, and is turned away. Otherwise
        one clone of a cluster that ran ahead would end all members that it reaches.
        """
        me, own = self._identity, hello.known.get(self._identity.node)
        if own is None:
            return
        if own.incarnation != me.incarnation:
            self.on_forgotten(hello.node, f"it is known there in another incarnation: {self._remedy_for(me.node)}")
            raise Refused(f"node {me.node} has lost its directory and is stopping")
        who = hello.node, hello.incarnation
        if own.seq <= self.seq():
            self._vouchers.add(who)
            self._refused_by.discard(hello.node)
        elif who in self._vouchers:
            raise Refused(
                f"node {hello.node} remembers more progress of node {me.node} than it ever made. It is a copy of node"
                f" {hello.node}, or has been in contact with a copy. Stop all nodes that run on copied directories"
            )
        else:
            self.on_forgotten(hello.node, rolled_back(me.node, self.seq(), own.seq))
            raise Refused(f"node {me.node} has lost a part of its journal and is stopping")

    def _remedy_for(self, node: int) -> str:
        """Return what to do about a lost directory: nobody has to be put in the place of who is no member any more."""
        return REPLACE_REMEDY if any(node == member.node for member in self.roster.members) else REMOVED_REMEDY


def rolled_back(node: int, seq: int, seen: int) -> str:
    """Return how to call the loss of what `node` had written after transaction `seq`."""
    return f"node {node} is at transaction {seq} of its journal, though it had announced {seen}: {REPLACE_REMEDY}"


class PeerMemory:
    """What a node remembers of its peers: which life of each it has met, and how far that life had got.

    A life is durable before it is believed, a number soon.

    known: what is durable at the start. save: makes records durable.
    A number is *seen* if its node announced it to us itself, on its own connection, in the order of its deeds. It is
    *told* if a third node passed it on, which may overtake the node's own words: then it only counts for what we tell.
    """

    def __init__(self, known: Mapping[int, PeerRecord], save: Save) -> None:
        self._saved = dict(known)
        self._save = save
        self._incarnations = {node: peer.incarnation for node, peer in known.items()}
        self._seen = {node: peer.seq for node, peer in known.items()}
        self._told: dict[int, int] = {}
        self._meeting: dict[int, asyncio.Task[None]] = {}

    def incarnation(self, node: int) -> str | None:
        """Return the life of `node` that is believed, None if it was never met."""
        return self._incarnations.get(node)

    def has_met(self, node: int) -> bool:
        """Whether a life of `node` is durably known."""
        return node in self._saved

    def seen(self, node: int) -> int:
        """Return the highest number that `node` has announced to us, in any of its process's lives."""
        return self._seen.get(node, 0)

    def note(self, node: int, seq: int) -> None:
        """`node` itself says that `seq` is durable there."""
        if seq > self._seen.get(node, 0):
            self._seen[node] = seq

    def hear(self, node: int, life: Life) -> None:
        """Somebody else says so; it counts only for the life that we know."""
        if self._incarnations.get(node) == life.incarnation and life.seq > self._told.get(node, 0):
            self._told[node] = life.seq

    def lives(self) -> dict[int, Life]:
        """Return everything we know, to tell it to others."""
        return {node: Life(incarnation, self._highest(node)) for node, incarnation in self._incarnations.items()}

    async def meet(self, node: int, incarnation: str) -> None:
        """Believe a life of a node that was never met; durable when this returns.

        While one is being written, no other one is believed, and whoever comes waits for the same write. It goes on
        when its callers have lost their patience: a slow disk must not leave a life that only memory knows.
        Raises: DiskFull, and nothing is believed; any other StorageError.
        """
        if node not in self._meeting:
            self._incarnations[node] = incarnation
            self._meeting[node] = task = asyncio.create_task(self._keep(node, incarnation), name=f"meeting node {node}")
            task.add_done_callback(_look_at)
        meeting = self._meeting[node]
        await asyncio.wait([meeting])
        meeting.result()

    async def run(self) -> None:
        """Keep what is durable nearly up to date, until cancelled. Raises: StorageError."""
        while True:
            await asyncio.sleep(SAVE_S)
            await self.save()

    async def save(self) -> None:
        """Make the numbers durable that have grown; a full disk may wait. Raises: StorageError."""
        saved, lives = self._saved, self.lives()
        grown = {node: PeerRecord(*lives[node]) for node in saved if lives[node].seq > saved[node].seq}
        if not grown:
            return
        try:
            await self._write(grown)
        except DiskFull as error:
            log.warning("cannot save the progress of peers right now", extra={"reason": str(error)})

    async def _keep(self, node: int, incarnation: str) -> None:
        try:
            await self._write({node: PeerRecord(incarnation, self._highest(node))})
        except BaseException:
            del self._incarnations[node]
            raise
        finally:
            del self._meeting[node]

    def _highest(self, node: int) -> int:
        return max(self._seen.get(node, 0), self._told.get(node, 0))

    async def _write(self, records: Mapping[int, PeerRecord]) -> None:
        await self._save(records)
        self._saved.update(records)


def _look_at(meeting: asyncio.Task[None]) -> None:
    """A failure that nobody waits for any more: a full disk is met again, a broken one ends the journal's writer."""
    if not meeting.cancelled():
        meeting.exception()
