"""Bundles on the client port: they are used only after both sides announced them, and every limit holds in them."""

import asyncio
from unittest.mock import Mock, call

import pytest

from paxoskv import connect
from paxoskv.kv import commands, operations, validation
from paxoskv.kv.permissions import READ, WRITE, User
from paxoskv.kv.state_machine import Machine
from paxoskv.net import protocol
from paxoskv.net.frames import frame
from paxoskv.net.stream import BUNDLED_BYTES
from paxoskv.node.client_port.batched_requests import Puts
from paxoskv.node.client_port.clients import ClientStream
from paxoskv.node.request_types import Caller
from tests.cluster.wire import plain_client, wire
from tests.node.client_port.ports import REQUESTS_MAX, fill, port as port
from tests.support import LOOPBACK

pytestmark = pytest.mark.core


def get(number, key=b"absent", mode=protocol.LINEARIZABLE):
    return (protocol.GET, number, mode, key)


async def answers_to(client, *requests):
    """Send a bundle; return its answers in the order of their numbers, however they are framed."""
    client.send(*requests)
    answers = []
    while len(answers) < len(requests):
        said = await client.receive()
        answers += said if type(said[0]) is tuple else [said]
    return sorted(answers)


@pytest.fixture
async def client(port):
    async with wire(port.number) as connection:
        connection.send(protocol.MAGIC, protocol.PROTOCOL, ["of a newer version", protocol.BUNDLES])
        assert (await connection.receive())[-1] == (protocol.BUNDLES,)
        yield connection


async def test_a_long_answer_travels_alone_and_keeps_its_place(port, client):
    await fill(port, 1, 4 * BUNDLED_BYTES)
    client.send(get(1), get(2), get(3, b"k0001"), get(4))
    (first, second), third, fourth = [await client.receive() for _ in range(3)]
    assert [answer[:2] for answer in (first, second, third, fourth)] == [(n, protocol.OK) for n in (1, 2, 3, 4)]


async def test_more_answers_than_a_bundle_holds_begin_another_one(client):
    client.write(
        b"".join(
            frame(protocol.encode(*get(number, mode=protocol.STALE))) for number in range(1, protocol.BUNDLE_MAX + 3)
        )
    )
    assert [len(await client.receive()) for _ in range(2)] == [protocol.BUNDLE_MAX, 2]


async def test_each_request_of_a_bundle_counts_against_the_limit(client):
    await answers_to(client, get(1), get(2))
    statuses = [status for _, status, *_ in await answers_to(client, *map(get, range(1, REQUESTS_MAX + 3)))]
    assert statuses == [protocol.OK] * REQUESTS_MAX + [protocol.OVERLOADED] * 2


async def test_some_renewals_pass_the_limits_of_the_connection_and_of_the_node(port, client):
    renewal = commands.keep_alive([1])
    port.clients.requests_max = 2
    port.service.proposals._bytes_max = port.service.proposals._configured_bytes = 2 * len(renewal) - 1
    writes = [commands.open_session(), b"", 7, *[renewal] * 3]
    beyond = [(protocol.WRITE, 1000 + at, command) for at, command in enumerate(writes)]
    answers = await answers_to(client, get(1), get(2), *beyond)
    statuses = [status for _, status, *_ in answers[2:]]
    assert statuses == [protocol.OVERLOADED] * 3 + [protocol.OK] * 2 + [protocol.OVERLOADED]
    assert "requests on one connection" in answers[-1][2]


@pytest.mark.parametrize("rest", [[7], [b"\4\2"], [()], [(get(2), get(3))], [get(0)], [get(2)] * protocol.BUNDLE_MAX])
async def test_a_malformed_bundle_closes_the_connection_and_nothing_in_it_is_done(client, rest):
    client.send(get(1), *rest)
    assert (await client.receive())[:2] == (0, protocol.GOODBYE)
    assert await client.until_closed() == []


async def test_a_client_that_announced_nothing_gets_no_bundle_and_may_send_none(port):
    async with plain_client(port.number) as plain:
        plain.write(frame(protocol.encode(*get(1))) + frame(protocol.encode(*get(2))))
        assert [(await plain.receive())[0] for _ in range(2)] == [1, 2]
        plain.send(get(3), get(4))
        assert [said[:2] for said in await plain.until_closed()] == [(0, protocol.GOODBYE)]


