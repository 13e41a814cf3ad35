"""The manual's watchdog ends a process that has lost its lock, and leaves a normal exit alone."""

import os
import subprocess
import sys

import pytest

from tests.manual import blocks

LOSS = "client.revoke(next(iter(client.leases())).id)\nthreading.Event().wait(60)\n"
ENDINGS = {"exit": ("", 0), "own exit code": ("raise SystemExit(7)\n", 7), "loss": (LOSS, 1)}


@pytest.mark.parametrize("ending", ENDINGS)
def test_the_watchdog_ends_the_process_only_after_a_loss(node, kv, ending):
    (example,) = (block.text for block in blocks("docs/rare-cases.md") if "os._exit" in block.text)
    last_lines, code = ENDINGS[ending]
    # The pause lets the watchdog begin its wait.
    command = [sys.executable, "-c", f"{example}threading.Event().wait(0.2)\n{last_lines}"]
    environment = {**os.environ, "PAXOSKV_ENDPOINTS": node.endpoint}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=90, check=False)
    assert (done.returncode, list(kv.leases())) == (code, [])
    assert ("exiting" in done.stderr) == (ending == "loss")
    assert "Traceback" not in done.stderr
