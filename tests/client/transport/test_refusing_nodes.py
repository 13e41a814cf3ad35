"""A client keeps a node that refuses some of its requests until another node has answered."""

from __future__ import annotations

import asyncio
from contextlib import closing, suppress

import pytest

from paxoskv import aio
from paxoskv.client.transport.connection import LOGIN_TIMEOUT_S
from paxoskv.errors import DiskFull, LoginFailed, PaxoskvError, Unavailable
from paxoskv.net import protocol
from paxoskv.net.frames import frame
from tests.client.fake import FakeConnection, FakeNode, Request, fake_cluster, hold, raw, refuse
from tests.support import eventually

pytestmark = pytest.mark.core

UNAVAILABLE = refuse(protocol.UNAVAILABLE)


def connect(nodes: list[FakeNode], **options: str):
    """Connect to the first node. No node names a leader, so that only refusals move the client."""
    for node in nodes:
        node.leader = 0
    return aio.connect([node.endpoint for node in nodes], timeout_s=30, **options)


@pytest.mark.parametrize("refused", ["get", "watch"])
async def test_refusals_do_not_end_a_write_at_the_only_node(node: FakeNode, refused: str) -> None:
    async with connect([node]) as kv:
        node.plan["put"].append(hold)
        put = asyncio.create_task(kv.put("k", "v"))
        await eventually(lambda: node.held)
        node.plan[refused] += [UNAVAILABLE] * 7
        await kv.get("k")
        async with kv.watch("k"):
            await eventually(lambda: not node.plan[refused])
        node.release()
        await put
        await eventually(lambda: len(node.connections) == 1)
    assert len(node.received("put")) == 1


async def test_a_login_that_fails_during_a_search_is_reported_and_not_repeated(node: FakeNode) -> None:
    node.always["login"] = raw(protocol.OK, "token")
    async with connect([node], user="ann", password="secret") as kv:
        node.always["login"], node.always["get"] = raw(protocol.DENIED, "wrong password", 0, 1), UNAVAILABLE
        with pytest.raises(LoginFailed, match="wrong password"):
            await kv.with_timeout(1).get("k")
    assert node.accepted == 2


async def test_a_lock_is_renewed_while_the_client_dials_silent_nodes(trio: list[FakeNode]) -> None:
    behind, *others = trio
    async with connect(trio) as kv, aio.Lock(kv, "lock", ttl_s=1) as lock:
        for other in others:
            other.greeting = b""
        behind.always["get"] = UNAVAILABLE
        with pytest.raises(Unavailable):
            await kv.with_timeout(5).get("k")
        assert lock.is_held
        assert all(other.accepted for other in others)
    await eventually(lambda: not any(node.connections for node in trio))


@pytest.mark.usefixtures("each_client")
async def test_a_node_that_accepts_no_more_connections_is_kept(node: FakeNode) -> None:
    async with connect([node]) as kv:
        node.greeting = b""
        node.plan["get"] += [UNAVAILABLE] * 3
        assert (await kv.get("k")).entry is None
        await eventually(lambda: len(node.connections) == 1)


@pytest.mark.usefixtures("each_client")
async def test_the_client_moves_to_another_node_behind_the_same_address(node: FakeNode) -> None:
    async with connect([node]) as kv:
        [first] = node.connections
        node.number = 2
        node.plan["get"] += [UNAVAILABLE] * 3
        await kv.get("k")
        await eventually(lambda: first not in node.connections)
    assert node.accepted == 2


async def test_attempts_from_before_a_search_do_not_start_another(node: FakeNode) -> None:
    async with connect([node]) as kv:
        gets = []
        for _ in range(5):
            node.plan["get"] += [UNAVAILABLE, UNAVAILABLE, hold]
            gets.append(asyncio.create_task(kv.get("k")))
            await eventually(lambda: not node.plan["get"])
        for get, attempt in zip(gets, node.held, strict=True):
            UNAVAILABLE(*attempt)
            await get
    assert node.accepted == 2


async def test_a_move_after_three_refusals_keeps_watches_and_runs_a_write_once(trio: list[FakeNode]) -> None:
    cut_off, other, _ = trio
    async with connect(trio) as kv, kv.watch("k") as watch:
        cut_off.plan["put"].append(lambda _, request: cut_off.store.apply(request[2]))
        put = asyncio.create_task(kv.put("k", "first"))
        await eventually(lambda: cut_off.store.applied)
        cut_off.always["get"] = UNAVAILABLE
        await asyncio.wait_for(kv.get("k"), 0.1)
        await put
        await kv.put("k", "second")
        events = aiter(watch)
        assert [(await anext(events)).value for _ in range(2)] == [b"first", b"second"]
    assert (len(cut_off.received("get")), len(other.received("put")), len(other.store.applied)) == (3, 2, 2)


