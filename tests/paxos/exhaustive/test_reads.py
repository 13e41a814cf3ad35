"""No read is stale in any state that the real `LeaderReads` and `FollowerReads` can reach on a long link (P23).

Node 1 leads, and chooses one more slot at some time. Node 2 follows it. At any time, the other two nodes may elect
another leader, whose first write then succeeds without node 1. Reads begin at nodes 1 and 2. A message can be delivered
at any time after it was sent, any number of times, or never.
"""

import pickle

import pytest
from msgspec.msgpack import Encoder
from msgspec.structs import replace

from paxoskv.paxos.ballot import Ballot
from paxoskv.paxos.effects import Effects
from paxoskv.paxos.messages import HeartbeatAck, ReadIndex, ReadIndexReply
from paxoskv.paxos.quorum import Quorums
from paxoskv.paxos.reads import FollowerReads, LeaderReads
from tests.paxos.exhaustive.search import visit_all

pytestmark = pytest.mark.core

LEADER, FOLLOWER, THIRD = 1, 2, 3
OLD, NEW = Ballot(round=1, node=LEADER), Ballot(round=2, node=THIRD)
FIRST_SLOT, NEXT_SLOT, RIVALS_SLOT = 1, 2, 3
AT_LEADER, AT_FOLLOWER, ANYWHERE = (LEADER,), (FOLLOWER,), (LEADER, FOLLOWER)
ROUND_TRIP_S, NOW = 0.15, 0.0


class Cluster:
    """The read logic of a leader and a follower, and the messages between them.

    written_slot: the slot of the last write that has succeeded.
    needs: for each read, the `written_slot` when it began, or 0 once it is answered.
    last_round: the last round of heartbeats that began before the other leader was elected, or None.
    """

    def __init__(self, readers):
        """readers: for each read in turn, the nodes at which it may begin."""
        self.readers = readers
        self.leader = LeaderReads(LEADER, OLD, Quorums.of((LEADER, FOLLOWER, THIRD)), FIRST_SLOT)
        self.follower = FollowerReads(first_request=0)
        self.commit_slot = self.written_slot = FIRST_SLOT
        self.round, self.last_round, self.needs, self.sent = 0, None, [], set()

    def events(self):
        """Yield each event that may come next, as the name of a method and its arguments."""
        if len(self.needs) < len(self.readers):
            yield from (("read", node) for node in self.readers[len(self.needs)])
        if self.commit_slot == FIRST_SLOT:
            yield ("commit",)
        if self.last_round is None:
            yield ("depose",)
        yield from (("acknowledge", number) for number in range(1, self.round + 1))
        for message in self.sent:
            if isinstance(message, ReadIndexReply) or self.round <= len(self.readers):  # each request begins a round
                yield "deliver", message

    def read(self, node):
        (self.leader if node == LEADER else self.follower).add(len(self.needs))
        self.needs.append(self.written_slot)

    def commit(self):
        self.commit_slot, self.written_slot = NEXT_SLOT, max(self.written_slot, NEXT_SLOT)

    def depose(self):
        self.last_round, self.written_slot = self.round, RIVALS_SLOT

    def acknowledge(self, number):
        """In the worst case, every round that began before the election was answered before it."""
        is_in_time = self.last_round is None or number <= self.last_round
        self.leader.on_ack(THIRD, HeartbeatAck(ballot=OLD, round=number, promised=OLD if is_in_time else NEW))

    def deliver(self, message):
        if isinstance(message, ReadIndex):
            self.leader.add_request(FOLLOWER, message.request)
        else:
            self.follower.on_answer(message)

    def finish_step(self):
        """Do what a replica does after every event, and check the reads that it may answer then."""
        out = Effects()
        self.follower.ask(LEADER, ROUND_TRIP_S, NOW, out)
        self.leader.finish_rounds(self.commit_slot, RIVALS_SLOT, out)
        if self.leader.wants_round(ROUND_TRIP_S, NOW):
            self.round += 1
            self.leader.on_round(self.round, self.commit_slot, NOW)
        self.sent.update(envelope.message for envelope in out.send_now)
        self._answer(self.leader, self.commit_slot)
        for slot in (FIRST_SLOT, NEXT_SLOT):  # the follower may have applied either, so it answers as early as it can
            self._answer(self.follower, slot)

    def _answer(self, reads, slot):
        out = Effects()
        reads.release(slot, out)
        for token in out.reads_ready:
            assert slot >= self.needs[token], f"a read at slot {slot} misses the write in slot {self.needs[token]}"
            self.needs[token] = 0


class State:
    """A cluster that no longer changes. Two states are equal if all their fields are."""

    __slots__ = ("_cluster", "_fields")

    def __init__(self, cluster):
        parts = {"leader": vars(cluster.leader), "follower": vars(cluster.follower)}
        self._fields = _encode(vars(cluster) | parts | {"sent": sorted(map(_encode, cluster.sent))})
        self._cluster = cluster

    def __hash__(self):
        return hash(self._fields)

    def __eq__(self, other):
        return self._fields == other._fields

    def successors(self):
        """Yield each event with its state. The search asks only once, so the cluster is not kept."""
        events, pickled, self._cluster = self._cluster.events(), pickle.dumps(self._cluster), None
        for name, *arguments in events:
            cluster = pickle.loads(pickled)  # noqa: S301 (our own bytes; many times faster than deepcopy)
            getattr(cluster, name)(*arguments)
            cluster.finish_step()
            yield (name, *arguments), State(cluster)


_encode = Encoder(enc_hook=list).encode  # the hook is for deques


def check_all_states(readers):
    """Raise an AssertionError if any order of events leads to a stale read. Return the number of states."""
    return visit_all(State(Cluster(readers)), State.successors)


@pytest.mark.parametrize(
    "readers",
    [
        (ANYWHERE, ANYWHERE),
        pytest.param((AT_LEADER, ANYWHERE, ANYWHERE), marks=pytest.mark.long),
        pytest.param((AT_FOLLOWER, AT_LEADER, ANYWHERE), marks=pytest.mark.long),
    ],
    ids=["two reads", "three reads, the first at the leader", "three reads, the second at the leader"],
)
def test_no_read_is_stale_in_any_state(readers):
    """A stale read may need one rare order of messages and a change of leader, so the search tries all orders.

    It raises if a read misses a write that succeeded before the read began. `readers` says where each read may begin.
    """
    states_checked = check_all_states(readers)
    assert states_checked > 1_000, "the search has not ended early"


def test_the_search_catches_a_leader_that_ignores_a_higher_promise(monkeypatch):
    """A search that cannot fail proves nothing, so this test plants a bug that lets a deposed leader serve reads."""
    real_on_ack = LeaderReads.on_ack

    def on_ack_as_if_the_peer_still_followed(reads, sender, ack):
        real_on_ack(reads, sender, replace(ack, promised=OLD))  # OLD is the deposed leader's own ballot.

    monkeypatch.setattr(LeaderReads, "on_ack", on_ack_as_if_the_peer_still_followed)

    # One read at the old leader is enough: it misses what the new leader has written.
    with pytest.raises(AssertionError, match=f"misses the write in slot {RIVALS_SLOT}") as failure:
        check_all_states(readers=[AT_LEADER])
    [events_before_the_failure] = failure.value.__notes__
    assert "depose" in events_before_the_failure
