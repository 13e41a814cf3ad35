"""A worker's side of its connection to the node. The tests play the node, so no process is started."""

import fcntl
import json
import logging
import os
import socket
from contextlib import ExitStack
from queue import SimpleQueue
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from paxoskv import ConfigError
from paxoskv.embedded import attachment as module
from paxoskv.embedded.control import (
    GREETING,
    LOCK_NAME,
    OPTIONS_VARIABLE,
    STAYS,
    YIELDS,
    Generation,
    Greeting,
    Hello,
    Options,
    from_json,
    to_json,
    to_options,
)
from paxoskv.node.runtime.exits import BUG, JOURNAL_FAILED, NOT_YET, QUARANTINED, USAGE, NodeFailure
from tests.embedded.conftest import PATIENCE_S, SECRET


class Process:
    """Has the descriptors that a node inherits."""

    def __init__(self, options, connection, listener, lock):
        self.options, self.exit_code, self.reaper = options, None, SimpleNamespace(join=lambda: None)
        self._stack = ExitStack()
        self.connection = self._kept(connection.dup())
        self._listener = self._kept(socket.socket(fileno=os.dup(listener)))
        self._stack.callback(os.close, os.dup(lock))

    def _kept(self, connection):
        connection.settimeout(PATIENCE_S)
        return self._stack.enter_context(connection)

    def accept(self):
        self.connection = self._kept(self._listener.accept()[0])

    def say(self, line):
        self.connection.sendall(line + b"\n")

    def log(self, level, message):
        self.say(json.dumps({"time": "now", "logger": "paxoskv.node", "level": level, "message": message}).encode())

    def greet(self, port=1, generation=None):
        addresses = f"0.0.0.0:{port}", f"public:{port}"
        self.say(GREETING + to_json(Greeting(self.options, *addresses, generation or self.options.generation)).encode())

    def hear(self):
        return self.connection.recv(4096)

    def end(self, exit_code=0):
        self.exit_code = exit_code
        self._stack.close()


class Application:
    def __init__(self, directory, patch):
        self.options = to_options(directory, None, None, {})
        self.attachments, self.processes, self._started = [], [], SimpleQueue()
        patch.setattr(module, "_EmbeddedProcess", self._start)
        patch.setattr(module, "RESTART_S_MIN", 0.001)

    def _start(self, *arguments):
        self.processes.append(process := Process(*arguments))
        self._started.put(process)
        return process

    def attach(self, is_required=True, finishes_upgrade=False):
        self.attachments.append(module.Attachment(self.options, is_required, finishes_upgrade))
        return self.attachments[-1]

    def next_node(self):
        node = self._started.get(timeout=PATIENCE_S)
        node.hello = from_json(node.hear(), Hello)
        return node

    def running(self):
        worker, node = self.attach(), self.next_node()
        node.greet()
        worker.started.result(PATIENCE_S)
        return worker, node


@pytest.fixture
def application(data, monkeypatch):
    yield (application := Application(data, monkeypatch))
    for worker in application.attachments:
        worker.release()
    for process in application.processes:
        process.end()
    for worker in application.attachments:
        worker.ended.result(PATIENCE_S)


def restarts(caplog):
    return [record.args[1:] for record in caplog.records if "starts again" in record.msg]


def test_a_node_starts_again_where_its_client_dials(application, caplog):
    worker, node = application.running()
    for port in (2, 3):
        node.end(-9)
        node = application.next_node()
        assert node.options.given == {"listen_client": "0.0.0.0:1", "advertise_client": "public:1"}
        node.greet(port)
    assert worker.greeting.listen_client == "0.0.0.0:1"
    assert "ended by signal 9" in caplog.text


def test_the_pause_before_a_restart_doubles_up_to_a_limit_and_begins_anew(application, monkeypatch, caplog):
    clock = SimpleNamespace(now_s=0.0, sleep=module.time.sleep, monotonic=lambda: clock.now_s)
    monkeypatch.setattr(module, "time", clock)
    monkeypatch.setattr(module, "RESTART_S_MAX", 0.003)
    _, node = application.running()
    for lifetime_s in (0, 0, 0, 0, 1):
        clock.now_s += lifetime_s
        node.end(BUG)
        node = application.next_node()
    assert [pause_s for pause_s, _ in restarts(caplog)] == [0.001, 0.002, 0.003, 0.003, 0.001]


def test_a_node_that_yields_is_replaced_without_a_warning(application, caplog):
    _, node = application.running()
    node.say(YIELDS)
    node.end()
    application.next_node()
    assert restarts(caplog) == []


