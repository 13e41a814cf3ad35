"""The client of `serve` beside its node, which the tests play."""

import asyncio
import logging
import ssl
from concurrent.futures import Future
from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

import paxoskv
from paxoskv.client.arguments import parse_endpoint
from paxoskv.embedded import client as module, client_routing as routing
from paxoskv.embedded.client_routing import ReplicaRoutes
from paxoskv.embedded.control import Generation, Greeting, to_options
from tests.embedded.conftest import SECRET, port_of

A, B = "127.0.0.1:7401", "127.0.0.1:7402"
OPTIONS = to_options("d", A, [A, B], {"window": 8})


def greeting(listen, generation=None):
    return Greeting(OPTIONS, listen, "public:2", generation or OPTIONS.generation)


class Attachment:
    refusal, is_released = None, False

    def __init__(self, told):
        self.greeting, self.started, self.ended = told, Future(), Future()
        self.started.set_result(None)
        self.ended.set_result(None)

    def release(self):
        self.is_released = True


@pytest.fixture
def node(monkeypatch, members):
    """The attachment of a client. Nothing listens at its address, which is reserved for this test."""

    async def status(endpoint):
        if isinstance(node.answer, Exception):
            raise node.answer
        return {"why_not_ready": node.answer}

    node = Attachment(Greeting(OPTIONS, members[0], members[0], OPTIONS.generation))
    monkeypatch.setattr(module, "NodeSupervisor", lambda *_: node)
    monkeypatch.setattr(module.EmbeddedClient, "with_timeout", lambda *_: SimpleNamespace(status=status))
    return node


def serve(me=A):
    return paxoskv.serve("d", me=me, members=[A, B], window=8)


async def test_a_replica_is_ready_while_it_is_open_and_its_node_says_so(node, caplog):
    caplog.set_level(logging.INFO, module.log.name)
    kv, answers = serve(), []
    async with kv:
        for node.answer in (None, "it lags", "it lags", paxoskv.Unavailable("no answer"), None):
            answers.append(await kv.ready())
    assert (answers, await kv.ready(), node.is_released) == ([True, False, False, False, True], False, True)
    assert [message.rpartition(": ")[2] for message in caplog.messages] == [
        "it lags",
        "no answer",
        "this replica is ready",
    ]


async def test_a_client_of_another_replica_is_refused_and_releases_the_node(node):
    with pytest.raises(paxoskv.ConfigError, match="its own directory"):
        await serve(me=B).open()
    assert node.is_released


async def test_leaving_waits_for_the_answer_of_the_node(node):
    kv, node.ended = await serve().open(), Future()
    closing = asyncio.create_task(kv.close())
    await asyncio.wait([closing], timeout=0.02)
    assert not closing.done()
    node.ended.set_result(None)
    await closing


@pytest.mark.parametrize(
    ("settings", "generation", "differing"),
    [
        ({}, None, []),
        ({"listen_client": "127.0.0.1:1"}, None, []),
        ({"listen_client": "127.0.0.1:3"}, None, ["listen_client"]),
        ({"window": None, "log_level": "debug"}, None, ["log_level, window"]),
        ({"window": 9}, Generation("0.9.0", "d"), []),
    ],
)
def test_settings_that_the_running_node_lacks_are_named(caplog, settings, generation, differing):
    wanted = to_options("d", A, [A, B], {"window": 8, **settings})
    module._compare(wanted, greeting(listen="127.0.0.1:1", generation=generation))
    assert [record.args[1] for record in caplog.records if record.levelno == logging.WARNING] == differing


@pytest.mark.parametrize(("listen", "dialled"), [("0.0.0.0:1", "127.0.0.1:1"), ("[::]:1", "[::1]:1"), ("h:1", "h:1")])
def test_only_the_own_node_is_dialled_where_it_listens_and_explained_by_its_refusal(listen, dialled):
    node, own, other = Attachment(greeting(listen=listen)), parse_endpoint("public:2"), parse_endpoint("other:2")
    routes, problem, node.refusal = ReplicaRoutes(OPTIONS, node, None, 1), paxoskv.Unavailable("down"), "it gave way"
    assert (routes.dialled(own), routes.dialled(other)) == (parse_endpoint(dialled), other)
    assert [str(routes.explained(one, problem)) for one in (own, other)] == ["public:2: it gave way", "down"]


