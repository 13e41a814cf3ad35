"""The shape of the repository, and that its test helpers can see what they are there to see."""

from __future__ import annotations

import ast
import keyword
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from tests.support import SESSION_VARIABLE, PortLease, can_bind, eventually, processes_with

ROOT = Path(__file__).parents[1]


def test_no_test_file_is_imported_by_another_file() -> None:
    """What tests share belongs in a helper module or in conftest.py."""
    imports = re.compile(
        r"^\s*(?:from|import) tests\b[\w.]*(?:\.| import (?:\([\s\w,]*?|[\w, ]*?))\btest_\w+", re.MULTILINE
    )
    sources = sorted((ROOT / "tests").rglob("*.py"))
    assert [f"{path}: {line}" for path in sources for line in imports.findall(path.read_text("utf-8"))] == []
    for line in ("from tests.kv.test_txn import cmp", "from tests.kv import logs, test_txn", "import tests.test_life"):
        assert imports.match(line)


def test_packages_send_their_readers_to_modules_that_exist() -> None:
    """A module that is renamed takes its name in the package's docstring along."""
    lost = []
    for path in sorted((ROOT / "paxoskv").rglob("__init__.py")):
        _, _, guide = (ast.get_docstring(ast.parse(path.read_bytes())) or "").partition("Where to start reading")
        names = {name for name in re.findall(r"`([a-z_][a-z0-9_]*)`", guide) if not keyword.iskeyword(name)}
        modules = {module.stem for module in path.parent.iterdir()}
        lost += [f"{path.parent.name}: {name}" for name in sorted(names - modules)]
    assert lost == []


def test_packages_name_every_module_to_their_readers() -> None:
    """What is not in the list of a package is found by luck."""
    left_out = []
    for path in sorted((ROOT / "paxoskv").rglob("__init__.py")):
        guide = ast.get_docstring(ast.parse(path.read_bytes())) or ""
        named = set(re.findall(r"`([a-z_][a-z0-9_]*)`", guide))
        modules = {one.stem for one in path.parent.glob("*.py")} | {
            one.parent.name for one in path.parent.glob("*/__init__.py")
        }
        left_out += [f"{path.parent.name}: {name}" for name in sorted(modules - named) if not name.startswith("__")]
    assert left_out == []


def test_the_constraints_name_exact_versions_and_nothing_else() -> None:
    lines = (ROOT / ".ci" / "constraints.txt").read_text(encoding="utf-8").splitlines()
    assert lines
    assert [line for line in lines if not re.fullmatch(r"[\w.-]+==[\w.]+(; .+)?", line)] == []


@pytest.mark.parametrize("system", ["linux x86_64", "darwin x86_64", "darwin arm64"])
def test_the_constraints_name_one_version_of_each_package_on_each_system(system: str) -> None:
    """A package has two lines if its newest version lacks a wheel for some Macs."""
    lines = (ROOT / ".ci" / "constraints.txt").read_text(encoding="utf-8").splitlines()
    pins = [Requirement(line.partition("#")[0]) for line in lines]
    platform, machine = system.split()
    there = {"sys_platform": platform, "platform_machine": machine}
    chosen = [pin.name for pin in pins if pin.marker is None or pin.marker.evaluate(there)]
    assert sorted(chosen) == sorted({pin.name for pin in pins})


def test_two_leases_never_hold_the_same_port() -> None:
    """Tests run side by side: a port is one test's alone until it gives it back."""
    leases = [PortLease() for _ in range(8)]
    taken = [port for lease in leases for port in lease.take(5)]
    for lease in leases:
        lease.release()
    assert len(taken) == len(set(taken)) == 40


def test_a_base_port_leaves_room_for_every_node(ports: PortLease) -> None:
    base = ports.base(nodes=5)
    assert all(can_bind(base + hundred + node) for hundred in (0, 100, 200, 300) for node in range(1, 6))


async def test_awaiting_a_condition_that_never_holds_fails_and_says_what_was_seen() -> None:
    with pytest.raises(AssertionError, match=r"not within 0.01 s: a leader; last value: 0"):
        await eventually(lambda: 0, within_s=0.01, what="a leader")


@pytest.fixture
def detached_pid() -> Iterator[int]:
    """A process whose parent has ended, in a session of its own."""
    start = "subprocess.Popen(['sleep', '60'], start_new_session=True, stdout=subprocess.DEVNULL)"
    parent = [sys.executable, "-W", "ignore", "-c", f"import subprocess; print({start}.pid)"]
    pid = int(subprocess.check_output(parent))
    yield pid
    os.kill(pid, signal.SIGKILL)


@pytest.mark.linux
async def test_a_process_that_detached_from_its_parent_is_found(detached_pid: int, session_mark: str) -> None:
    """The rule that no test leaves a process behind holds for those that outlive their parent, too."""
    await eventually(lambda: processes_with(SESSION_VARIABLE, session_mark).get(detached_pid) == "sleep 60")
