"""The commands list, requeue and delete a very large queue while another program keeps a short lock."""

import faulthandler
import pty
import re
import subprocess
from contextlib import suppress

import pytest

from paxoskv import sync, testing
from paxoskv.kv.recipe_keys.queue_keys import QueueLayout
from paxoskv.launcher.process import THIS

pytestmark = [pytest.mark.cluster, pytest.mark.linux]

KEYS = QueueLayout(b"q/.queue/")


def in_terminal(endpoints, output, *words):
    """Run a command whose errors go to a terminal, and return the counts that its progress line has shown."""
    ours, theirs = pty.openpty()
    command = [*THIS, "--endpoints", endpoints, "--timeout", "60", "queues", *words]
    with open(ours, "rb", buffering=0) as terminal, output.open("w") as file:
        with open(theirs, "wb") as errors:
            process = subprocess.Popen(command, stdout=file, stderr=errors)
        shown = b""
        with process, suppress(OSError):  # Linux ends a terminal with an error.
            while more := terminal.read(4096):
                shown += more
    assert process.returncode == 0, shown
    return [int(count.replace(b",", b"")) for count in re.findall(rb"\x1b\[K([\d,]+) ", shown)]


@pytest.mark.parametrize("count", [2000, pytest.param(100_000, marks=pytest.mark.long)])
def test_each_command_shows_its_progress_and_costs_nobody_a_lock(count, tmp_path):
    faulthandler.cancel_dump_traceback_later()  # A loaded machine may need minutes, and each request has a timeout.
    output = tmp_path / "output"
    with testing.node() as node, node.client(timeout_s=60) as kv:
        for name in (lambda number: KEYS.parked(number) + b"1"), KEYS.reason:
            kv.put_all({name(number): "v" * 100 for number in range(1, count + 1)} | {KEYS.last: str(count)})
        with sync.Lock(kv, "other", ttl_s=3) as lock:
            for words, lines in (
                (("list", "q", "--parked"), count + 1),
                (("requeue", "q", "--parked"), 1),
                (("list", "q", "--ready"), count + 1),
                (("empty", "q", "--yes"), 1),
            ):
                shown = in_terminal(node.endpoints, output, *words)
                assert (shown == sorted(shown), shown[-1], len(output.read_text().splitlines())) == (True, count, lines)
                assert len(set(shown)) >= count // 500
            assert not lock.is_lost
        assert kv.count("q/").key_count == 1
