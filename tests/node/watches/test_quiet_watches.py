"""A watch outlives the history as long as it misses nothing, and a compaction ends no open watch (P29)."""

import pytest

from paxoskv.kv import commands, operations
from paxoskv.kv.history import watch_skippable_revisions
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.snapshots import snapshot
from paxoskv.net import protocol
from paxoskv.node.watches import catch_up, groups
from paxoskv.node.watches.scheduling import RECENT_S, STALLED_S
from tests.kv.driver import restored
from tests.node.watching import Watcher, WatchHarness, one_key

pytestmark = pytest.mark.core

SHORT = KvLimits(history_events_max=32)
PREFIX = (b"p/", b"p0")


def flood(node, count=40):
    for _ in range(count):
        node.put(b"loud")


def wait(node, seconds):
    for _ in range(round(seconds / RECENT_S * 10)):
        node.lab.now_s += RECENT_S / 10
        node.service.watches.on_timer()
    node.lab.settle()


@pytest.mark.parametrize("is_restarted", [False, True])
def test_a_watch_resumes_exactly_if_its_keys_did_not_change_in_what_is_forgotten(is_restarted, monkeypatch):
    monkeypatch.setattr(watch_skippable_revisions, "STEP_KEYS_MAX", 1)
    monkeypatch.setattr(snapshot, "EVENTS_MAX", 5)
    node, client = WatchHarness(SHORT), Watcher()
    for key in (b"p/a", b"p/b", b"p/c"):
        node.put(key)
    deleted = node.delete(b"p/b")[1]
    flood(node)
    node.delete(b"p/a")
    node.put(b"p/c")
    if is_restarted:
        node.machine.adopt(restored(node.machine.snapshot(), SHORT))
    assert node.machine.compacted_revision > deleted + 1
    quiet, late = node.watch(client, *PREFIX, deleted + 1), node.watch(client, *PREFIX, deleted)
    one, one_late = node.watch(client, *one_key(b"p/c"), 4), node.watch(client, *one_key(b"p/c"), 3)
    node.put(b"p/d")
    assert client.told == {
        quiet: node.expected(*PREFIX, deleted + 1),
        one: node.expected(*one_key(b"p/c"), 4),
    }
    assert {watch: ended[0] for watch, ended in client.ended.items()} == dict.fromkeys(
        (late, one_late), protocol.COMPACTED
    )
    assert node.service.watches.behind == 0


def test_a_quiet_watch_does_not_start_where_a_client_has_compacted():
    node, client = WatchHarness(SHORT), Watcher()
    flood(node)
    node.compact(2)
    refused, resumed = node.watch(client, *PREFIX, 2), node.watch(client, *PREFIX, 3)
    node.put(b"p/a")
    assert client.got[refused][0] == protocol.COMPACTED
    assert client.told == {resumed: node.expected(*PREFIX)}


def test_an_open_watch_outlives_a_state_that_is_far_ahead_unless_its_keys_changed(monkeypatch):
    monkeypatch.setattr(snapshot, "EVENTS_MAX", 5)
    node, ahead, client = WatchHarness(), WatchHarness(), Watcher()
    quiet, loud = node.watch(client, *PREFIX), node.watch(client, *one_key(b"loud"))
    flood(ahead)
    ahead.compact(30)
    ahead.put(b"p/a")
    node.machine.adopt(restored(ahead.machine.snapshot()))
    node.service.watches.on_applied()
    node.lab.settle()
    assert client.told == {quiet: ahead.expected(*PREFIX)}
    assert list(client.ended) == [loud]


def test_a_watch_that_is_behind_reads_no_key_while_the_node_loads_a_state():
    node, client = WatchHarness(), Watcher()
    watch = node.watch(client, *PREFIX)
    client.is_writable = False
    node.put(b"p/a")
    node.lab.engine.drop_state()
    client.make_room()
    node.lab.settle()
    assert (client.told, list(client.ended)) == ({}, [watch])


def test_a_compaction_in_the_same_turn_as_the_writes_ends_no_watch():
    """A follower that has lagged applies all of them before it sends any event."""
    node, client = WatchHarness(KvLimits(history_events_max=160)), Watcher()
    watch = node.watch(client)
    batch = [commands.put(*node.header(), b"k", b"v") for _ in range(30)]
    for command in (*batch, commands.compact(*node.header(), 30)):
        node.machine.apply(node.machine.applied_slot + 1, commands.encode_batch(0, [command]))
        node.service.watches.on_applied()
        node.service.watches.on_timer()
    node.lab.settle()
    assert (len(client.told[watch]), client.ended) == (30, {})


@pytest.mark.parametrize(("stalled_s", "is_ended"), [(STALLED_S / 2, False), (2 * STALLED_S, True)])
def test_compacted_events_wait_a_while_for_a_connection_without_room(stalled_s, is_ended):
    node, client = WatchHarness(KvLimits(history_events_max=160)), Watcher()
    loud, quiet = node.watch(client), node.watch(client, *PREFIX)
    client.is_writable = False
    flood(node)
    node.compact(40)
    wait(node, stalled_s)
    client.make_room()
    node.put(b"p/a")
    assert client.told.get(loud) == (None if is_ended else node.expected())
    assert (list(client.ended), len(client.told[quiet])) == ([loud] * is_ended, 1)
    wait(node, 3 * RECENT_S)
    assert node.machine.store.history.dropped_revision == 40


def test_a_compaction_is_followed_by_a_progress_message():
    """Otherwise a client that reconnects right afterward would resume from a compacted revision."""
    node, client = WatchHarness(), Watcher()
    node.watch(client, *PREFIX)
    flood(node, 3)
    node.compact(3)
    assert client.marks == [3]


def test_a_watch_from_long_ago_does_not_hold_up_one_that_reconnects(monkeypatch):
    monkeypatch.setattr(catch_up, "FAR_REVISIONS", 10)
    monkeypatch.setattr(groups, "PAGE_REVISIONS_MAX", 1)
    node, client = WatchHarness(), Watcher()
    flood(node)
    far = node.watch(client, from_revision=1)
    node.lab.end_turn()
    near = node.watch(client, from_revision=39)
    while client.last.get(near) != 40:
        node.lab.end_turn()
    assert client.last[far] < 10


def test_a_long_search_takes_many_turns_and_delays_no_other_watch(monkeypatch):
    monkeypatch.setattr(watch_skippable_revisions, "STEP_KEYS_MAX", 1)
    node, client = WatchHarness(SHORT), Watcher()
    first = node.operate(operations.txn([], [operations.put(b"p/%d" % n, b"") for n in range(100)]))[1] + 1
    flood(node)
    node.watch(client, *PREFIX, first), node.watch(client, *one_key(b"p/1"), first)
    node.lab.end_turn()
    assert node.service.watches.behind == 1
    node.lab.settle()
    assert (node.service.watches.behind, client.ended) == (0, {})
