"""Clusters on this machine, without processes: what is chosen at birth, and for how long a start is waited for."""

from __future__ import annotations

import asyncio
import signal
import socket
from collections.abc import Callable, Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from paxoskv.cli.common.failures import DONE, UNAVAILABLE, USAGE, Failure
from paxoskv.cli.local import processes
from paxoskv.cli.local.create_and_preflight import create, http_address, ignored, prepare
from paxoskv.cli.local.directory_layout import Layout, plan, read, wipe
from paxoskv.cli.local.foreground import EventPrinter, Watcher
from paxoskv.cli.local.processes import Started
from paxoskv.diagnosis import survey
from paxoskv.diagnosis.survey import Survey
from paxoskv.launcher.process import NodeProcess
from paxoskv.node.config import NO_HTTP
from paxoskv.node.runtime import ports
from paxoskv.node.runtime.logs import render_text
from paxoskv.storage.lockfile import DirectoryLock
from paxoskv.storage.startup_checks import MARK_NAME
from paxoskv.storage.writer import CLOSE_SYNCS
from tests.cli.conftest import Call
from tests.cli.directories import born
from tests.support import PortLease

pytestmark = pytest.mark.core

PATIENCE_S = 0.1


def test_ports_that_outgoing_connections_may_hold_are_told_at_birth(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """A node cannot restart if the system has given its port to an outgoing connection."""
    for name, content in (("OUTGOING", "32768\t60999\n"), ("RESERVED", "41000-41300,50000\n")):
        (tmp_path / name).write_text(content)
        monkeypatch.setattr(ports, name, tmp_path / name)
    born(tmp_path / "one", {}, base_port=40_000)
    assert "port 40001 is one that the system gives to outgoing connections" in capsys.readouterr().err
    born(tmp_path / "two", {}, base_port=32_500)
    born(tmp_path / "three", {}, base_port=41_000)
    assert capsys.readouterr().err == ""


def test_a_cluster_without_tls_gets_certificates_while_it_stands_still(tmp_path: Path) -> None:
    """As a restored one: its users may have no passwords."""
    layout = born(tmp_path, {})
    with DirectoryLock(layout.data(1)), pytest.raises(Failure, match="node 1 is running without TLS"):
        born(tmp_path, {}, tls=True)
    encrypted = born(tmp_path, {}, tls=True)
    assert encrypted.config(1).tls is not None
    assert Path(encrypted.access.ca or "").is_file()
    assert born(tmp_path, {}).choices.tls, "from now on"


def test_a_cluster_whose_certificates_cannot_be_created_leaves_no_choices(tmp_path: Path) -> None:
    (tmp_path / "certs").touch()
    with pytest.raises(Failure, match="cannot write"):
        born(tmp_path, {}, tls=True, nodes=3)
    assert not born(tmp_path, {}).choices.tls


@pytest.mark.parametrize("command", ["add", "kill leader", "remove 1", "replace 1"])
def test_a_cluster_that_does_not_run_is_told_at_once(call: Call, tmp_path: Path, command: str) -> None:
    """Its nodes were waited for, and `cluster up`, which would have helped, waited for that."""
    nowhere = call("cluster", *command.split(), "--dir", str(tmp_path / "nowhere"))
    assert (nowhere.code, "there is no cluster in" in nowhere.err) == (2, True)
    born(tmp_path / "one", {})
    stopped = call("cluster", *command.split(), "--dir", str(tmp_path / "one"))
    assert (stopped.code, f"`paxoskv cluster up --dir {tmp_path}/one` starts them" in stopped.err) == (3, True)


def test_a_list_of_revoked_keys_in_the_environment_is_referred_to_the_files_of_the_nodes(tmp_path: Path) -> None:
    environ = {"PAXOSKV_TLS_REVOKED_KEYS": "revoked.pub"}
    config = born(tmp_path, environ, tls=True).config(1)
    (warning,) = ignored(environ, tmp_path, [config])
    assert (config.tls_revoked_keys, "set tls_revoked_keys in" in warning) == (None, True)


def test_settings_in_the_environment_count_at_the_birth_of_a_cluster(tmp_path: Path) -> None:
    environ = {"PAXOSKV_SESSIONS_MAX": "300", "PAXOSKV_LEASE_READS": "yes", "PAXOSKV_LOG_FORMAT": "json"}
    born(tmp_path, environ)
    layout = read(tmp_path)
    config = layout.config(1)
    assert (config.sessions_max, config.lease_reads, config.log_format) == (300, True, "json")
    layout.config_file(1).unlink()
    again = create(prepare(tmp_path, None, None, None, False, {}))
    assert again.config(1) == config, "the same without the environment"
    assert list(ignored(environ, tmp_path, [config])) == []


def test_a_flag_has_precedence_over_the_environment(tmp_path: Path) -> None:
    environ = {"PAXOSKV_PHASE2_QUORUM": "3"}
    assert born(tmp_path / "a", environ, nodes=3).config(1).phase2_quorum == 3
    assert born(tmp_path / "b", environ, nodes=3, phase2_quorum=2).config(1).phase2_quorum == 2


def test_a_wrong_setting_in_the_environment_stops_the_birth(tmp_path: Path) -> None:
    with pytest.raises(Failure, match=r"PAXOSKV_SESSIONS_MAX: .*whole number") as raised:
        born(tmp_path, {"PAXOSKV_SESSIONS_MAX": "many"})
    assert raised.value.code == USAGE
    assert list(tmp_path.iterdir()) == []


def test_settings_that_come_too_late_are_named(tmp_path: Path) -> None:
    layout = born(tmp_path, {})
    environ = {
        "PAXOSKV_SESSIONS_MAX": "300",
        "PAXOSKV_DIR": "/data",
        "PAXOSKV_WINDOW": "16",
    }
    late, other = sorted(ignored(environ, tmp_path, [layout.config(1)]), reverse=True)
    assert "PAXOSKV_SESSIONS_MAX is ignored: the environment is read only when" in late
    assert "PAXOSKV_DIR is ignored: `paxoskv cluster` decides dir" in other


class NeverEnding(NodeProcess):
    def _spawn(self, command, environment, output):
        return SimpleNamespace(pid=0, poll=lambda: None)


class Nodes:
    """A node that loads for so many looks, and then leads. lines: what it logs, one each time it is looked at."""

    def __init__(self, log: Path, lines: Sequence[str]) -> None:
        self._log = log
        self._lines = list(lines)
        log.write_text("an earlier life\n")
        self.started = Started(1, NeverEnding([], log))

    async def ask(self, endpoints: Sequence[str], timeout_s: float, ssl: object = None) -> Survey:
        """Stands in for asking real nodes; a look takes longer than half of the patience."""
        await asyncio.sleep(0.6 * PATIENCE_S)
        leads = {"node": 1, "healthy": True, "role": "leader", "ballot": (1, 1), "leader": 1}
        if not self._lines:
            return Survey((leads,))
        with self._log.open("a") as log:
            log.write(self._lines.pop(0) + "\n")
        return Survey(({"node": None, "healthy": False, "role": None},))


def line(message: str, slot: int) -> str:
    fields = {"time": "now", "level": "info", "logger": "l", "message": message, "replayed": slot, "of": 600}
    return render_text(fields)


WAITS: list[Callable[[Layout, Started], Any]] = [
    lambda layout, started: processes.wait_for_leader(layout, [started], PATIENCE_S),
    lambda layout, started: processes.wait_for_answer(layout, started, PATIENCE_S),
]


@pytest.mark.parametrize("wait", WAITS, ids=["leader", "answer"])
async def test_nodes_that_load_their_journals_are_waited_for(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], wait: Any
) -> None:
    nodes = Nodes(tmp_path / "log", [line("loading the journal", slot) for slot in range(100, 600, 100)])
    monkeypatch.setattr(survey, "ask", nodes.ask)
    await wait(plan(tmp_path, 1, 7300), nodes.started)
    assert "node 1 is loading the journal replayed=300 of=600" in capsys.readouterr().err