async def test_the_client_sends_the_calls_of_one_turn_in_one_frame(port, monkeypatch):
    endpoint, frames, on_payload = f"{LOOPBACK}:{port.number}", [], ClientStream.on_payload
    port.leader = (1, endpoint, [])
    async with connect(endpoint) as kv:
        await asyncio.gather(*(kv.put(key, key) for key in "abc"))
        monkeypatch.setattr(ClientStream, "on_payload", lambda *given: frames.append(given) or on_payload(*given))
        assert [found.value for found in await asyncio.gather(*map(kv.get, "abc"))] == [b"a", b"b", b"c"]
        assert len(frames) == 1


@pytest.mark.parametrize("trouble", [None, "rights", "distrust", "no leader"])
@pytest.mark.parametrize("last", [get(3, b"k0002"), get(3, b""), get(3, bytes(65)), get(3, mode=9)], ids=range(4))
async def test_gets_are_answered_and_counted_together_as_they_are_one_by_one(port, client, last, trouble):
    await fill(port, 2, 10)
    port.lab.engine.machine.rights.is_enforced = trouble == "rights"
    if trouble == "distrust":
        port.lab.engine.distrust("the state is wrong")
    if trouble == "no leader":
        port.lab.engine.read = lambda token: port.service.gate.on_reads([], [token])
    gets, before = [get(1, b"k0001"), get(2), last], port.service.counts.answered
    alone = [(await answers_to(client, one))[0] for one in gets]
    assert (alone[0][1] == protocol.OK) == (trouble is None)
    between = port.service.counts.answered
    assert await answers_to(client, *gets) == alone
    assert port.service.counts.answered - between == between - before


async def puts_of(client, *values):
    """Return requests that put these values, in a new session."""
    ((*_, (*_, session)),) = await answers_to(client, (protocol.WRITE, 9, commands.open_session()))
    return [(protocol.WRITE, n, commands.put(session, n, 0, b"k", value)) for n, value in enumerate(values, 1)]


async def test_a_bundle_of_puts_is_executed_once_and_leaves_nothing_in_flight(port, client):
    puts = await puts_of(client, b"a", b"b", b"c")
    first = await answers_to(client, *puts)
    assert [reply[:2] for *_, reply in first] == [(0, 1), (0, 2), (0, 3)]
    assert [await answers_to(client, *puts) for _ in range(3)] == [first] * 3
    assert (port.service.counts.served[protocol.WRITE], port.service.bytes_in_flight) == (13, 0)


async def test_each_put_of_a_bundle_is_counted_by_its_reply(port, client):
    puts = await puts_of(client, b"a", b"b")
    expired = [(protocol.WRITE, 100 + seq, commands.put(999, seq, 0, b"k", b"v")) for seq in (1, 2, 3)]
    await answers_to(client, *puts, *expired)
    assert (port.service.counts.served[protocol.WRITE], port.service.counts.expired_writes) == (6, 3)


@pytest.mark.parametrize(
    ("command", "status"),
    [
        (commands.put(1, 2, 2, b"k", b""), protocol.BAD_REQUEST),
        (commands.put(1, 2, 0, b"", b""), protocol.BAD_REQUEST),
        (commands.put(1, 2, 0, bytes(65), b""), protocol.TOO_LARGE),
        (protocol.encode(99, 1, 2, 0, b"k", b"", 0), protocol.BAD_REQUEST),
        (commands.extend(), protocol.BAD_REQUEST),
    ],
    ids=["acked", "empty key", "long key", "unknown", "for leaders"],
)
async def test_a_bad_command_in_a_bundle_is_refused_alone(client, command, status):
    answers = await answers_to(client, *await puts_of(client, b"a"), (protocol.WRITE, 2, command))
    assert [answer[1] for answer in answers] == [protocol.OK, status]


@pytest.mark.parametrize(
    ("name", "value", "statuses"),
    [
        ("closing", True, [protocol.SHUTTING_DOWN] * 2),
        ("full_disks", "full", [protocol.DISK_FULL] * 2),
        ("_bytes_max", 20, [protocol.OK, protocol.OVERLOADED]),
    ],
)
async def test_a_node_that_takes_no_more_refuses_puts_in_a_bundle(port, client, name, value, statuses):
    puts = await puts_of(client, b"a", b"b")
    setattr(port.service.proposals, name, value)
    assert [answer[1] for answer in await answers_to(client, *puts)] == statuses


