"""The fallbacks for what only Linux has. They run here under the name of macOS; `make lint` finds missing names."""

from __future__ import annotations

import errno
import fcntl
import os
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import click
import pytest

from paxoskv.internal.tcp_progress import unacknowledged_bytes
from paxoskv.launcher import node_process_signals
from paxoskv.launcher.ports import LOOPBACK, Ports
from paxoskv.node.status.activity_samples import footprint
from paxoskv.storage.data_directory import sync
from scripts.measure.meters import require_proc
from tests.support import wait_for


@pytest.fixture
def process() -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(["sleep", "600"]) as process:
        yield process
        process.kill()


@pytest.mark.skipif(shutil.which("ps") is None, reason="ps is not installed")
def test_a_node_is_paused_and_seen_as_paused_without_pidfds_or_proc(process, tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.delattr(os, "pidfd_open", raising=False)
    monkeypatch.setattr(node_process_signals, "holder", lambda directory: process.pid)
    monkeypatch.setattr(node_process_signals, "Path", lambda path: tmp_path / "missing")
    assert node_process_signals.state_of(process.pid) == "running"
    assert node_process_signals.send(tmp_path, signal.SIGSTOP) == process.pid
    wait_for(lambda: node_process_signals.state_of(process.pid) == "paused")


def refusing(number: int):
    def refuse(*_):
        raise OSError(number, os.strerror(number))

    return refuse


@pytest.mark.parametrize("number", [errno.ENOSYS, errno.EPERM])
def test_a_node_is_stopped_where_the_kernel_refuses_pidfds(process, tmp_path, monkeypatch, number) -> None:
    monkeypatch.setattr(os, "pidfd_open", refusing(number), raising=False)
    monkeypatch.setattr(node_process_signals, "holder", lambda directory: process.pid)
    assert node_process_signals.send(tmp_path, signal.SIGTERM) == process.pid
    assert process.wait(30) == -signal.SIGTERM


def test_macos_flushes_the_cache_of_the_drive_where_the_file_system_can(tmp_path, monkeypatch) -> None:
    calls = []
    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", 51, raising=False)
    monkeypatch.setattr(os, "fsync", lambda fd: calls.append("fsync"))
    monkeypatch.setattr(fcntl, "fcntl", lambda fd, command: calls.append(command))
    sync(tmp_path)
    monkeypatch.setattr(fcntl, "fcntl", refusing(errno.ENOTSUP))
    sync(tmp_path)
    monkeypatch.setattr(fcntl, "fcntl", refusing(errno.EIO))
    with pytest.raises(OSError, match="Input/output"):
        sync(tmp_path)
    assert calls == [51, "fsync"]


def test_macos_reports_its_send_queue_through_a_socket_option(monkeypatch) -> None:
    monkeypatch.setattr(sys, "platform", "darwin")
    options = {(socket.SOL_SOCKET, 0x1024): 700}
    sock = SimpleNamespace(fileno=lambda: 1_000_000, getsockopt=lambda *option: options[option])
    assert unacknowledged_bytes(SimpleNamespace(get_extra_info=lambda name: sock)) == 700


def test_the_storage_has_one_way_to_flush() -> None:
    package = Path(node_process_signals.__file__).parents[1]
    files = [*package.glob("storage/*.py"), *package.glob("backup/*.py"), *package.glob("internal/*.py")]
    assert [file.name for file in files if "os.fsync(" in file.read_text()] == ["flushing.py"]


def test_a_port_is_not_held_where_that_would_keep_its_server_out(monkeypatch: pytest.MonkeyPatch) -> None:
    holders: list[socket.socket] = []

    class Recorded(socket.socket):
        def bind(self, address) -> None:
            assert address == (LOOPBACK, 0)
            holders.append(self)
            super().bind(address)

    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.setattr(socket, "socket", Recorded)
    assert Ports().take() > 0
    assert [holder.fileno() for holder in holders] == [-1]


def test_memory_is_reported_without_proc(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("paxoskv.node.status.activity_samples.Path", lambda path: tmp_path / "missing")
    assert footprint(tmp_path).memory_bytes > 10_000_000


def test_a_measurement_says_that_it_needs_linux(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("scripts.measure.meters.Path", lambda path: tmp_path / "missing")
    with pytest.raises(click.ClickException, match="needs Linux"):
        require_proc()
