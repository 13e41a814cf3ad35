"""What the manual tells people to paste works when pasted.

Every `sh` and `python` block runs, in the order of the page, against a cluster of its own, and has to succeed.
Variables that a block sets or unsets stay so for the next ones, as in one shell.
Where an `output` block follows, it printed that, `...` standing for anything and spaces for tabs.
Blocks without a language are not run.
Python that does not connect finds a connected client of `paxoskv.sync` as `kv`.
"""

from __future__ import annotations

import io
import os
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from contextlib import redirect_stdout
from doctest import ELLIPSIS, NORMALIZE_WHITESPACE, OutputChecker
from pathlib import Path

import pytest

import paxoskv
from paxoskv import testing
from tests.manual import ON_THREE_MACHINES, PAGES, Block, blocks, read
from tests.support import PortLease

pytestmark = pytest.mark.cluster

BINARIES = Path(sys.executable).parent
WITH_OWN_TESTS = {"docs/tutorial.md", *ON_THREE_MACHINES}


class Reader:
    """Somebody who pastes, in a directory and on ports of their own."""

    def __init__(self, directory: Path, base: int, five_base: int) -> None:
        self._directory = directory
        self._base, self._five_base = base, five_base
        self._endpoints = ",".join(f"127.0.0.1:{base + node}" for node in (1, 2, 3))
        path = f"{BINARIES}:{os.environ['PATH']}"
        self._environment = {**os.environ, "PATH": path, "PAXOSKV_ENDPOINTS": self._endpoints}

    def adapt(self, text: str) -> str:
        """Put our ports and directories in the place of the manual's."""
        text = re.sub(r"\b73(\d\d)\b", lambda match: str(self._base + int(match[1])), text)
        text = re.sub(r"\b77(\d\d)\b", lambda match: str(self._five_base + int(match[1])), text)
        text = re.sub(r"\b7451\b", str(self._five_base + 101), text)
        text = re.sub(r"/tmp/(\w+)", rf"{self._directory}/\1", text)
        return text.replace("$PWD/.venv/bin", str(BINARIES))

    def run(self, *command: str) -> str:
        """Run a command and return what it printed. Raises: AssertionError, with all it said."""
        done = subprocess.run(
            command,
            cwd=self._directory,
            env=self._environment,
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )
        assert done.returncode == 0, f"{command} ended with {done.returncode}: {done.stdout}{done.stderr}"
        return done.stdout

    def run_with_client(self, text: str) -> str:
        """Run a few lines that use `kv`, a client that is connected already; return what they printed."""
        out = io.StringIO()
        with paxoskv.sync.connect(self._environment["PAXOSKV_ENDPOINTS"]) as kv, redirect_stdout(out):
            exec(text, {"kv": kv, "paxoskv": paxoskv})
        return out.getvalue()

    def run_in_shell(self, text: str) -> str:
        """Run lines as if all of them were pasted into the same shell; return what they printed."""
        kept = self._directory / "environment"
        out = self.run("bash", "-euo", "pipefail", "-c", f"trap 'env -0 >{shlex.quote(str(kept))}' EXIT\n{text}")
        variables = dict(entry.split("=", 1) for entry in kept.read_text().split("\0") if entry)
        # Without the variable, a reader's commands find `make run` at the usual ports.
        self._environment = {"PAXOSKV_ENDPOINTS": self._endpoints, **variables}
        return out

    def paste(self, block: Block) -> str:
        """Run a block and return what it printed. Raises: AssertionError, if the page promises something else."""
        if block.language == "sh":
            out = self.run_in_shell(self.adapt(block.text))
        elif re.search(r"\b(connect|serve)\(", block.text):
            out = self.run(sys.executable, "-c", self.adapt(block.text))
        else:
            out = self.run_with_client(block.text)
        expected = out if block.output is None else self.adapt(block.output)
        assert OutputChecker().check_output(expected, out, ELLIPSIS | NORMALIZE_WHITESPACE), (
            f"{block.text}printed:\n{out}"
        )
        return out


@pytest.fixture
def reader(page: str, tmp_path: Path, ports: PortLease) -> Iterator[Reader]:
    """A reader whose `make run` goes on. One node is enough for a page that shows only Python."""
    nodes = 3 if any(block.language == "sh" for block in examples(page)) else 1
    one = Reader(tmp_path, ports.base(5), ports.base(5))
    one.run("paxoskv", *one.adapt(f"cluster up --nodes {nodes} --detach --base-port 7300").split())
    yield one
    one.run("paxoskv", "cluster", "down")


def examples(page: str) -> list[Block]:
    """Return the blocks of a page that run here: `make` runs already, and tests and servers run elsewhere."""
    elsewhere = re.compile(r"^make |^(async )?def test_|^kv = paxoskv\.|^from store |^members=", re.MULTILINE)
    return [block for block in blocks(page) if block.language in {"sh", "python"} and not elsewhere.search(block.text)]


@pytest.mark.parametrize("page", [page for page in PAGES if examples(page) and page not in WITH_OWN_TESTS])
def test_the_examples_of_a_page_work_when_pasted(page: str, reader: Reader) -> None:
    for block in examples(page):
        reader.paste(block)