@pytest.mark.parametrize("wait", WAITS, ids=["leader", "answer"])
async def test_nodes_that_make_no_progress_are_not_waited_for(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, wait: Any
) -> None:
    nodes = Nodes(tmp_path / "log", [line("something else", slot) for slot in range(100)])
    monkeypatch.setattr(survey, "ask", nodes.ask)
    with pytest.raises(Failure, match=r"no leader within|does not answer") as raised:
        await wait(plan(tmp_path, 1, 7300), nodes.started)
    assert raised.value.code == UNAVAILABLE


async def test_the_problem_of_a_leader_that_cannot_write_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def ask(*_: object, **__: object) -> Survey:
        stuck = {"node": 1, "role": "leader", "healthy": False, "can_write": False, "error": "its clock is behind"}
        return Survey((stuck,))

    monkeypatch.setattr(survey, "ask", ask)
    with pytest.raises(Failure, match=r"^node 1 leads, but completes no writes: its clock is behind\. Look at"):
        await processes.wait_for_leader(plan(tmp_path, 1, 7300), [], 0.0)


def test_a_node_serves_http_on_the_port_of_its_cluster(tmp_path: Path, ports: PortLease) -> None:
    layout = born(tmp_path, {}, nodes=2, base_port=ports.base(2))
    assert http_address(layout, 2) == f"127.0.0.1:{layout.choices.base_port + 202}"


