"""Calls go on through an election, and while a node takes the state of a peer."""

import asyncio

import pytest

from paxoskv.etcd import api, messages as m, methods
from paxoskv.etcd.call_context import Context
from paxoskv.grpc.protobuf import encode
from paxoskv.kv.history.watch_skippable_revisions import GapSearch
from paxoskv.kv.key_records import DEADLINE
from paxoskv.kv.replies import DENIED
from paxoskv.kv.snapshots import snapshot
from paxoskv.net import protocol
from paxoskv.node.api import WriteResult
from paxoskv.node.reads import view
from paxoskv.node.reads.executor import Reading
from paxoskv.node.replication.engine import LOADING
from paxoskv.node.request_types import Caller, Refusal, ShortCall
from paxoskv.node.watches.scheduling import Watches
from tests.etcd.conftest import error_of
from tests.etcd.direct import get, ready
from tests.kv.driver import restored
from tests.node.live import idle
from tests.support import eventually
from tests.virtual_time import on_virtual_time


@pytest.fixture
def apis(monkeypatch):
    made, init = [], api.Api.__init__
    monkeypatch.setattr(api.Api, "__init__", lambda self, *more: (made.append(self), init(self, *more))[1])
    return made


@pytest.fixture
def backend(apis, etcd):
    return apis[0]._backend


@pytest.fixture
def stalled(monkeypatch):
    """Reads wait for `stalled.over`. `stalled.waiting` counts them."""
    fresh = Context.fresh

    async def stall(context, *more, **named):
        stall.waiting += 1
        await stall.over.wait()
        await fresh(context, *more, **named)

    stall.waiting, stall.over = 0, asyncio.Event()
    monkeypatch.setattr(Context, "fresh", stall)
    return stall


async def test_a_stream_that_requires_a_leader_waits_through_an_election(backend, etcd, stalled, monkeypatch):
    monkeypatch.setattr(api, "LEADERLESS_S", 600)
    etcd.channel.metadata[b"hasleader"] = b"true"
    with etcd.watch(b"k") as stream:
        with monkeypatch.context() as election:
            election.setattr(backend.node, "leadership", type("Leadership", (), {"leader": None}))
            await eventually(lambda: stalled.waiting, 30)
        stalled.over.set()
        assert (await stream.receive()).created


def tell_of_new_state(backend):
    for tell in backend.node.on_state_replaced:
        tell("a test")


async def test_only_watches_end_when_the_state_is_wrong(backend, etcd, stalled):
    stalled.over.set()
    held = await etcd(methods.LOCK, b"job")
    waiter = asyncio.create_task(etcd(methods.LOCK, b"job"))
    await eventually(lambda: backend.lock_waiters, 30)
    with etcd.watch(b"k") as stream:
        await stream.receive()
        stalled.over.clear()
        before = stalled.waiting
        compaction = asyncio.create_task(etcd(methods.COMPACT, 2))
        await eventually(lambda: stalled.waiting > before, 30)
        backend.node._engine.distrust("a test")
        tell_of_new_state(backend)
        backend.node._engine.distrust(None)
        assert (await error_of(stream.receive())).startswith("UNAVAILABLE")
    await eventually(lambda: stalled.waiting == before + 2, 30, "a waiter that reads its queue again")
    stalled.over.set()
    await compaction
    await etcd(methods.UNLOCK, held.key)
    assert [(await waiter).key] == await etcd.keys(b"job/", b"job0")


@pytest.mark.parametrize(
    ("method", "asked"),
    [
        (methods.RANGE, m.RangeRequest(b"k")),
        (methods.RANGE, m.RangeRequest(b"k", b"l")),
        (methods.TXN, m.TxnRequest([], [get(b"k")])),
        (methods.TIME_TO_LIVE, m.LeaseTimeToLiveRequest(7)),
        (methods.USER_LIST, m.Empty()),
    ],
)
@on_virtual_time
async def test_a_read_that_waits_for_its_client_is_refused_once_the_state_is_wrong(method, asked):
    """P49."""
    node = await ready()
    await node.put(b"k")
    call = node.dispatch(method, encode(asked))
    call.is_writable = False
    await idle()
    node.lab.engine.distrust("the state is wrong")
    call.make_room()
    await asyncio.sleep(10)
    assert (call.responses, call.outcome) == ([], "UNAVAILABLE request timed out")


@on_virtual_time
async def test_no_lock_is_granted_if_the_state_turns_out_wrong_during_its_last_read():
    """P49."""
    node = await ready()
    held = await node(methods.LOCK, b"job")
    call = await node.begin(methods.LOCK, b"job")
    regain_quorum = node.lose_quorum()
    await node(methods.UNLOCK, held.key)
    call.is_writable = False
    regain_quorum()
    await idle()
    node.lab.engine.distrust("the state is wrong")
    call.make_room()
    await asyncio.sleep(10)
    assert (call.responses, call.outcome) == ([], "UNAVAILABLE request timed out")


@on_virtual_time
async def test_a_read_that_has_waited_for_memory_or_its_turn_is_refused_once_the_state_is_wrong():
    """P49."""
    node, caller = await ready(), Caller("a test", None)
    node.lab.engine.distrust("the state is wrong")
    with pytest.raises(Refusal):
        node.api.reader.get(caller, b"k")
    with Reading(node.api.reader, caller, ShortCall()) as reading, pytest.raises(Refusal):
        await reading.begin(keys=1)