async def test_writes_in_frames_of_their_own_count_against_the_limit(client):
    puts = await puts_of(client, *[b"v"] * (REQUESTS_MAX + 1))
    client.write(b"".join(frame(protocol.encode(*put)) for put in puts))
    assert (await client.receive())[:2] == (REQUESTS_MAX + 1, protocol.OVERLOADED)


async def test_puts_in_a_bundle_are_audited(port, client, caplog):
    puts = await puts_of(client, b"a", b"b")
    port.service.api.config.audit_writes = True
    with caplog.at_level("INFO"):
        await answers_to(client, *puts)
    assert caplog.messages.count("audit") == 2


async def test_puts_in_a_bundle_enter_the_log_under_the_name_of_their_user(port, client, monkeypatch):
    puts, proposed, propose = await puts_of(client, b"a", b"b"), [], port.lab.engine.propose
    (stream,) = port.clients._streams
    stream.caller, port.lab.engine.machine.rights.changes = Caller("", "ana"), 1
    monkeypatch.setattr(port.lab.engine, "propose", lambda value, _: proposed.append(value) or propose(value))
    await answers_to(client, *puts)
    assert [command.user for command in validation.read(1, proposed[0]).commands] == ["ana", "ana"]


async def requests_of_ana(port, client, keys):
    """Let the client log in as a user who may use the keys a and c. Return puts and gets of `keys`."""
    (stream,), rights = port.clients._streams, port.lab.engine.machine.rights
    rights.users["ana"] = User(b"", 1, ("team",))
    rights.roles["team"] = dict.fromkeys([(b"a", b"b"), (b"c", b"d")], READ | WRITE)
    stream.caller, rights.changes, rights.is_enforced = Caller("", "ana", 1), 1, True
    ((*_, (*_, session)),) = await answers_to(client, (protocol.WRITE, 9, commands.open_session()))
    puts = [(protocol.WRITE, n, commands.put(session, n, 0, key, b"")) for n, key in enumerate(keys, 1)]
    return puts, [get(n, key) for n, key in enumerate(keys, 1)]


async def test_permitted_requests_of_a_user_are_served_together(port, client, monkeypatch):
    bundles = await requests_of_ana(port, client, [b"a", b"c", b"a1"])
    for owner, name in ((port.service.router, "admit"), (port.service.api.reader, "get"), (Machine, "_execute")):
        monkeypatch.setattr(owner, name, Mock(side_effect=AssertionError("a request was served alone")))
    for requests in bundles:
        assert [answer[1] for answer in await answers_to(client, *requests)] == [protocol.OK] * 3


async def test_a_bundle_needs_a_valid_login_and_permission_for_each_key(port, client):
    bundles = await requests_of_ana(port, client, [b"a", b"b", b"c"])
    for requests in bundles:
        assert [answer[1] == protocol.OK for answer in await answers_to(client, *requests)] == [True, False, True]
    port.lab.engine.machine.rights.users["ana"] = User(b"", 2, ("team",))  # a new password
    for requests in bundles:
        assert protocol.OK not in [answer[1] for answer in await answers_to(client, *requests[::2])]


@pytest.mark.parametrize("is_understood", [True, False])
async def test_puts_with_a_ttl_in_a_bundle_wait_until_all_members_know_them(port, client, is_understood):
    (plain,) = await puts_of(client, b"a")
    port.service.proposals.who_lacks = lambda feature: None if is_understood else (3, True)
    answers = await answers_to(client, plain, (protocol.WRITE, 2, commands.put_expiring(1, 2, 0, b"brief", b"", 9_000)))
    assert [answer[1] for answer in answers] == [protocol.OK, protocol.OK if is_understood else protocol.BAD_REQUEST]
    assert port.lab.engine.machine.features == ({operations.EXPIRING} if is_understood else set())


def test_no_reply_to_a_put_of_a_bundle_waits_for_a_later_slot():
    puts = Puts(connection := Mock(), 3, [])
    puts.answer(1, protocol.OK)
    for _ in range(2):
        puts.flush()
    puts.answer(2, protocol.OVERLOADED)
    puts.answer(3, protocol.OK)
    first, last = (call.answer_all(protocol.WRITE, [(number, protocol.OK)]) for number in (1, 3))
    assert connection.mock_calls == [first, call.flush(), call.flush(), call.answer(2, protocol.OVERLOADED), last]