@pytest.mark.parametrize(("status", "error"), [(protocol.UNAVAILABLE, Unavailable), (protocol.DISK_FULL, DiskFull)])
async def test_a_move_leaves_no_doubt_about_a_refused_write(
    trio: list[FakeNode], status: int, error: type[PaxoskvError]
) -> None:
    """A fourth attempt at the first node would still be unanswered when the third node sends its welcome."""
    first, silent, third = trio
    async with connect(trio) as kv:
        first.plan["put"] += [*[refuse(status)] * 3, hold]
        silent.greeting = b""
        third.always["put"] = refuse(status, retry_after_ms=5000)
        with pytest.raises(error, match="not applied"):
            await kv.with_timeout(1).put("k", "v")
    assert third.received("put")


async def test_a_write_that_is_cancelled_during_a_search_is_not_sent_again(trio: list[FakeNode]) -> None:
    """P39."""
    first, silent, third = trio
    async with connect(trio) as kv:
        first.always["put"], silent.greeting = UNAVAILABLE, b""
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(kv.put("k", "v"), 0.3)
        await eventually(lambda: not first.connections)
        assert (await kv.get("k")).entry is None
    assert not third.received("put")


async def test_a_connection_that_is_lost_during_a_search_is_replaced_at_once(node: FakeNode) -> None:
    async with connect([node]) as kv:
        node.greeting = b""
        node.plan["get"] += [UNAVAILABLE] * 3
        get = asyncio.create_task(kv.get("k"))
        await eventually(lambda: node.accepted == 2)
        node.greeting = None
        node.connections[0].transport.abort()
        await asyncio.wait_for(get, 0.1)
        await eventually(lambda: len(node.connections) == 1)


async def test_a_lost_connection_does_not_make_the_search_wait_for_a_silent_node_again(trio: list[FakeNode]) -> None:
    first, silent, _ = trio
    async with connect(trio) as kv:
        first.always["get"], silent.greeting = UNAVAILABLE, b""
        get = asyncio.create_task(kv.get("k"))
        await eventually(lambda: silent.accepted)
        first.cut()
        await asyncio.wait_for(get, 0.1)


async def test_a_stalled_check_does_not_delay_the_search(trio: list[FakeNode]) -> None:
    first, stalled, third = trio

    def fail(connection: FakeConnection, request: Request) -> None:
        (UNAVAILABLE if stalled.held else refuse(protocol.OVERLOADED))(connection, request)

    first.always["login"] = third.always["login"] = raw(protocol.OK, "token")
    first.always["put"], stalled.always["login"] = fail, hold
    async with connect(trio, user="ann", password="secret") as kv:
        await asyncio.wait_for(kv.put("k", "v"), LOGIN_TIMEOUT_S / 2)
    assert third.received("put")


async def test_a_search_that_is_cut_short_does_not_report_an_old_error(trio: list[FakeNode]) -> None:
    """The only listed node has become incompatible, but another member would serve."""
    listed, refusing, slow = trio
    refusing.leader = slow.leader = 0
    members = [node.endpoint for node in trio]
    async with connect([listed]) as kv:
        listed.tell(protocol.LEADER, 0, "", members)
        await kv.get("k")
        listed.cluster = "another"
        listed.cut()
        await kv.get("k")
        refusing.tell(protocol.LEADER, 0, "", [refusing.endpoint])
        refusing.plan["get"] += [UNAVAILABLE] * 3  # This search finds the other cluster.
        await kv.get("k")
        refusing.tell(protocol.LEADER, 0, "", members)
        refusing.always["get"], slow.greeting = UNAVAILABLE, b""
        get = asyncio.create_task(kv.get("k"))
        await eventually(lambda: slow.accepted)
        slow.greeting = None
        await refusing.stop()
        assert (await get).entry is None


def after(delay_s: float, answer):
    """Return a handler that calls `answer` later, unless the client has closed the connection by then."""

    def handle(connection: FakeConnection, request) -> None:
        loop = asyncio.get_running_loop()
        loop.call_later(delay_s, lambda: connection.transport.is_closing() or answer(connection, request))

    return handle


