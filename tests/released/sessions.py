"""Shell sessions for the commands that need files, input or a cluster of their own. `surface.py` records them.

Each runs in an empty folder. A line without `-o json` only prepares the next ones.
"""

from __future__ import annotations

import os
import shlex
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterable
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

import paxoskv
from tests.support import LOOPBACK, SESSION_VARIABLE, PortLease

ONE_NODE = "paxoskv cluster up --nodes 1 --base-port $BASE --detach"
THREE_NODES = "paxoskv cluster up --base-port $BASE --detach"
AS_ROOT = "PAXOSKV_USER=root PAXOSKV_PASSWORD=long-second-password"

SESSIONS = {
    "keys": (
        ONE_NODE,
        "echo put a/b/c 1 | paxoskv shell -o json",
        r"printf 'then\nput a/d 1\nincr n\nappend l x\nget n\nrange a\ndelete a/b/c\n' | paxoskv txn -o json",
        r"""printf 'if\nabsent("n")\nelse\nget n\n' | paxoskv txn -o json""",
        "paxoskv ls -o json",
        "paxoskv history a/b/c -o json",
        "paxoskv export --file keys.jsonl -o json",
        "paxoskv import keys.jsonl --prefix copy/ -o json",
        "paxoskv lease grant 600 --id 7",
        "paxoskv lease keep-alive 7 --once -o json",
        "paxoskv limit set leases_max 1000 -o json",
        "paxoskv limit list -o json",
        "paxoskv upgrade finish -o json",
    ),
    "clients": (
        ONE_NODE,
        "paxoskv clients block --program flood.py -o json",
        "paxoskv lock door -- paxoskv clients list --seconds 0.1 -o json",
        "paxoskv clients unblock --program flood.py -o json",
    ),
    "locks": (
        ONE_NODE,
        "paxoskv lock -o json door true",
        "paxoskv lock door -- paxoskv lock -o json --who door",
        "paxoskv lock door -- paxoskv lock -o json --wait 0 door true",
        "paxoskv lock door -- paxoskv locks -o json",
        "(paxoskv elect -o json --ttl 600 chair ann &) | head -1",
        "(paxoskv elect -o json --listen chair &) | head -1",
        "paxoskv elect -o json --who chair",
        "paxoskv lock -o json --once-per 4000h rare true",
        "paxoskv lock -o json --once-per 4000h rare true",
        "paxoskv jobs -o json",
        "paxoskv rerun rare -o json",
        "paxoskv unlock chair --yes -o json",
    ),
    "queues": (
        ONE_NODE,
        "paxoskv queues put tasks now -o json",
        "paxoskv queues put tasks later --key report --cron '0 6 * * *' -o json",
        *(f"paxoskv put tasks/.queue/parked/{number:016x}/1 failed" for number in (8, 9)),
        "paxoskv queues -o json",
        "paxoskv queues list tasks -o json",
        "paxoskv queues list tasks --parked -o json",
        "paxoskv queues remove tasks report -o json",
        "paxoskv queues requeue tasks 8 -o json",
        "paxoskv queues discard tasks 9 -o json",
        "paxoskv queues pause tasks -o json",
        "paxoskv queues resume tasks -o json",
        "paxoskv queues empty tasks --yes -o json",
    ),
    "users": (
        ONE_NODE,
        "PAXOSKV_NEW_PASSWORD=long-first-password paxoskv user add root",
        "paxoskv user grant root admin",
        "PAXOSKV_NEW_PASSWORD=long-second-password paxoskv user password root -o json",
        f"{AS_ROOT} paxoskv user enforce on -o json",
        "paxoskv get k -o json",
        f"{AS_ROOT} paxoskv login -o json",
        "paxoskv login --forget -o json",
    ),
    "backups": (
        ONE_NODE,
        "paxoskv put k v",
        "paxoskv top --limit 1 -o json",
        "paxoskv sysdump dump.tar.gz -o json",
        "paxoskv backup saved -o json",
        "paxoskv cluster down -o json",
        "paxoskv inspect saved -o json",
        "paxoskv inspect .paxoskv/node1 -o json",
        "paxoskv recover .paxoskv/node1 recovered -o json",
        "paxoskv restore saved --dir restored --base-port $BASE -o json",
        "head -c 200 saved > cut; paxoskv inspect cut -o json",
    ),
    "processes": (
        f"{THREE_NODES} -o json",
        "paxoskv cluster status -o json",
        "paxoskv cluster add -o json",
        "paxoskv cluster replace 4 -o json",
        "paxoskv cluster remove 5 -o json",
        "paxoskv cluster pause 3 -o json",
        "paxoskv cluster resume 3 -o json",
        "paxoskv cluster kill 3 -o json",
        "paxoskv cluster start 3 -o json",
    ),
    "members": (
        THREE_NODES,
        "paxoskv member explain 1 -o json",
        "paxoskv member quorum 2 --dry-run -o json",
        "paxoskv member move 3=127.0.0.1:$((BASE + 104)) --dry-run -o json",
        "paxoskv member replace 3 127.0.0.1:$((BASE + 104)) --dry-run -o json",
        "paxoskv member add 127.0.0.1:$((BASE + 104)) --learner -o json",
        "paxoskv node --join 127.0.0.1:$((BASE + 101)) --dir node4 --listen-peer 127.0.0.1:$((BASE + 104))"
        " --listen-client 127.0.0.1:$((BASE + 4)) --listen-http 127.0.0.1:$((BASE + 204)) >/dev/null &",
        "until paxoskv member promote 4 --dry-run; do :; done",
        "paxoskv member promote 4 -o json",
        "paxoskv member remove 4 -o json",
    ),
    "certificates": (
        "paxoskv certs init -o json",
        "paxoskv certs node 1 --host localhost -o json",
        "paxoskv certs client ann -o json",
        "paxoskv certs renew -o json",
        "paxoskv certs show -o json",
        "paxoskv certs revoke certs/client-ann.pem -o json",
    ),
    "tools": (
        "paxoskv docs -o json",
        "paxoskv docs backup -o json",
        "paxoskv simulate --seeds 1 --first-seed 1 --jobs 1 -o json",
        # The run fails without a kill. The first is due after 0.8 s, and later if the machine pauses.
        "paxoskv verify --seconds 5 --clients 1 --faults kill --seed 1 --dir run --history history -o json",
        "paxoskv check history -o json",
    ),
}