@pytest.mark.parametrize(
    ("addresses", "is_used"), [([B], True), ([A, B, "c:1"], True), ([A], False), (["c:1"], False), ([], False)]
)
async def test_a_guessed_port_is_used_only_if_its_cluster_has_another_listed_member(monkeypatch, addresses, is_used):
    status = AsyncMock(return_value={"members": [{"address": address} for address in addresses]})
    monkeypatch.setattr(routing, "node_status", status)
    routes = ReplicaRoutes(OPTIONS, Attachment(greeting("h:1")), context := Mock(), 7)
    await routes.check(routes.own)
    with nullcontext() if is_used else pytest.raises(paxoskv.Unavailable, match="other members"):
        await routes.check(parse_endpoint("other:2"))
    status.assert_awaited_once_with("other:2", timeout_s=7, ssl=context)


@pytest.mark.parametrize(("require_node", "finish_upgrade"), [(True, True), (False, False)])
async def test_the_other_replicas_are_dialled_only_if_asked(node, members, monkeypatch, require_node, finish_upgrade):
    monkeypatch.setattr(module, "NodeSupervisor", attach := Mock(return_value=node))
    options = to_options("d", members[1], members[1:3], {})
    node.greeting = Greeting(options, members[0], members[3], options.generation)
    switches = {"require_node": require_node, "finish_upgrade": finish_upgrade}
    async with paxoskv.serve("d", me=members[1], members=members[1:3], timeout_s=7, max_in_flight=9, **switches) as kv:
        assert [*map(str, kv._endpoints)] == [members[3], *([] if require_node else [port_of(members[2], -100)])]
        assert (kv.endpoint, kv._timeout_s, kv._max_in_flight) == (members[3], 7, 9)
        assert str(kv._state.security.routes.dialled(kv._endpoints[0])) == members[0]
    attach.assert_called_once_with(options, require_node, finish_upgrade)


async def test_a_replica_without_a_node_has_no_address_and_is_not_ready(node, members):
    kv, node.greeting = paxoskv.serve("d", me=members[0], members=members[:2], require_node=False), None
    with pytest.raises(RuntimeError, match="until the client is open"):
        _ = kv.endpoint
    assert not await kv.ready()
    async with kv:
        with pytest.raises(RuntimeError, match="has not started"):
            _ = kv.endpoint
        assert not await kv.ready()


async def test_a_client_is_opened_once_at_a_time_and_again_after_a_cancelled_start(node):
    kv, node.started = serve(), Future()
    node.started.set_running_or_notify_cancel()
    opening = asyncio.create_task(kv.open())
    await asyncio.sleep(0)
    with pytest.raises(RuntimeError, match="being opened"):
        await kv.open()
    opening.cancel()
    await asyncio.wait([opening])
    assert node.is_released
    node.started.set_result(None)
    async with kv:
        node.is_released = False
        with pytest.raises(RuntimeError, match="once at a time"):
            await kv.open()
        assert not node.is_released


async def test_another_event_loop_cannot_release_the_node(node):
    async with serve() as kv:
        with pytest.raises(RuntimeError, match="loop"):
            await asyncio.to_thread(asyncio.run, kv.__aexit__(None, None, None))
        assert not node.is_released


async def test_leaving_gives_up_on_a_node_that_does_not_answer(node, monkeypatch, caplog):
    monkeypatch.setattr(module, "STOP_S", -module.ARRIVAL_WAIT_S - 1)
    kv, node.ended = await serve().open(), Future()
    await kv.close()
    assert caplog.messages == ["the node was told to stop, and has not answered yet"]


FILES = {"tls_ca": "/ca", "tls_cert": "/cert", "tls_key": "/key"}


@pytest.mark.parametrize(
    ("settings", "arguments"),
    [
        ({}, None),
        ({"secret": SECRET}, [(SECRET,)]),
        (FILES, ["/ca", "/cert", "/key"]),
        ({**FILES, "tls_client_ca": "/clients", "tls_client_auth": "optional"}, ["/ca"]),
        ({**FILES, "ssl": ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)}, None),
    ],
)
def test_the_client_uses_the_certificate_of_its_node_where_that_is_accepted(monkeypatch, settings, arguments):
    monkeypatch.setattr(module, "tls_context", make := Mock(return_value=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)))
    context = paxoskv.serve("d", **settings)._state.security.context
    assert context is (settings.get("ssl") if arguments is None else make.return_value)
    if arguments is not None:
        assert [*map(str, make.call_args.args), *make.call_args.kwargs.values()] == arguments