@pytest.mark.parametrize("refusal_s", [0, 0.5])
@pytest.mark.parametrize("welcome_s", [1.8, 3])
async def test_the_client_moves_as_soon_as_a_slow_node_has_answered(trio, refusal_s: float, welcome_s: float) -> None:
    full, *others = trio
    async with connect(trio) as kv:
        full.always["get"], full.greeting = after(refusal_s, UNAVAILABLE), b""
        for other in others:
            other.on_hello = after(welcome_s, other.on_hello)
        await asyncio.wait_for(kv.get("k"), 3 * refusal_s + welcome_s + 0.2)
        await eventually(lambda: sum(len(node.connections) for node in trio) == 1)


async def test_a_login_that_fails_slowly_is_reported(trio: list[FakeNode]) -> None:
    first = trio[0]
    first.always["login"] = raw(protocol.OK, "token")
    async with connect(trio, user="ann", password="secret") as kv:
        first.always["get"] = refuse(protocol.UNAVAILABLE, retry_after_ms=1000)
        for node in trio:
            node.always["login"] = after(5, raw(protocol.DENIED, "wrong password", 0, 1))
        with pytest.raises(LoginFailed, match="wrong password"):
            await kv.with_timeout(15).get("k")


async def test_served_writes_do_not_end_the_search_for_a_refused_read(trio: list[FakeNode]) -> None:
    behind, *others = trio
    async with connect(trio) as kv:
        behind.always["get"], behind.greeting = UNAVAILABLE, b""
        for other in others:
            other.on_hello = after(4, other.on_hello)
        get = asyncio.create_task(kv.with_timeout(4.5).get("k"))
        while not get.done():
            await kv.put("other", "v")
            await asyncio.wait([get], timeout=0.3)
        assert (await get).entry is None


async def test_the_search_for_a_slow_node_goes_on_for_a_refused_watch(trio: list[FakeNode]) -> None:
    behind, *others = trio
    async with connect(trio) as kv:
        behind.always["watch"], behind.greeting = UNAVAILABLE, b""
        for other in others:
            other.on_hello = after(4, other.on_hello)
        async with asyncio.timeout(4.7), kv.watch("k"):
            await eventually(lambda: any(other.received("watch") for other in others))


@pytest.mark.parametrize("pause_s", [0, 60])
async def test_a_long_search_does_not_keep_a_request_from_a_node_that_serves_again(trio, pause_s: float) -> None:
    async with connect(trio) as kv:
        for node in trio:
            node.greeting = b""
        for _ in range(4):
            trio[0].plan["get"] += [UNAVAILABLE] * 3
            assert (await kv.with_timeout(4).get("k")).entry is None
            await asyncio.sleep(pause_s)


async def test_short_calls_with_pauses_reach_a_slow_node(trio: list[FakeNode]) -> None:
    async with connect(trio) as kv:
        trio[0].always["get"], trio[0].greeting = UNAVAILABLE, b""
        for other in trio[1:]:
            other.on_hello = after(2.5, other.on_hello)
        for _ in range(3):
            with suppress(Unavailable):
                await kv.with_timeout(1).get("k")
            await asyncio.sleep(2)
        assert (await kv.with_timeout(1).get("k")).entry is None


async def test_the_search_for_silent_nodes_ends_when_no_call_needs_it(trio: list[FakeNode]) -> None:
    async with connect(trio) as kv:
        for node in trio:
            node.greeting = b""
        trio[0].always["get"] = UNAVAILABLE
        with pytest.raises(Unavailable):
            await kv.with_timeout(5).get("k")
        await asyncio.sleep(5)  # The present round of dials ends.
        dials = [node.accepted for node in trio]
        await asyncio.sleep(60)
        assert [node.accepted for node in trio] == dials
        assert [len(node.connections) for node in trio] == [1, 0, 0]


async def test_a_watch_that_is_served_does_not_keep_the_search_going(trio: list[FakeNode]) -> None:
    full, silent, third = trio
    async with connect(trio) as kv, kv.watch("k"):
        silent.greeting = b""
        full.greeting = third.greeting = frame(protocol.encode(protocol.MAGIC, 0, "too many connections"))
        full.plan["get"] += [UNAVAILABLE] * 3
        await kv.get("k")
        await asyncio.sleep(5)  # The present round of dials ends.
        dials = [node.accepted for node in trio]
        await asyncio.sleep(60)
        assert [node.accepted for node in trio] == dials


