"""The tutorial works when it is typed into one shell, and prints what it shows."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from contextlib import suppress
from doctest import ELLIPSIS, NORMALIZE_WHITESPACE, OutputChecker
from pathlib import Path

from tests.manual import blocks, read

PAGE = "docs/tutorial.md"
END = "end of a block"


def in_general(output):
    """Hide what differs between runs: numbers, and who does the work."""
    return re.sub(r"\d+|\b(ana|ben|leader|follower)\b", "_", output)


def test_the_tutorial_prints_what_it_shows(tmp_path, ports):
    """Only the ports are changed. The first block installs paxoskv, which has been done."""
    for name, program in re.findall(r"Save this as `(.+?)`:\n\n```python\n(.*?)```", read(PAGE), re.DOTALL):
        (tmp_path / name).write_text(program)
    typed = [block for block in blocks(PAGE) if block.language == "sh"]
    script = "".join(f"{block.text}echo {END}\n" for block in typed)
    script = script.replace("cluster up", f"cluster up --base-port {ports.base(3)}")
    environment = {**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    with (tmp_path / "out").open("w") as out:
        shell = subprocess.Popen(
            ["bash", "-euc", script + "wait"], cwd=tmp_path, env=environment, stdout=out, start_new_session=True
        )
    try:
        code = shell.wait(240)
    finally:
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
        shell.wait()
        if (tmp_path / ".paxoskv").exists():
            subprocess.run(["paxoskv", "cluster", "down"], cwd=tmp_path, env=environment, check=False)
    printed = (tmp_path / "out").read_text()
    assert code == 0, printed
    for block, output in zip(typed, printed.split(f"{END}\n")[:-1], strict=True):
        shown = in_general(block.output or "...")
        assert OutputChecker().check_output(shown, in_general(output), ELLIPSIS | NORMALIZE_WHITESPACE), output
    periods = re.findall(r"news\s+(\S+)", printed)
    assert len(set(periods)) == len(periods) > 0
    assert not (tmp_path / ".paxoskv").exists()
