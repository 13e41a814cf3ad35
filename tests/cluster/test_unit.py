"""What `deploy/paxoskv@.service` starts, as the user and with the files that the unit gives it.

`systemd-analyze` reads the unit where it is installed. `make test-deploy` runs it under systemd itself.
"""

from __future__ import annotations

import asyncio
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from paxoskv.cli.security.certificate_authority import Authority
from paxoskv.node.process import systemd_notify
from paxoskv.node.process.systemd_notify import ServiceManager
from tests.cluster.clusters import END_TIMEOUT_S, START_TIMEOUT_S, mortal
from tests.manual import read
from tests.nodes import Running, config_in
from tests.support import LOOPBACK, PortLease

GROUP = 4242
"""A number in the place of the group `paxoskv`."""
NOBODY = 65534


@pytest.fixture
def place() -> Iterator[Path]:
    """A directory that other users may enter, unlike those of pytest."""
    directory = Path(tempfile.mkdtemp(prefix="paxoskv-unit-"))
    directory.chmod(0o755)
    yield directory
    shutil.rmtree(directory)


def unprivileged() -> list[str]:
    """Return the command that drops all rights but those of the unit."""
    user = ["setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", f"--groups={GROUP}"]
    command = [*user, "--inh-caps=-all", "--bounding-set=-all", "--no-new-privs"]
    # setpriv still has root's rights when it starts a program. In a path with a space, that program is a shell script,
    # which then has to reach Python without them.
    probe = [*command, Path(sys.executable).with_name("paxoskv"), "--version"]
    if shutil.which("setpriv") is None or subprocess.run(probe).returncode:
        pytest.skip(
            "NOT TESTED: the unit's user; other users than root cannot run paxoskv here, or there is no setpriv"
        )
    return command


def install(place: Path, ports: PortLease) -> None:
    """Do what the head of the unit tells root to do, for node 1 of a cluster of one."""
    authority = Authority.found(place / "certs", "prod", 10)
    authority.node(1, [LOOPBACK], 10)
    etc, (client, peer) = place / "etc", ports.take(2)
    etc.mkdir()
    for name in ("ca.pem", "node-1.pem", "node-1.key"):
        shutil.copy(place / "certs" / name, etc)
        (etc / name).chmod(0o640)
        if os.getuid() == 0:
            os.chown(etc / name, 0, GROUP)
    (etc / "node1.toml").write_text(
        f'node = 1\ncluster = "1={LOOPBACK}:{peer}"\nlisten_client = "{LOOPBACK}:{client}"\nlisten_http = "none"\n'
        f'tls_ca = "{etc}/ca.pem"\ntls_cert = "{etc}/node-1.pem"\ntls_key = "{etc}/node-1.key"\n'
    )
    state = place / "lib/paxoskv/node1"
    state.mkdir(parents=True)
    if os.getuid() == 0:
        os.chown(state, NOBODY, NOBODY)


def told(manager: socket.socket, word: str) -> list[str]:
    """Return what a service manager hears until `word` comes."""
    heard: list[str] = []
    while not heard or not heard[-1].startswith(word):
        heard.append(manager.recv(4096).decode())
    return heard


@pytest.mark.parametrize("is_own_user", [False, pytest.param(True, marks=pytest.mark.root)])
def test_the_unit_serves_with_tls_before_it_reports_ready(place: Path, ports: PortLease, is_own_user: bool) -> None:
    unit = dict(line.partition("=")[::2] for line in read("deploy/paxoskv@.service").splitlines() if "=" in line)
    here = {
        "/opt/paxoskv/bin": shlex.quote(str(Path(sys.executable).parent)),
        "/etc/paxoskv": f"{place}/etc",
        "%S": f"{place}/lib",
        "%i": "1",
    }
    command = re.sub("|".join(here), lambda match: here[match[0]], unit["ExecStart"])
    assert (unit["Type"], unit["SupplementaryGroups"]) == ("notify", "paxoskv")
    as_user = unprivileged() if is_own_user else []
    install(place, ports)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(place / "notify"))
        (place / "notify").chmod(0o666)
        manager.settimeout(START_TIMEOUT_S)
        environment = {"NOTIFY_SOCKET": f"{place}/notify", "WATCHDOG_USEC": "300000", "PAXOSKV_BOOTSTRAP": "true"}
        with (place / "log").open("w") as log:
            node = subprocess.Popen(
                [*mortal(), *as_user, *shlex.split(command)], env=environment, cwd="/", stdout=log, stderr=log
            )
        try:
            heard = told(manager, "READY=1")
            assert heard[0].startswith("EXTEND_TIMEOUT_USEC="), "a large state takes its time"
            assert heard[-1] == "READY=1\nSTATUS=serving"
            told(manager, "WATCHDOG=1")
            node.send_signal(signal.SIGTERM)
            told(manager, "STOPPING=1")
            assert node.wait(END_TIMEOUT_S) == 0
        except BaseException as error:
            error.add_note((place / "log").read_text())
            raise
        finally:
            node.kill()
            node.wait()


async def test_the_status_line_follows_the_quorum(
    place: Path, ports: PortLease, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(systemd_notify, "ALONE_S", 0.5)
    monkeypatch.setattr(systemd_notify, "STATUS_EVERY_S", 0.02)
    monkeypatch.setenv("NOTIFY_SOCKET", str(place / "notify"))
    first = config_in(place, ports, members=2)
    second = replace(
        first,
        node=2,
        directory=place / "second",
        listen_client=f"{LOOPBACK}:{ports.take(1)[0]}",
        listen_peer="",
        advertise_client="",
    )
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(place / "notify"))
        manager.settimeout(START_TIMEOUT_S)
        async with Running(first, [systemd_notify.announced]):
            heard = await asyncio.to_thread(told, manager, "READY=1")
            assert heard[-1].endswith("no quorum")
            async with Running(second):
                await asyncio.to_thread(told, manager, "STATUS=serving")
            await asyncio.to_thread(told, manager, "STATUS=waiting for other nodes: no quorum")


def test_systemd_understands_every_line(tmp_path: Path) -> None:
    if shutil.which("systemd-analyze") is None:
        pytest.skip("NOT TESTED: whether systemd understands the unit; there is no systemd-analyze")
    unit = tmp_path / "paxoskv@2.service"
    (program := tmp_path / "paxoskv").symlink_to(sys.executable)  # systemd refuses a quote in the path of a program
    unit.write_text(read("deploy/paxoskv@.service").replace("/opt/paxoskv/bin/paxoskv", str(program)))
    done = subprocess.run(["systemd-analyze", "verify", "--man=no", unit], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout + done.stderr) == (0, "")


def test_a_service_manager_that_is_not_there_or_not_ours_costs_nothing(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    ServiceManager({}).notify(READY=1)
    assert not caplog.records
    ServiceManager({"NOTIFY_SOCKET": str(tmp_path / "gone")}).notify(READY=1)
    assert "cannot notify" in caplog.text
    assert ServiceManager({"WATCHDOG_USEC": "9000000", "WATCHDOG_PID": "1"}).watchdog_s == 0
    assert ServiceManager({"WATCHDOG_USEC": "9000000"}).watchdog_s == 9


@pytest.mark.linux
def test_an_abstract_socket_is_told_as_well() -> None:
    """As systemd has in some containers."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind("")  # the kernel chooses a name
        manager.settimeout(START_TIMEOUT_S)
        ServiceManager({"NOTIFY_SOCKET": "@" + manager.getsockname()[1:].decode()}).notify(READY=1, STATUS="serving")
        assert manager.recv(100) == b"READY=1\nSTATUS=serving"