@pytest.mark.parametrize("page", ["docs/commands.md"])
def test_the_commands_for_a_local_cluster_work_in_the_order_of_their_table(page: str, reader: Reader) -> None:
    section = read(page).partition("\n## Local clusters\n")[2].partition("\n## ")[0]
    rows = "\n".join(line for line in section.splitlines() if line.startswith("|"))
    commands = re.findall(r"`(paxoskv .+?)`", rows)
    assert {"kill", "start", "pause", "resume", "down"} <= {command.split()[2] for command in commands}
    reader.run_in_shell("\n".join(commands))
    # The last command has deleted the cluster, so a new one can have another size.
    reader.run_in_shell(reader.adapt("paxoskv cluster up --nodes 1 --detach --base-port 7300"))


def test_three_nodes_started_by_hand_keep_a_write_through_a_restart(tmp_path: Path, ports: PortLease) -> None:
    (start,) = (block.text for block in blocks("docs/commands.md") if block.text.startswith("members="))
    base = ports.base(3)
    start = start.replace("paxoskv put", "paxoskv --timeout 60 put")  # A busy machine starts the nodes slowly.
    start = re.sub(r"\b740(\d)\b", lambda port: str(base + 100 + int(port[1])), start)
    start = re.sub(
        r"--node (\d)",
        lambda node: f"{node[0]} --listen-client 127.0.0.1:{base + int(node[1])} --listen-http none",
        start,
    )
    again = start.replace(" --bootstrap", "").replace("put greeting hello", "get greeting")
    reader = Reader(tmp_path, base, base)
    script = "(trap 'kill %1 %2 %3; wait' EXIT\n{})"
    reader.run_in_shell(script.format(start))
    assert reader.run_in_shell(script.format(again)).strip() == "hello"


def test_the_crontab_line_runs_its_command_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (line,) = (block.text for block in blocks("docs/jobs.md") if block.language == "crontab")
    *schedule, command = line.split(maxsplit=5)
    assert " ".join(schedule) in shlex.split(command)
    (tmp_path / "backup.sh").write_text('#!/bin/sh\necho "$PAXOSKV_JOB_DUE" >>runs\n')
    (tmp_path / "backup.sh").chmod(0o755)
    monkeypatch.setenv("PATH", str(BINARIES), prepend=os.pathsep)
    with testing.node() as node:
        monkeypatch.setenv("PAXOSKV_ENDPOINTS", node.endpoints)
        for _ in range(2):
            subprocess.run(["sh", "-c", command], cwd=tmp_path, check=True, timeout=120)
    runs = (tmp_path / "runs").read_text().split()
    assert len(runs) == len(set(runs)) > 0


WITH_SCHEDULER = """
import signal, sys, paxoskv
from apscheduler.schedulers.background import BackgroundScheduler
kv, scheduler = paxoskv.sync.connect(sys.argv[1], timeout_s=60), BackgroundScheduler(timezone="UTC")
scheduler.add_job(lambda: print("leading", flush=True), misfire_grace_time=None)
"""


@pytest.mark.parametrize("page", ["docs/migrating.md", "docs/recipes.md"])
def test_the_examples_of_lead_hand_over_at_sigterm(page: str) -> None:
    (example,) = (block.text for block in blocks(page) if ".lead(" in block.text)
    if "scheduler.pause" in example:
        pytest.importorskip("apscheduler")
        program = WITH_SCHEDULER + example
    else:
        program = example.replace('print("leading")', 'print("leading", flush=True); await asyncio.Event().wait()')
        program = "import sys\n" + program.replace("connect()", "connect(sys.argv[1], timeout_s=60)")
    with testing.node() as node, node.client() as kv:
        command = [sys.executable, "-c", program, node.endpoints]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as leader:
            try:
                assert leader.stdout.readline() == "leading\n"
                leader.terminate()
                assert (leader.communicate(timeout=120)[0], leader.returncode) == ("", 0)
            finally:
                leader.kill()
        assert paxoskv.sync.Election(kv, "scheduler").leader() is None


def test_the_example_of_an_election_logs_no_warning() -> None:
    (example,) = (block.text for block in blocks("docs/recipes.md") if ".lead(" in block.text)
    with testing.node() as node:
        command = [sys.executable, "-c", example.replace("connect()", f"connect({node.endpoints!r}, timeout_s=60)")]
        assert subprocess.run(command, capture_output=True, text=True, timeout=120, check=True).stderr == ""


def test_the_store_overrides_the_environment_of_pydantic_settings(monkeypatch: pytest.MonkeyPatch) -> None:
    class Config(pytest.importorskip("pydantic_settings").BaseSettings, env_prefix="shop_"):
        stored: int = 1
        exported: int = 1
        default: int = 1

    monkeypatch.setenv("SHOP_STORED", "2")
    monkeypatch.setenv("SHOP_EXPORTED", "2")
    with testing.node() as node, node.client() as kv:
        kv.put("shop/stored", "3")
        with paxoskv.sync.Settings(kv, "shop/", Config) as settings:
            assert settings.current.model_dump() == {"stored": 3, "exported": 2, "default": 1}


def test_make_run_stands_alone_because_it_does_not_return() -> None:
    assert [block.text for block in blocks("README.md") if "make " in block.text] == ["make run\n", "make test\n"]
