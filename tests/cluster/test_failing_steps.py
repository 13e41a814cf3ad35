"""A procedure of the manual that deletes or replaces something loses nothing when one of its steps fails.

The lines run as in a terminal, which goes on after an error. `test_three_machines.py` has the procedures for several
machines, and `tests/backup/test_rotation.py` the deletion of old backups.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.manual import read, shown
from tests.support import PortLease

pytestmark = pytest.mark.cluster

TRUNCATE = "head -c 5000 monday.db >part && mv part monday.db"


class Terminal:
    """A shell in a folder of its own, where commands find the local cluster."""

    def __init__(self, directory: Path, base: int) -> None:
        self.directory, self.base = directory, base
        self._variables = {name: value for name, value in os.environ.items() if not name.startswith("PAXOSKV_")}
        self._variables["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}"

    def paste(self, text: str) -> subprocess.CompletedProcess[str]:
        options = {"cwd": self.directory, "env": self._variables, "stdin": subprocess.DEVNULL}
        return subprocess.run(["bash", "-c", text], capture_output=True, text=True, timeout=120, check=False, **options)

    def run(self, *lines: str) -> str:
        """Return the last line that is printed. Every command has to succeed."""
        done = self.paste("\n".join(("set -e", *lines)))
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout.rstrip().rpartition("\n")[2]

    def start(self, options: str = "--nodes 1") -> None:
        """Start a cluster, and change its key `written` after the backup monday.db."""
        self.run(f"paxoskv cluster up --detach --base-port {self.base} {options}", "paxoskv put written before")
        self.run("paxoskv backup monday.db", "paxoskv put written later")

    def written(self) -> str:
        assert (self.directory / ".paxoskv/cluster.json").exists()
        return self.run("paxoskv get written --timeout 60")


@pytest.fixture
def terminal(tmp_path: Path, ports: PortLease) -> Iterator[Terminal]:
    one = Terminal(tmp_path, ports.base(3))
    yield one
    for file in tmp_path.glob("*/cluster.json"):
        one.run(f"paxoskv cluster down --dir {file.parent.name}")


def local_restore() -> str:
    return shown("docs/backup.md", ".paxoskv")


@pytest.mark.parametrize("options", ["--nodes 1 --tls", "--nodes 3"])
def test_a_local_restore_keeps_the_size_the_ports_and_the_certificates(terminal: Terminal, options: str) -> None:
    def shape() -> object:
        choices = json.loads((terminal.directory / ".paxoskv/cluster.json").read_text())
        certificates = {file: file.read_bytes() for file in terminal.directory.glob(".paxoskv/certs/*")}
        return choices | {"token": None}, certificates

    terminal.start(options)
    before = shape()
    terminal.run(local_restore())
    assert (shape(), terminal.written()) == (before, "before")


def test_a_truncated_backup_leaves_the_local_cluster_running(terminal: Terminal) -> None:
    terminal.start()
    terminal.run(TRUNCATE)
    assert terminal.paste(local_restore()).returncode == 5
    assert terminal.written() == "later"


def test_the_old_local_cluster_comes_back_if_the_restored_one_cannot_start(terminal: Terminal) -> None:
    terminal.start()
    without_room = local_restore().replace("paxoskv cluster up", "ulimit -f 1; paxoskv cluster up")
    assert terminal.paste(without_room).returncode != 0
    terminal.run("paxoskv cluster down", "mv .paxoskv failed", "mv .paxoskv.old-* .paxoskv")
    terminal.run("paxoskv cluster up --detach")
    assert terminal.written() == "later"


def test_the_trial_of_a_backup_wipes_no_cluster_that_it_has_not_made(terminal: Terminal) -> None:
    terminal.start()
    terminal.run("paxoskv cluster down", "mv .paxoskv trial")
    trial = re.sub(r"\b770(\d)", lambda port: str(terminal.base + int(port[1])), shown("docs/backup.md", "--dir trial"))
    assert terminal.paste(trial).returncode != 0
    terminal.run("mv trial .paxoskv", "paxoskv cluster up --detach")
    assert terminal.written() == "later"


def test_a_backup_that_fails_leaves_the_earlier_file(terminal: Terminal) -> None:
    terminal.start()
    before = (terminal.directory / "monday.db").read_bytes()
    assert terminal.paste("ulimit -f 1; paxoskv backup monday.db --overwrite").returncode != 0
    assert (terminal.directory / "monday.db").read_bytes() == before


@pytest.mark.parametrize(
    "half_a_repair",
    ["rm checkpoint*", "head -c 100 journal.db-wal >part && cp part journal.db-wal"],
    ids=["diverged states", "a damaged journal"],
)
def test_the_copy_of_a_killed_node_undoes_a_repair_that_fails(terminal: Terminal, half_a_repair: str) -> None:
    terminal.start()
    terminal.run(local_restore(), "paxoskv put written last", "paxoskv cluster kill 1")  # It now has a checkpoint.
    terminal.run("cd .paxoskv", shown("docs/repairs.md", "cp -a").replace("DIR", "node1"), "cd node1", half_a_repair)
    assert terminal.paste("paxoskv cluster start 1").returncode == 5
    terminal.run("cd .paxoskv", "mv node1 failed", "mv node1.old-* node1")
    terminal.run("paxoskv cluster start 1")
    assert terminal.written() == "last"


def test_a_node_whose_move_breaks_off_starts_from_the_original_and_not_from_the_copy(terminal: Terminal) -> None:
    terminal.start()
    terminal.run("paxoskv cluster down", "cp -a .paxoskv moved")
    terminal.run("head -c 5000 .paxoskv/node1/journal.db >moved/node1/journal.db")
    assert terminal.paste("paxoskv cluster start 1 --dir moved").returncode == 5
    terminal.run("paxoskv cluster start 1")
    assert terminal.written() == "later"


def test_a_directory_that_was_moved_away_outlasts_a_failed_restore_of_its_node(terminal: Terminal) -> None:
    """These are the steps for an embedded cluster, and for mismatched initial states."""
    terminal.start()
    terminal.run("paxoskv cluster down", "mkdir kept", "mv .paxoskv/node1/* kept", TRUNCATE)
    restore = shown("docs/repairs.md", "paxoskv restore").replace("/var/lib/app", ".paxoskv/node1")
    assert terminal.paste(f"N=1 TOKEN=second\n{restore}").returncode == 5
    terminal.run("mv kept/* .paxoskv/node1", "paxoskv cluster start 1")
    assert terminal.written() == "later"


@pytest.mark.parametrize("text", ['{"workers": 8, "col', ""], ids=["truncated", "empty"])
def test_a_broken_file_of_settings_deletes_none(terminal: Terminal, text: str) -> None:
    terminal.start()
    terminal.run("paxoskv put web/color blue")
    (terminal.directory / "web.json").write_text(text)
    (command,) = re.findall(r"`(paxoskv import .*--delete)`", read("docs/settings.md"))
    assert terminal.paste(command.replace("FILE", "web.json")).returncode != 0
    assert terminal.run("paxoskv get web/color") == "blue"


def test_an_import_from_an_etcd_that_is_down_deletes_nothing(terminal: Terminal, ports: PortLease) -> None:
    terminal.start()
    command = re.sub(r"10\.\S+\n", f"127.0.0.1:{ports.take(1)[0]}", shown("docs/migrating.md", ":2379,"))
    assert terminal.paste(f"{command} --overwrite --delete --timeout 2").returncode == 3
    assert terminal.written() == "later"


def test_the_old_password_works_until_the_reader_drops_it_and_is_never_the_last_to_go(terminal: Terminal) -> None:
    terminal.start()
    terminal.run("PAXOSKV_NEW_PASSWORD=correct-horse paxoskv user add ana")
    get = "PAXOSKV_USER=ana PAXOSKV_PASSWORD=correct-horse paxoskv get written --timeout 60"
    keep, drop = (shown("docs/security.md", option) for option in ("--keep-old", "--drop-old"))
    terminal.paste(drop)  # as if the first step had failed
    assert terminal.run(get) == terminal.run(keep, get) == "later"
    terminal.run(drop)
    assert terminal.paste(get).returncode == 77