@pytest.mark.parametrize("is_of_page", [False, True])
@on_virtual_time
async def test_a_read_in_steps_is_refused_if_the_state_turns_out_wrong_between_them(is_of_page):
    """P49."""

    def steps():
        yield
        node.lab.engine.distrust("the state is wrong")
        return "an answer"

    node = await ready()
    with Reading(node.api.reader, Caller("a test", None), ShortCall()) as reading, pytest.raises(Refusal):
        await (node.api.reader.browse if is_of_page else reading.run)(steps())


def forget_history(backend, config, monkeypatch, kept_events=1):
    """Leave the node with the history that it has after a restart."""
    monkeypatch.setattr(snapshot, "EVENTS_MAX", kept_events)
    machine = backend.node.state
    machine.adopt(restored(machine.snapshot(), config.kv_limits))


async def test_a_list_goes_on_at_a_forgotten_revision_unless_its_keys_have_changed(backend, etcd, config, monkeypatch):
    for key in (b"a/1", b"a/2", b"a/3", b"b/1", b"c/1", b"d/1"):
        listed = await etcd.put(key)
    await etcd.put(b"b/2")
    await etcd(methods.DELETE_RANGE, b"c/1")
    await etcd.put(b"d/1")
    await etcd.put(b"other")
    forget_history(backend, config, monkeypatch)
    await etcd.put(b"a/0")
    await etcd(methods.DELETE_RANGE, b"a/2")
    page = await etcd(methods.RANGE, b"a/", b"a0", limit=2, revision=listed)
    assert ([one.key for one in page.kvs], page.count, page.more) == ([b"a/1", b"a/2"], 3, True)
    for start in (b"b", b"c", b"d"):
        assert "compacted" in await error_of(etcd.keys(start, start + b"0", revision=listed))
    await etcd(methods.COMPACT, listed + 1)
    assert "compacted" in await error_of(etcd.keys(b"a/", b"a0", revision=listed))


async def test_the_pages_of_a_list_at_a_forgotten_revision_share_one_search(backend, etcd, config, monkeypatch):
    searched = []
    monkeypatch.setattr(view, "STEP_KEYS_MAX", 1)
    monkeypatch.setattr(view, "GapSearch", lambda *search: searched.append(search) or GapSearch(*search))
    for key in (b"b", b"c", b"d"):
        listed = await etcd.put(key)
    for key in (b"a", b"e", b"other"):
        await etcd.put(key)
    forget_history(backend, config, monkeypatch)
    assert await etcd.keys(b"b", b"e", revision=listed) == [b"b", b"c", b"d"]
    assert (await etcd.keys(b"c", b"e", revision=listed), len(searched)) == ([b"c", b"d"], 1)
    for start, end, revision in ((b"a", b"e", listed), (b"c", b"f", listed), (b"c", b"e", listed - 1)):
        assert "compacted" in await error_of(etcd.keys(start, end, revision=revision))
    await etcd.put(b"other")
    forget_history(backend, config, monkeypatch, kept_events=0)
    assert await etcd.keys(b"d", b"e", revision=listed) == [b"d"]


async def test_a_list_gets_no_older_keys_when_a_longer_history_is_loaded_meanwhile(backend, etcd, config, monkeypatch):
    for key in (b"a", b"b", b"other", b"other"):
        last = await etcd.put(key)
    longer = restored(backend.node.state.snapshot(), config.kv_limits)
    forget_history(backend, config, monkeypatch)
    monkeypatch.setattr(view, "GapSearch", lambda machine, *keys: machine.adopt(longer) or GapSearch(machine, *keys))
    assert "compacted" in await error_of(etcd.keys(b"a", b"c", revision=last - 2))


async def test_the_present_revision_is_readable_without_history_beside_overdue_keys(backend, etcd, config, monkeypatch):
    revision = await etcd.put(b"a/1")
    forget_history(backend, config, monkeypatch, kept_events=0)
    backend.node.state.store.take_cutoffs([(revision, DEADLINE + 1)])
    assert await etcd.keys(b"a/", b"a0", revision=revision) == [b"a/1"]


@pytest.mark.parametrize("is_compacted", [False, True])
async def test_a_quiet_watch_outlives_a_state_transfer(backend, etcd, config, monkeypatch, is_compacted):
    """A watch that has missed a change resumes on a peer, unless a client has compacted that change."""
    with etcd.watch(b"quiet") as quiet, etcd.watch(b"loud") as loud:
        await quiet.receive(), await loud.receive()
        with monkeypatch.context() as behind:
            behind.setattr(Watches, "_step_soon", lambda _: None)
            for _ in range(4):
                revision = await etcd.put(b"loud")
            if is_compacted:
                await etcd(methods.COMPACT, revision)
            forget_history(backend, config, monkeypatch)
        tell_of_new_state(backend)
        if is_compacted:
            assert (await loud.receive()).compact_revision == revision
        else:
            assert (await error_of(loud.receive())).startswith("UNAVAILABLE")
        await etcd.put(b"quiet")
        assert [event.kv.key for event in (await quiet.receive()).events] == [b"quiet"]


async def test_a_denied_put_is_answered_although_the_node_has_dropped_its_leases(backend, etcd, monkeypatch):
    def refuse(*_):
        raise Refusal(protocol.UNAVAILABLE, LOADING)

    def deny(caller, command, call, done):  # as the answer of a leader arrives
        asyncio.get_running_loop().call_soon(done, WriteResult(DENIED, 1, 1, []))

    await etcd.put(b"k")
    monkeypatch.setattr(backend.node, "write", deny)
    monkeypatch.setattr(backend.node.reader, "has_lease", refuse)
    assert (await error_of(etcd.put(b"k", lease=7))).startswith("UNAVAILABLE")
