"""`lock` and `elect`: names that look like options, commands that a job starts, long waits, and slow stops."""

from __future__ import annotations

import os
import re
import shutil
import signal
import socket
import subprocess
import sys

import pytest

import paxoskv.testing
from paxoskv.cli.common import failures
from paxoskv.cli.locks import locked_subprocess, supervise
from paxoskv.cli.locks.parent_processes import is_ancestor
from paxoskv.kv.command_schema import Origin
from tests.cli.conftest import PATIENCE_S, ending

pytestmark = pytest.mark.core

JOB = """
import subprocess, sys, paxoskv
def work():
    input("held\\n")
    subprocess.run(sys.argv[2:], check=True)
with paxoskv.sync.connect(sys.argv[1], timeout_s=60) as kv:
    paxoskv.sync.PeriodicJob(kv, "nightly", 15_000_000, ttl_s=60).run(work)
"""
SLOW_TO_STOP = """
import signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
print("started", flush=True)
signal.sigwait([signal.SIGTERM])
input("stopping\\n")
"""
WITHOUT_GRACE = """
import sys
from paxoskv.cli.locks import supervise
supervise.GRACE_S = 0
sys.exit(supervise.main(int(sys.argv[1]), "session", sys.argv[2:]))
"""
PIPES = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}


@pytest.mark.parametrize("command", ["lock", "elect"])
@pytest.mark.parametrize("typed", [["--wiat"], ["--wiat=3"], ["--ttl", "5", "--wiat"], ["--wiat", "--"]])
async def test_a_mistyped_option_is_not_taken_for_the_name(shell, command, typed):
    outcome = await shell(command, *typed, "true", "true")
    assert outcome.code == failures.USAGE
    assert re.search("No such option.*--wiat.*--wait", outcome.err)


@pytest.mark.parametrize("typed", [["-x"], ["--", "--forevr"]])
async def test_a_name_may_have_dashes(spawn, typed):
    locked = await spawn("lock", *typed, "sh", "-c", 'echo "$PAXOSKV_LOCK_NAME $0"', "--its-option")
    assert await ending(locked) == (0, f"{typed[-1]} --its-option\n".encode(), "")


def test_a_job_in_python_lets_only_its_own_script_take_the_lock():
    with paxoskv.testing.node() as node:
        lock = [sys.executable, "-m", "paxoskv", "--endpoints", node.endpoints, "lock", "--wait", "60", "nightly"]
        script = ["env", "-i", "/bin/sh", "-c", '"$@" && echo ran', "sh", *lock, shutil.which("true")]
        with subprocess.Popen([sys.executable, "-c", JOB, node.endpoints, *script], **PIPES) as job:
            assert job.stdout.readline() == "held\n"
            with subprocess.Popen([*lock, "echo", "later"], stderr=subprocess.STDOUT, **PIPES) as unrelated:
                said = unrelated.stdout.readline()
                assert job.communicate("\n") == ("ran\n", None)
                assert unrelated.stdout.read() == "later\n"
    holder = rf"\d+  \S+ process {job.pid}  \(job, since \S+\)"
    assert re.fullmatch(f"paxoskv: waiting for 'nightly', which is held by: {holder}\n", said)


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
def test_a_number_alone_does_not_make_a_process_the_holder(monkeypatch):
    host = os.fsencode(socket.gethostname())
    with subprocess.Popen(["sh", "-c", "echo; read line"], **PIPES) as parent:
        parent.stdout.readline()
        monkeypatch.setattr(os, "getppid", lambda: parent.pid)
        assert is_ancestor(Origin(host, os.getpid(), 0))
        assert not is_ancestor(Origin(b"another-host", os.getpid(), 0))
        assert not is_ancestor(Origin(host, parent.pid, 0)), "a shell holds nothing, so that is a container's process"
        assert not is_ancestor(Origin(host, 0, 0))


@pytest.mark.parametrize("then", ["it finishes", "the time passes", "it is ended", "the keeper dies"])
def test_after_sigterm_a_command_is_killed_only_without_the_lock(then):
    ours, theirs = socket.socketpair()
    held_until_s = supervise.now_s() + 3600
    ours.send(supervise.ORDER.pack(0, held_until_s))
    words = [sys.executable, "-c", WITHOUT_GRACE, str(theirs.fileno()), sys.executable, "-c", SLOW_TO_STOP]
    with theirs, subprocess.Popen(words, pass_fds=[theirs.fileno()], **PIPES) as process, ours:
        assert process.stdout.readline() == "started\n"
        ours.send(supervise.ORDER.pack(signal.SIGTERM, held_until_s))
        assert process.stdout.readline() == "stopping\n"
        if then == "it finishes":
            process.communicate("\n")
        elif then == "the time passes":
            ours.send(supervise.ORDER.pack(0, supervise.now_s()))
        elif then == "it is ended":
            ours.send(supervise.ORDER.pack(supervise.END, held_until_s))
        else:
            ours.close()
        assert process.wait(PATIENCE_S) == (0 if then == "it finishes" else 128 + signal.SIGKILL)


SUBSTITUTIONS = """
exec 7</dev/null 8< <(echo third)
script='cat "$0" "${1#--file=}"; read line <&8; echo "$line"; (: <&7) 2>/dev/null || echo closed
for name in "${@:3}"; do [ ! -e "$name" ] || echo "$name"; done'
"$@" bash -c "$script" <(echo first) --file=<(echo second) /proc/self/fd/8 /dev/fd/{3,4,5,6,70} /dev/fd/{9..40}
"""


@pytest.mark.skipif(shutil.which("bash") is None, reason="bash is not installed")
@pytest.mark.parametrize("command", [["lock", "name"], ["elect", "name", "value"]], ids=["lock", "elect"])
def test_a_command_gets_only_the_inherited_descriptors_that_it_names(command):
    with paxoskv.testing.node() as node:
        words = [sys.executable, "-m", "paxoskv", "--endpoints", node.endpoints, "--timeout", "60", *command, "--"]
        done = subprocess.run(["bash", "-c", SUBSTITUTIONS, "bash", *words], timeout=120, check=True, **PIPES)
    assert done.stdout.split() == ["first", "second", "third", "closed"]


def test_a_command_cannot_name_a_descriptor_that_paxoskv_has_opened():
    with open(os.devnull) as own:
        names = [f"/dev/fd/{own.fileno()}", "/dev/fd/999999999", "/dev/fd/" + "9" * 5000, "/dev/fd/-1", "/dev/fd/"]
        assert locked_subprocess.named_descriptors(names) == set()


@pytest.mark.parametrize("holder", ["lock", "job"])
@pytest.mark.parametrize("options", [[], ["--once-per", "15000000"]], ids=["lock", "job"])
async def test_a_command_that_will_not_wait_is_refused_without_a_write(shell, spawn, holder, options):
    shell.seed({f"jobs/.{holder}/0000000000000007".encode(): b"another host"})
    refused = await ending(await spawn("lock", "--wait", "0", *options, "jobs", "true"))
    assert refused == (failures.NOT_MET, b"", "paxoskv: 'jobs' is held by somebody else after 0 s\n")
    assert not shell.nodes[0].received("open")
