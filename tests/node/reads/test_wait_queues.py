"""How a node finds the lines of locks and other recipes, and describes their parties."""

from itertools import islice
from unittest.mock import patch

import pytest

from paxoskv.kv import commands, operations as ops, permissions
from paxoskv.kv.history.recent_changes import History
from paxoskv.kv.recipe_keys import job_runs
from paxoskv.kv.recipe_keys.lock_holders import VALUE_BYTES
from paxoskv.net import protocol
from paxoskv.node.reads import job_lookup, lock_holder_lookup
from paxoskv.node.reads.lock_holder_lookup import HolderLookup
from paxoskv.node.reads.ls_and_history import Listing
from paxoskv.node.reads.view import View
from tests.node.live import LiveNode
from tests.virtual_time import on_virtual_time

pytestmark = pytest.mark.core


def seen_by(node, user="root"):
    return HolderLookup(Listing(node.view(user), b"", b""))


async def counts(node, user="root", prefix=b"", text=b""):
    """Return name, kind, holders and waiters of each line."""
    found, _ = await node.run(seen_by(node, user).page(prefix, b"", 99, text))
    return [(line.name, line.kind, line.holding, line.waiting) for line in found]


async def line_of(node, name=b"n", user="root"):
    [line], _ = await node.run(seen_by(node, user).named(name, b""))
    return line


async def queue_as_etcd(node, name, lease, value=b""):
    await node.write((commands.GRANT_WITH, 60_000, lease, commands.SHARED))
    await node.put(b"%b/%x" % (name, lease), value=value, lease=lease)


@pytest.fixture
def dated(monkeypatch):
    """The time of a revision is its number."""
    monkeypatch.setattr(View, "time_s", lambda view, revision, now_s: revision)


@pytest.mark.parametrize("scanned_max", [0, 99], ids=["through leases", "through keys"])
@on_virtual_time
async def test_each_kind_of_line_counts_its_holders_by_its_own_rule(monkeypatch, scanned_max):
    monkeypatch.setattr(lock_holder_lookup, "SCANNED_KEYS_MAX", scanned_max)
    monkeypatch.setattr(lock_holder_lookup, "_CHUNK", 20)
    node = LiveNode()
    for directory, names in {
        b"a/.lock/": b"3 2 1",
        b"b/.rwlock/": b"1.r 2.r 3.w 4.r",
        b"c/.semaphore/": b"1.2 2.2 3.2",
        b"d/.barrier/": b"1 2",
        b"e/.partitioner/members/": b"1 2",
        b"f/.queue/claims/": b"1 2",
        b"g/.lock/": b" 1/2",
        b"h/.other/": b"1",
        b"/.lock/": b"1",
    }.items():
        for name in names.split(b" "):
            await node.put(directory + name, lease=await node.grant())
    await node.put(b"d/.barrier/open", b"i/.barrier/open")
    await node.write(ops.put_with(b"f/.queue/claims/3", b"", 60_000, ops.EXPIRES))
    await queue_as_etcd(node, b"j", 0xA1)
    await queue_as_etcd(node, b"k", 0xA2, b"candidate")
    await queue_as_etcd(node, b"d", 0xA3)
    await queue_as_etcd(node, b"c", 0xA4)
    assert await counts(node) == [
        (b"a", "lock", 1, 2),
        (b"b", "rwlock", 2, 2),
        (b"c", "semaphore", 2, 2),
        (b"d", "barrier", 2, 0),
        (b"d", "lock", 1, 0),
        (b"e", "partitioner", 2, 0),
        (b"f", "queue", 2, 0),
        (b"j", "lock", 1, 0),
        (b"k", "election", 1, 0),
    ]
    assert [(await counts(node, prefix=prefix))[0][0] for prefix in (b"b", b"j/")] == [b"b", b"j"]
    assert [(party.key[-1:], party.is_holder) for party in (await line_of(node, b"a")).parties] == [
        (b"3", True),
        (b"2", False),
        (b"1", False),
    ]


