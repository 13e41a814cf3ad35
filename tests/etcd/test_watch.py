"""The Watch service: every change once and in order, and no revision that runs ahead of the events (P29)."""

import asyncio
from dataclasses import replace

import pytest

from paxoskv.etcd import messages as m, watch
from paxoskv.etcd.methods import COMPACT, DELETE_RANGE
from paxoskv.node.watches import scheduling

PROGRESS = m.WatchRequest(progress_request=m.Empty())

short_history = pytest.mark.parametrize("history_events_max", [16])


@pytest.fixture
def history_events_max():
    return None


@pytest.fixture
def config(config, history_events_max):
    return replace(config, history_events_max=history_events_max)


async def create(stream, *arguments, **named):
    stream.send(m.WatchRequest(m.WatchCreateRequest(*arguments, **named)))
    return await stream.receive()


async def test_each_kind_of_client_watches_what_the_other_writes(etcd, kv):
    with etcd.watch(b"k", prev_kv=True) as stream:
        assert (await stream.receive()).created
        await kv.put("k", "1")
        assert (await stream.receive()).events == [m.Event(kv=m.KeyValue(b"k", 2, 2, 1, b"1"))]
        async with kv.watch("k") as ours:
            await etcd(DELETE_RANGE, b"k")
            assert (await anext(aiter(ours))).revision == 3
        deletion = m.Event(m.EventType.DELETE, m.KeyValue(b"k", mod_revision=3), m.KeyValue(b"k", 2, 2, 1, b"1"))
        assert (await stream.receive()).events == [deletion]


async def test_watches_of_a_stream_are_numbered_refused_and_cancelled_one_by_one(etcd):
    with etcd.watch(b"k", watch_id=1) as stream:
        assert (await stream.receive()).watch_id == 1
        assert (await create(stream, b"other")).watch_id == 0
        assert (await create(stream, b"k", filters=[m.FilterType.NOPUT])).watch_id == 2
        assert "duplicate watch ID" in (await create(stream, b"k", watch_id=2)).cancel_reason
        assert "has been compacted" in (await create(stream, b"k", start_revision=-1)).cancel_reason
        empty = await create(stream, b"k", b"a")
        assert empty == m.WatchResponse(empty.header, -1, True, True, 0, "mvcc: watcher range is empty")
        stream.send(m.WatchRequest(cancel_request=m.WatchCancelRequest(1)))
        assert (await stream.receive()).canceled
        await etcd.put(b"k")
        await etcd(DELETE_RANGE, b"k")
        told = await stream.receive()
        assert (told.watch_id, [one.type for one in told.events]) == (2, [m.EventType.DELETE])


async def test_a_watch_from_a_compacted_revision_learns_where_it_can_begin(etcd):
    first, second = await etcd.put(b"k"), await etcd.put(b"k")
    await etcd(COMPACT, second)
    with etcd.watch(b"k", start_revision=first) as stream:
        assert (await stream.receive()).created
        ended = await stream.receive()
        assert (ended.canceled, ended.compact_revision, ended.header.revision) == (True, second, 0)


async def test_progress_is_told_only_after_all_earlier_events(etcd):
    revisions = [await etcd.put(b"k", bytes(400_000)) for _ in range(8)]
    with etcd.watch(b"k", start_revision=1) as stream:
        stream.send(PROGRESS)
        assert (await stream.receive()).created
        told = []
        while (response := await stream.receive()).events:
            told += [one.kv.mod_revision for one in response.events]
            assert response.header.revision == told[-1]
        assert (told, response.watch_id, response.header.revision) == (revisions, -1, revisions[-1])


async def test_progress_on_request_reaches_the_revision_of_a_read_but_no_watch_that_has_not_begun(etcd):
    """kube-apiserver assumes both from the version that is reported."""
    with etcd.watch(b"k") as stream:
        await stream.receive()
        revision = await etcd.put(b"other")
        stream.send(PROGRESS)
        progress = await stream.receive()
        assert (progress.watch_id, progress.header.revision, list(progress.events)) == (-1, revision, [])
        assert (await create(stream, b"k", start_revision=revision + 3)).created
        stream.send(PROGRESS)
        with etcd.watch(b"k") as witness:  # its answer shows that the request above has been handled
            witness.send(PROGRESS)
            assert [(await witness.receive()).watch_id for _ in range(2)] == [0, -1]
        assert (await create(stream, b"k")).created, "progress would make the second watch resume before its start"


