"""The client of `serve` beside its node, which the tests play."""

import asyncio
import logging
from concurrent.futures import Future
from types import SimpleNamespace

import pytest

import paxoskv
from paxoskv.client.arguments import parse_endpoint
from paxoskv.embedded import client as module
from paxoskv.embedded.control import Generation, Greeting, to_options
from paxoskv.embedded.routes import ReplicaRoutes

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
    monkeypatch.setattr(module, "Attachment", lambda *_: node)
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