@pytest.mark.parametrize("limit", [1, 2, 7])
@on_virtual_time
async def test_pages_of_lines_have_each_one_once_and_a_filter_looks_only_at_names(monkeypatch, limit):
    monkeypatch.setattr(lock_holder_lookup, "_CHUNK", 20)
    node, names, listed, start = LiveNode(), [b"N%d" % number for number in range(7)], [], b""
    for lease, name in enumerate(reversed(names), 0xA0):
        await (queue_as_etcd(node, name, lease) if lease % 3 else node.put(name + b"/.lock/1"))
    while start is not None:
        page, start = await node.run(seen_by(node).page(b"", start, limit))
        listed += [line.name for line in page]
        assert len(page) == limit or start is None
    assert listed == names
    assert [len(await counts(node, text=text)) for text in (b"n3", b"n", b"lock")] == [1, 7, 0]


@on_virtual_time
async def test_the_lines_of_one_name_leave_out_those_below_it_and_go_on_at_a_directory():
    node = LiveNode()
    await node.put(b"n/.job/1", b"n/.lock/1", b"n/below/.lock/1", b"n2/.lock/1")
    for start, kinds in ((b"", ["job", "lock"]), (b"n/.lock/", ["lock"])):
        *_, found, following = await node.ask(protocol.HOLDERS, b"n", start, 1)
        assert ([(line.name, line.kind) for line in found], following) == ([(b"n", kind) for kind in kinds], None)


@on_virtual_time
async def test_a_long_line_is_counted_whole_although_only_its_first_parties_are_described(monkeypatch):
    monkeypatch.setattr(lock_holder_lookup, "PARTIES_MAX", 2)
    monkeypatch.setattr(lock_holder_lookup, "_CHUNK", 2)
    node = LiveNode()
    for name, ending in ((b"readers", b".r"), (b"writers", b".w")):
        await node.put(*(b"%b/.rwlock/%d%b" % (name, number, ending) for number in (5, 1, 4, 2, 3)))
    lines = [await line_of(node, name) for name in (b"readers", b"writers")]
    assert [(line.holding, line.waiting) for line in lines] == [(5, 0), (1, 4)]
    assert [party.key[-3:] for party in lines[1].parties] == [b"5.w", b"1.w"]


@pytest.mark.parametrize("is_back", [False, True])
@on_virtual_time
async def test_a_party_that_leaves_between_two_steps_is_not_shown_as_the_holder(monkeypatch, is_back):
    monkeypatch.setattr(lock_holder_lookup, "_CHUNK", 2)
    node = LiveNode()
    await node.put(b"n/.lock/1", b"n/.lock/2", b"n/.lock/3")
    steps = seen_by(node).named(b"n", b"")
    list(islice(steps, 1))
    await node.write(ops.delete(b"n/.lock/1"))
    if is_back:
        await node.put(b"n/.lock/1")
    [line], _ = await node.run(steps)
    assert (line.parties[0].key, line.holding, line.waiting) == (b"n/.lock/2", 1, 1)


@on_virtual_time
async def test_a_party_has_its_token_its_lease_its_process_and_the_beginning_of_its_value():
    node = LiveNode()
    put = ops.put(b"n/.lock/1", b"", 7)
    await node.write((commands.ACQUIRE, [], [put], [], 7, 60_000, (b"host", 42, 5_000), b""))
    await node.put(b"n/.lock/1", value=bytes(999), lease=7)
    await node.put(b"n/.lock/2")
    first, second = (await line_of(node)).parties
    assert (first.token, first.modified, first.lease, len(first.value)) == (1, 2, 7, VALUE_BYTES + 1)
    assert (first.origin.process, first.came_s, first.since_s, 59_000 < first.left_ms <= 60_000) == (42, 5, 5, True)
    assert (second.origin, second.came_s, second.left_ms) == (None, None, None)


@pytest.mark.parametrize(
    ("kind", "steps", "since"),
    [
        (b"lock", b"a b -a", [3]),
        (b"lock", b"a -a b", [3]),
        (b"lock", b"a b c -b -a", [5]),
        (b"lock", b"a b c -a -b", [5]),
        (b"lock", b"a b -b", [1]),
        (b"rwlock", b"a.r b.r -a.r", [2]),
        (b"rwlock", b"a.w b.r c.r -a.w d.r", [4, 4, 5]),
        (b"semaphore", b"a.2 b.2 c.2 -a.2", [2, 4]),
        (b"semaphore", b"a.2 b.2 c.2 -b.2 -a.2", [4]),
    ],
)
@on_virtual_time
async def test_a_holder_holds_since_its_last_blocker_left(dated, kind, steps, since):
    node = LiveNode()
    for step in steps.split():
        key = b"n/.%b/%b" % (kind, step.lstrip(b"-"))
        await node.write(ops.delete(key) if step.startswith(b"-") else ops.put(key, b""))
    with patch.object(History, "_index_after", side_effect=AssertionError("indexing visits the whole history")):
        assert [party.since_s for party in (await line_of(node)).parties if party.is_holder] == since