async def test_an_idle_watch_hears_the_revision_if_it_asked_for_that(etcd, monkeypatch):
    monkeypatch.setattr(watch, "PROGRESS_S", 0)
    monkeypatch.setattr(scheduling, "PROGRESS_S", 0)
    with etcd.watch(b"k") as stream:
        await stream.receive()
        await create(stream, b"k", progress_notify=True)
        revision = await etcd.put(b"other")
        while (response := await stream.receive()).header.revision < revision:
            assert response.watch_id == 1
        assert (response.watch_id, response.events) == (1, ())


async def forget(etcd):
    """Write other keys until the history has turned over."""
    for _ in range(20):
        await etcd.put(b"loud")


@short_history
async def test_a_quiet_watch_resumes_from_a_forgotten_revision_that_can_still_be_compacted(etcd):
    first = await etcd.put(b"door") + 1
    await forget(etcd)
    deleted = (await etcd(DELETE_RANGE, b"door")).header.revision
    with etcd.watch(b"door", start_revision=first) as stream:
        assert (await stream.receive()).created
        assert [one.kv.mod_revision for one in (await stream.receive()).events] == [deleted]
        await etcd(COMPACT, first + 1)
        await create(stream, b"door", start_revision=first)
        assert (await stream.receive()).compact_revision > first


@short_history
async def test_a_watch_resumes_at_the_last_change_before_it_began(etcd):
    """Go's client resumes a watch from now at the revision of the `created` response, and not after it."""
    put = await etcd.put(b"a/1", b"1")
    await etcd.put(b"b/1")
    deleted = (await etcd(DELETE_RANGE, b"b/1")).header.revision
    await forget(etcd)
    with etcd.watch(b"a/", b"a0", put) as stream:
        await stream.receive()
        assert (await stream.receive()).events == [m.Event(kv=m.KeyValue(b"a/1", put, put, 1, b"1"))]
        await create(stream, b"b/", b"b0", deleted)
        assert (await stream.receive()).events == [
            m.Event(m.EventType.DELETE, m.KeyValue(b"b/1", mod_revision=deleted))
        ]
        await create(stream, b"b/", b"b0", deleted - 1)
        assert (await stream.receive()).canceled
        later = await etcd.put(b"a/2")
        assert [one.kv.mod_revision for one in (await stream.receive()).events] == [later]


@short_history
async def test_a_forgotten_revision_is_not_repeated_without_the_previous_values_that_a_watch_asks_for(etcd):
    await etcd.put(b"updated")
    await etcd.put(b"deleted")
    revisions = {key: await etcd.put(key) for key in (b"created", b"updated")}
    revisions[b"deleted"] = (await etcd(DELETE_RANGE, b"deleted")).header.revision
    await forget(etcd)
    for key, revision in revisions.items():
        with etcd.watch(key, start_revision=revision, prev_kv=True) as stream:
            assert (await stream.receive()).created
            response = await stream.receive()
            assert len(response.events) == 1 if key == b"created" else response.compact_revision > revision


async def test_a_large_revision_comes_in_one_message_or_in_marked_fragments(etcd):
    for key in b"a", b"b", b"c":
        await etcd.put(key, bytes(900_000))
    revision = (await etcd(DELETE_RANGE, b"a", b"z")).header.revision
    for fragment, expected in (False, [(3, False)]), (True, [(2, True), (1, False)]):
        with etcd.watch(b"a", b"z", revision, prev_kv=True, fragment=fragment) as stream:
            await stream.receive()
            told = [await stream.receive() for _ in expected]
            assert [(len(one.events), one.fragment) for one in told] == expected


async def test_progress_never_falls_back_while_another_watch_catches_up(etcd, monkeypatch):
    monkeypatch.setattr(watch, "PROGRESS_S", 0)
    monkeypatch.setattr(scheduling, "SYNC_PROGRESS_S", 0)
    monkeypatch.setattr("paxoskv.node.watches.groups.PAGE_REVISIONS_MAX", 1)
    with etcd.watch(b"k", progress_notify=True) as stream:
        await stream.receive()
        await asyncio.gather(*(etcd.put(b"other") for _ in range(1000)))
        revision = await etcd.put(b"k")
        while not (await stream.receive()).events:
            pass
        stream.send(m.WatchRequest(m.WatchCreateRequest(b"late", start_revision=1)))
        stream.send(PROGRESS)
        while (response := await stream.receive()).watch_id != -1:
            assert response.header.revision == revision