def run_session(lines: Iterable[str]) -> list[tuple[str, int, str]]:
    """Run the lines with the package that this process has imported. Return each with its exit code and output."""
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        ports = PortLease()
        stack.callback(ports.release)
        base = ports.base(nodes=5)
        program = Path(folder, "paxoskv")
        program.write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} -P -m paxoskv "$@"\n')
        program.chmod(0o700)
        variables = {
            "PATH": f"{folder}{os.pathsep}{os.environ['PATH']}",
            "PYTHONPATH": str(Path(paxoskv.__file__).parents[1]),
            "HOME": folder,
            SESSION_VARIABLE: os.environ.get(SESSION_VARIABLE, ""),
            "BASE": str(base),
            "PAXOSKV_ENDPOINTS": f"{LOOPBACK}:{base + 1}",
        }
        run = partial(_run, folder, variables, stack.enter_context(ExitStack()))
        stack.callback(run, "paxoskv cluster down")
        return [(line, *run(line)) for line in lines]


def _run(folder: str, variables: dict[str, str], session: ExitStack, line: str) -> tuple[int, str]:
    """Return a line's exit code and output. What it starts in the background ends with the session."""
    output = Path(folder, "output")
    with output.open("w") as file:
        shell = subprocess.Popen(
            line, shell=True, cwd=folder, env=variables, stdin=subprocess.DEVNULL, stdout=file, start_new_session=True
        )
    session.callback(_end_group, shell)
    return shell.wait(100), output.read_text()


def _end_group(shell: subprocess.Popen[bytes]) -> None:
    if shell.returncode is None or "&" in shell.args:  # The number of an empty group may belong to another by now.
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
    shell.wait()