@pytest.mark.parametrize("welcome_s", [1.5, 4])
@pytest.mark.parametrize("login", [{}, {"user": "ann", "password": "secret"}], ids=["anonymous", "password"])
async def test_a_nearby_node_that_is_cut_off_does_not_hide_distant_ones(trio, welcome_s: float, login) -> None:
    near, *others = trio
    for node in trio:
        node.always["login"] = raw(protocol.OK, "token")
    async with connect(trio, **login) as kv:
        near.always["get"] = UNAVAILABLE
        for other in others:
            other.on_hello = after(welcome_s, other.on_hello)
        get = asyncio.create_task(kv.get("k"))
        await asyncio.sleep(welcome_s)
        assert [len(other.connections) for other in others] == [1, 1], "a node with an open attempt gets no second one"
        await asyncio.wait_for(get, 0.2)
        assert near.accepted <= 1 + welcome_s, "nor is the present one dialled without a pause"


@pytest.mark.parametrize("login", [{}, {"user": "ann", "password": "secret"}], ids=["anonymous", "password"])
async def test_silent_nodes_delay_a_client_with_a_password_no_more_than_others(trio, login) -> None:
    trio[0].greeting = trio[1].greeting = b""
    trio[2].always["login"] = raw(protocol.OK, "token")
    async with asyncio.timeout(1.1), connect(trio, **login) as kv:
        assert (await kv.get("k")).entry is None


async def test_no_other_node_is_dialled_while_one_checks_the_password(trio: list[FakeNode]) -> None:
    trio[0].always["login"] = after(2, raw(protocol.OK, "token"))
    async with connect(trio, user="ann", password="secret"):
        assert [node.accepted for node in trio] == [1, 0, 0]


@pytest.mark.parametrize("places", [(0, 1, 0, 0, 0, 2), (0, 1, 0, 1, 0, 1, 2)], ids=["once", "in turns"])
async def test_a_load_balancer_is_dialled_again_when_it_has_led_to_a_silent_node(trio, places) -> None:
    cut_off, silent, _ = trio
    cut_off.always["get"], silent.greeting = UNAVAILABLE, b""
    balancer, turns = FakeNode(), (trio[place] for place in places)
    for node in trio:
        node.leader = 0
    loop = asyncio.get_running_loop()
    with closing(await loop.create_server(lambda: FakeConnection(next(turns)), "127.0.0.1", balancer.port)):
        async with aio.connect(balancer.endpoint) as kv:
            began_s = loop.time()
            await kv.get("k")
            assert loop.time() - began_s > 1.5, "the present node is not dialled without a pause"


@pytest.mark.parametrize("welcome_s", [1.7, 4.5])
@pytest.mark.parametrize("login", [{}, {"user": "ann", "password": "secret"}], ids=["anonymous", "password"])
async def test_moves_between_two_nodes_that_are_cut_off_do_not_hide_distant_ones(welcome_s: float, login) -> None:
    async with fake_cluster(5) as nodes:
        for node in nodes:
            node.always["login"] = raw(protocol.OK, "token")
        async with connect(nodes, **login) as kv:
            for near in nodes[:2]:
                near.always["get"] = UNAVAILABLE
            for far in nodes[2:]:
                far.on_hello = after(welcome_s, far.on_hello)
            await asyncio.wait_for(kv.get("k"), welcome_s + 0.5)
            await eventually(lambda: sum(len(node.connections) for node in nodes) == 1)


async def test_a_dead_attempt_from_before_a_move_does_not_hide_a_node_that_is_back(trio: list[FakeNode]) -> None:
    first, second, silent = trio
    async with connect(trio) as kv:
        first.always["get"] = second.always["get"] = UNAVAILABLE
        silent.greeting = b""
        get = asyncio.create_task(kv.get("k"))
        await asyncio.sleep(5)
        assert len(silent.connections) <= 2, "attempts do not pile up"
        silent.greeting = None
        await asyncio.wait_for(get, 1)


async def test_two_refusing_nodes_do_not_hide_the_distant_leader_that_they_name(trio: list[FakeNode]) -> None:
    *refusing, leader = trio
    async with connect(trio) as kv:
        leader.on_hello = after(2, leader.on_hello)
        for node in refusing:
            node.always["get"] = UNAVAILABLE
        for node in trio:
            node.point_to(leader)
        assert (await kv.with_timeout(3).get("k")).entry is None


async def test_a_leader_that_has_refused_the_login_is_tried_last(trio: list[FakeNode]) -> None:
    refusing, serving, leader = trio
    refusing.always["login"] = serving.always["login"] = raw(protocol.OK, "token")
    leader.always["login"] = after(0.1, raw(protocol.DENIED, "wrong password", 0, 1))
    async with connect(trio, user="ann", password="secret") as kv:
        refusing.always["get"] = UNAVAILABLE
        refusing.point_to(leader)
        assert (await kv.get("k")).entry is None