@on_virtual_time
async def test_a_user_sees_only_the_lines_and_the_waiters_of_etcd_that_she_may_read(dated):
    """P56."""
    node = LiveNode()
    await queue_as_etcd(node, b"n", 0xA1)
    await node.put(b"n/.lock/1", b"part/.lock/1", b"part/.lock/2", b"n/data")
    await queue_as_etcd(node, b"n", 0xA2)
    await queue_as_etcd(node, b"theirs", 0xA3)
    await node.write(ops.delete(b"n/a1"))
    await node.write(ops.delete(b"n/data"))
    bounds = (b"n/.lock/", b"n/.lock0"), (b"part/.lock/1", b"part/.lock/2"), (b"theirs/.lock/", b"theirs/.lock0")
    await node.enforce(*((*one, permissions.READ) for one in bounds))
    assert await counts(node, "ana") == [(b"n", "lock", 1, 0)]
    assert await node.run(seen_by(node, "ana").named(b"part", b"")) == ([], None)
    for user, parties in (("ana", [(b"n/.lock/1", 2)]), ("root", [(b"n/.lock/1", 8), (b"n/a2", 6)])):
        assert [(party.key, party.since_s) for party in (await line_of(node, user=user)).parties] == parties


@on_virtual_time
async def test_jobs_are_listed_in_pages_as_far_as_they_are_readable(monkeypatch):
    monkeypatch.setattr(job_lookup, "NAMES", 2)
    run = b'{"started_s":1,"duration_s":1,"host":"h","pid":1,"error":"","schedule":"","due_s":1}'
    node = LiveNode()
    await node.put(*(name + job_runs.LAST for name in (b"a/One", b"a/two", b"b/one")), value=run)
    await node.enforce()
    for user, prefix, text, names, following in (
        ("root", b"", b"", [b"a/One", b"a/two"], b"b/one" + job_runs.FOLDER),
        ("root", b"", b"one", [b"a/One", b"b/one"], None),
        ("root", b"b/", b"", [b"b/one"], None),
        ("ana", b"", b"", [b"a/One", b"a/two"], None),
    ):
        assert await node.run(job_lookup.names(node.view(user), prefix, b"", text)) == (names, following)


@on_virtual_time
async def test_a_turn_is_dated_however_many_others_have_come_and_gone(dated, monkeypatch):
    monkeypatch.setattr(lock_holder_lookup, "GONE_MAX", 2)
    monkeypatch.setattr(lock_holder_lookup, "_CHUNK", 3)
    node = LiveNode()
    for step in b"1 -1 8 -8 9 -9 5 holder -5 2 -2 6 -6 7 -7".split():
        key = b"n/.lock/" + step.lstrip(b"-")
        await node.write(ops.delete(key) if step.startswith(b"-") else ops.put(key, b""))
    assert [(party.came_s, party.since_s) for party in (await line_of(node)).parties] == [(8, 9)]


@pytest.mark.parametrize(("option", "first"), [(0, 1), (protocol.BLOCKERS, 61)])
@on_virtual_time
async def test_a_waiter_in_a_long_line_is_sent_only_its_neighbors_and_the_clients_of_etcd(option, first):
    node = LiveNode()
    await queue_as_etcd(node, b"n", 0xA1)
    for number in range(1, 80):
        await node.put(b"n/.lock/%02d" % number)
    fields = (protocol.LINEARIZABLE, b"n/-", b"n/g", 0, option | 1 << protocol.LINE_SHIFT, 0, 0, 0, 0, 0, 71)
    *_, found, _, _ = await node.ask(protocol.RANGE, *fields)
    assert [key for key, _ in found] == [*(b"n/.lock/%02d" % number for number in range(first, 71)), b"n/a1"]