@pytest.mark.parametrize("code", [USAGE, BUG, QUARANTINED, JOURNAL_FAILED, NOT_YET])
@pytest.mark.parametrize("is_required", [True, False])
def test_a_worker_goes_on_without_its_node_only_if_asked_and_the_machine_fails(application, caplog, code, is_required):
    worker, node = application.attach(is_required), application.next_node()
    node.log("critical", "the reason")
    node.end(code)
    error = worker.started.exception(PATIENCE_S)
    if is_required or code in (USAGE, BUG):
        assert (type(error), str(error)) == (ConfigError if code == USAGE else NodeFailure, "the reason")
        worker.ended.result(PATIENCE_S)
        assert (len(application.processes), caplog.messages) == (1, [])
    else:
        assert error is None
        application.next_node()
        assert "uses those of the others: the reason" in caplog.text


def test_a_refusal_is_known_until_the_node_runs_again(application):
    worker, node = application.running()
    node.log("critical", "it has given way")
    node.end(USAGE)
    node = application.next_node()
    assert worker.refusal == "it has given way"
    node.greet()
    node.end(BUG)
    application.next_node()
    assert worker.refusal is None


def test_a_release_is_answered_and_starts_no_node(application, caplog):
    worker, node = application.running()
    worker.release()
    assert (node.hear(), worker.ended.done()) == (b"", False)
    node.reaper.join = lambda: pytest.fail("this node runs on")
    node.say(STAYS)
    node.connection.close()
    worker.ended.result(PATIENCE_S)
    assert (len(application.processes), caplog.messages) == (1, [])


def test_a_second_worker_introduces_itself_after_the_greeting(application):
    _, node = application.running()
    second = application.attach(finishes_upgrade=True)
    node.accept()
    node.greet()
    assert from_json(node.hear(), Hello) == Hello(os.getpid(), 0, application.options.generation, True)
    second.started.result(PATIENCE_S)
    assert (len(application.processes), node.hello.finishes_upgrade) == (1, False)


def test_a_worker_only_visits_a_node_of_the_release_that_cannot_yield(application, monkeypatch, caplog):
    monkeypatch.setattr(module, "_VISIT_S", 0)
    _, node = application.running()
    application.attach()
    for _ in range(2):
        node.accept()
        node.greet(generation=Generation())
        assert (node.hear(), node.hear()) == (b"2147483647\n", b"")
        node.say(STAYS)
        node.connection.close()
    assert restarts(caplog) == []


def test_no_node_starts_while_another_holds_the_lock(application, data, monkeypatch):
    monkeypatch.setattr(module, "LOCKED_S", 0.03)
    data.mkdir()
    with (data / LOCK_NAME).open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert "does not answer" in str(application.attach().started.exception(PATIENCE_S))
    assert application.processes == []


def test_the_socket_and_the_lock_are_private(application, data):
    application.running()
    assert {file.stat().st_mode & 0o077 for file in data.iterdir()} == {0}


def test_lines_reach_the_log_whole_and_at_its_level(application, caplog):
    caplog.set_level(logging.WARNING, "paxoskv")
    caplog.handler.setLevel(logging.DEBUG)
    _, node = application.running()
    node.log("info", "too detailed")
    node.log("warning", long := "x" * 100_000)
    node.connection.sendall(b"last words")
    node.end(BUG)
    application.next_node()
    assert caplog.messages[:2] == [long, "last words"]
    assert str(restarts(caplog)[0][1]) == "last words"


def test_secrets_reach_the_node_through_its_environment_alone(data, monkeypatch):
    """Every user of the machine can read a command line."""
    monkeypatch.setattr(module.subprocess, "Popen", spawn := Mock(side_effect=KeyError))
    monkeypatch.setenv("NOTIFY_SOCKET", "/run/systemd/notify")
    monkeypatch.setenv("PYTHONOPTIMIZE", "1")
    options = to_options(data, None, None, {"cluster_token": "unlisted"}, SECRET)
    with socket.socket() as connection, pytest.raises(KeyError):
        module._EmbeddedProcess(options, connection, connection.fileno(), connection.fileno())
    (command,), named = spawn.call_args
    assert not [word for word in (SECRET, "unlisted") if word in " ".join(command)]
    assert from_json(named["env"][OPTIONS_VARIABLE], Options) == options
    assert not any(map(named["env"].get, ("NOTIFY_SOCKET", "PYTHONOPTIMIZE")))
    assert named["start_new_session"], "Ctrl-C must not reach the node before its workers"