def test_a_taken_port_for_http_keeps_no_node_from_starting(
    tmp_path: Path, ports: PortLease, capsys: pytest.CaptureFixture[str]
) -> None:
    layout = born(tmp_path, {}, base_port=ports.base(1))
    with socket.create_server(("127.0.0.1", layout.http_port(1))):
        assert http_address(layout, 1) == NO_HTTP
    assert "node1.toml" in capsys.readouterr().err


def test_a_node_whose_file_names_its_port_for_http_keeps_it(tmp_path: Path, ports: PortLease) -> None:
    layout = born(tmp_path, {"PAXOSKV_LISTEN_HTTP": NO_HTTP}, base_port=ports.base(1))
    assert http_address(layout, 1) is None


@pytest.mark.parametrize(("stop_s", "end"), [(2 * CLOSE_SYNCS, "stopped"), (60, "killed")])
def test_a_stop_waits_for_syncs_of_two_seconds_but_kills_a_node_that_hangs(tmp_path, monkeypatch, stop_s, end):
    layout, pauses_s, signals = born(tmp_path / "cluster", {}), [], []
    monkeypatch.setattr(processes, "time", SimpleNamespace(monotonic=lambda: sum(pauses_s), sleep=pauses_s.append))
    monkeypatch.setattr(processes, "pid_of", lambda _, node: 4711 if node == 1 and sum(pauses_s) < stop_s else None)
    monkeypatch.setattr(processes, "send", lambda _, number: signals.append(number))
    assert processes.stop_all(layout) == {1: end}
    assert (signal.SIGKILL in signals) == (end == "killed")


def test_the_foreground_remembers_a_killed_node_after_its_directory_is_wiped(tmp_path):
    layout = born(tmp_path / "cluster", {})
    layout.data(1).mkdir(exist_ok=True)
    (layout.data(1) / MARK_NAME).touch()
    watcher = Watcher(layout, [], EventPrinter(as_json=True))
    watcher.update(Survey(()))
    wipe(layout)
    watcher.update(Survey(()))
    assert watcher.last_endings() - {DONE} == {UNAVAILABLE}


@pytest.mark.parametrize("is_ours", [True, False])
def test_another_cluster_on_the_ports_of_a_stopped_one_is_not_taken_for_it(tmp_path: Path, is_ours: bool) -> None:
    layout = born(tmp_path, {}, nodes=1)
    told = {"cluster": layout.config(1).cluster_id if is_ours else "another", "role": "leader", "ballot": (1, 1)}
    rows = tuple(survey.answered(f"127.0.0.1:{node}", {**told, "node": node}) for node in (1, 2, 3))
    found = processes.with_processes(layout, Survey(rows))
    assert (found.serves, len(found.rows)) == ((True, 3) if is_ours else (False, 1))
